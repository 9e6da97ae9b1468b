import { describe, expect, test } from 'vitest'
import { isCarillonError } from '../../../../src/errors.ts'
import { type InstantContext, isLocalTime, readInstant } from '../../../../src/model/task/schedule/instant.ts'
import { cpuMsOf } from '../../../support/cpu-time.ts'

const NINE = Date.UTC(2030, 0, 31, 9)

function refusal(value: unknown, context?: InstantContext): string {
  try {
    readInstant(value as string, 'at', context)
  } catch (error) {
    if (isCarillonError(error, 'INVALID') && error.field === 'at') return error.message
    throw error
  }
  throw new Error('it was accepted')
}

describe('parses the timestamp formats of other programs', () => {
  test.each<[string, string]>([
    ['RFC 3339', '2030-01-31T09:00:00Z'],
    ['in small letters', '2030-01-31t09:00:00z'],
    ['date --rfc-3339=seconds, and str() in Python', '2030-01-31 10:00:00+01:00'],
    ['isoformat() in Python', '2030-01-31T09:00:00.000000+00:00'],
    ['PostgreSQL', '2030-01-31 09:00:00+00'],
    ['PostgreSQL, parts of a second', '2030-01-31 09:00:00.000001+00'],
    ['git log --date=iso', '2030-01-31 10:00:00 +0100'],
    ['date -Iminutes', '2030-01-31T10:00+01:00'],
    ['date -Ihours, without minutes in the offset', '2030-01-31T10:00+01'],
    ['Go', '2030-01-31 10:00:00 +0100 CET'],
    ['Rails', '2030-01-31 09:00:00 UTC'],
    ['Temporal and Java', '2030-01-31T10:00:00+01:00[Europe/Paris]'],
    ['Temporal, without an offset', '2030-01-31T10:00[Europe/Paris]'],
    ['calendars and clouds', '20300131T090000Z'],
    ['mail and HTTP', 'Thu, 31 Jan 2030 09:00:00 GMT'],
    ['git log', 'Thu Jan 31 10:00:00 2030 +0100'],
    ['date', 'Thu Jan 31 09:00:00 UTC 2030'],
    ['a Date as a text', 'Thu Jan 31 2030 10:00:00 GMT+0100 (Central European Standard Time)'],
    ['the end of a day', '2030-01-30T24:00:00-09:00'],
    ['with a line end behind it', '2030-01-31T09:00:00Z\r\n'],
    ['a far zone', '2030-01-30T21:00:00-1200'],
  ])('%s: %s', (_, text) => {
    expect(readInstant(text, 'at')).toBe(NINE)
    expect(readInstant(text, 'at', { tz: 'Asia/Tokyo' })).toBe(NINE)
  })
})

test.each<[string, number]>([
  ['2030-01-31T10:00', NINE],
  ['2030-01-31 10:00:00', NINE],
  ['2030-01-31', Date.UTC(2030, 0, 30, 23)],
  ['31 Jan 2030 10:00', NINE],
])('%s is parsed in the given zone, and rejected without one', (text, at) => {
  expect(isLocalTime(text)).toBe(true)
  expect(readInstant(text, 'at', { tz: 'Europe/Paris' })).toBe(at)
  expect(refusal(text)).toMatch(/A date or a local time needs tz/)
})

test.each([
  'tomorrow',
  '',
  ' ',
  '2030',
  '31/01/2030 09:00',
  '01/02/2030',
  '2030-02-30T09:00:00Z',
  '2030-13-01T09:00:00Z',
  '2030-01-31T25:00:00Z',
  '2030-01-31T09:60:00Z',
  '2030-01-31T09:00:00+99:00',
  '2030-01-31T09:00:00 EST',
  '2030-01-31T09:00[Mars/Base]',
  'Wed, 31 Jan 2030 09:00:00 GMT',
  '2030-01-31T09:00:00Z2030-01-31T09:00:00Z',
  'x'.repeat(1_000_000),
])('%.40s is rejected quickly', text => {
  const refuse = (): void =>
    expect(refusal(text, { tz: 'UTC' })).toMatch(
      /^at is .{2,110}\. Expected a Date, epoch milliseconds, or ISO/,
    )
  expect(cpuMsOf(refuse)).toBeLessThan(500)
})

