/**
 * A calendar is a named set of time periods that tasks avoid (`except`) or are restricted to (`only`). Calendars are a
 * shared setting (model/wire/settings.ts) and are stored as readable strings, which read.ts produces from user input.
 *
 * Days and hours are wall-clock times in the calendar's time zone, or in each task's zone if the calendar has none. A
 * holiday can therefore last 23 hours at a daylight saving transition, and one list of dates can serve tasks in several
 * zones.
 */

import { CarillonError } from '../../../../errors.ts'
import { partitionPoint } from '../../../../lib/collections/partition-point.ts'
import { DAY_MS, localToInstant, type ZoneRules, zoneOf } from '../zone.ts'

/** A set of dates and weekly hours that tasks refer to with `except` or `only`. */
export interface Calendar {
  /**
   * The IANA time zone of the calendar's dates and hours.
   * @default the time zone of each task that uses the calendar
   */
  readonly tz?: string | undefined
  /**
   * The calendar's dates, earliest first. Each entry is a day (`2030-12-25`), an inclusive range of days
   * (`2030-12-24..2031-01-01`) or a time range (`2030-12-24T12:00..2030-12-24T18:00`), optionally followed by a title. Times in
   * UTC end with `Z`.
   */
  readonly dates: readonly string[]
  /** The hours that repeat every week, such as `mon-fri 09:00-17:00`, or whole days such as `sat-sun`. */
  readonly hours: readonly string[]
}

/** A stored calendar, as returned by `calendars.list()`. */
export interface CalendarView extends Calendar {
  /** The calendar's name. Pass it as a task's `except` or `only` option to apply the calendar. */
  readonly name: string
  /** When the calendar's last date ends, in epoch milliseconds. `null` if the calendar has only weekly hours. */
  readonly endsAt: number | null
}

export type CalendarsByName = ReadonlyMap<string, Calendar>

/** Users are warned when a calendar's last date is at most this far away. */
const EXPIRY_WARNING_MS = 60 * DAY_MS
export const WEEKDAYS = ['mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun']
const WEEK_MS = 7 * DAY_MS
/** The first Monday after the Unix epoch, 1970-01-05, in epoch ms. */
const FIRST_MONDAY = 4 * DAY_MS

export function calendarView(name: string, calendar: Calendar): CalendarView {
  const ends = calendar.dates.map(spanOf).map(({ to, isUtc }) => ({ to, tz: isUtc ? 'UTC' : calendar.tz }))
  const last = ends.sort((a, b) => a.to - b.to).at(-1)
  return { name, ...calendar, endsAt: last === undefined ? null : localToInstant(last.to, last.tz ?? 'UTC') }
}

/** Returns a warning if the calendar has run out of dates or soon will, and undefined otherwise. */
export function calendarExpiryWarning(
  { name, tz = 'UTC', endsAt }: CalendarView,
  now: number,
): string | undefined {
  if (endsAt === null || endsAt - now > EXPIRY_WARNING_MS) return undefined
  const day = new Date(endsAt - 1 + zoneOf(tz).segmentAt(endsAt - 1).offset).toISOString().slice(0, 10)
  return `The calendar "${name}" ${endsAt > now ? 'ends' : 'ended'} on ${day}, its last date. Load more dates with \`carillon calendar set ${name} --file FILE\`.`
}

export function isIcs(text: string): boolean {
  return /^\ufeff?[ \t]*BEGIN:V(?:CALENDAR|EVENT)/im.test(text)
}

export function indexCalendars(calendars: readonly CalendarView[]): CalendarsByName {
  return new Map(calendars.map(calendar => [calendar.name, calendar]))
}

/** The half-open time interval [from, to). */
interface Span {
  readonly from: number
  readonly to: number
  readonly isDays: boolean
}

interface DateSpan extends Span {
  /** True if the bounds are UTC timestamps, and false if they are local times. */
  readonly isUtc: boolean
  readonly title: string
}

const DATE_TIME_PATTERN = String.raw`(\d{4}-\d\d-\d\d)(T\d\d:\d\d(?::\d\d)?)?(Z?)`
const DATE_ENTRY_PATTERN = new RegExp(
  String.raw`^${DATE_TIME_PATTERN}(?:\.\.${DATE_TIME_PATTERN})?(?: (.*))?$`,
)
const HOURS_ENTRY_PATTERN = /^([a-z]{3})(?:-([a-z]{3}))?(?: (\d\d):(\d\d)-(\d\d):(\d\d))?$/

