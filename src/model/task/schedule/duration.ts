/**
 * Parses and formats durations. A duration is a number of milliseconds, a string such as '1h30m' or '3 weeks', or ISO
 * 8601 ('PT10M', 'P1DT2H', 'PT0.5H'). The units are w, d, h, m, s and ms, or their names as in the `ms` package. Each
 * unit may appear once, from largest to smallest.
 *
 * A day is 24 hours, and a week is seven days. Months and years are rejected, because they have no fixed length.
 * Results are rounded to whole milliseconds.
 */

import { CarillonError } from '../../../errors.ts'

/** A length of time: a number of milliseconds, or a string such as `'500ms'`, `'10m'`, `'1h30m'`, `'3 weeks'` or `'PT10M'` (ISO 8601). */
export type Duration = string | number

const FORMAT_HINT =
  "Expected a duration like '500ms', '10m', '1h30m', '2d', '3 weeks' or 'PT10M' (ISO 8601), or milliseconds from 0"
const CALENDAR_UNIT_HINT = 'Months and years have no fixed length. Use days, or a cron pattern for a schedule'

const TEXT_LENGTH_MAX = 64
const UNITS_MS = [604_800_000, 86_400_000, 3_600_000, 60_000, 1000, 1]
const UNITS = [
  'w|wks?|weeks?',
  'd|days?',
  'h|hrs?|hours?',
  'm|mins?|minutes?',
  's|secs?|seconds?',
  'ms|msecs?|milliseconds?',
]
const NUMBER = '(\\d+(?:\\.\\d+)?|\\.\\d+)'
const SHORT_DURATION_PATTERN = new RegExp(`^${UNITS.map(unit => `(?:${NUMBER}(?:${unit}))?`).join('')}$`, 'i')
/** Matches the comma or "and" between two parts, as in '1 hour and 30 minutes'. */
const SEPARATORS = /(?<=[a-z])(?: *, *| +and +)(?=[\d.])/gi
/** Matches two numbers without a unit between them. A thousands separator, as in '10 000 ms', does not match. */
const ADJACENT_NUMBERS_PATTERN = /\d +(?!\d{3}(?!\d))\d/
/** A number in an ISO 8601 duration, where the decimal separator may be a comma. */
const ISO_NUMBER = '(\\d+(?:[.,]\\d+)?)'
const ISO = new RegExp(
  `^P(?:${ISO_NUMBER}W)?(?:${ISO_NUMBER}D)?(?:T(?=\\d)(?:${ISO_NUMBER}H)?(?:${ISO_NUMBER}M)?(?:${ISO_NUMBER}S)?)?$`,
  'i',
)
const ISO_MONTHS_OR_YEARS_PATTERN = /^P(?:[\d.,]+[WD])*[\d.,]+[YM]/i
const MONTHS_OR_YEARS_PATTERN = /\d *(?:y|yrs?|years?|mo|months?)(?=$|[ \d])/i
const MINUTES_OR_MONTHS = /\d *M(?![A-Za-z])/

/** Parses a duration into whole milliseconds. Throws INVALID for `field`. */
export function parseDuration(value: string | number, field: string): number {
  const ms = Math.round(typeof value === 'number' ? value : parseTextCached(value, field))
  if (Number.isSafeInteger(ms) && ms >= 0) return Math.abs(ms) // Turns -0 into 0.
  throw invalidDurationError(value, field, FORMAT_HINT)
}

/** A number from here on is a time since 2001 in epoch ms, rather than a delay of more than 31 years. */
export const DELAY_MS_LIMIT = 1e12

/**
 * Parses the delay until a start or a deadline. A negative number counts as 0, because `due - Date.now()` is negative
 * once `due` has passed. `timeOption` names the option or method that takes a timestamp.
 */
export function parseDelay(value: Duration, field: string, timeOption: string): number {
  if (typeof value !== 'number' || !Number.isFinite(value)) return parseDuration(value, field)
  if (value < DELAY_MS_LIMIT) return parseDuration(Math.max(0, value), field)
  const advice = `That is a delay of over 31 years, so it is probably a timestamp. Use ${timeOption} for a timestamp`
  throw invalidDurationError(value, field, advice)
}

