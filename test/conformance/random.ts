import { describe, expect, test } from 'vitest'
import type { Random } from '../../src/ports/random.ts'

export function randomConformance(name: string, make: () => Random): void {
  describe(`${name} conforms to Random`, () => {
    test('draws floats of [0, 1) that fill the range evenly', () => {
      const random = make()
      const buckets = new Array<number>(10).fill(0)
      for (let draw = 0; draw < 20_000; draw++) {
        const float = random.float()
        expect(float >= 0 && float < 1).toBe(true)
        const bucket = Math.floor(float * 10)
        buckets[bucket] = (buckets[bucket] ?? 0) + 1
      }
      // The expected count is 2000 with a standard deviation of 42. Allow seven deviations.
      for (const count of buckets) expect(Math.abs(count - 2000)).toBeLessThan(300)
    })

    test('draws floats with more than 32 bits', () => {
      const random = make()
      const floats = Array.from({ length: 64 }, () => random.float())
      expect(floats.some(float => (float * 2 ** 32) % 1 !== 0)).toBe(true)
      expect(new Set(floats).size).toBe(64)
    })

    test.each([0, 1, 7, 16, 4096, 4097, 100_000])('draws %i bytes', length => {
      expect(make().bytes(length)).toHaveLength(length)
    })

    test('draws bytes of every value, evenly', () => {
      const bytes = make().bytes(100_000)
      const counts = new Array<number>(256).fill(0)
      for (const byte of bytes) counts[byte] = (counts[byte] ?? 0) + 1
      // The expected count is 391 with a standard deviation of 20. Allow seven deviations.
      for (const count of counts) expect(Math.abs(count - 391)).toBeLessThan(140)
    })

    test('returns distinct byte arrays that the caller owns', () => {
      const random = make()
      const first = random.bytes(16)
      const copy = Uint8Array.from(first)
      const seen = new Set([String(first)])
      for (let draw = 0; draw < 2000; draw++) seen.add(String(random.bytes(16)))
      expect(seen.size).toBe(2001)
      expect(first).toEqual(copy)
      first.fill(0)
      expect(random.bytes(16)).not.toEqual(first)
    })
  })
}
