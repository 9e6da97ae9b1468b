/**
 * Finds the day that a timestamp in an all-day event stands for. RFC 5545 requires dates there. Calendar programs often write the
 * author's midnight, or the last second of the author's day, in UTC and without naming the author's zone.
 */

import type { IcsDateTime } from '../rrule/rule.ts'
import { DAY_MS, zoneOf } from '../zone.ts'
import { type Component, firstProperty } from './ics-syntax.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 3_600_000
const ALL_DAY_FLAGS = [
  'X-MICROSOFT-CDO-ALLDAYEVENT',
  'X-MICROSOFT-MSNCALENDAR-ALLDAYEVENT',
  'X-FUNAMBOL-ALLDAY',
]

export function hasAllDayFlag(event: Component): boolean {
  return ALL_DAY_FLAGS.some(name => /^(?:TRUE|1)$/i.test(firstProperty(event, name)?.value ?? ''))
}

/** Returns the local midnight of the intended day. `offsetMs` is the calendar's approximate UTC offset, if known. */
export function intendedDayOf({ local, tz }: IcsDateTime, offsetMs: number | undefined): number {
  if (tz !== 'UTC') return midnightOf(local)
  const nextMinute = (Math.floor(local / MINUTE_MS) + 1) * MINUTE_MS
  if (nextMinute % (15 * MINUTE_MS) === 0) return nearestMidnight(nextMinute, offsetMs) - DAY_MS
  return local % (15 * MINUTE_MS) === 0
    ? nearestMidnight(local, offsetMs)
    : midnightOf(local + (offsetMs ?? 0))
}

/**
 * Guesses which local midnight a UTC time represents, assuming an offset from -10 h to +13 h. From 10:00 to 12:00 UTC
 * it is midnight on both sides of the date line, so `offsetMs` decides.
 */
export function nearestMidnight(utc: number, offsetMs: number | undefined): number {
  const hours = (utc - midnightOf(utc)) / HOUR_MS
  const isEast = offsetMs !== undefined && hours >= 10 && hours <= 12 ? offsetMs >= 8 * HOUR_MS : hours > 10
  return midnightOf(utc) + (isEast ? DAY_MS : 0)
}

/** Returns the UTC offset of the file's zone. UTC counts as unknown, because feeds declare it regardless of country. */
export function offsetOfAuthor(tz: string | undefined, at: number): number | undefined {
  return tz === undefined || tz.endsWith('UTC') ? undefined : zoneOf(tz).segmentAt(at).offset
}

export function midnightOf(local: number): number {
  return Math.floor(local / DAY_MS) * DAY_MS
}
