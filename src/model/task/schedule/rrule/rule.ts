/** Parses iCalendar recurrence rules (RFC 5545, 3.3.10) and date or date-time values (3.3.4, 3.3.5). */

import { CarillonError } from '../../../../errors.ts'
import { nearest } from '../../../../lib/nearest.ts'
import { civilFromDays, DAY_MS, daysFromCivil } from '../zone.ts'

const FREQUENCIES = ['SECONDLY', 'MINUTELY', 'HOURLY', 'DAILY', 'WEEKLY', 'MONTHLY', 'YEARLY'] as const
export type Frequency = (typeof FREQUENCIES)[number]

export interface IcsDateTime {
  /** The wall-clock time, in the numeric form that zone.ts uses for local times. */
  readonly local: number
  readonly isDate: boolean
  /** The TZID, or 'UTC' for a `Z` suffix. Undefined means a floating time, whose zone depends on the context. */
  readonly tz: string | undefined
}

/** The allowed range of each numeric list. Negative values count from the end, and lists that allow them exclude 0. */
const LIST_RANGES = {
  BYSECOND: [0, 59],
  BYMINUTE: [0, 59],
  BYHOUR: [0, 23],
  BYMONTHDAY: [-31, 31],
  BYYEARDAY: [-366, 366],
  BYWEEKNO: [-53, 53],
  BYMONTH: [1, 12],
  BYSETPOS: [-366, 366],
} as const
type ListName = keyof typeof LIST_RANGES

/** A parsed recurrence rule. Its numeric lists are sorted. */
export interface Rule extends Readonly<Partial<Record<ListName, readonly number[]>>> {
  readonly FREQ: Frequency
  readonly INTERVAL: number
  readonly COUNT?: number | undefined
  readonly UNTIL?: IcsDateTime
  /** The first day of a week; 0 is Sunday. */
  readonly WKST: number
  /** The matching weekdays. An `nth` of 0 means every such weekday in the period. */
  readonly BYDAY?: ReadonlyArray<{ readonly weekday: number; readonly nth: number }>
}

const WEEKDAYS = ['SU', 'MO', 'TU', 'WE', 'TH', 'FR', 'SA']
export const PART_NAMES = ['FREQ', 'INTERVAL', 'COUNT', 'UNTIL', 'WKST', 'BYDAY', ...Object.keys(LIST_RANGES)]
/** COUNT is limited because finding the last occurrence requires iterating over all of them. */
const COUNT_MAX = 10_000
const INTERVAL_MAX = 1_000_000

/**
 * Parses a rule. Throws INVALID with a message fragment such as 'has no FREQ', to which the caller adds the subject.
 */
export function parseRule(text: string): Rule {
  const parts = new Map<string, unknown>()
  for (const part of text.toUpperCase().split(';')) {
    if (part === '') continue
    const [, name = part, value = ''] = /^([^=]*)=(.*)$/.exec(part) ?? []
    if (parts.has(name)) throw ruleError(`has ${name} twice`, 'Write the values as one comma-separated list.')
    parts.set(name, parsePart(name, value))
  }
  if (!parts.has('FREQ'))
    throw ruleError('has no FREQ', `Begin the rule with one of FREQ=${FREQUENCIES.join(', ')}.`)
  const rule = { INTERVAL: 1, WKST: 1, ...Object.fromEntries(parts) } as Rule
  checkCombinations(rule)
  return rule
}

