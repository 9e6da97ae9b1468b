/** Converts the options of `calendars.set` into the stored form of a calendar (calendar.ts). */

import { CarillonError } from '../../../../errors.ts'
import { createValidator, invalid } from '../../options/schema.ts'
import { checkZone, DAY_MS } from '../zone.ts'
import { type Calendar, isIcs, spanOf, WEEKDAYS } from './calendar.ts'
import { parseClockTime, parseDateList, WEEKDAY_NAMES } from './date-list.ts'
import { formatEventPeriod, sanitizeTitle, storedTitle } from './event.ts'
import { parseIcsEvents } from './ics.ts'
import { CALENDAR_OPTIONS, type CalendarOptions } from './options.ts'
import type { CalendarResult } from './report.ts'
import { Selection } from './selection.ts'

/** Maximum dates per calendar. All calendars together must fit into 256 KiB. */
const DATES_MAX = 2000
const WEEKLY_TIME_RANGES_MAX = 100

const validateCalendarOptions = createValidator(CALENDAR_OPTIONS, name =>
  /^(file|path|url)$/i.test(name)
    ? 'read the file yourself, and pass its content as ics or dates'
    : undefined,
)

export type ParsedCalendar = Calendar & Pick<CalendarResult, 'report'>

/** Parses calendar options, or throws INVALID. `now` determines which years of an iCalendar file are imported. */
export function readCalendar(options: CalendarOptions, now: number): ParsedCalendar {
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalid('calendar', options, 'an object { dates, hours, ics, tz, include, exclude }')
  validateCalendarOptions(options)
  const { dates = [], hours = [], ics, tz } = options
  if (tz !== undefined) checkZone(tz)
  if (typeof dates === 'string' && isIcs(dates))
    throw invalid('dates', dates, 'a list of dates. Pass the content of an iCalendar file as ics instead')
  const selection = new Selection()
  const listed = parseDateList(dates, selection)
  // Dates passed along with an iCalendar file are the user's own additions, so the filters apply only to the file.
  const chosen = selection.choose(listed, ics === undefined ? options : {})
  if (listed.length > 0 && chosen.length === 0) throw selection.emptyError('dates')
  for (const event of chosen) selection.record(event, 'taken')
  const events = [...chosen, ...(ics === undefined ? [] : parseIcsEvents(ics, now, options, selection))]
  // If several events have the same times, the first title wins.
  const written = new Map(events.reverse().map(event => [formatEventPeriod(event), storedTitle(event.title)]))
  const calendar = {
    ...(tz !== undefined && { tz }),
    dates: [...written].map(([times, title]) => `${times} ${title}`.trim()).sort(),
    hours: [...new Set([hours].flat().flatMap(parseWeeklyHours))],
  }
  if (calendar.dates.length + calendar.hours.length === 0)
    throw new CarillonError(
      'INVALID',
      "The calendar is empty. Add a date like '2030-12-25', or hours like 'mon-fri 09:00-17:00'.",
      { field: 'calendar' },
    )
  if (calendar.dates.length > DATES_MAX)
    throw invalid('dates', `${calendar.dates.length} dates`, `at most ${DATES_MAX}`)
  if (calendar.hours.length > WEEKLY_TIME_RANGES_MAX)
    throw invalid('hours', `${calendar.hours.length} time ranges`, `at most ${WEEKLY_TIME_RANGES_MAX}`)
  // Verify that every entry can be parsed back before it is stored.
  for (const date of calendar.dates) spanOf(date)
  const hasReport =
    typeof dates === 'string' ||
    chosen.length < listed.length ||
    selection.warnings.length > 0 ||
    (ics ?? options.include ?? options.exclude) !== undefined
  return hasReport ? { ...calendar, report: selection.report() } : calendar
}

// --- Weekly hours.

const DAY_ALIASES: Readonly<Record<string, string>> = {
  daily: 'mon-sun',
  weekdays: 'mon-fri',
  weekend: 'sat-sun',
  weekends: 'sat-sun',
}
const TIME_OF_DAY = String.raw`\d{1,2}(?:[:.]\d\d|h(?:\d\d)?)?(?: ?[ap]m)?`
const TIME_RANGE = new RegExp(`^(${TIME_OF_DAY})-(${TIME_OF_DAY})$`)

