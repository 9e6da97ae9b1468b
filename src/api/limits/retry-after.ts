/** Parses the `Retry-After` header, including the forms that services send although RFC 9110 does not allow them. */

import { parseDuration } from '../../model/task/schedule/duration.ts'

/** A delay of this size would last 31 years, so the value is a Unix time. */
const UNIX_TIME_MS_MIN = 1e12
/** A Unix time of this size has a finer unit than expected. */
const UNIX_TIME_MS_MAX = 1e14
const HEADER_LENGTH_MAX = 1000
/** The comma between the values of a repeated header. A comma after a weekday belongs to its date. */
const VALUE_SEPARATOR = /(?<!\b(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*),/i
const TIME_OF_DAY = /\d:\d\d/
const ZONE_AFTER_TIME = /:\d\d.*(?:Z|GMT|UT|[ECMP][SD]T|[+-]\d\d)/i

/** Returns the delay in ms, or undefined if the header is missing or malformed. The longest of several values applies. */
export function parseRetryAfter(header: string | null | undefined, now: number): number | undefined {
  const text = header?.slice(0, HEADER_LENGTH_MAX).replaceAll('"', '') ?? ''
  // A duration can contain a comma, as in '1 hour, 30 minutes'.
  const durationMs = durationOf(text)
  if (!Number.isNaN(durationMs)) return toDelayMs(durationMs, now)
  const delays = text
    .split(VALUE_SEPARATOR)
    .map(value => parseValue(value.trim(), now))
    .filter(Number.isFinite)
  return delays.length === 0 ? undefined : Math.max(0, ...delays)
}

/** Converts a delay in ms, or a Unix time in ms or a finer unit, to a delay. */
export function toDelayMs(value: number, now: number): number {
  let ms = value
  while (ms >= UNIX_TIME_MS_MAX && Number.isFinite(ms)) ms /= 1000
  return Math.max(0, Math.ceil(ms >= UNIX_TIME_MS_MIN ? ms - now : ms))
}

/** Returns NaN for a malformed value. */
function parseValue(text: string, now: number): number {
  if (/^[+-]?\d+(?:\.\d+)?$/.test(text)) return toDelayMs(Number(text) * 1000, now)
  if (/^\d{4}-\d\d-\d\d$/.test(text)) return Date.parse(text) - now
  // Date.parse() finds a date in almost any text with a number, and reads a time without a zone as local time.
  if (!TIME_OF_DAY.test(text)) return durationOf(text)
  return Date.parse(ZONE_AFTER_TIME.test(text) ? text : `${text.replace(/(?<=\d)T/, ' ')} GMT`) - now
}

function durationOf(text: string): number {
  try {
    return parseDuration(text, 'retryAfter')
  } catch {
    return Number.NaN
  }
}
