import fc from 'fast-check'
import { expect, test } from 'vitest'
import { expectedOccurrences, offsetOf } from '../../../../../sim/checkers/calendar.ts'
import { isCarillonError } from '../../../../../src/errors.ts'
import { nextClockChange } from '../../../../../src/model/task/schedule/clock-changes.ts'
import {
  occurrences,
  type RruleOccurrences,
  recurrenceOf,
  scheduleOf,
} from '../../../../../src/model/task/schedule/recurrence.ts'
import { storedDstPolicy } from '../../../../../src/model/task/schedule/schedule.ts'
import { EXAMPLES, ZONES } from './examples.ts'

const FROM = Date.UTC(2026, 0) - 1
const HOUR_MS = 3_600_000

function localTimes(spec: RruleOccurrences, count: number, from = FROM): string[] {
  const { tz = 'UTC' } = scheduleOf(spec, from)
  return occurrences(spec, { from, count }).map(at =>
    new Date(at + offsetOf(tz, at)).toISOString().slice(0, 16),
  )
}

test.each(EXAMPLES)('%s %s has the first occurrences listed in RFC 5545', (start, rule, first) => {
  const wanted = first.split(' ')
  const found = localTimes(
    { rrule: `DTSTART;TZID=America/New_York:${start}\nRRULE:${rule}` },
    wanted.length,
    0,
  )
  expect(found.map((each, i) => each.slice(0, wanted[i]?.length))).toEqual(wanted)
})

test('a rule without DTSTART counts from start, else from 1970: never from now', () => {
  const rrule = 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO'
  const [first, second] = localTimes({ rrule }, 2)
  expect([first, second]).toEqual(['2026-01-12T00:00', '2026-01-26T00:00'])
  expect(localTimes({ rrule }, 1, Date.UTC(2026, 0, 14))).toEqual([second])
  expect(localTimes({ rrule, tz: 'Europe/Paris', start: '2026-01-05T09:00' }, 2)).toEqual([
    '2026-01-05T09:00',
    '2026-01-19T09:00',
  ])
})

test.each([
  ['FREQ=DAILY;BYHOUR=9\nEXDATE:20260102T090000,20260103', '01T09 04T09 05T09'],
  ['FREQ=DAILY;BYHOUR=9 EXDATE:20260102T080000Z', '01T09 03T09 04T09'],
  ['FREQ=DAILY;BYHOUR=9\r\nEXDATE;TZID=America/New_York:20260102T030000', '01T09 03T09 04T09'],
  ['FREQ=HOURLY;INTERVAL=12;EXDATE=2026-01-02', '01T12 03T00 03T12'],
  ['rrule:freq=weekly; byday=mo; byhour=9\\nrdate;value=date:20260107', '05T09 07T09 12T09'],
  ['RDATE:20260109T120000,20260103T070000Z/PT1H', '03T08 09T12'],
  // EXDATE also removes an RDATE, and an excluded date still counts toward COUNT.
  [
    'DTSTART:20260101T090000 RRULE:FREQ=DAILY;COUNT=3 RDATE:20260110,20260111 EXDATE:20260102,20260110',
    '01T09 03T09 11T09',
  ],
  ['DTSTART:20260101T090000 FREQ=DAILY;UNTIL=20260102', '01T09 02T09'],
  ['DTSTART:20260101T080000Z FREQ=DAILY;UNTIL=20260102T075959Z', '01T09'],
])('%j produces the expected dates', (rrule, times) => {
  expect(localTimes({ rrule, tz: 'Europe/Paris' }, 3).map(each => each.slice(8, 13))).toEqual(
    times.split(' '),
  )
})

