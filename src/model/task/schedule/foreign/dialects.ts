/**
 * Parses the cron dialects of other schedulers, for the importers and for error hints. The dialects differ in weekday numbering, in how the two day
 * fields combine, and in daylight saving rules. Each parser throws INVALID for a pattern that its dialect does not allow.
 */

import { CarillonError } from '../../../../errors.ts'
import { CRON_MACROS } from '../cron.ts'
import { range, type ScheduleFields, sorted, type Weekday } from './times.ts'

interface Field {
  readonly name: string
  readonly min: number
  readonly max: number
  /** Space-separated three-letter names of the values, starting at `min`. */
  readonly names?: string
  /** Whether a range such as `22-2` may wrap around the end of the field. */
  readonly wraps?: boolean
}

const SECOND: Field = { name: 'second', min: 0, max: 59 }
const MINUTE: Field = { name: 'minute', min: 0, max: 59 }
const HOUR: Field = { name: 'hour', min: 0, max: 23 }
const DAY: Field = { name: 'day of the month', min: 1, max: 31 }
const MONTH: Field = {
  name: 'month',
  min: 1,
  max: 12,
  names: 'jan feb mar apr may jun jul aug sep oct nov dec',
}
const WEEKDAY: Field = { name: 'day of the week', min: 0, max: 7, names: 'sun mon tue wed thu fri sat' }
const ZERO_BASED_WEEKDAY: Field = { ...WEEKDAY, max: 6 }

/** The fields of a pattern that begins with the seconds. */
export const CRON_FIELDS_WITH_SECONDS = [SECOND, MINUTE, HOUR, DAY, MONTH, ZERO_BASED_WEEKDAY] as const

const PARSER_MACROS = new Map([
  ...CRON_MACROS,
  ['@minutely', '* * * * *'],
  ['@secondly', '* * * * * *'],
  ['@weekdays', '0 0 * * 1-5'],
  ['@weekends', '0 0 * * 0,6'],
])

/**
 * Parses a Kubernetes CronJob schedule. A day field is unrestricted if it contains a star without a step. At daylight
 * saving transitions, missing times are skipped and repeated times run twice.
 */
export function parseKubernetesCron(pattern: string, tz: string): ScheduleFields {
  const [minute = '', hour = '', day = '', month = '', weekday = ''] = splitFields(
    CRON_MACROS.get(pattern) ?? pattern,
    5,
  )
  const isUnrestricted = (text: string): boolean => /(?:^|,)[*?](?:\/1)?(?:,|$)/.test(text)
  return {
    ...parseTimeAndMonth('0', minute, hour, month),
    days: isUnrestricted(day) ? undefined : parseField(day, DAY),
    weekdays: isUnrestricted(weekday) ? undefined : toWeekdays(parseField(weekday, ZERO_BASED_WEEKDAY)),
    isEither: true,
    tz,
    dst: { gap: 'skip', overlap: 'both' },
  }
}

/**
 * Parses the inside of an EventBridge `cron(…)` expression. The year is last, Sunday is 1, and one day field is `?`.
 */
export function parseEventBridgeCron(pattern: string, tz: string): ScheduleFields {
  const fields = splitFields(pattern, 6)
  const [, , day, , weekday] = fields
  if ((day === '?') === (weekday === '?'))
    throw new CarillonError(
      'INVALID',
      `'${pattern}' is not valid in EventBridge. Exactly one of the two day fields must be '?'.`,
    )
  return parseQuartzCron(['0', ...fields], tz, 1)
}

