/**
 * Property tests with random layouts. Values must round-trip, and other bytes must decode to a valid value or throw
 * CorruptBytes.
 */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { CorruptBytes, tryDecode } from '../../src/lib/bytes.ts'
import {
  ascii,
  bool,
  bytes,
  checked,
  clipped,
  constant,
  decode,
  encode,
  f64,
  flags,
  hex,
  type Layout,
  lenBytes,
  lenientBool,
  list,
  mapped,
  oneOf,
  optional,
  rest,
  struct,
  u8,
  u32le,
  union,
  upTo,
  utf8,
  varuint,
} from '../../src/lib/layout.ts'
import { badBytes, runs } from '../support/tasks.ts'

type Drawn = readonly [layout: Layout<unknown>, values: fc.Arbitrary<unknown>]

const three = fc.uint8Array({ minLength: 3, maxLength: 3 })
const leaf = fc.constantFrom<Drawn>(
  [u8, fc.nat(255)],
  [u32le, fc.nat(2 ** 32 - 1)],
  [checked(f64, n => !Number.isNaN(n), 'NaN'), fc.double({ noNaN: true })],
  [varuint, fc.maxSafeNat()],
  [upTo(300), fc.nat(300)],
  [bool, fc.boolean()],
  [ascii, fc.string({ unit: 'binary-ascii' })],
  [utf8(40), fc.string({ unit: 'binary', maxLength: 10 })],
  [hex(3), three.map(each => Buffer.from(each).toString('hex'))],
  [bytes(3), three],
  [lenBytes(5), fc.uint8Array({ maxLength: 5 })],
  [oneOf(['a', 'b', 'c']), fc.constantFrom('a', 'b', 'c')],
  [flags({ a: 1, b: [2, 'on', 'off'] }), fc.record({ a: fc.boolean(), b: fc.constantFrom('on', 'off') })],
)

const { drawn } = fc.letrec<{ drawn: Drawn }>(tie => ({
  drawn: fc.oneof(
    { maxDepth: 4 },
    leaf,
    tie('drawn').map(([item, items]): Drawn => [list(item, 3), fc.array(items, { maxLength: 3 })]),
    tie('drawn').map(
      ([item, items]): Drawn => [
        optional(struct({ item })),
        fc.option(fc.record({ item: items }), { nil: undefined }),
      ],
    ),
    tie('drawn').map(
      ([item, items]): Drawn => [
        mapped(
          lenBytes(1e6),
          all => decode(item, all),
          value => encode(item, value),
        ),
        items,
      ],
    ),
    fc
      .tuple(tie('drawn'), tie('drawn'))
      .map(
        ([[a, as], [b, bs]]): Drawn => [
          struct({ a }, constant('a mark', 7), struct({ b })),
          fc.record({ a: as, b: bs }),
        ],
      ),
    fc
      .tuple(tie('drawn'), tie('drawn'))
      .map(
        ([[a, as], [b, bs]]): Drawn => [
          union('type', { none: {}, some: { b } }, { head: struct({ a }) }),
          fc.oneof(
            fc.record({ type: fc.constant('none'), a: as }),
            fc.record({ type: fc.constant('some'), a: as, b: bs }),
          ),
        ],
      ),
  ),
}))

test('a layout round-trips values and rejects truncated or trailing bytes', () => {
  const cases = drawn.chain(([layout, values]) => fc.tuple(fc.constant(layout), values, fc.nat()))
  fc.assert(
    fc.property(cases, ([layout, value, cut]) => {
      const written = encode(layout, value)
      expect(decode(layout, written)).toEqual(value)
      expect(() => decode(layout, written.subarray(0, cut % written.length))).toThrow(CorruptBytes)
      expect(() => decode(layout, Uint8Array.of(...written, 0))).toThrow(CorruptBytes)
    }),
    runs(2000),
  )
})

test('mutated bytes are either rejected or the canonical encoding of a value', () => {
  const cases = drawn.chain(([layout, values]) =>
    fc.tuple(fc.constant(layout), badBytes(values.map(value => encode(layout, value)))),
  )
  let read = 0
  fc.assert(
    fc.property(cases, ([layout, bad]) => {
      const found = tryDecode(() => ({ value: decode(layout, bad) }))
      if (found === undefined) return
      read++
      expect([...encode(layout, found.value)]).toEqual([...bad])
    }),
    runs(5000),
  )
  expect(read).toBeGreaterThan(200)
})

test('decoding enforces limits, and encoding applies them only with clipped()', () => {
  const short = list(u8, 2)
  expect(decode(short, encode(short, [1, 2]))).toEqual([1, 2])
  expect(() => decode(short, encode(short, [1, 2, 3]))).toThrow('a list of 3 exceeds the limit of 2')
  expect([
    ...encode(
      clipped(short, all => all.slice(-2)),
      [1, 2, 3],
    ),
  ]).toEqual([2, 2, 3])
  expect(() => decode(lenBytes(1), Uint8Array.of(2, 0, 0))).toThrow(CorruptBytes)
  expect(() => decode(flags({ a: 1, b: 2 }), Uint8Array.of(4))).toThrow(CorruptBytes)
})

test('a list length far beyond the input throws CorruptBytes', () => {
  expect(() => decode(list(u8, 2 ** 50), encode(varuint, 2 ** 50))).toThrow(CorruptBytes)
})

test('a union variant is encoded as its index or its explicit tag', () => {
  const cases = { a: {}, b: { n: u8 } }
  expect([...encode(union('type', cases), { type: 'b', n: 9 })]).toEqual([1, 9])
  const tagged = union('type', cases, { tags: { a: 1, b: 255 } })
  expect(decode(tagged, Uint8Array.of(255, 9))).toEqual({ type: 'b', n: 9 })
  expect(() => decode(tagged, Uint8Array.of(0))).toThrow('an unknown type: 0')
})

test('decoding copies byte fields, except for rest', () => {
  const frame = Buffer.of(1, 1, 2, 2, 3)
  const value = decode(struct({ a: bytes(1), b: lenBytes(1), ok: lenientBool, c: rest }), frame)
  frame.fill(0)
  expect([[...value.a], [...value.b], value.ok, [...value.c]]).toEqual([[1], [2], false, [0]])
})

test('a failed encode does not affect the next one', () => {
  expect(() => encode(struct({ n: u8, id: hex(1) }), { n: 1, id: 'no hex' })).toThrow(RangeError)
  expect([...encode(u8, 5)]).toEqual([5])
})
