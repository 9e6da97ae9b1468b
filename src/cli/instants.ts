/**
 * Parses the times that users type in any flag: ISO 8601 and its variants, a date, a time of day, a day name, or an
 * offset from now. The flag resolves ambiguous values, so `--since 22:00` is in the past and `--at 22:00` is in the
 * future.
 */

import { isCarillonError } from '../errors.ts'
import { parseDuration } from '../model/task/schedule/duration.ts'
import { endOfDay, isLocalTime, nonexistentDateReason, readInstant } from '../model/task/schedule/instant.ts'
import { DAY_MS, localFields } from '../model/task/schedule/zone.ts'
import { usageError } from './arguments.ts'

interface TimeReference {
  readonly now: number
  /** The time zone for values that specify none. */
  readonly zone: string
  readonly side: 'past' | 'future'
  /**
   * The start of the period, when parsing its end. A time of day that would precede the start moves to its next
   * occurrence.
   */
  readonly since?: number | undefined
}

const RELATIVE_DAY_NAMES = ['yesterday', 'today', 'tomorrow']
const WEEKDAYS = ['sunday', 'monday', 'tuesday', 'wednesday', 'thursday', 'friday', 'saturday']
const DAY_PATTERN = String.raw`(\d{4}-\d{2}-\d{2}|${[...RELATIVE_DAY_NAMES, ...WEEKDAYS].join('|')})(?:$|[ T](?:at )?)`
const TIME_OF_DAY_PATTERN = String.raw`(\d{1,2})(?::([0-5]\d)(?::([0-5]\d))?)? ?(am|pm)?`
const TIME_ZONE_PATTERN = String.raw`(?: ?(z|utc|gmt|[+-]\d{2}:?\d{2})| ?([a-z]+/[\w/+-]+))?`
/** Matches values such as 'yesterday', '22:00', 'tomorrow 9am' and '2030-01-31 22:00 Europe/Paris'. */
const DAY_AND_TIME = new RegExp(`^(?:${DAY_PATTERN})?(?:${TIME_OF_DAY_PATTERN})?${TIME_ZONE_PATTERN}$`, 'i')
const EXPECTED_FORMATS =
  "a time like 2030-01-31T09:00, '2030-01-31 09:00', 22:00 or yesterday, or a relative time like 24h"

/** Parses a time into epoch milliseconds. */
export function parseTimeArg(text: string, flag: string, reference: TimeReference): number {
  const value = text.trim().replace(/\s+/g, ' ')
  const { now, zone, side } = reference
  if (/^now$/i.test(value)) return now
  const offsetMs = parseRelativeTime(value, side)
  if (offsetMs !== undefined) return now + offsetMs
  try {
    const named = parseDayAndTime(value, flag, reference)
    if (named !== undefined) return named
    // Arguments are always strings, so convert a numeric timestamp first.
    return readInstant(/^\d{9,}$/.test(value) ? Number(value) : value, flag, { tz: zone, now })
  } catch (error) {
    if (!isCarillonError(error)) throw error
    const dayFault = nonexistentDateReason(value)
    // Keep the original message for time zones and timestamps. It explains, for example, that seconds must be given as
    // milliseconds.
    throw usageError(
      /^\d{9,}$/.test(value) || error.field === 'tz'
        ? error.message
        : `${flag} is '${text}'${dayFault === undefined ? `. Expected ${EXPECTED_FORMATS}.` : `: ${dayFault}`}`,
    )
  }
}

/** Parses the inclusive end of a period. A date without a time means the end of that day. */
export function parseEndTimeArg(text: string, flag: string, reference: TimeReference): number {
  const at = parseTimeArg(text, flag, reference)
  const [, day, hour, , , , offset, tz = reference.zone] =
    DAY_AND_TIME.exec(text.trim().replace(/\s+/g, ' ')) ?? []
  if (day === undefined || hour !== undefined) return at
  return offset === undefined ? endOfDay(at, tz) : at + DAY_MS - 1
}

/**
 * Returns a date such as '2030-01-31' if the text names a whole day, and undefined otherwise. A weekday name can mean
 * today.
 */