test('an offset that contradicts the named zone is rejected', () => {
  expect(refusal('2030-01-31T10:00:00+02:00[Europe/Paris]')).toMatch(
    /Expected the UTC offset that Europe\/Paris has/,
  )
})

describe('a timestamp in the wrong unit is rejected with the value in milliseconds', () => {
  test.each<[unknown, RegExp]>([
    [
      1798102800,
      /^at is 1798102800, which looks like Unix seconds\. .* 1798102800000 \(2026-12-24T09:00:00\.000Z\)\.$/,
    ],
    [1798102800.25, /1798102800250 /],
    [946684800, /946684800000 \(2000-01-01/],
    [1798102800_000_000, /microseconds\. .* 1798102800000 \(2026/],
    [1798102800_000_000_000, /nanoseconds\. .* 1798102800000 \(2026/],
    [new Date(1798102800), /^at is new Date\(1798102800\), .* new Date\(1798102800000\) \(2026/],
    ['1798102800', /a number instead of a string of digits: 1798102800000 \(2026/],
    ['1798102800000', /a number instead of a string of digits: 1798102800000 \(2026/],
  ])('%o', (value, message) => {
    expect(refusal(value)).toMatch(message)
    expect(refusal(value, { now: NINE, tz: 'UTC' })).toMatch(message)
  })

  test('unless the clock itself is near 1970', () => {
    expect(readInstant(1_798_102_800, 'at', { now: 5000 })).toBe(1_798_102_800)
  })

  test('unless it is an anchor smaller than the interval', () => {
    const week = 7 * 86_400_000
    const monday = 4 * 86_400_000 + 9 * 3_600_000
    expect(readInstant(monday, 'anchor', { phaseOfMs: week })).toBe(monday)
    expect(refusal(monday)).toMatch(/Unix seconds/)
    expect(refusal(1_798_102_800, { phaseOfMs: 30 * 86_400_000 })).toMatch(/Unix seconds/)
    expect(readInstant(20 * 86_400_000, 'anchor', { phaseOfMs: 30 * 86_400_000 })).toBe(20 * 86_400_000)
  })

  test.each([0, 1, 60_000, -5, 1e11, NINE, 8.64e15])('%d is milliseconds', at => {
    expect(readInstant(at, 'at')).toBe(at)
    expect(readInstant(new Date(at), 'at')).toBe(at)
  })
})

test('timestamps are reduced to whole milliseconds', () => {
  expect(readInstant(NINE + 0.4, 'at')).toBe(NINE)
  // Multiplying fractional seconds by 1000 can cause this rounding error.
  expect(readInstant(NINE + 122.9998, 'at')).toBe(NINE + 123)
  expect(readInstant('2030-01-31T09:00:00.123999Z', 'at')).toBe(NINE + 123)
})

test.each<[unknown, string]>([
  [{ toDate: () => new Date() }, 'a Date. Convert the value with .toDate()'],
  [{ toJSDate: () => new Date() }, 'a Date. Convert the value with .toJSDate()'],
  [{ epochMilliseconds: 5 }, "value's .epochMilliseconds"],
  [new Date(Number.NaN), 'an invalid Date. Expected'],
  [Number.NaN, 'at is NaN. Expected'],
  [Number.POSITIVE_INFINITY, 'at is Infinity. Expected'],
  [null, 'at is null. Expected'],
  [true, 'at is true. Expected'],
  [{}, 'at is {}. Expected'],
  [[], 'at is []. Expected'],
  [5n, 'at is 5n. Expected'],
])('rejects %o', (value, text) => {
  expect(refusal(value)).toContain(text)
})