/** Caches parsed strings, because applications reuse the same few durations. */
const cache = new Map<unknown, number>()
const CACHE_ENTRIES_MAX = 1000

/** Returns NaN for an invalid duration, or throws if there is a more specific error message. */
function parseTextCached(value: unknown, field: string): number {
  const cached = cache.get(value)
  if (cached !== undefined) return cached
  const ms = parseDurationText(value, field)
  if (Number.isNaN(ms)) return ms
  if (cache.size >= CACHE_ENTRIES_MAX) cache.clear()
  cache.set(value, ms)
  return ms
}

function parseDurationText(value: unknown, field: string): number {
  if (typeof value !== 'string' || value.length > TEXT_LENGTH_MAX) return Number.NaN
  // Normalize Unicode spaces, which word processors and locale formatting produce.
  const text = value.trim().replace(/\s/g, ' ')
  const iso = ISO.exec(text)
  if (iso !== null) return sumDurationParts(iso)
  if (ISO_MONTHS_OR_YEARS_PATTERN.test(text) || MONTHS_OR_YEARS_PATTERN.test(text))
    throw invalidDurationError(value, field, CALENDAR_UNIT_HINT)
  if (/^\d+(?:\.\d+)?$/.test(text))
    throw invalidDurationError(
      value,
      field,
      `The value has no unit. Did you mean '${text}ms' or '${text}s'? ${FORMAT_HINT}`,
    )
  if (MINUTES_OR_MONTHS.test(text))
    throw invalidDurationError(
      value,
      field,
      `M may be minutes or months, so write m for minutes. ${FORMAT_HINT}`,
    )
  if (ADJACENT_NUMBERS_PATTERN.test(text)) return Number.NaN
  return sumDurationParts(SHORT_DURATION_PATTERN.exec(text.replace(SEPARATORS, '').replaceAll(' ', '')))
}

/** Adds up the captured numbers, one per unit. In ISO 8601, only the smallest unit may have a fraction. */
function sumDurationParts(match: RegExpExecArray | null): number {
  const parts = match?.slice(1) ?? []
  const last = parts.findLastIndex(part => part !== undefined)
  if (last < 0) return Number.NaN
  const isIso = /^p/i.test(match?.[0] ?? '')
  if (isIso && parts.slice(0, last).some(part => /[.,]/.test(part ?? ''))) return Number.NaN
  return UNITS_MS.reduce((sum, unit, i) => sum + unit * Number((parts[i] ?? '0').replace(',', '.')), 0)
}

function invalidDurationError(value: unknown, field: string, allowed: string): CarillonError {
  return new CarillonError('INVALID', `${field} is ${describeValue(value)}. ${allowed}.`, { field })
}

function describeValue(value: unknown): string {
  if (typeof value === 'string') {
    return value.length <= TEXT_LENGTH_MAX ? `'${value}'` : `'${value.slice(0, TEXT_LENGTH_MAX)}...'`
  }
  if (Array.isArray(value)) return 'an array'
  if (typeof value === 'object' && value !== null) return 'an object instead of a string or a number'
  return typeof value === 'function' ? 'a function' : String(value)
}

export const DURATION_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1000],
] as const

/** Formats a duration exactly, such as '1h30m', in a form that `parseDuration` accepts. */
export function formatExactDuration(ms: number): string {
  let rest = Math.round(ms)
  let text = ''
  for (const [name, unit] of DURATION_UNITS) {
    const count = Math.floor(rest / unit)
    rest -= count * unit
    if (count > 0) text += `${count}${name}`
  }
  return rest > 0 || text === '' ? `${text}${rest}ms` : text
}

/** Formats an approximate duration for messages, such as '10 min'. */
export function formatRoughDuration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`
  if (ms < 120_000) return `${Math.round(ms / 1000)} s`
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`
}