/** Parses a stored date entry. Throws STORE_FORMAT if the entry is invalid. */
export function spanOf(text: string): DateSpan {
  const span = parseSpan(text)
  if (span === undefined) throw unreadableEntryError(text)
  return span
}

export function parseSpan(text: string): DateSpan | undefined {
  const [, day, time, utc, lastDay = day, lastTime, , title = ''] = DATE_ENTRY_PATTERN.exec(text) ?? []
  const from = Date.parse(`${day}${time ?? 'T00:00'}Z`)
  const to = Date.parse(`${lastDay}${lastTime ?? 'T00:00'}Z`) + (lastTime === undefined ? DAY_MS : 0)
  if (!(from < to)) return undefined
  return { from, to, isDays: time === undefined && lastTime === undefined, isUtc: utc === 'Z', title }
}

/**
 * Parses a stored hours entry into spans measured from Monday 00:00. Each span is repeated one week earlier, so that a
 * span that extends past Sunday also covers the start of the week.
 */
function weekSpansOf(text: string): Span[] {
  const [, first = '', last = first, ...clock] = HOURS_ENTRY_PATTERN.exec(text) ?? []
  const [from, to] = [WEEKDAYS.indexOf(first), WEEKDAYS.indexOf(last)]
  if (from < 0 || to < from) throw unreadableEntryError(text)
  const [begin = 0, end = 0] = [0, 2].map(
    at => (Number(clock[at] ?? 0) * 60 + Number(clock[at + 1] ?? 0)) * 60_000,
  )
  const spans: Span[] = []
  for (let day = from; day <= to; day++)
    for (const midnight of [day * DAY_MS, day * DAY_MS - WEEK_MS])
      spans.push({
        from: midnight + begin,
        to: midnight + end + (end <= begin ? DAY_MS : 0),
        isDays: clock[0] === undefined,
      })
  return spans
}

function unreadableEntryError(text: string): CarillonError {
  return new CarillonError(
    'STORE_FORMAT',
    `A calendar contains the entry '${text}', which this version of Carillon cannot read. Upgrade this node, or set the calendar again.`,
  )
}

// --- Time sets. A TimeSet reports whether a timestamp is in the set, along with a surrounding interval that has the
// same answer. Searches use that interval to jump from boundary to boundary.

export interface TimeSetSegment {
  readonly isIn: boolean
  readonly from: number
  /** The exclusive end of the interval in which `isIn` is known to apply. */
  readonly to: number
}

export type TimeSet = (at: number) => TimeSetSegment

export function union(timeSets: readonly TimeSet[]): TimeSet {
  return at => {
    let [from, to] = [Number.NEGATIVE_INFINITY, Number.POSITIVE_INFINITY]
    for (const timeSet of timeSets) {
      const segment = timeSet(at)
      if (segment.isIn) return segment
      from = Math.max(from, segment.from)
      to = Math.min(to, segment.to)
    }
    return { isIn: false, from, to }
  }
}

export function complement(timeSet: TimeSet): TimeSet {
  return at => {
    const { isIn, from, to } = timeSet(at)
    return { isIn: !isIn, from, to }
  }
}

export function intersection(timeSets: readonly TimeSet[]): TimeSet {
  return complement(union(timeSets.map(complement)))
}

export function delayTimeSet(timeSet: TimeSet, delayMs: number): TimeSet {
  return delayMs === 0
    ? timeSet
    : at => shiftedSegmentAt(timeSet, at, -delayMs, Number.NEGATIVE_INFINITY, Number.POSITIVE_INFINITY)
}

function timeSetOfSpans(spans: readonly Span[]): TimeSet {
  // Sorted boundaries, alternating between the start and the end of a span.
  const edges: number[] = []
  for (const { from, to } of spans.toSorted((a, b) => a.from - b.from)) {
    const end = edges.at(-1) ?? Number.NEGATIVE_INFINITY
    if (from > end) edges.push(from, to)
    else if (to > end) edges[edges.length - 1] = to
  }
  return at => {
    const low = partitionPoint(edges.length, i => (edges[i] as number) <= at)
    return {
      isIn: low % 2 === 1,
      from: edges[low - 1] ?? Number.NEGATIVE_INFINITY,
      to: edges[low] ?? Number.POSITIVE_INFINITY,
    }
  }
}

