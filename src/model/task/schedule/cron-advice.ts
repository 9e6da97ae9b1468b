/**
 * Adds a hint to the error for an invalid cron pattern or interval when the user's intent is clear. Hints cover the
 * syntax of other schedulers, and steps that cron cannot express. A suggested schedule must produce the occurrences
 * that the user intended.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { PATTERN_LENGTH_MAX, parseCron } from './cron.ts'
import { parseDuration } from './duration.ts'
import { oursInWords } from './foreign/translate.ts'

/** Validates a cron pattern, or throws INVALID for `field`. `hasTz` is true if the task also sets `tz`. */
export function checkCron(pattern: string, field: string, isZoned = false): void {
  try {
    parseCron(pattern)
  } catch (error) {
    throw advised(error, pattern, field, isZoned)
  }
}

/** Parses an interval into milliseconds. Throws INVALID, with a hint if possible. */
export function parseInterval(value: string | number, field: string, isZoned = false): number {
  try {
    return parseDuration(value, field)
  } catch (error) {
    throw advised(error, value, field, isZoned)
  }
}

function advised(error: unknown, given: unknown, field: string, isZoned: boolean): unknown {
  if (!isCarillonError(error)) return error
  const advice =
    typeof given === 'string' && given.length <= PATTERN_LENGTH_MAX
      ? adviceFor(given.trim(), isZoned)
      : undefined
  const name = error.field === field ? '' : `${field}: `
  const more = advice === undefined ? '' : ` ${advice.charAt(0).toUpperCase()}${advice.slice(1)}.`
  return new CarillonError(error.code, `${name}${error.message}${more}`, { field, cause: error })
}

const UNITS = ['s', 'm', 'h'] as const
const LENGTHS = [60, 60, 24] as const

function adviceFor(pattern: string, isZoned: boolean): string | undefined {
  if (/^@reboot$/i.test(pattern))
    return 'to run a task at startup, schedule it without a time whenever your program starts'
  if (/^(["']).*\1$/.test(pattern)) return 'remove the quotes inside the string'
  if (/\s#/.test(pattern)) return 'remove the # comment from the pattern'
  return wideStep(pattern.split(/\s+/)) ?? oursInWords(pattern, isZoned)
}

/** Suggests `every` for a step that is wider than its field, such as 90 minutes, if no other field is restricted. */
function wideStep(given: readonly string[]): string | undefined {
  const fields = given.length === 5 ? ['0', ...given] : given
  if (fields.length !== 6) return undefined
  for (const [i, length] of LENGTHS.entries()) {
    const step = Number(/^(?:\*|0)\/(\d{1,6})$/.exec(fields[i] ?? '')?.[1] ?? 0)
    if (step < length) continue
    const isAlone = fields.every((field, at) => at === i || (at < i ? field === '0' : /^[*?]$/.test(field)))
    return isAlone ? `write every: '${step}${UNITS[i]}'` : undefined
  }
  return undefined
}
