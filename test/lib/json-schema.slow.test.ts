import fc from 'fast-check'
import { Check } from 'typebox/schema'
import { expect, test } from 'vitest'
import { compile, type Schema, Type } from '../../src/lib/json-schema.ts'

const NAMES = ['a', 'b', 'c', 'd']
const letters = fc.string({ unit: fc.constantFrom('a', 'b', '😀', ' '), maxLength: 5 })
const small = fc.integer({ min: 0, max: 4 })

const { schema } = fc.letrec<{ schema: Schema }>(tie => ({
  schema: fc.oneof(
    { depthSize: 'small', withCrossShrink: true },
    fc.constantFrom<Schema>(Type.Unknown(), Type.Null(), Type.Boolean(), Type.Any(), Type.Enum(['a', 'b'])),
    fc
      .record({ minimum: small, maximum: small }, { requiredKeys: [] })
      .chain(keywords => fc.constantFrom<Schema>(Type.Integer(keywords), Type.Number(keywords))),
    fc
      .record({ minLength: small, maxLength: small, pattern: fc.constant('^[a-b]') }, { requiredKeys: [] })
      .map(keywords => Type.String(keywords)),
    fc
      .tuple(tie('schema'), fc.record({ minItems: small, maxItems: small }, { requiredKeys: [] }))
      .map(([items, keywords]) => Type.Array(items, keywords)),
    fc.array(tie('schema'), { minLength: 1, maxLength: 3 }).map(anyOf => Type.Union(anyOf)),
    fc
      .tuple(
        fc.dictionary(fc.constantFrom(...NAMES), fc.tuple(tie('schema'), fc.boolean())),
        fc.record({ additionalProperties: fc.boolean() }, { requiredKeys: [] }),
      )
      .map(([parts, keywords]) =>
        Type.Object(
          Object.fromEntries(
            Object.entries(parts).map(([name, [part, isOptional]]) => [
              name,
              isOptional ? Type.Optional(part) : part,
            ]),
          ),
          keywords,
        ),
      ),
  ),
}))

const { value } = fc.letrec(tie => ({
  value: fc.oneof(
    { depthSize: 'small', withCrossShrink: true },
    fc.constantFrom<unknown>(null, undefined, true, 0, 2, 1.5, Number.NaN, () => 1),
    letters,
    fc.array(tie('value'), { maxLength: 5 }),
    fc.dictionary(fc.constantFrom(...NAMES), tie('value')),
    // An object whose properties are inherited.
    fc.dictionary(fc.constantFrom(...NAMES), tie('value')).map(inherited => Object.create(inherited)),
  ),
}))

test('the validator agrees with a full JSON Schema validator, and reports errors for invalid values', () => {
  let allowed = 0
  fc.assert(
    fc.property(schema, value, (schema, value) => {
      const isValid = Check(schema as object, value)
      if (isValid) allowed++
      const checker = compile(schema)
      expect(checker.check(value)).toBe(isValid)
      expect(checker.complaints(value).length === 0).toBe(isValid)
    }),
    { numRuns: 5000, seed: 3 },
  )
  expect(allowed).toBeGreaterThan(500)
})

test('an error includes its path and groups unknown properties', () => {
  const { complaints } = compile(
    Type.Object(
      { list: Type.Array(Type.Union([Type.Integer(), Type.Object({}, { additionalProperties: false })])) },
      { additionalProperties: false },
    ),
  )
  expect(complaints({ list: [1, { x: 1, y: 2 }] })).toEqual([
    { path: '/list/1' },
    { path: '/list/1', unknown: ['x', 'y'] },
  ])
  expect(complaints({})).toEqual([{ path: '' }])
})
