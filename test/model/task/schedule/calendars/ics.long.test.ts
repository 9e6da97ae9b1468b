/** Compares iCalendar parsing with `ical.js` over ten years and in eight time zones. */

import ICAL from 'ical.js'
import { expect, test } from 'vitest'
import { offsetOf } from '../../../../../sim/checkers/calendar.ts'
import { calendarView, spanOf } from '../../../../../src/model/task/schedule/calendars/calendar.ts'
import { readCalendar } from '../../../../../src/model/task/schedule/calendars/read.ts'
import { occurrences } from '../../../../../src/model/task/schedule/recurrence.ts'
import { ZONES } from '../rrule/examples.ts'
import { FILES } from './files.ts'

const NOW = Date.UTC(2026, 0)
const [FROM, TO] = [Date.UTC(2025, 0), Date.UTC(2037, 0)]

function theirs(text: string): Array<{ from: number; to: number; isDays: boolean }> {
  const timeOf = (time: ICAL.Time): number =>
    time.isDate ? Date.UTC(time.year, time.month - 1, time.day) : time.toUnixTime() * 1000
  const events = new ICAL.Component(ICAL.parse(text))
    .getAllSubcomponents('vevent')
    .map(each => new ICAL.Event(each, { strictExceptions: true, exceptions: [] }))
  const found = []
  for (const event of events.filter(each => !each.isRecurrenceException())) {
    for (const other of events)
      if (other.isRecurrenceException() && other.uid === event.uid) event.relateException(other)
    const times = event.iterator()
    for (let time = times.next(); time && timeOf(time) < TO; time = times.next()) {
      const { startDate, endDate } = event.getOccurrenceDetails(time)
      if (timeOf(endDate) > FROM)
        found.push({ from: timeOf(startDate), to: timeOf(endDate), isDays: startDate.isDate })
    }
  }
  return found.sort((a, b) => a.from - b.from)
}

test.each(Object.entries(FILES))(
  'the file %s has the same events and exclusions as with ical.js',
  (_, ics) => {
    const wanted = theirs(ics)
    const calendar = readCalendar({ ics }, NOW)
    expect(calendar.dates.map(spanOf).map(({ from, to, isDays }) => ({ from, to, isDays }))).toEqual(wanted)
    const calendars = [calendarView('file', calendar)]
    for (const tz of ZONES) {
      const spec = { cron: '30 0,23 * * *', tz }
      const isOpen = (at: number): boolean => {
        const wall = at + offsetOf(tz, at)
        return !wanted.some(
          ({ from, to, isDays }) => (isDays ? wall : at) >= from && (isDays ? wall : at) < to,
        )
      }
      const open = occurrences(spec, { from: NOW, count: 7306 }).filter(isOpen)
      expect(occurrences({ ...spec, except: 'file' }, { from: NOW, count: open.length, calendars })).toEqual(
        open,
      )
    }
  },
)
