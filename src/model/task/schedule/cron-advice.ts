/**
 * Adds a hint to the error for an invalid cron pattern or interval when the user's intent is clear. Hints cover the
 * syntax of other schedulers, and steps that cron cannot express. A suggested schedule must produce the occurrences
 * that the user intended.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { invalid } from '../options/invalid-input.ts'
import { PATTERN_LENGTH_MAX, parseCron } from './cron.ts'
import { parseDuration } from './duration.ts'
import { quartzInterpretation } from './foreign/cron-fields.ts'
import { foreignScheduleHint } from './foreign/translate.ts'

/** Validates a cron pattern, or throws INVALID for `field`. `hasTz` is true if the task also sets `tz`. */
export function checkCron(pattern: string, field: string, hasTz = false): void {
  try {
    parseCron(pattern)
  } catch (error) {
    throw withHint(error, pattern, field, hasTz)
  }
  const ofQuartz = quartzInterpretation(pattern)
  if (ofQuartz !== undefined)
    throw invalid(
      field,
      pattern,
      `weekday names such as mon-fri beside '?', because Quartz and Spring number the weekdays differently. For Quartz, where Sunday is 1, write '${ofQuartz}'. For Spring, where Monday is 1, write '${pattern.replace('?', '*')}'`,
    )
}

/** Parses an interval into milliseconds. Throws INVALID, with a hint if possible. */
export function parseInterval(value: string | number, field: string, hasTz = false): number {
  try {
    return parseDuration(value, field)
  } catch (error) {
    throw withHint(error, value, field, hasTz)
  }
}

function withHint(error: unknown, given: unknown, field: string, hasTz: boolean): unknown {
  if (!isCarillonError(error)) return error
  const advice =
    typeof given === 'string' && given.length <= PATTERN_LENGTH_MAX
      ? adviceFor(given.trim(), hasTz)
      : undefined
  const name = error.field === field ? '' : `${field}: `
  const more = advice === undefined ? '' : ` ${advice.charAt(0).toUpperCase()}${advice.slice(1)}.`
  return new CarillonError(error.code, `${name}${error.message}${more}`, { field, cause: error })
}

const UNITS = ['s', 'm', 'h'] as const
const FIELD_SIZES = [60, 60, 24] as const

function adviceFor(pattern: string, hasTz: boolean): string | undefined {
  if (/^@reboot$/i.test(pattern))
    return 'to run a task at startup, schedule it without a time whenever your program starts'
  if (/^(["']).*\1$/.test(pattern)) return 'remove the quotes inside the string'
  if (/\s#/.test(pattern)) return 'remove the # comment from the pattern'
  return wideStepHint(pattern.split(/\s+/)) ?? foreignScheduleHint(pattern, hasTz)
}

/** Suggests `every` for a step that is wider than its field, such as 90 minutes, if no other field is restricted. */
function wideStepHint(given: readonly string[]): string | undefined {
  const fields = given.length === 5 ? ['0', ...given] : given
  if (fields.length !== 6) return undefined
  for (const [i, length] of FIELD_SIZES.entries()) {
    const step = Number(/^(?:\*|0)\/(\d{1,6})$/.exec(fields[i] ?? '')?.[1] ?? 0)
    if (step < length) continue
    const isOnlyRestriction = fields.every(
      (field, at) => at === i || (at < i ? field === '0' : /^[*?]$/.test(field)),
    )
    return isOnlyRestriction ? `write every: '${step}${UNITS[i]}'` : undefined
  }
  return undefined
}
