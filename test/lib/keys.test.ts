import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { CorruptBytes, readSortableF64, writeSortableF64 } from '../../src/lib/bytes.ts'

const f64Key = (value: number): Uint8Array => {
  const key = new Uint8Array(8)
  writeSortableF64(key, 0, value)
  return key
}

describe('keys', () => {
  test('f64 keys preserve order and value, including negative timestamps and infinities', () => {
    const number = fc.oneof(
      fc.double({ noNaN: true }),
      fc.integer({ min: -8.64e15, max: 8.64e15 }),
      fc.constantFrom(0, -0, Number.MIN_VALUE, -Number.MIN_VALUE, Number.MAX_VALUE, -1, 1.8e12),
    )
    fc.assert(
      fc.property(number, number, (a, b) => {
        const order = a === b ? 0 : a < b ? -1 : 1
        expect(Math.sign(Buffer.compare(f64Key(a), f64Key(b)))).toBe(order)
        expect(readSortableF64(f64Key(a), 0)).toBe(a + 0)
      }),
      { numRuns: 2000 },
    )
    expect(() => f64Key(Number.NaN)).toThrow(RangeError)
    expect(() => writeSortableF64(new Uint8Array(8), 1, 0)).toThrow(RangeError)
    expect(() => readSortableF64(new Uint8Array(8), 1)).toThrow(CorruptBytes)
  })

  test('writeSortableF64 returns the offset for the next write', () => {
    const out = new Uint8Array(17)
    expect(writeSortableF64(out, writeSortableF64(out, 1, -5), 7)).toBe(17)
    expect([readSortableF64(out, 1), readSortableF64(out, 9)]).toEqual([-5, 7])
  })
})
