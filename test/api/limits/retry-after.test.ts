import { expect, test } from 'vitest'
import { parseRetryAfter } from '../../../src/api/limits/retry-after.ts'

const NOW = Date.UTC(2030, 0, 6, 8)
const RESET = NOW + 120_000

test.each([
  ...[' 120 ', '"120"', '120.0', '120, 120', '5,120', 'soon, 120', '2m', '2m, 2m', '1 minute, 60 seconds'],
  ...[`${RESET / 1000}`, `${RESET}`, `${RESET}000000`, `${RESET}ms`, `${RESET}000ms`],
  ...['GMT', 'UTC', '+0000', ''].map(zone => `Sun, 06 Jan 2030 08:02:00 ${zone}`),
  'Sun, 06 Jan 2030 08:01:00 GMT, Sun, 06 Jan 2030 08:02:00 GMT',
  'Sunday, 06-Jan-30 08:02:00 GMT',
  'Sun Jan  6 08:02:00 2030',
  '2030-01-06T08:02:00.000Z',
  '2030-01-06T09:02:00+01:00',
  '2030-01-06T08:02:00',
])('%j means two minutes', header => {
  expect(parseRetryAfter(header, NOW)).toBe(120_000)
})

test.each(['-1', '1700000000', '2020-01-01'])('%j means no delay', header => {
  expect(parseRetryAfter(header, NOW)).toBe(0)
})

test.each([null, '', 'soon', 'wait 2040', '9'.repeat(400)])(
  'a malformed header has no value (%#)',
  header => {
    expect(parseRetryAfter(header, NOW)).toBeUndefined()
  },
)
