/**
 * Parses timestamps in any unambiguous notation:
 *
 * - a Date or epoch milliseconds
 * - ISO 8601, including the variants of `date`, Python, PostgreSQL and git ('2030-01-31 09:00:00+00')
 * - the English formats of email, HTTP, git and JavaScript ('Thu, 31 Jan 2030 09:00:00 +0000')
 *
 * A number in another unit, such as the seconds of `date +%s`, would mean a date in 1970 or in the far future. Such a
 * number is rejected, and the error shows the value in milliseconds.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { isDate } from '../../../lib/is-date.ts'
import { invalid } from '../options/invalid-input.ts'
import { type Duration, parseDuration } from './duration.ts'
import {
  civilFromDays,
  DAY_MS,
  daysFromCivil,
  instantOfLocal,
  isZone,
  type LocalFields,
  localFields,
  weekdayOf,
  zoneOf,
} from './zone.ts'

/** A point in time: a `Date`, epoch milliseconds, or an ISO 8601 string. A string without a UTC offset requires the `tz` option. */
export type Instant = Date | number | string

/** The largest timestamp that a Date can hold, in the year 275760. */
export const INSTANT_MAX = 8_640_000_000_000_000
const TIMESTAMP_FORMAT_HINT = "a Date, epoch milliseconds, or ISO 8601 like '2030-01-31T09:00:00Z'"

/** Numbers in these ranges are probably dates from 1973 to 2286 in the wrong unit. `ms` is the size of that unit. */
const MISTAKEN_UNIT_RANGES = [
  { name: 'seconds', from: 1e8, to: 1e10, ms: 1000 },
  // The range excludes 8.64e15, the largest Date value, which is commonly used to mean "never".
  { name: 'microseconds', from: 1e15, to: 8.6e15, ms: 1e-3 },
  { name: 'nanoseconds', from: 1e18, to: 1e19, ms: 1e-6 },
] as const

const SECONDS_OF_2008 = 1_209_600_000
const HOUR_MS = 3_600_000

export interface InstantContext {
  /** The time zone for strings without a UTC offset. */
  readonly tz?: string | undefined
  /** The current time. If it is near 1970, as in a simulation, the check for wrong units is skipped. */
  readonly now?: number | undefined
  /**
   * Set to the interval length if the value may be an offset within an interval. Smaller numbers are then accepted,
   * such as 378000000 for Monday 09:00 in a weekly interval.
   */
  readonly phaseOfMs?: number | undefined
}

/** Parses a timestamp into whole epoch milliseconds. Throws INVALID. */
export function readInstant(value: Instant, field: string, context: InstantContext = {}): number {
  if (typeof value === 'string') return parseTimestampText(value, field, context.tz)
  const at = typeof value === 'number' ? value : isDate(value) ? value.getTime() : Number.NaN
  const unit = detectWrongUnit(at, context)
  if (unit !== undefined) throw wrongUnitError(value, at, unit, field)
  if (!Number.isFinite(at) || Math.abs(at) > INSTANT_MAX) throw invalidTimestampError(value, field)
  return Math.round(at)
}

/** Reads the inclusive end of a period. A date without a time means the last millisecond of that day. Throws INVALID. */
export function readInclusiveEnd(value: Instant, field: string, context: InstantContext = {}): number {
  const at = readInstant(value, field, context)
  return isDateOnly(value) ? endOfDay(at, context.tz ?? 'UTC') : at
}

export function isDateOnly(value: Instant): boolean {
  return typeof value === 'string' && /^\d{4}-\d\d-\d\d$/.test(value.trim())
}

/** The last millisecond of the local day that contains `at`. In some zones, 23:59 occurs twice when daylight saving time ends. */
export function endOfDay(at: number, tz: string): number {
  const { year, month, day } = localFields(tz, at)
  return instantOfLocal(tz, year, month, day + 1) - 1
}

/** Returns true if the string is a valid date or time with neither a UTC offset nor a time zone. */
export function isLocalTime(text: string): boolean {
  const read = text.length > TEXT_LENGTH_MAX ? undefined : parseFields(text.trim())
  return read !== undefined && read.offsetMs === undefined && read.zone === undefined
}

function detectWrongUnit(
  at: number,
  { now, phaseOfMs = 0 }: InstantContext,
): (typeof MISTAKEN_UNIT_RANGES)[number] | undefined {
  if (now !== undefined && now < MISTAKEN_UNIT_RANGES[0].to) return undefined
  // An offset of more than two weeks could also be a recent timestamp in seconds. Accept it only if it is a whole
  // number of hours, which such a timestamp rarely is.
  if (at < phaseOfMs && (at < SECONDS_OF_2008 || at % HOUR_MS === 0)) return undefined
  return MISTAKEN_UNIT_RANGES.find(({ from, to }) => at >= from && at < to)
}

