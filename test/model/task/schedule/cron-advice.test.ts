import { expect, test } from 'vitest'
import { isCarillonError } from '../../../../src/errors.ts'
import { checkCron } from '../../../../src/model/task/schedule/cron-advice.ts'
import { checkZone } from '../../../../src/model/task/schedule/zone.ts'

test.each([
  ['@every 1h30m', "Write every: '1h30m'"],
  ['every 5 minutes', "Write every: '5 minutes'"],
  ['PT5M', "Write every: 'PT5M'"],
  ['*/90 * * * *', "Write every: '90m'"],
  ['0 */48 * * *', "Write every: '48h'"],
  ['CRON_TZ=Asia/Tokyo 0 6 * * *', "Write tz: 'Asia/Tokyo', cron: '0 6 * * *'"],
  ['2030-01-31T09:00:00Z', "Write at: '2030-01-31T09:00:00Z'"],
  ['@reboot', 'whenever your program starts'],
  ['hourly', "Write cron: '@hourly'"],
  ["'0 9 * * *'", 'Remove the quotes inside the string'],
  ['0 9 * * * # at nine', 'Remove the # comment from the pattern'],
  ['*/90 9-17 * * *', 'step must be 1-60'],
])('the pattern %s is rejected with the hint: %s', (pattern, advice) => {
  try {
    checkCron(pattern, 'cron')
  } catch (error) {
    expect(isCarillonError(error, 'INVALID') && error.field).toBe('cron')
    expect((error as Error).message.endsWith(`${advice}.`)).toBe(true)
    return
  }
  expect.unreachable()
})

test.each([
  ['Paris', "Did you mean 'Europe/Paris'?"],
  ['Europe/Pariss', "Did you mean 'Europe/Paris'?"],
  ['Europe/Paris\n', "Did you mean 'Europe/Paris'?"],
  ['America/New York', "Did you mean 'America/New_York'?"],
  ['local', 'Intl.DateTimeFormat().resolvedOptions().timeZone'],
  ['UTC+1', 'A fixed offset has no daylight saving rules'],
])('the zone %j is rejected with the hint: %s', (tz, hint) => {
  expect(() => checkZone(tz)).toThrow(hint)
})
