import fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { Definition, writeDefinition } from '../../../src/model/task/definition.ts'
import { idOfKey } from '../../../src/model/task/ids/derived-ids.ts'
import { defineTask } from '../../../src/model/task/options/validate.ts'

const DEFAULTS = { policy: {}, policyText: '', mintId: () => 'a', idOfKey, now: () => 0 }
const TRACE = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`

function stored(options: object, trace?: string): Definition {
  const out = new ByteWriter(256)
  writeDefinition(out, { ...defineTask({ name: 'mail', ...options }, DEFAULTS), trace }, new Uint8Array(8), 1)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

test('any key is stored unchanged, and affects no other field', () => {
  const unit = fc.constantFrom(
    '"',
    '\\',
    '{',
    '}',
    ',',
    '"meta":{"a":"b"}',
    '"taskKey":',
    '\n',
    '\ud800',
    'é',
    '$&',
  )
  const text = fc.string({ unit, minLength: 1 })
  const others = fc.record(
    { tenant: fc.constant('acme'), timeout: fc.constant(5), meta: fc.record({ taskKey: text }) },
    { requiredKeys: [] },
  )
  fc.assert(
    fc.property(text, others, fc.constantFrom(TRACE, undefined), (key, options, trace) => {
      const { policy, tenant, meta } = stored(options)
      const keyed = stored({ ...options, key }, trace)
      expect([keyed.key, keyed.tenant, keyed.meta, keyed.trace]).toEqual([key, tenant, meta, trace])
      expect(keyed.policy).toBe(policy)
    }),
  )
})

test('a key that does not fit is omitted', () => {
  expect(stored({ key: '\x01'.repeat(512), meta: { taskKey: 'other' } }).key).toBeUndefined()
})