export function parseDayArg(text: string, { now, zone }: TimeReference): string | undefined {
  const [, day, hour] = DAY_AND_TIME.exec(text.trim()) ?? []
  if (day === undefined || hour !== undefined || day.length !== text.trim().length) return undefined
  const { year, month, day: today, weekday } = localFields(zone, now)
  const name = day.toLowerCase()
  if (/^\d/.test(day)) return nonexistentDateReason(day) === undefined ? day : undefined
  const days = RELATIVE_DAY_NAMES.includes(name)
    ? RELATIVE_DAY_NAMES.indexOf(name) - 1
    : (WEEKDAYS.indexOf(name) - weekday + 7) % 7
  return new Date(Date.UTC(year, month - 1, today + days)).toISOString().slice(0, 10)
}

/** Returns true if the text is a local time, whose meaning depends on the time zone. */
export function dependsOnZone(text: string): boolean {
  const [match, day, , minute, , meridiem, offset, zone] = DAY_AND_TIME.exec(text.trim()) ?? []
  if (match === undefined || (day ?? minute ?? meridiem) === undefined) return isLocalTime(text)
  return (offset ?? zone) === undefined
}

/** Returns undefined if the text is neither a day nor a time of day. */
function parseDayAndTime(text: string, flag: string, reference: TimeReference): number | undefined {
  const [, day, hour, minute, second = '00', meridiem, offset, tz = reference.zone] =
    DAY_AND_TIME.exec(text) ?? []
  // A bare number is too ambiguous to be read as an hour.
  if (day === undefined && (minute ?? meridiem) === undefined) return undefined
  const hours = hourOf(hour, meridiem)
  if (hours === undefined) return undefined
  const clock = `${hours}:${minute ?? '00'}:${second}`
  const { now, side, since } = reference
  const { year, month, day: today } = localFields(tz, now)
  const at = (date: string): number => readInstant(`${date}T${clock}${offset ?? ''}`, flag, { tz })
  const inDays = (days: number): string =>
    new Date(Date.UTC(year, month - 1, today + days)).toISOString().slice(0, 10)
  const nearest = (days: readonly number[]): number | undefined => {
    const near = days.map(each => at(inDays(each)))
    const found = side === 'past' ? near.findLast(each => each <= now) : near.find(each => each > now)
    return found === undefined || since === undefined || found > since
      ? found
      : near.find(each => each > since)
  }
  if (day === undefined) return nearest([-1, 0, 1])
  const name = day.toLowerCase()
  if (RELATIVE_DAY_NAMES.includes(name)) return at(inDays(RELATIVE_DAY_NAMES.indexOf(name) - 1))
  if (!WEEKDAYS.includes(name)) return at(day)
  const ahead = WEEKDAYS.indexOf(name) - new Date(Date.UTC(year, month - 1, today)).getUTCDay()
  return nearest([ahead - 7, ahead, ahead + 7])
}

/** Returns the two-digit hour on the 24-hour clock, or undefined if the hour is out of range. */
function hourOf(text = '0', meridiem: string | undefined): string | undefined {
  const hour = Number(text)
  if (hour > (meridiem === undefined ? 23 : 12)) return undefined
  const hours = meridiem === undefined ? hour : (hour % 12) + (/pm/i.test(meridiem) ? 12 : 0)
  return String(hours).padStart(2, '0')
}

/** Parses '2 hours ago', 'in 10m', '+1h' or '-1h' into signed milliseconds. A bare '24h' takes its sign from `side`. */
function parseRelativeTime(text: string, side: TimeReference['side']): number | undefined {
  const [, before, length = '', after] = /^(in |\+|-)?(.*?)( ago| from now)?$/i.exec(text) ?? []
  if (/^[\d-]+$/.test(length)) return undefined
  try {
    const ms = parseDuration(length, '')
    const isPast = before === '-' || after?.toLowerCase() === ' ago'
    return isPast || (before === undefined && after === undefined && side === 'past') ? -ms : ms
  } catch {
    return undefined
  }
}
