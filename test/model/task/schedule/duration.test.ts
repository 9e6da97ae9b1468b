import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { isCarillonError } from '../../../../src/errors.ts'
import { parseDuration } from '../../../../src/model/task/schedule/duration.ts'

const SECOND = 1000
const MINUTE = 60 * SECOND
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR

describe('parseDuration', () => {
  test.each<[string | number, number]>([
    [0, 0],
    [-0, 0],
    [-0.3, 0],
    [1500, 1500],
    [1.5, 2],
    ['0ms', 0],
    ['500ms', 500],
    ['1.5s', 1500],
    ['10m', 10 * MINUTE],
    ['1h30m', 90 * MINUTE],
    ['1h 30m', 90 * MINUTE],
    [' 1h30m ', 90 * MINUTE],
    ['1.5h', 90 * MINUTE],
    ['2d', 2 * DAY],
    ['1w', 7 * DAY],
    ['1w2d3h4m5s6ms', 9 * DAY + 3 * HOUR + 4 * MINUTE + 5 * SECOND + 6],
    ['3 weeks', 21 * DAY],
    ['1 day 12 hours', 36 * HOUR],
    ['90 minutes', 90 * MINUTE],
    ['1 hour 1 minute 1 second 1 millisecond', HOUR + MINUTE + SECOND + 1],
    ['5 min', 5 * MINUTE],
    ['0.0004s', 0],
    ['0.1ms', 0],
    ['PT10M', 10 * MINUTE],
    ['pt10m', 10 * MINUTE],
    ['P1DT2H', DAY + 2 * HOUR],
    ['P2W', 14 * DAY],
    ['P1D', DAY],
    ['PT0.5S', 500],
    ['PT0,5S', 500],
    ['PT36H', 36 * HOUR],
    ['P1DT10M', DAY + 10 * MINUTE],
    ['PT0.5H', 30 * MINUTE],
    ['P0,5D', 12 * HOUR],
    ['P1DT1.5H', DAY + 90 * MINUTE],
    ['5 mins', 5 * MINUTE],
    ['5mins', 5 * MINUTE],
    ['2 hrs', 2 * HOUR],
    ['1 hr', HOUR],
    ['90 secs', 90 * SECOND],
    ['250 msecs', 250],
    ['2 wks', 14 * DAY],
    ['5 Minutes', 5 * MINUTE],
    ['1H', HOUR],
    ['1H30m', 90 * MINUTE],
    ['1D 12H', 36 * HOUR],
    ['500MS', 500],
    ['.5h', 30 * MINUTE],
    ['1 hour and 30 minutes', 90 * MINUTE],
    ['1 hour, 30 mins', 90 * MINUTE],
    ['10 000 ms', 10 * SECOND],
  ])('reads %j as %d ms', (written, ms) => {
    expect(Object.is(parseDuration(written, 'after'), ms)).toBe(true)
  })

  test.each<unknown[]>([
    [''],
    [' '],
    ['10'],
    ['m'],
    ['-5m'],
    ['5m1h'],
    ['1m1m'],
    ['1h30'],
    ['weeks'],
    ['1 minute 1 hour'],
    ['2 fortnights'],
    ['ten minutes'],
    ['1e3s'],
    ['P'],
    ['PT'],
    ['P1DT'],
    ['1M'],
    ['1h30M'],
    ['1 30m'],
    ['1,5h'],
    ['PT0.5H30M'],
    ['and 5m'],
    ['10m;'],
    ['9'.repeat(70)],
    [`${'9'.repeat(40)}w`],
    [-1],
    [Number.NaN],
    [Number.POSITIVE_INFINITY],
    [2 ** 60],
    [null],
    [true],
    [{}],
    [Object.create(null)],
    [[5]],
    [5n],
  ])('rejects %o and shows the allowed formats', written => {
    const error = refusal(() => parseDuration(written as string, 'retry.base'))
    expect(error.field).toBe('retry.base')
    expect(error.message).toMatch(/^retry\.base is /)
    expect(error.message).toContain("'1h30m'")
  })

  test.each(['P1M', 'P1Y', 'P1Y2M', 'P1W2M', '1y', '1 year', '2 years', '3mo', '2 months', '1y6h'])(
    'rejects %s because its length depends on the calendar',
    written => {
      expect(refusal(() => parseDuration(written, 'every')).message).toBe(
        `every is '${written}'. Months and years have no fixed length. Use days, or a cron pattern for a schedule.`,
      )
    },
  )

  test('stays correct when many distinct strings are parsed repeatedly', () => {
    for (let round = 0; round < 3; round++)
      for (let i = 1; i <= 1500; i++) expect(parseDuration(`${i}s`, 'after')).toBe(i * SECOND)
    for (let i = 0; i < 2; i++) expect(() => parseDuration('soon', 'after')).toThrow(/^after is 'soon'/)
  })

  test('accepts any whitespace', () => {
    expect(parseDuration('5\u00a0min\n', 'after')).toBe(5 * MINUTE)
  })

  test('explains why a value is ambiguous', () => {
    expect(refusal(() => parseDuration('5M', 'every')).message).toMatch(
      /^every is '5M'\. M may be minutes or months/,
    )
    expect(refusal(() => parseDuration('30', 'timeout')).message).toMatch(
      /^timeout is '30'\. The value has no unit\. Did you mean '30ms' or '30s'\?/,
    )
  })

  test('truncates a long value in the error', () => {
    expect(refusal(() => parseDuration('soon', 'after')).message).toMatch(/^after is 'soon'\. /)
    expect(refusal(() => parseDuration('x'.repeat(10_000), 'after')).message.length).toBeLessThan(300)
  })

  test('sums the parts of a compound duration', () => {
    const part = fc.nat(999)
    fc.assert(
      fc.property(part, part, part, part, part, part, (w, d, h, m, s, ms) => {
        const expected = (((w * 7 + d) * 24 + h) * 60 + m) * MINUTE + s * SECOND + ms
        expect(parseDuration(`${w}w${d}d${h}h${m}m${s}s${ms}ms`, 'after')).toBe(expected)
        expect(parseDuration(`P${w}W${d}DT${h}H${m}M${s}S`, 'after')).toBe(expected - ms)
      }),
    )
  })

  test('throws only INVALID errors for any input', () => {
    fc.assert(
      fc.property(fc.oneof(fc.anything(), fc.stringMatching(/^[P0-9.,wdhmsYMTWDHS -]{0,30}$/)), value => {
        try {
          const ms = parseDuration(value as string, 'after')
          expect(Number.isSafeInteger(ms) && ms >= 0).toBe(true)
        } catch (error) {
          expect(isCarillonError(error, 'INVALID')).toBe(true)
        }
      }),
      { numRuns: 2000 },
    )
  })
})

function refusal(call: () => unknown): { message: string; field: string | undefined } {
  try {
    call()
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error
    throw error
  }
  throw new Error('it was accepted')
}
