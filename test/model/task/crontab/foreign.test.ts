/**
 * Schedules in another scheduler's syntax are rejected with a hint. Following the hint must produce the intended
 * occurrences.
 */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { isCarillonError } from '../../../../src/errors.ts'
import { parseCrontab } from '../../../../src/model/task/crontab/parse.ts'
import { quartzInterpretation } from '../../../../src/model/task/schedule/foreign/cron-fields.ts'
import { type OccurrenceSpec, occurrences } from '../../../../src/model/task/schedule/recurrence.ts'

const FROM = Date.UTC(2026, 0, 31, 12)
const HOUR_MS = 3_600_000

function hintFor(spec: object): string {
  try {
    occurrences(spec as OccurrenceSpec, { from: FROM, count: 1 })
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error.message
    throw error
  }
  return expect.unreachable(`${JSON.stringify(spec)} was taken`)
}

/** Parses the options that the hint suggests. */
function followed(spec: object): Record<string, string> {
  const hint = hintFor(spec)
  const written = /[Ww]rite ((?:\w+: (?:'[^']*'|\d+)(?:, )?)+)\.?$/.exec(hint)?.[1]
  expect(written, hint).toBeDefined()
  const parts = (written ?? '').matchAll(/(\w+): (?:'([^']*)'|(\d+))/g)
  return Object.fromEntries([...parts].map(([, name, text, number]) => [name, text ?? Number(number)]))
}

const timesOf = (spec: object, count = 6) =>
  occurrences(spec as OccurrenceSpec, { from: FROM, count }).map(at =>
    new Date(at).toISOString().slice(0, 19),
  )

test.each<[string, string, object]>([
  ['EventBridge', '0 8 * * ? *', { cron: '0 8 * * *' }],
  ['EventBridge', 'cron(0 18 ? * 2-6 *)', { cron: '0 18 * * mon-fri' }],
  ['EventBridge', '0 9 ? * 2#1 *', { cron: '0 9 * * 1#1' }],
  ['EventBridge', '0 9 ? * L *', { cron: '0 9 * * sat' }],
  ['EventBridge', 'rate(5 minutes)', { every: '5m' }],
  ['EventBridge', 'rate(1 hour)', { every: '1h' }],
  ['Quartz', '0 0 12 ? * 6L *', { cron: '0 12 * * 5L' }],
  [
    'Quartz',
    '0 30 8 1 1 ? 2028',
    { cron: '30 8 1 1 *', start: '2028-01-01T00:00Z', end: '2029-01-01T00:00Z' },
  ],
  ['Quartz', '0 0 22-2/2 * * ?', { cron: '0 0,2,22 * * *' }],
  ['Go', '@every 1h30m', { every: '90m' }],
  ['Go', 'CRON_TZ=Asia/Tokyo 0 6 * * *', { cron: '0 6 * * *', tz: 'Asia/Tokyo' }],
  ['Kubernetes', 'TZ=America/New_York */20 * * * *', { cron: '*/20 * * * *' }],
  ['Agenda', 'every 5 minutes', { every: '5m' }],
  ['Agenda', 'one minute', { every: '1m' }],
  ['Agenda', '3 months', { cron: '0 0 1 1,4,7,10 *' }],
  ['systemd', 'Mon..Fri 09:00', { cron: '0 9 * * 1-5' }],
  ['systemd', '*-*-* 04:00:30', { cron: '30 0 4 * * *' }],
  ['systemd', '*:0/15', { cron: '*/15 * * * *' }],
  ['systemd', 'Mon *-*-01..07 08:00', { cron: '0 8 * * 1#1' }],
  ['systemd', 'Fri *-*~07/1 18:00 Europe/Paris', { cron: '0 18 * * 5L', tz: 'Europe/Paris' }],
  ['systemd', 'Sat,Sun 20:00', { cron: '0 20 * * 0,6' }],
  ['systemd', '*-*~01 23:00', { cron: '0 23 L * *' }],
  ['systemd', 'quarterly', { cron: '0 0 1 1,4,7,10 *' }],
  ['systemd', 'OnCalendar=daily', { cron: '0 0 * * *' }],
  ['systemd', '*-*~03 23:00', { cron: '0 23 L-2 * *' }],
  ['Spring', '0 0 23-1 ? * 0-7', { cron: '0 0,1,23 * * *' }],
  ['Quartz', '50-10/10 * * * * ?', { cron: '0,10,50 * * * * *' }],
  ['iCalendar', 'FREQ=DAILY;BYHOUR=9;BYMINUTE=30', { cron: '30 9 * * *' }],
  ['Quartz', '0 0 9 15W * ? *', { cron: '0 9 15W * *' }],
  ['EventBridge', '0 9 LW * ? *', { cron: '0 9 LW * *' }],
])('%s: the hint for %s produces the same occurrences', (_, given, meant) => {
  expect(timesOf(followed({ cron: given }))).toEqual(timesOf(meant))
})

test.each([
  ['0 0 9 ? * 2-6', '0 9 * * 1-5'],
  ['15 0 9 ? * 7,1', '15 0 9 * * 0,6'],
  ['0 0 9 ? * 2#1', '0 9 * * 1#1'],
  ['0 0 9 ? * 6L', '0 9 * * 5L'],
  // These patterns mean the same in Quartz and cron.
  ['0 0 9 ? * MON-FRI', undefined],
  ['0 0 9 ? * MON#1', undefined],
  ['0 0 9 ? * */2', undefined],
  ['0 0 9 15 * ?', undefined],
  // These cannot be Quartz patterns, which have no weekday 0 and exactly one `?`.
  ['0 0 9 ? * 0-5', undefined],
  ['0 0 9 * * 1-5', undefined],
  ['0 9 ? * 2', undefined],
])('%s is %s in Quartz', (pattern, meant) => {
  expect(quartzInterpretation(pattern)).toBe(meant)
})

test.each([
  ['H 2 * * *', '0 2 * * *', '60m'],
  ['H/15 * * * *', '*/15 * * * *', '15m'],
  ['H H(0-7) * * 1-5', '0 0 * * 1-5', '8h'],
  ['H H * * H', '0 0 * * 0', '7d'],
])("%s of Jenkins is %s, spread over %s by the task's id", (given, cron, jitter) => {
  expect(followed({ cron: given })).toEqual({ cron, jitter })
})

test.each([
  ['Mon *-*-13 10:00', 'No cron pattern can express this schedule'],
  ['30 H * * *', "H with a fixed value, as in cron: '30 0 * * *'"],
  [
    'FREQ=MONTHLY;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1',
    "Write rrule: 'FREQ=MONTHLY;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1'",
  ],
  ['0 0 0 1 1 ? 2027,2029', 'one task per year'],
  ['weekly', "'0 0 * * 1' for Mondays, as systemd does, or '@weekly' for Sundays"],
])('the hint explains a schedule with no single cron equivalent: %s', (given, hint) => {
  expect(hintFor({ cron: given })).toContain(hint)
})

test.each([
  ['30 hours', 'Omit tz, or set anchor to the local time of the first occurrence'],
  ['1w', "replace every with cron: '0 0 * * 4'"],
  ['6h', "replace every with cron: '0 */6 * * *'"],
])('an interval of %s with a time zone gets a hint that fits its length', (every, hint) => {
  expect(hintFor({ every, tz: 'Europe/Paris' })).toContain(hint)
})

test('a cron pattern or phrase passed as every gets a hint', () => {
  expect(followed({ every: '*/5 9-17 * * *' })).toEqual({ cron: '*/5 9-17 * * *' })
  expect(followed({ every: 'rate(10 minutes)' })).toEqual({ every: '10 minutes' })
  expect(followed({ every: 'two hours' })).toEqual({ every: '2 hours' })
})

/** A field of EventBridge, with the values that it means. */
function fieldOf(low: number, high: number): fc.Arbitrary<{ text: string; means: readonly number[] }> {
  const value = fc.integer({ min: low, max: high })
  const span = (from: number, to: number, step: number) =>
    Array.from({ length: high - low + 1 }, (_, i) => low + i).filter(each => {
      const after = (each - from + high - low + 1) % (high - low + 1)
      return after <= (to - from + high - low + 1) % (high - low + 1) && after % step === 0
    })
  return fc.oneof(
    fc.constant({ text: '*', means: span(low, high, 1) }),
    fc.array(value, { minLength: 1, maxLength: 3 }).map(means => ({ text: means.join(','), means })),
    fc.tuple(value, value).map(([from, to]) => ({ text: `${from}-${to}`, means: span(from, to, 1) })),
    fc
      .tuple(value, fc.integer({ min: 2, max: 6 }))
      .map(([from, step]) => ({ text: `${from}/${step}`, means: span(from, high, step) })),
  )
}

test('the hint for any EventBridge pattern produces the intended occurrences', () => {
  fc.assert(
    fc.property(
      ...([fieldOf(0, 59), fieldOf(0, 23), fieldOf(1, 31), fieldOf(1, 7), fc.boolean()] as const),
      (minute, hour, date, weekday, isByWeekday) => {
        const days = isByWeekday ? `? * ${weekday.text}` : `${date.text} * ?`
        const ours = followed({ cron: `${minute.text} ${hour.text} ${days} *` })
        const isMeant = (at: Date) =>
          minute.means.includes(at.getUTCMinutes()) &&
          hour.means.includes(at.getUTCHours()) &&
          (isByWeekday ? weekday.means.includes(at.getUTCDay() + 1) : date.means.includes(at.getUTCDate()))
        const meant: string[] = []
        for (let at = FROM + 60_000; meant.length < 3 && at < FROM + 70 * 24 * HOUR_MS; at += 60_000)
          if (isMeant(new Date(at))) meant.push(new Date(at).toISOString().slice(0, 19))
        expect(timesOf(ours, 3).slice(0, meant.length), JSON.stringify(ours)).toEqual(meant)
      },
    ),
    { numRuns: 150 },
  )
})

test.each([
  ['10 * * * ? * /job', 'write 10 * * * *'],
  ['0 0 12 ? * 2-6 * /job', 'write 0 12 * * 1-5'],
  ['0 0 12 ? * 2-6 /job', '2-6, or 0 12 * * 1-5 if this is a Quartz pattern, where Sunday is 1'],
  ['0 0 12 * * MON-FRI /job', 'write 0 12 * * MON-FRI'],
  ['H 2 * * * /job', 'write ~ 2 * * *'],
  ['H(0-29)/10 * * * * /job', 'write 0~29/10 * * * *'],
  ['@every 5m /job', 'write */5 * * * *'],
  ['CRON_TZ=Asia/Tokyo 0 6 * * * /job', 'on a separate line'],
  ['TZ=Asia/Tokyo 0 6 * * * /job', 'on a separate line'],
])('the crontab line %s is rejected with the hint: %s', (line, hint) => {
  const { refused, entries } = parseCrontab(line, { form: 'user' })
  expect(entries).toEqual([])
  expect(refused[0]?.reason.endsWith(hint) || refused[0]?.reason.includes(hint), refused[0]?.reason).toBe(
    true,
  )
  const written = /write (.*)$/.exec(hint)?.[1]
  if (written !== undefined) expect(parseCrontab(`${written} /job`, { form: 'user' }).entries).toHaveLength(1)
})
