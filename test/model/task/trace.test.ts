import { expect, test } from 'vitest'
import { ByteReader } from '../../../src/lib/bytes.ts'
import { Definition, type DefinitionInput } from '../../../src/model/task/definition.ts'
import { DEFAULT_POLICY } from '../../../src/model/task/policy/policy.ts'
import { decodePolicy, encodePolicy, traceIn } from '../../../src/model/task/policy/policy-text.ts'
import { definitionBytes, EVERY_SECOND, PLAIN } from '../../support/tasks.ts'

const TRACE = `00-${'a1'.repeat(16)}-${'b2'.repeat(8)}-01`
const POLICIES = ['', '{}', '{"priority":7}', '{"tags":["\\"trace\\":\\"00-"],"priority":7}']

const read = (input: DefinitionInput): Definition => {
  const bytes = definitionBytes(input, 3)
  return new Definition(new ByteReader(bytes), bytes.length)
}

test.each(POLICIES)('a trace context can be added to and removed from the policy %j', text => {
  const traced = encodePolicy(text, { trace: TRACE })
  // Earlier releases ignore the extra policy field.
  expect(JSON.parse(traced)).toEqual({ ...JSON.parse(text || '{}'), trace: TRACE })
  expect(traceIn(traced)).toBe(TRACE)
  expect(decodePolicy(traced)).toEqual(decodePolicy(text))
  expect(traceIn(text)).toBeUndefined()
})

test('a definition with a trace context still shares its policy object', () => {
  for (const schedule of [PLAIN.schedule, EVERY_SECOND]) {
    for (const policyText of POLICIES) {
      const input = { ...PLAIN, schedule, policyText, keyTtlMs: 5 }
      const [plain, traced] = [read(input), read({ ...input, trace: TRACE })]
      expect([plain.trace, traced.trace]).toEqual([undefined, TRACE])
      if (policyText !== '{}') expect(traced.policy).toBe(plain.policy)
      expect([...traced.payload]).toEqual([...plain.payload])
    }
  }
  expect(read({ ...PLAIN, trace: TRACE }).policy).toBe(DEFAULT_POLICY)
})
