import fc from 'fast-check'
import { expect, test } from 'vitest'
import { DEFAULT_POLICY } from '../../../../src/model/task/policy/policy.ts'
import {
  decodeEmbeddedFields,
  decodePolicy,
  encodePolicy,
  withTenant,
} from '../../../../src/model/task/policy/policy-text.ts'

const TRACE = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`

test('the fields are stored in the order that released versions expect', () => {
  const fields = { key: 'k', meta: '{"a":"b"}', ambientMask: '1', origin: 'cli', trace: TRACE } as const
  expect(encodePolicy(withTenant('{"priority":1}', 't'), fields)).toBe(
    `{"tenant":"t","priority":1,"taskKey":"k","meta":{"a":"b"},"ambient":"1","origin":"cli","trace":"${TRACE}"}`,
  )
})

test('every combination of fields round-trips, even if user data imitates a field', () => {
  const maybe = <T>(value: fc.Arbitrary<T>) => fc.option(value, { nil: undefined, freq: 2 })
  const text = fc.oneof(
    fc.constantFrom(
      'tenant',
      'taskKey',
      'meta',
      'ambient',
      'origin',
      'cli',
      'trace',
      TRACE,
      ',"meta":{"a":"b"}',
      '"inOrder":true',
      '\\',
    ),
    fc.string(),
  )
  const embedded = fc.record({
    key: maybe(text),
    meta: maybe(fc.dictionary(text, text, { minKeys: 1, maxKeys: 3 }).map(meta => JSON.stringify(meta))),
    origin: maybe(fc.constantFrom('cli', 'http')),
    trace: maybe(fc.constant(TRACE)),
  })
  fc.assert(
    fc.property(
      maybe(fc.record({ tags: fc.array(text, { maxLength: 3 }) })),
      maybe(fc.constant('acme')),
      embedded,
      (own, tenant, fields) => {
        const json = JSON.stringify(own) ?? ''
        const stored = encodePolicy(tenant === undefined ? json : withTenant(json, tenant), fields)
        expect(decodeEmbeddedFields(stored)).toEqual(fields)
        expect(decodePolicy(stored)).toEqual({
          policy: { ...DEFAULT_POLICY, ...own },
          tenant,
          metaLength: fields.meta?.length ?? 0,
        })
      },
    ),
    { numRuns: 500 },
  )
})

test('the error for a corrupt policy does not quote it', () => {
  expect(() => decodePolicy('{"tags":secret}')).toThrow(
    /^a field of a task definition \(15 characters\) is not valid JSON$/,
  )
})
