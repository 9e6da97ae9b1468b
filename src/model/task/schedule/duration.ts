/**
 * Durations in users' notations: milliseconds, '1h30m' or '3 weeks' (units w d h m s ms, or their words, as in npm's `ms`,
 * each once, large to small), or ISO 8601 ('PT10M', 'P1DT2H', 'PT0.5H'). A day is 24 hours, a week seven of them. Months and
 * years have no fixed length and are refused: cron has them. Fractions of a millisecond are rounded.
 */

import { CarillonError } from '../../../errors.ts'

/** A length of time: a number of milliseconds, or a string such as `'500ms'`, `'10m'`, `'1h30m'`, `'3 weeks'` or `'PT10M'` (ISO 8601). */
export type Duration = string | number

const ALLOWED =
  "Expected a duration like '500ms', '10m', '1h30m', '2d', '3 weeks' or 'PT10M' (ISO 8601), or milliseconds from 0"
const CALENDAR = 'Months and years have no fixed length. Use days, or a cron pattern for a schedule'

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
const SHORT = new RegExp(`^${UNITS.map(unit => `(?:${NUMBER}(?:${unit}))?`).join('')}$`, 'i')
/** Between a unit and the next number: '1 hour and 30 minutes'. */
const JOINTS = /(?<=[a-z])(?: *, *| +and +)(?=[\d.])/gi
/** Two numbers without a unit between them; '10 000 ms' is one. */
const TWO_NUMBERS = /\d +(?!\d{3}(?!\d))\d/
/** A `T` must be followed by something. */
const PART = '(\\d+(?:[.,]\\d+)?)'
const ISO = new RegExp(
  `^P(?:${PART}W)?(?:${PART}D)?(?:T(?=\\d)(?:${PART}H)?(?:${PART}M)?(?:${PART}S)?)?$`,
  'i',
)
const ISO_CALENDAR = /^P(?:[\d.,]+[WD])*[\d.,]+[YM]/i
const SHORT_CALENDAR = /\d *(?:y|yrs?|years?|mo|months?)(?=$|[ \d])/i
const MINUTES_OR_MONTHS = /\d *M(?![A-Za-z])/

/** Whole milliseconds of `value`; refuses an invalid one, with `field` in the message. */
export function parseDuration(value: string | number, field: string): number {
  const ms = Math.round(typeof value === 'number' ? value : fromText(value, field))
  if (Number.isSafeInteger(ms) && ms >= 0) return Math.abs(ms) // without the sign of -0
  throw refused(value, field, ALLOWED)
}

/** Programs use the same few texts again and again. */
const known = new Map<unknown, number>()
const KNOWN_MAX = 1000

/** NaN for an invalid duration. */
function fromText(value: unknown, field: string): number {
  const before = known.get(value)
  if (before !== undefined) return before
  const ms = readText(value, field)
  if (Number.isNaN(ms)) return ms
  if (known.size >= KNOWN_MAX) known.clear()
  known.set(value, ms)
  return ms
}

function readText(value: unknown, field: string): number {
  if (typeof value !== 'string' || value.length > TEXT_LENGTH_MAX) return Number.NaN
  // Word processors and locales use other blanks.
  const text = value.trim().replace(/\s/g, ' ')
  const iso = ISO.exec(text)
  if (iso !== null) return sumOf(iso)
  if (ISO_CALENDAR.test(text) || SHORT_CALENDAR.test(text)) throw refused(value, field, CALENDAR)
  if (/^\d+(?:\.\d+)?$/.test(text))
    throw refused(value, field, `The value has no unit. Did you mean '${text}ms' or '${text}s'? ${ALLOWED}`)
  if (MINUTES_OR_MONTHS.test(text))
    throw refused(value, field, `M may be minutes or months, so write m for minutes. ${ALLOWED}`)
  if (TWO_NUMBERS.test(text)) return Number.NaN
  return sumOf(SHORT.exec(text.replace(JOINTS, '').replaceAll(' ', '')))
}

/** The sum of a match's numbers, one for each unit. In ISO 8601 only the smallest may have a fraction. */
function sumOf(match: RegExpExecArray | null): number {
  const parts = match?.slice(1) ?? []
  const last = parts.findLastIndex(part => part !== undefined)
  if (last < 0) return Number.NaN
  const isIso = /^p/i.test(match?.[0] ?? '')
  if (isIso && parts.slice(0, last).some(part => /[.,]/.test(part ?? ''))) return Number.NaN
  return UNITS_MS.reduce((sum, unit, i) => sum + unit * Number((parts[i] ?? '0').replace(',', '.')), 0)
}

function refused(value: unknown, field: string, allowed: string): CarillonError {
  return new CarillonError('INVALID', `${field} is ${shown(value)}. ${allowed}.`, { field })
}

function shown(value: unknown): string {
  if (typeof value === 'string') {
    return value.length <= TEXT_LENGTH_MAX ? `'${value}'` : `'${value.slice(0, TEXT_LENGTH_MAX)}...'`
  }
  if (typeof value === 'object' && value !== null) return Array.isArray(value) ? 'an array' : 'an object'
  return typeof value === 'function' ? 'a function' : String(value)
}

export const WRITTEN_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1000],
] as const

/** '1h30m', exact, and as parseDuration() reads it. */
export function exactLength(ms: number): string {
  let rest = Math.round(ms)
  let text = ''
  for (const [name, unit] of WRITTEN_UNITS) {
    const count = Math.floor(rest / unit)
    rest -= count * unit
    if (count > 0) text += `${count}${name}`
  }
  return rest > 0 || text === '' ? `${text}${rest}ms` : text
}

/** '10 min': for sentences. */
export function roughLength(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`
  if (ms < 120_000) return `${Math.round(ms / 1000)} s`
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`
}