/** Parses Quartz syntax: seconds first, an optional year, and ranges that may wrap around. `sunday` is 1 in Quartz and EventBridge, and 0 in Spring. */
export function parseQuartzCron(fields: readonly string[], tz: string, sunday: 0 | 1): ScheduleFields {
  const [second = '', minute = '', hour = '', day = '', month = '', weekday = '', year = '*'] = fields
  // In Quartz, a lone L is Saturday. In Spring, 7 is a second number for Sunday.
  const weekdays =
    sunday === 1
      ? weekday.replace(/^l$/i, '7')
      : weekday.replace(/(?:0|sun)-7/gi, '0-6').replace(/(?<![/#])7/g, '0')
  const isWorkday = /^[^,]+w$/i.test(day)
  return {
    ...parseTimeAndMonth(second, minute, hour, month, true),
    days: /^[*?]$/.test(day) ? undefined : parseDays(isWorkday ? day.slice(0, -1) : day, true),
    isWorkday,
    weekdays: /^[*?]$/.test(weekday)
      ? undefined
      : parseWeekdays(weekdays, { ...WEEKDAY, min: sunday, max: sunday + 6, wraps: true }),
    years: year === '*' ? undefined : parseField(year, { name: 'year', min: 1970, max: 2199 }),
    tz,
    dst: { gap: 'skip', overlap: 'first' },
  }
}

/**
 * Parses the dialect of the cron-parser package, which BullMQ, pg-boss and Agenda use. An hour that repeats when
 * daylight saving ends runs twice only if the pattern matches every hour.
 */
export function parseCronParserDialect(
  pattern: string,
  tz: string,
  gap: ScheduleFields['dst']['gap'] = 'shift',
): ScheduleFields {
  const fields = splitFields(PARSER_MACROS.get(pattern) ?? pattern, 5, 6)
  const [second = '', minute = '', hour = '', day = '', month = '', weekday = ''] = ['0', ...fields].slice(-6)
  const clock = parseTimeAndMonth(second, minute, hour, month)
  return {
    ...clock,
    days: /^[*?]$/.test(day) ? undefined : parseDays(day),
    weekdays: /^[*?]$/.test(weekday) ? undefined : parseWeekdays(weekday, WEEKDAY),
    isEither: true,
    tz,
    dst: { gap, overlap: clock.hours.length === 24 ? 'both' : 'first' },
  }
}

/** Parses a Graphile Worker pattern, which is always in UTC. A day field is unrestricted if it matches every value. */
export function parseGraphileCron(pattern: string): ScheduleFields {
  const [minute = '', hour = '', day = '', month = '', weekday = ''] = splitFields(pattern, 5)
  const days = parseField(day, DAY)
  const weekdays = toWeekdays(parseField(weekday.replace(/\*/g, '0-6'), WEEKDAY))
  return {
    ...parseTimeAndMonth('0', minute, hour, month),
    days: days.length === 31 ? undefined : days,
    weekdays: weekdays.length === 7 ? undefined : weekdays,
    isEither: true,
    tz: 'UTC',
    dst: { gap: 'skip', overlap: 'first' },
  }
}

function splitFields(pattern: string, ...counts: readonly number[]): string[] {
  const fields = pattern.trim().split(/\s+/)
  if (counts.includes(fields.length)) return fields
  throw new CarillonError('INVALID', `'${pattern}' is not a cron pattern with ${counts.join(' or ')} fields.`)
}

function parseTimeAndMonth(
  second: string,
  minute: string,
  hour: string,
  month: string,
  wraps = false,
): Pick<ScheduleFields, 'seconds' | 'minutes' | 'hours' | 'months'> {
  return {
    seconds: parseField(second, { ...SECOND, wraps }),
    minutes: parseField(minute, { ...MINUTE, wraps }),
    hours: parseField(hour, { ...HOUR, wraps }),
    months: parseField(month, { ...MONTH, wraps }),
  }
}

function parseDays(text: string, wraps = false): number[] {
  return sorted(
    text.split(',').flatMap(item => {
      const last = /^l(?:-(\d\d?))?$/i.exec(item)
      return last === null ? parseField(item, { ...DAY, wraps }) : [-1 - Number(last[1] ?? 0)]
    }),
  )
}

function parseWeekdays(text: string, field: Field): Weekday[] {
  return text.split(',').flatMap(item => {
    const [, days = '', last, nth = '0'] = /^(.*?)(?:(l)|#([1-5]))?$/i.exec(item) ?? []
    const values = parseField(days, field).map(value => value - field.min)
    return toWeekdays(values, last === undefined ? Number(nth) : -1)
  })
}

function toWeekdays(values: readonly number[], nth = 0): Weekday[] {
  return sorted(values.map(value => value % 7)).map(weekday => ({ weekday, nth }))
}

function parseField(text: string, { name, min, max, names = '', wraps = false }: Field): number[] {
  const numberOf = (word: string): number => {
    const index = names.split(' ').indexOf(word.toLowerCase())
    return /^\d+$/.test(word) ? Number(word) : index < 0 ? Number.NaN : min + index
  }
  const values = text.split(',').flatMap(item => {
    const [whole, low, high, step] = /^(?:[*?]|(\w+)(?:-(\w+))?|(?=\/))(?:\/(\d+))?$/.exec(item) ?? []
    const from = low === undefined ? min : numberOf(low)
    const to = high !== undefined ? numberOf(high) : low === undefined || step !== undefined ? max : from
    const isInside = [from, to].every(value => value >= min && value <= max)
    if (whole === undefined || !isInside || (from > to && !wraps) || Number(step) === 0)
      throw new CarillonError(
        'INVALID',
        `The ${name} is '${item}'. Expected ${min} to ${max}, a list, a range or a step.`,
      )
    const size = max - min + 1
    return range(from, from > to ? to + size : to, Number(step ?? 1)).map(
      value => min + ((value - min) % size),
    )
  })
  return sorted(values)
}
