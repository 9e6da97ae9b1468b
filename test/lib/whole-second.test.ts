import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { wholeSecondWithin } from '../../src/lib/time/earliest-timer.ts'

describe('wholeSecondWithin', () => {
  test('periodic checks that started at different times run at the same instants', () => {
    expect([1234.5, 1700, 1990].map(now => wholeSecondWithin(1000, now))).toEqual([2000, 2000, 2000])
  })

  test('a slightly early or late timer does not cause an extra check', () => {
    expect([1999.2, 2000, 2008].map(now => wholeSecondWithin(1000, now))).toEqual([3000, 3000, 3000])
  })

  test('returns the deadline if no whole second falls before it', () => {
    expect(wholeSecondWithin(100, 2500)).toBe(2600)
    expect(wholeSecondWithin(100, 2950)).toBe(3000)
  })

  test('is later than now, and no further away than was asked for', () => {
    fc.assert(
      fc.property(
        fc.double({ min: 0, max: 1e9, noNaN: true }),
        fc.integer({ min: 5, max: 100_000 }),
        (now, ms) => {
          const at = wholeSecondWithin(ms, now)
          expect(at).toBeGreaterThan(now)
          expect(at).toBeLessThanOrEqual(now + ms + 2)
        },
      ),
    )
  })
})