/**
 * Normalizes text such as 'Mon-Fri 9-12, 13-17; Sat 9am-1pm' into stored entries. Days without hours mean whole days,
 * and hours without days apply to every day.
 */
function parseWeeklyHours(given: string): string[] {
  const text = given
    .slice(0, 10_000)
    .toLowerCase()
    .replace(/[^\S\n]+/g, ' ')
    .replace(/ ?(?:\.\.|[-\u2013\u2014]|\bto\b) ?/g, '-')
    .replace(/ (?=[ap]m\b)/g, '')
    .replace(/(?<=[a-z])[.:](?= |$)/gm, '')
  try {
    return text.split(/[;\n]/).flatMap(part => {
      const groups: Array<{ readonly days: Set<number>; readonly clocks: string[] }> = []
      for (const word of part.split(/[, ]/).filter(each => each !== '' && each !== 'and')) {
        const isClock = /^\d/.test(word)
        if (groups.length === 0 || (!isClock && groups.at(-1)!.clocks.length > 0))
          groups.push({ days: new Set(isClock ? WEEKDAYS.keys() : []), clocks: [] })
        if (isClock) groups.at(-1)!.clocks.push(parseTimeRange(word))
        else for (const day of parseWeekdays(word)) groups.at(-1)!.days.add(day)
      }
      return groups.flatMap(({ days, clocks }) =>
        formatDayRanges(days).flatMap(range =>
          clocks.length === 0 ? range : clocks.map(each => `${range}${each}`),
        ),
      )
    })
  } catch (error) {
    if (!(error instanceof RangeError)) throw error
    throw invalid('hours', given, `days and hours like 'mon-fri 09:00-17:00'. ${error.message}`)
  }
}

function parseWeekdays(word: string): number[] {
  const ends = (Object.hasOwn(DAY_ALIASES, word) ? DAY_ALIASES[word]! : word).split('-')
  const [from = -1, to = from] = ends.map(end =>
    end.length < 2 ? -1 : WEEKDAY_NAMES.findIndex(name => name.startsWith(end) || `${name}s` === end),
  )
  if (from < 0 || to < 0 || ends.length > 2)
    throw new RangeError(`'${sanitizeTitle(word)}' is not a day of the week`)
  return Array.from({ length: ((to - from + 7) % 7) + 1 }, (_, i) => (from + i) % 7)
}

/** Normalizes a time range to a suffix such as ' 09:00-17:00', or to '' for the whole day. */
function parseTimeRange(word: string): string {
  const [, first, last] = TIME_RANGE.exec(word) ?? []
  if (first === undefined || last === undefined)
    throw new RangeError(`'${sanitizeTitle(word)}' is not a time range`)
  const [from, to] = [parseClockTime(first), parseClockTime(last)]
  if (from === 0 && to === DAY_MS) return ''
  if (from === to || from === DAY_MS) throw new RangeError(`'${word}' is an empty time range`)
  // Reject ranges such as 9-5 and 1-5pm. Read literally, they mean 09:00-05:00 and 01:00-17:00.
  const isBare = (end: string): boolean => /^(?:[1-9]|1[0-2])(?:[:.]\d\d)?$/.test(end)
  if (
    isBare(first) &&
    ((isBare(last) && last.length < 5 && to < from) || (last.endsWith('pm') && to - from > DAY_MS / 2))
  )
    throw new RangeError(`'${word}' may be before or after noon. Use the 24-hour clock`)
  const clock = (ms: number): string => (ms === DAY_MS ? '24:00' : new Date(ms).toISOString().slice(11, 16))
  return ` ${clock(from)}-${clock(to)}`
}

function formatDayRanges(days: ReadonlySet<number>): string[] {
  return WEEKDAYS.flatMap((name, from) => {
    if (!days.has(from) || days.has(from - 1)) return []
    let to = from
    while (days.has(to + 1)) to++
    return to === from ? name : `${name}-${WEEKDAYS[to]}`
  })
}