test.each([
  ['', /is empty/],
  ['0 9 * * 1', /belong in the cron option/],
  ['every monday', /which is not a recurrence rule/],
  ['BYDAY=MO', /has no FREQ/],
  ['FREQ=BIWEEKLY', /INTERVAL=2/],
  ['FREQ=WEEKLY;BYDAYS=MO', /Did you mean BYDAY\?/],
  ['FREQ=WEEKLY;BYDAY=MO-FR', /comma-separated list of MO/],
  ['FREQ=WEEKLY;BYDAY=2MO', /FREQ=MONTHLY/],
  ['FREQ=WEEKLY', /names no day of the week/],
  ['FREQ=DAILY;INTERVAL=0', /Expected 1 to/],
  ['FREQ=DAILY;BYHOUR=24', /Expected 0 to 23/],
  ['FREQ=MONTHLY;BYMONTHDAY=0', /from the end/],
  ['FREQ=DAILY;COUNT=3', /max: 3/],
  ['FREQ=DAILY;BYHOUR=1;BYHOUR=2', /twice/],
  ['FREQ=DAILY;UNTIL=20260230', /a valid date/],
  ['FREQ=DAILY FREQ=YEARLY', /several rules/],
  ['FREQ=DAILY EXRULE:FREQ=WEEKLY', /Expected DTSTART/],
  ['DTSTART;TZID=Europe/Pariss:20260101T090000 FREQ=DAILY', /Did you mean 'Europe\/Paris'/],
  ['DTSTART;TZID=Asia/Tokyo:20260101T090000 FREQ=DAILY', /DTSTART in Asia\/Tokyo, but tz is Europe\/Paris/],
])('%j is rejected with a hint', (rrule, message) => {
  expect(() => localTimes({ rrule, tz: 'Europe/Paris' }, 1)).toThrow(
    expect.objectContaining({ code: 'INVALID', field: 'rrule', message: expect.stringMatching(message) }),
  )
})

test.each([
  'FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=30',
  'FREQ=DAILY;INTERVAL=7;BYDAY=MO',
  'FREQ=SECONDLY;INTERVAL=2;BYSECOND=1',
  'FREQ=SECONDLY;INTERVAL=86398;BYSECOND=1',
  'FREQ=SECONDLY;BYMONTH=2;BYMONTHDAY=30',
  'FREQ=SECONDLY;BYSETPOS=2',
  'FREQ=MINUTELY;INTERVAL=14;BYMINUTE=1',
  'FREQ=MONTHLY;BYDAY=MO;BYSETPOS=6',
  'DTSTART:00010101T000000 FREQ=SECONDLY;BYMONTH=2;BYMONTHDAY=29;BYHOUR=0;BYMINUTE=0;BYSECOND=0;COUNT=10000',
])('quickly detects that %s never fires', rrule => {
  const before = process.cpuUsage().user
  expect(localTimes({ rrule, tz: 'Europe/Paris' }, 1)).toEqual([])
  expect((process.cpuUsage().user - before) / 1000).toBeLessThan(1000)
})

test('a rule that fires once in decades, or begins in a century, is found', () => {
  expect(
    localTimes({ rrule: 'FREQ=SECONDLY;BYMONTH=2;BYMONTHDAY=29;BYDAY=MO' }, 1, Date.UTC(2073, 0)),
  ).toEqual(['2112-02-29T00:00'])
  expect(localTimes({ rrule: 'DTSTART:21500101T090000 FREQ=DAILY' }, 1)).toEqual(['2150-01-01T09:00'])
})

const ALIKE = [
  ['FREQ=DAILY;BYHOUR=2;BYMINUTE=30', '30 2 * * *'],
  ['FREQ=DAILY;BYHOUR=0', '0 0 * * *'],
  ['FREQ=WEEKLY;BYDAY=MO,TU,WE,TH,FR,SA,SU;BYHOUR=1;BYMINUTE=45', '45 1 * * *'],
  ['FREQ=HOURLY;BYHOUR=3', '0 3 * * *'],
  ['FREQ=HOURLY;BYMINUTE=15', '15 * * * *'],
  ['FREQ=HOURLY;INTERVAL=2', '0 */2 * * *'],
  ['FREQ=MINUTELY;INTERVAL=15;BYHOUR=2', '*/15 2 * * *'],
  ['FREQ=MINUTELY;INTERVAL=20', '*/20 * * * *'],
] as const