function parsePart(name: string, value: string): unknown {
  const invalidPart = (hint: string): CarillonError => ruleError(`has ${name}=${value.slice(0, 40)}`, hint)
  const parseInteger = (text: string, min: number, max: number, more = ''): number => {
    const number = /^[+-]?\d+$/.test(text) ? Number(text) : Number.NaN
    if (number >= min && number <= max && (min >= 0 || number !== 0)) return number
    const ends = min < 0 ? `1 to ${max}, or -1 to ${min} from the end` : `${min} to ${max}`
    throw invalidPart(`Expected ${ends}${more}.`)
  }
  const weekday = (text: string): number => {
    if (WEEKDAYS.includes(text)) return WEEKDAYS.indexOf(text)
    throw invalidPart(
      'Expected a comma-separated list of MO, TU, WE, TH, FR, SA and SU. 2MO is the second Monday, and -1FR is the last Friday.',
    )
  }
  switch (name) {
    case 'FREQ':
      if (FREQUENCIES.includes(value as Frequency)) return value
      throw invalidPart(`Expected one of ${FREQUENCIES.join(', ')}. Add INTERVAL=2 for every second period.`)
    case 'INTERVAL':
      return parseInteger(value, 1, INTERVAL_MAX)
    case 'COUNT':
      return parseInteger(value, 1, COUNT_MAX, '. For more occurrences, use UNTIL')
    case 'UNTIL':
      return parseIcsDateTime(value, undefined, name)
    case 'WKST':
      return weekday(value)
    case 'BYDAY':
      return value.split(',').map(item => {
        const [, nth, day = ''] = /^([+-]?\d+)?(.*)$/.exec(item) ?? []
        return { weekday: weekday(day), nth: nth === undefined ? 0 : parseInteger(nth, -53, 53) }
      })
  }
  if (!Object.hasOwn(LIST_RANGES, name)) {
    const near = nearest(name.slice(0, 40), PART_NAMES)
    const hint = near === undefined ? `Valid parts: ${PART_NAMES.join(', ')}.` : `Did you mean ${near}?`
    throw ruleError(`has the unknown part '${name.slice(0, 40)}'`, hint)
  }
  const [min, max] = LIST_RANGES[name as ListName]
  return [...new Set(value.split(',').map(item => parseInteger(item, min, max)))].sort((a, b) => a - b)
}

/** Rejects combinations of parts that RFC 5545 forbids, because implementations disagree about their meaning. */
function checkCombinations(rule: Rule): void {
  const { FREQ, BYDAY = [] } = rule
  const isLong = FREQ === 'MONTHLY' || FREQ === 'YEARLY'
  if (rule.COUNT !== undefined && rule.UNTIL !== undefined)
    throw ruleError('has COUNT and UNTIL', 'Keep only one of them.')
  if (BYDAY.some(({ nth }) => nth !== 0) && (!isLong || rule.BYWEEKNO !== undefined))
    throw ruleError(
      'has a numbered weekday in BYDAY',
      'Numbered weekdays require FREQ=MONTHLY or YEARLY, without BYWEEKNO.',
    )
  if (rule.BYWEEKNO !== undefined && FREQ !== 'YEARLY')
    throw ruleError('has BYWEEKNO', 'BYWEEKNO requires FREQ=YEARLY.')
  if (rule.BYMONTHDAY !== undefined && FREQ === 'WEEKLY')
    throw ruleError('has BYMONTHDAY', 'BYMONTHDAY cannot be combined with FREQ=WEEKLY. Use FREQ=MONTHLY.')
  if (rule.BYYEARDAY !== undefined && ['DAILY', 'WEEKLY', 'MONTHLY'].includes(FREQ))
    throw ruleError('has BYYEARDAY', `BYYEARDAY cannot be combined with FREQ=${FREQ}. Use FREQ=YEARLY.`)
}

/** Also accepts dashes and colons, which the standard omits but users often write. */
const DATE_TIME = /^(\d{4})-?(\d\d)-?(\d\d)(?:T(\d\d):?(\d\d)(?::?(\d\d))?(Z)?)?$/i

/**
 * Parses a date or date-time of the property `name`, whose TZID is `tz`. Errors have the same form as in `parseRule`.
 */
export function parseIcsDateTime(text: string, tz: string | undefined, name: string): IcsDateTime {
  const parts = DATE_TIME.exec(text) ?? []
  const [year = 0, month = 0, day = 0, hour = 0, minute = 0, second = 0] = parts
    .slice(1, 7)
    .map(each => Number(each ?? 0))
  const days = daysFromCivil(year, month, day)
  const date = civilFromDays(days)
  // Second 60 is a leap second.
  if (year < 1 || date.month !== month || date.day !== day || hour > 23 || minute > 59 || second > 60)
    throw ruleError(
      `has ${name} '${text.slice(0, 40)}'`,
      'Expected a valid date like 20300131 or 20300131T090000.',
    )
  const isDate = parts[4] === undefined
  const local = days * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000
  return { local, isDate, tz: isDate ? undefined : parts[7] === undefined ? tz : 'UTC' }
}

export function ruleError(why: string, hint: string): CarillonError {
  return new CarillonError('INVALID', `${why}. ${hint}`)
}
