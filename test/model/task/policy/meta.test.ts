import fc from 'fast-check'
import { expect, test } from 'vitest'
import { offlineTaskDefaults } from '../../../../src/cli/task-plans.ts'
import { ByteReader, ByteWriter } from '../../../../src/lib/bytes.ts'
import { Definition, type DefinitionInput, writeDefinition } from '../../../../src/model/task/definition.ts'
import type { TaskOptions } from '../../../../src/model/task/options/options.ts'
import { defineTask } from '../../../../src/model/task/options/validate.ts'
import { parseMeta } from '../../../../src/model/task/policy/meta.ts'
import { decodePolicy, metaIn } from '../../../../src/model/task/policy/policy-text.ts'

const TRACE = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`
const unit = fc.constantFrom(
  '"',
  '\\',
  '{',
  '}',
  ',',
  ':',
  '\n',
  '\ud800',
  '😀',
  'meta',
  'origin',
  'cli',
  'trace',
  '__proto__',
  ',"meta":{"a":"b"}',
  '"a":"b"',
)
const text = fc.string({ unit, minLength: 1, maxLength: 4 })
const optional = <const T>(value: T) => fc.constantFrom(value, undefined)

function stored(options: Partial<TaskOptions>, more?: Partial<DefinitionInput>): Definition {
  const out = new ByteWriter()
  const input = defineTask({ name: 'a', every: '1h', ...options }, offlineTaskDefaults(1e12))
  writeDefinition(out, { ...input, ...more }, new Uint8Array(8), 1)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

test('any meta survives encoding, shares the policy object and leaves the other fields intact', () => {
  const options = fc.record({ tags: fc.array(text, { maxLength: 2 }), tenant: optional('acme') })
  const more = fc.record({ trace: optional(TRACE), origin: optional('cli'), ambientMask: optional('01') })
  fc.assert(
    fc.property(fc.dictionary(text, text, { maxKeys: 4 }), options, more, (meta, options, more) => {
      const found = stored({ ...options, meta }, more)
      expect(Object.entries(parseMeta(found.meta))).toEqual(Object.entries(meta))
      expect(found.ambientMask).toBe(found.meta && more.ambientMask)
      expect(found.policy).toBe(stored(options).policy)
      expect([found.tenant, found.trace, found.origin]).toEqual([options.tenant, more.trace, more.origin])
    }),
    { numRuns: 500 },
  )
})

test('a damaged policy never yields meta that is invalid JSON', () => {
  fc.assert(
    fc.property(text, damage => void parseMeta(metaIn(`{"meta":{"a":"${damage}"}}`))),
    { numRuns: 500 },
  )
})

test('meta is found in the middle of a policy that an older node has rewritten', () => {
  const policy = '{"priority":1,"meta":{"a":"}"},"inOrder":true}'
  expect(decodePolicy(policy).policy).toBe(decodePolicy('{"priority":1,"inOrder":true}').policy)
})

test('the size limit counts bytes, and shrinks next to very large tags', () => {
  const meta = { a: 'é'.repeat(1020) }
  expect(parseMeta(stored({ meta }).meta)).toEqual(meta)
  expect(() => stored({ meta: { ab: meta.a } })).toThrow(
    'meta is 2049 bytes as JSON, but the maximum is 2048. Move',
  )
  expect(() => stored({ meta, tags: Array.from({ length: 20 }, (_, i) => i + '€'.repeat(98)) })).toThrow(
    'the tags leave room',
  )
})

test.each([[null], ['a'], [['a']], [new Map()], [Promise.resolve({})], [{ a: 1 }]])(
  '%o is rejected as meta',
  meta => {
    expect(() => stored({ meta: meta as never })).toThrow(/^meta(\.a)? is .*string/)
  },
)
