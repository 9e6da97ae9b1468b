import { expect, test } from 'vitest'
import { ByteReader } from '../../../src/lib/bytes.ts'
import { Definition, type DefinitionInput } from '../../../src/model/task/definition.ts'
import {
  decodeEmbeddedFields,
  decodePolicy,
  encodePolicy,
  ORIGINS,
  withTenant,
} from '../../../src/model/task/policy/policy-text.ts'
import { definitionBytes, EVERY_SECOND, PLAIN } from '../../support/tasks.ts'

const TRACE = `00-${'a1'.repeat(16)}-${'b2'.repeat(8)}-01`
const POLICIES = [
  '',
  '{}',
  '{"priority":7}',
  '{"tags":["\\"origin\\":\\"cli"],"priority":7}',
  '{"tags":["x"]}',
]

const read = (input: DefinitionInput): Definition => {
  const bytes = definitionBytes(input, 3)
  return new Definition(new ByteReader(bytes), bytes.length)
}

test.each(POLICIES)('an origin can be added to and removed from the policy %j', text => {
  for (const origin of ORIGINS) {
    const whole = encodePolicy(text, { origin })
    // Earlier releases ignore the extra policy field.
    expect(JSON.parse(whole)).toEqual({ ...JSON.parse(text || '{}'), origin })
    expect(decodeEmbeddedFields(whole).origin).toBe(origin)
    expect(decodePolicy(whole)).toEqual(decodePolicy(text))
  }
  expect(decodeEmbeddedFields(text).origin).toBeUndefined()
})

test('a definition with an origin, tenant and trace still shares its policy object', () => {
  for (const policyText of POLICIES.filter(text => text !== '{}')) {
    const plain = { ...PLAIN, schedule: EVERY_SECOND, policyText }
    const whole = {
      ...plain,
      policyText: withTenant(policyText, 'acme'),
      origin: 'cli',
      trace: TRACE,
    } as const
    expect(read(whole)).toMatchObject({ origin: 'cli', tenant: 'acme', trace: TRACE })
    expect(read(whole).policy).toBe(read(plain).policy)
    expect(read(plain).origin).toBeUndefined()
  }
})