function wrongUnitError(
  value: Instant,
  at: number,
  { name, ms }: (typeof MISTAKEN_UNIT_RANGES)[number],
  field: string,
): CarillonError {
  const correctedMs = Math.round(at * ms)
  const [shown, write] =
    typeof value === 'number'
      ? [String(at), `${correctedMs}`]
      : [`new Date(${at})`, `new Date(${correctedMs})`]
  return new CarillonError(
    'INVALID',
    `${field} is ${shown}, which looks like Unix ${name}. Write it in milliseconds: ${write} (${new Date(correctedMs).toISOString()}).`,
    { field },
  )
}

/** Explains why a well-formed date such as 2030-02-30 does not exist. Returns undefined for any other input. */
export function nonexistentDateReason(text: string): string | undefined {
  const [, year, month, day] = /^(\d{4})-?(\d{2})-?(\d{2})(?!\d)/.exec(text.trim())?.map(Number) ?? []
  if (year === undefined || month === undefined || day === undefined) return undefined
  if (month < 1 || month > 12) return `there is no month ${month}`
  const last = new Date(Date.UTC(year, month, 0)).getUTCDate()
  if (day >= 1 && day <= last) return undefined
  return `there is no such day (${text.trim().slice(0, 4)}-${String(month).padStart(2, '0')} has ${last} days)`
}

function invalidTimestampError(value: unknown, field: string): CarillonError {
  const why = typeof value === 'string' ? nonexistentDateReason(value) : undefined
  if (why !== undefined) return invalid(field, value, `${TIMESTAMP_FORMAT_HINT}, but ${why}`)
  const object = (typeof value === 'object' && value !== null ? value : {}) as Record<string, unknown>
  const converter = ['toDate', 'toJSDate'].find(name => typeof object[name] === 'function')
  if (converter !== undefined) return invalid(field, value, `a Date. Convert the value with .${converter}()`)
  if (typeof object.epochMilliseconds === 'number')
    return invalid(field, value, "epoch milliseconds. Pass the value's .epochMilliseconds")
  return invalid(field, value, TIMESTAMP_FORMAT_HINT)
}

function parseTimestampText(value: string, field: string, tz: string | undefined): number {
  if (value.length > TEXT_LENGTH_MAX) throw invalidTimestampError(value, field)
  const text = value.trim()
  const number = /^\d{9,}$/.test(text) ? Number(text) : undefined
  if (number !== undefined) {
    const correctedMs = Math.round(number * (detectWrongUnit(number, {})?.ms ?? 1))
    throw invalid(
      field,
      value,
      `a number instead of a string of digits: ${correctedMs} (${isoOf(correctedMs)})`,
    )
  }
  const read = parseFields(text)
  if (read === undefined) throw invalidTimestampError(value, field)
  const { year, month, day, hour, minute, second, ms, offsetMs, zone } = read
  if (zone !== undefined && !isZone(zone))
    throw invalid(field, value, `${TIMESTAMP_FORMAT_HINT}. ${zone} is not an IANA time zone`)
  const local = daysFromCivil(year, month, day) * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000 + ms
  if (offsetMs !== undefined) {
    const at = local - offsetMs
    if (zone !== undefined && zoneOf(zone).segmentAt(at).offset !== offsetMs)
      throw invalid(field, value, `the UTC offset that ${zone} has at that time`)
    return at
  }
  const timeZone = zone ?? tz
  // Hour 24 is accepted only with an offset, which shows that a program wrote it.
  if (hour === 24) throw invalidTimestampError(value, field)
  if (timeZone === undefined)
    throw invalid(
      field,
      value,
      "a time with a UTC offset, like '2030-01-31T09:00:00Z'. A date or a local time needs tz, such as tz: 'UTC'",
    )
  return instantOfLocal(timeZone, year, month, day, hour, minute, second, ms)
}

function isoOf(at: number): string {
  return at <= INSTANT_MAX ? new Date(at).toISOString() : 'far beyond the year 9999'
}

interface DateTimeFields extends Omit<LocalFields, 'weekday'> {
  readonly offsetMs?: number | undefined
  readonly zone?: string | undefined
}

const TEXT_LENGTH_MAX = 128
const TIME = '(\\d{2}):(\\d{2})(?::(\\d{2})(?:[.,](\\d+))?)?'
const OFFSET = '(Z|UTC|GMT|[+-]\\d{2}(?::?\\d{2}(?::?\\d{2})?)?)'
/**
 * Matches ISO 8601 with an optional zone name. Go appends the name to the offset, and Temporal and Java use brackets.
 */
const ISO = new RegExp(
  `^(\\d{4})-(\\d{2})-(\\d{2})(?:(?:T| +)${TIME}(?: *${OFFSET}(?: [A-Z]{3,5})?)?(?:\\[([A-Za-z][\\w+/-]*)\\])?)?$`,
  'i',
)
/** Matches the ISO 8601 basic format (20300131T090000), which iCalendar and cloud services use. */
const ISO_BASIC_PATTERN = /^(\d{4})(\d{2})(\d{2})T(\d{2})(\d{2})(\d{2})(?=\D|$)/i

