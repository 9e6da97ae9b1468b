/** Compares the calendar search with a brute-force model that checks every occurrence and every quarter hour. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { offsetOf } from '../../../../../sim/checkers/calendar.ts'
import { calendarView } from '../../../../../src/model/task/schedule/calendars/calendar.ts'
import type { CalendarOptions } from '../../../../../src/model/task/schedule/calendars/options.ts'
import { readCalendar } from '../../../../../src/model/task/schedule/calendars/read.ts'
import { type OccurrenceSpec, occurrences } from '../../../../../src/model/task/schedule/recurrence.ts'

const MINUTE_MS = 60_000
const QUARTER_MS = 15 * MINUTE_MS
const DAY_MS = 86_400_000
const NOW = Date.UTC(2026, 11, 20)

function instants(
  spec: OccurrenceSpec,
  all: Record<string, CalendarOptions>,
  count: number,
  from = NOW,
): number[] {
  const calendars = Object.entries(all).map(([name, options]) =>
    calendarView(name, readCalendar(options, NOW)),
  )
  return occurrences(spec, { from, count, calendars })
}

const CALENDARS = {
  france: { dates: ['2026-12-25', '2027-01-01'] },
  weekend: { hours: 'sat,sun' },
  office: { hours: 'mon-fri 09:00-17:00' },
  nyse: { hours: 'mon-fri 09:30-16:00', tz: 'America/New_York' },
}

test.each<[OccurrenceSpec, string]>([
  [{ cron: '0 9 24-26 12 *', except: 'france' }, '12-24T09:00 12-26T09:00'],
  [{ cron: '0 9 25 * *', except: 'france', otherwise: 'previous' }, '12-24T09:00 01-25T09:00'],
  [
    { cron: '0 9,17 25 * *', except: ['france', 'weekend'], otherwise: 'next' },
    '12-28T09:00 12-28T17:00 01-25T09:00',
  ],
  [{ cron: '0 9 24-26 12 *', except: 'france', otherwise: 'next' }, '12-24T09:00 12-26T09:00 12-24T09:00'],
  [{ cron: '0 20 24 * *', only: 'office', except: 'france', otherwise: 'next' }, '12-28T09:00 01-25T09:00'],
  [{ cron: '0 20 24 * *', only: 'office', otherwise: 'previous' }, '12-24T16:59 01-22T16:59'],
  [{ every: '4h', only: 'office' }, '12-21T12:00 12-21T16:00 12-22T12:00'],
  [{ every: '1h', only: 'office', tz: 'Asia/Tokyo' }, '12-21T00:00'],
  [{ cron: '0 * * * *', only: 'nyse', tz: 'Asia/Tokyo' }, '12-21T15:00'],
])('%j produces the expected occurrences', (spec, wanted) => {
  const found = instants(spec, CALENDARS, wanted.split(' ').length)
  expect(found.map(at => new Date(at).toISOString().slice(5, 16)).join(' ')).toBe(wanted)
})

test.each(['skip', 'next', 'previous'] as const)(
  'a long or permanent calendar exclusion is evaluated quickly with %s',
  otherwise => {
    const before = process.cpuUsage().user
    const all = {
      year: { dates: '2026-12-01..2027-11-30' },
      always: { hours: 'daily' },
      past: { dates: '2020-01-01' },
      odd: { hours: 'daily 00:00-23:59' },
    }
    const [first] = instants({ every: '100ms', except: 'year', otherwise }, all, 1)
    expect(first).toBe(Date.UTC(2027, 11, 1))
    expect(instants({ every: '100ms', except: 'always', otherwise }, all, 1)).toEqual([])
    expect(instants({ cron: '0 9 * * *', only: 'past', otherwise }, all, 1)).toEqual([])
    expect(instants({ cron: '0 9 * * *', except: 'odd', otherwise }, all, 1)).toHaveLength(
      otherwise === 'skip' ? 0 : 1,
    )
    expect((process.cpuUsage().user - before) / 1000).toBeLessThan(1500)
  },
)

const WEEKDAYS = ['sun', 'mon', 'tue', 'wed', 'thu', 'fri', 'sat']
const ZONES = ['UTC', 'Europe/Paris', 'Australia/Lord_Howe', 'America/Santiago']
/** Each zone except UTC has a daylight saving transition in the tested period. */
const BEGIN = Date.UTC(2026, 2, 20)
const DAYS = 24