/** Queries the set at `at + by`, shifts the resulting interval back, and clamps it to [from, to). */
function shiftedSegmentAt(
  timeSet: TimeSet,
  at: number,
  by: number,
  from: number,
  to: number,
): TimeSetSegment {
  const segment = timeSet(at + by)
  return { isIn: segment.isIn, from: Math.max(segment.from - by, from), to: Math.min(segment.to - by, to) }
}

function repeatWeekly(spans: readonly Span[]): TimeSet[] {
  const timeSet = timeSetOfSpans(spans)
  const ofWeek: TimeSet = local => {
    const monday = FIRST_MONDAY + Math.floor((local - FIRST_MONDAY) / WEEK_MS) * WEEK_MS
    return shiftedSegmentAt(timeSet, local, -monday, monday, monday + WEEK_MS)
  }
  return spans.length === 0 ? [] : [ofWeek]
}

/** A parsed calendar, which exposes its entries as time sets. */
export class CalendarTimes {
  readonly tz: string | undefined
  /** True if the calendar contains only whole days. */
  readonly isDays: boolean
  readonly #dates: readonly DateSpan[]
  readonly #wholeDaySet: TimeSet
  readonly #partialDaySet: TimeSet
  readonly #localTimeSet: TimeSet
  readonly #utcTimeSet: TimeSet

  constructor({ tz, dates, hours }: Calendar) {
    this.tz = tz
    this.#dates = dates.map(spanOf)
    const week = hours.flatMap(weekSpansOf)
    const local = this.#dates.filter(({ isUtc }) => !isUtc)
    const isDays = (span: Span): boolean => span.isDays
    this.isDays = week.every(isDays) && this.#dates.every(isDays)
    this.#wholeDaySet = union([timeSetOfSpans(local.filter(isDays)), ...repeatWeekly(week.filter(isDays))])
    const isHours = (span: Span): boolean => !span.isDays
    this.#partialDaySet = union([
      timeSetOfSpans(local.filter(isHours)),
      ...repeatWeekly(week.filter(isHours)),
    ])
    this.#localTimeSet = union([timeSetOfSpans(local), ...repeatWeekly(week)])
    this.#utcTimeSet = timeSetOfSpans(this.#dates.filter(({ isUtc }) => isUtc))
  }

  /** The entries that cover whole days. */
  days(zone: ZoneRules): TimeSet {
    return timeSetInZone(this.#wholeDaySet, zone)
  }

  /** The entries that have a time of day. */
  hours(zone: ZoneRules): TimeSet {
    return union([timeSetInZone(this.#partialDaySet, zone), this.#utcTimeSet])
  }

  all(zone: ZoneRules): TimeSet {
    return union([timeSetInZone(this.#localTimeSet, zone), this.#utcTimeSet])
  }

  /** Returns the title of the date entry that contains `at`, or '' if there is none. */
  titleAt(at: number, zone: ZoneRules): string {
    const local = at + zone.segmentAt(at).offset
    const has = ({ from, to, isUtc }: DateSpan): boolean =>
      (isUtc ? at : local) >= from && (isUtc ? at : local) < to
    return this.#dates.find(has)?.title ?? ''
  }
}

function timeSetInZone(timeSet: TimeSet, zone: ZoneRules): TimeSet {
  return at => {
    const { start, end, offset } = zone.segmentAt(at)
    return shiftedSegmentAt(timeSet, at, offset, start, end)
  }
}

const parsedCalendars = new WeakMap<Calendar, CalendarTimes>()

/** Parses a calendar, and caches the result per calendar object. Throws STORE_FORMAT. */
export function calendarTimesOf(calendar: Calendar): CalendarTimes {
  let times = parsedCalendars.get(calendar)
  if (times === undefined) {
    times = new CalendarTimes(calendar)
    parsedCalendars.set(calendar, times)
  }
  return times
}