/** Splits a date string into its fields. Returns undefined if the string is malformed or the date does not exist. */
function parseFields(text: string): DateTimeFields | undefined {
  const iso = ISO.exec(text.replace(ISO_BASIC_PATTERN, '$1-$2-$3T$4:$5:$6'))
  if (iso === null) return parseEnglishDate(text)
  const [, year, month, day, hour, minute, second, fraction, offset, zone] = iso
  return validateFields({
    year: Number(year),
    month: Number(month),
    day: Number(day),
    ...timeOf(hour, minute, second, fraction),
    offsetMs: offset === undefined ? undefined : offsetOf(offset),
    zone,
  })
}

function timeOf(
  hour = '0',
  minute = '0',
  second = '0',
  fraction = '',
): Pick<DateTimeFields, 'hour' | 'minute' | 'second' | 'ms'> {
  const ms = Number(fraction.slice(0, 3).padEnd(3, '0'))
  return { hour: Number(hour), minute: Number(minute), second: Number(second), ms }
}

/** Parses a UTC offset into milliseconds. Returns NaN if it is out of range. */
function offsetOf(text: string): number {
  const digits = text.replace(/\D/g, '')
  if (digits === '') return 0
  const [hours, minutes, seconds] = [0, 2, 4].map(at => Number(digits.slice(at, at + 2))) as [
    number,
    number,
    number,
  ]
  if (hours > 23 || minutes > 59 || seconds > 59) return Number.NaN
  const size = ((hours * 60 + minutes) * 60 + seconds) * 1000
  return text.startsWith('-') ? -size || 0 : size
}

function validateFields(fields: DateTimeFields): DateTimeFields | undefined {
  const { year, month, day, hour, minute, second, ms, offsetMs } = fields
  const date = civilFromDays(daysFromCivil(year, month, day))
  const isEnd = hour === 24 && minute + second + ms === 0
  const dateExists = date.day === day && date.month === month && date.year === year
  if (!dateExists || !(hour <= 23 || isEnd) || minute > 59 || second > 59 || Number.isNaN(offsetMs))
    return undefined
  return fields
}

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec']
const DAYS = ['sun', 'mon', 'tue', 'wed', 'thu', 'fri', 'sat']
const TIME_TOKEN_PATTERN = new RegExp(`^${TIME}$`)
const OFFSET_TOKEN_PATTERN = /^(?:Z|UTC|GMT|(?:UTC|GMT)?[+-]\d{4})$/i

/**
 * Parses English dates such as 'Thu, 31 Jan 2030 09:00:00 GMT', 'Thu Jan 31 09:00:00 2030 +0000' and the output of
 * `Date.toString()`. Each word is recognized independently, so the order does not matter.
 */
function parseEnglishDate(text: string): DateTimeFields | undefined {
  const words = text.replace(/ *\([^()]*\)$/, '').split(/,? +/)
  const take = (fits: (word: string) => boolean): string | undefined => {
    const at = words.findIndex(fits)
    return at < 0 ? undefined : words.splice(at, 1)[0]
  }
  const weekday = take(word => DAYS.includes(word.toLowerCase()))
  const month = take(word => MONTHS.includes(word.toLowerCase()))
  const year = take(word => /^\d{4}$/.test(word))
  const day = take(word => /^\d{1,2}$/.test(word))
  const time = take(word => TIME_TOKEN_PATTERN.test(word))
  const offset = take(word => OFFSET_TOKEN_PATTERN.test(word))
  if (
    words.length > 0 ||
    month === undefined ||
    year === undefined ||
    day === undefined ||
    time === undefined
  )
    return undefined
  const date = { year: Number(year), month: MONTHS.indexOf(month.toLowerCase()) + 1, day: Number(day) }
  const isOtherDay =
    weekday !== undefined &&
    weekdayOf(daysFromCivil(date.year, date.month, date.day)) !== DAYS.indexOf(weekday.toLowerCase())
  if (isOtherDay) return undefined
  return validateFields({
    ...date,
    ...timeOf(...(TIME_TOKEN_PATTERN.exec(time) ?? []).slice(1)),
    offsetMs: offset === undefined ? undefined : offsetOf(offset.replace(/^(?:UTC|GMT)(?=[+-])/i, '')),
  })
}

// --- Timestamps in history queries, which may also be given relative to now.

/** Parses a timestamp, or a duration such as `'24h'` that means that long ago, into epoch ms. Throws INVALID. */
export function readPastInstant(
  value: Instant | Duration,
  field: string,
  context: InstantContext & { readonly now: number },
): number {
  if (typeof value !== 'string') return readInstant(value, field, context)
  const text = value.trim()
  // URLs and command lines pass epoch milliseconds as strings.
  if (/^\d{12,}$/.test(text)) return readInstant(Number(text), field, context)
  if (/^(\d{4}-|[A-Za-z]{3},? )/.test(text)) return readInstant(text, field, context)
  try {
    return context.now - parseDuration(text, field)
  } catch (error) {
    if (!isCarillonError(error, 'INVALID')) throw error
    throw invalid(
      field,
      value,
      "a timestamp like '2030-01-31T09:00:00Z', or a duration before now, like '24h'",
    )
  }
}