const drawn = fc.record({
  tz: fc.constantFrom(...ZONES),
  cron: fc.constantFrom(
    '30 2 * * *',
    '0 9,17 * * 1,5',
    '0 */5 * * *',
    '45 23 */3 * *',
    '*/15 0-3 * * 6',
    '0 0 29 * *',
  ),
  otherwise: fc.constantFrom('skip', 'next', 'previous' as const),
  days: fc.uniqueArray(fc.nat(DAYS), { minLength: 1, maxLength: 10 }),
  weekdays: fc.uniqueArray(fc.nat(6), { maxLength: 3 }),
  daysTz: fc.option(fc.constantFrom(...ZONES), { nil: undefined }),
  hours: fc.option(
    fc.record({
      weekdays: fc.uniqueArray(fc.nat(6), { minLength: 1, maxLength: 7 }),
      from: fc.nat(95),
      length: fc.integer({ min: 1, max: 95 }),
    }),
    { nil: undefined },
  ),
})

test('occurrences are skipped and moved as in the model, including across DST transitions', () => {
  fc.assert(
    fc.property(drawn, ({ tz, cron, otherwise, days, weekdays, daysTz, hours }) => {
      const dates = days.map(day => new Date(BEGIN + day * DAY_MS).toISOString().slice(0, 10))
      const midnights = dates.map(Date.parse)
      const isClosedDay = (at: number): boolean => {
        const wall = new Date(at + offsetOf(daysTz ?? tz, at))
        return midnights.includes(wall.setUTCHours(0, 0, 0, 0)) || weekdays.includes(wall.getUTCDay())
      }
      const isInHours = (at: number): boolean => {
        if (hours === undefined) return true
        const since = new Date(at + offsetOf(tz, at) - hours.from * QUARTER_MS)
        return (
          hours.weekdays.includes(since.getUTCDay()) && since.getTime() % DAY_MS < hours.length * QUARTER_MS
        )
      }
      const isOpen = (at: number): boolean => !isClosedDay(at) && isInHours(at)
      const daysLater = (at: number, count: number): number => {
        const wall = at + offsetOf(tz, at) + count * DAY_MS
        const offsets = [wall - DAY_MS, wall + DAY_MS].map(each => offsetOf(tz, each))
        return count === 0
          ? at
          : wall - (offsets.find(offset => offsetOf(tz, wall - offset) === offset) ?? offsets[0]!)
      }
      const way = otherwise === 'next' ? 1 : -1
      const moved = (own: number): number[] => {
        if (otherwise === 'skip') return isOpen(own) ? [own] : []
        let count = 0
        while (isClosedDay(daysLater(own, count)) && Math.abs(count) < 25) count += way
        let at = daysLater(own, count)
        if (isOpen(at)) return [at]
        while (!isOpen(at) && Math.abs(at - own) < 25 * DAY_MS) at += way * QUARTER_MS
        fc.pre(isOpen(at))
        return [way > 0 ? at : at + QUARTER_MS - MINUTE_MS]
      }
      const end = BEGIN + DAYS * DAY_MS
      const own = occurrences({ cron, tz }, { from: BEGIN - 25 * DAY_MS, count: 400 }).filter(
        at => at < end + 25 * DAY_MS,
      )
      const wanted = [...new Set(own.flatMap(moved))]
        .filter(at => at > BEGIN && at < end)
        .sort((a, b) => a - b)
      const clock = (quarters: number): string => new Date(quarters * QUARTER_MS).toISOString().slice(11, 16)
      const all = {
        days: { dates, hours: weekdays.map(day => WEEKDAYS[day]!), tz: daysTz },
        ...(hours && {
          hours: {
            hours: hours.weekdays.map(
              day => `${WEEKDAYS[day]} ${clock(hours.from)}-${clock(hours.from + hours.length)}`,
            ),
          },
        }),
      }
      const spec = { cron, tz, except: 'days', only: hours && 'hours', otherwise }
      expect(instants(spec, all, wanted.length + 1, BEGIN).filter(at => at < end)).toEqual(wanted)
    }),
    { numRuns: 300 },
  )
})