test.each(ZONES.slice(0, 6))(
  'a rule matches the equivalent cron pattern around DST transitions in %s',
  tz => {
    let night = FROM
    for (let n = 0; n < 2; n++) {
      night = nextClockChange(tz, night)!.at
      const [from, to] = [night - 5 * HOUR_MS, night + 5 * HOUR_MS]
      for (const [rrule, pattern] of ALIKE)
        for (const gap of ['auto', 'skip', 'shift'] as const)
          for (const overlap of ['auto', 'first', 'second', 'both'] as const) {
            const dst = { gap, overlap }
            const found = occurrences({ rrule, tz, dst }, { from, count: 40 }).filter(at => at <= to)
            // Unlike the cron pattern, a rule with a step of several hours follows the wall clock by default.
            const byClock = {
              gap: gap === 'auto' ? 'shift' : gap,
              overlap: overlap === 'auto' ? 'first' : overlap,
            } as const
            const policy = rrule === 'FREQ=HOURLY;INTERVAL=2' ? byClock : storedDstPolicy(pattern, tz, dst)
            const judged = expectedOccurrences({ kind: 'cron', pattern, tz, dst: policy }, from, to)
            expect([rrule, dst, found]).toEqual([rrule, dst, judged])
          }
    }
  },
)

test('a fuzzed rule is rejected as INVALID, or round-trips and has increasing occurrences', () => {
  const word = fc.oneof(
    fc.constantFrom(
      ...'FREQ=DAILY FREQ=YEARLY FREQ=SECONDLY RRULE: DTSTART: EXDATE: RDATE: ;TZID=Asia/Tokyo: ;BYDAY= ;BYSETPOS= ;INTERVAL= ;COUNT= ;UNTIL= ;BYWEEKNO= ;BYHOUR= MO -1 53 20260229 20260301T023000 99991231T235959Z 00010101 ; , : = / __proto__'.split(
        ' ',
      ),
      ' ',
      '\n',
    ),
    fc.string({ unit: 'binary', maxLength: 2 }),
  )
  const edited = fc
    .tuple(fc.constantFrom(...EXAMPLES), fc.nat(120), fc.nat(3), word)
    .map(([[start, rule], at, cut, more]) =>
      [...`DTSTART:${start}\nRRULE:${rule}`].toSpliced(at, cut, more).join(''),
    )
  let read = 0
  fc.assert(
    fc.property(
      fc.oneof(
        edited,
        fc.array(word, { maxLength: 8 }).map(words => words.join('')),
      ),
      rrule => {
        let schedule: ReturnType<typeof scheduleOf>
        try {
          schedule = scheduleOf({ rrule }, FROM)
        } catch (error) {
          return void expect(isCarillonError(error, 'INVALID'), String(error)).toBe(true)
        }
        read++
        expect(schedule.kind === 'cron' && scheduleOf({ rrule: schedule.pattern }, FROM)).toEqual(schedule)
        const recurrence = recurrenceOf(schedule, '')
        const first = recurrence.next(0)
        if (first !== undefined)
          expect(recurrence.next(first) ?? Number.POSITIVE_INFINITY).toBeGreaterThan(first)
      },
    ),
    { numRuns: 4000 },
  )
  expect(read).toBeGreaterThan(200)
})

test.each([
  ['HOURLY;INTERVAL=24', 24],
  ['HOURLY;INTERVAL=6', 6],
  ['MINUTELY;INTERVAL=720', 12],
  ['SECONDLY;INTERVAL=86400', 24],
  ['MINUTELY;INTERVAL=60;BYHOUR=2', 24],
])('FREQ=%s neither drops nor repeats an occurrence at a daylight saving transition', (rule, hours) => {
  for (const day of ['20300330', '20301026']) {
    const rrule = `DTSTART;TZID=Europe/Berlin:${day}T023000 FREQ=${rule}`
    const times = occurrences({ rrule }, { from: FROM, count: 8 })
    const deviations = times.slice(1).map((at, i) => Math.abs((at - times[i]!) / HOUR_MS - hours))
    expect(Math.max(...deviations)).toBe(1)
  }
})

test.each(['20301006T010000', '20300407T010000'])('COUNT holds across the clock change after %s', start => {
  for (const rule of ['HOURLY', 'MINUTELY;INTERVAL=30', 'DAILY;BYHOUR=2', 'DAILY;BYHOUR=2,3'])
    for (const dst of [{}, { gap: 'skip', overlap: 'both' }, { gap: 'shift', overlap: 'second' }] as const) {
      const rrule = `DTSTART;TZID=Australia/Sydney:${start} RRULE:FREQ=${rule}`
      expect(occurrences({ rrule: `${rrule};COUNT=5`, dst }, { from: FROM, count: 9 })).toEqual(
        occurrences({ rrule, dst }, { from: FROM, count: 5 }),
      )
    }
})
