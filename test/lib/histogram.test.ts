import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { Histogram } from '../../src/lib/histogram.ts'

describe('Histogram', () => {
  test('percentiles are within 2 percent of the exact value', () => {
    const values = fc.array(fc.double({ min: 0.001, max: 1e9, noNaN: true }), {
      minLength: 1,
      maxLength: 200,
    })
    fc.assert(
      fc.property(values, fc.constantFrom(0.1, 50, 90, 99, 99.9, 100), (values, percent) => {
        const histogram = new Histogram()
        for (const value of values) histogram.record(value)
        const sorted = values.toSorted((a, b) => a - b)
        const exact = sorted[Math.ceil((values.length * percent) / 100) - 1] as number
        expect(Math.abs(histogram.percentile(percent) / exact - 1)).toBeLessThan(0.02)
        expect(histogram.max).toBe(sorted.at(-1))
      }),
    )
  })

  test('accepts 0 and values beyond the last bucket', () => {
    const histogram = new Histogram()
    histogram.record(0)
    histogram.record(1e300)
    expect(histogram.percentile(50)).toBeLessThan(0.001)
    expect([0, 1, 2e300].map(value => histogram.countAtLeast(value))).toEqual([2, 1, 1])
    expect(histogram.max).toBe(1e300)
  })
})
