/**
 * Parses cron patterns and finds the next matching local time. A local time is represented in milliseconds, as if the
 * zone were UTC. Time zones and daylight saving are handled in recurrence.ts.
 *
 * `cron-parser` expands the values, names, ranges and steps. It receives one list item at a time, because it rejects
 * overlapping items and lists with `#`. This file adds the `L`, `W` and `#` modifiers and the error messages.
 *
 * The grammar:
 *
 * - A pattern has five fields (minute hour day-of-month month day-of-week), or six with seconds first. There is no year
 *   field.
 * - A list item is `*`, `a` or `a-b`, with an optional `/step`. `a/step` runs from `a` to the end of the field. Items
 *   may overlap.
 * - Month and weekday names can replace numbers. They are case-insensitive, and may be abbreviated to three or more
 *   letters (`mon`, `tues`).
 * - Ranges do not wrap around, so `22-2` must be written `22-23,0-2`. Sunday is 0 or 7, and `sat-sun` is accepted.
 * - A step that is wider than its field is rejected, because a minute step of `/90` would actually fire every hour.
 * - In the day-of-month field, `L` is the last day. In the day-of-week field, `5L` is the last Friday and `5#2` is the
 *   second Friday.
 * - As in Quartz, `L-3` is three days before the last day. A `W` suffix (`15W`, `LW`, `L-3W`) selects the nearest day
 *   from Monday to Friday in the same month.
 * - `?` means `*`, and is allowed only in the two day fields. `H` (use `jitter`) and a lone `L` as a weekday are
 *   rejected. The code in foreign/ translates them.
 * - If neither day field starts with `*`, a day must match either field. Otherwise it must match both, as in Vixie
 *   cron. For example, a day-of-month of `*` with the step `/2` and a weekday of Monday match Mondays on odd days.
 * - The macros are `@yearly @annually @monthly @weekly @daily @midnight @hourly`. `@reboot` is rejected, because tasks
 *   are not tied to a process start.
 */

import { CarillonError, InvariantError } from '../../../errors.ts'
import { loadCronParser } from './load-cron-parser.cjs'
import { civilFromDays, daysFromCivil, weekdayOf } from './zone.ts'

/** Maximum pattern length. Only exhaustive lists of seconds and minutes exceed it, and steps can replace those. */
export const PATTERN_LENGTH_MAX = 256
const PATTERN_CACHE_MAX = 2048
/** Every combination of date and weekday recurs within 40 years. The worst case is 29 February around the year 2100. */
const SEARCH_MONTHS_MAX = 41 * 12
const SECONDS_PER_DAY = 86_400

export const CRON_MACROS: ReadonlyMap<string, string> = new Map([
  ['@yearly', '0 0 1 1 *'],
  ['@annually', '0 0 1 1 *'],
  ['@monthly', '0 0 1 * *'],
  ['@weekly', '0 0 * * 0'],
  ['@daily', '0 0 * * *'],
  ['@midnight', '0 0 * * *'],
  ['@hourly', '0 * * * *'],
])

const MONTH_NAMES =
  'january february march april may june july august september october november december'.split(' ')
const WEEKDAY_NAMES = 'sunday monday tuesday wednesday thursday friday saturday'.split(' ')
const LONG_NAMES = [...MONTH_NAMES, ...WEEKDAY_NAMES]

interface Field {
  readonly name: 'second' | 'minute' | 'hour' | 'day of month' | 'month' | 'day of week'
  /** The property of PatternSets that receives the field's values. */
  readonly set: 'seconds' | 'minutes' | 'hours' | 'days' | 'months' | 'weekdays'
  /** The field's name in `cron-parser`. */
  readonly key: 'second' | 'minute' | 'hour' | 'dayOfMonth' | 'month' | 'dayOfWeek'
  readonly min: number
  /** The number of different values. */
  readonly size: number
  readonly allowed: string
}

const FIELDS: readonly Field[] = [
  { name: 'second', set: 'seconds', key: 'second', min: 0, size: 60, allowed: '0-59' },
  { name: 'minute', set: 'minutes', key: 'minute', min: 0, size: 60, allowed: '0-59' },
  { name: 'hour', set: 'hours', key: 'hour', min: 0, size: 24, allowed: '0-23' },
  {
    name: 'day of month',
    set: 'days',
    key: 'dayOfMonth',
    min: 1,
    size: 31,
    allowed: '1-31, L, L-3, 15W, LW',
  },
  { name: 'month', set: 'months', key: 'month', min: 1, size: 12, allowed: '1-12, jan-dec' },
  {
    name: 'day of week',
    set: 'weekdays',
    key: 'dayOfWeek',
    min: 0,
    size: 7,
    allowed: '0-7, sun-sat, 5L, 5#2',
  },
]

/**
 * Matches one item of a cron field, such as `5`, `mon-fri` or `0-30/10`. It is stricter than `cron-parser`, because
 * nodes of earlier releases must be able to parse every stored pattern.
 */
const FIELD_ITEM_PATTERN = /^(?:\*|([a-z]{3}|\d{1,2})(?:-([a-z]{3}|\d{1,2}))?)(?:\/(\d{1,3}))?$/
/** Without these options, `cron-parser` would read the clock and `Math.random`. They do not affect the fields. */
const PARSER_OPTIONS = { currentDate: 0, tz: 'UTC', hashSeed: 'unused' }

/** The allowed values of a pattern, by field. */
interface PatternSets {
  readonly seconds: Set<number>
  readonly minutes: Set<number>
  readonly hours: Set<number>
  readonly days: Set<number>
  readonly months: Set<number>
  readonly weekdays: Set<number>
  readonly lastWeekdays: Set<number>
  /** Items such as `5#2`, each encoded as weekday * 10 + n. */
  readonly nthWeekdays: Set<number>
  /** Offsets from the last day of the month: 0 for `L`, and 3 for `L-3`. */
  readonly beforeLast: Set<number>
  /** Days with the `W` (nearest weekday) suffix: 15 for `15W`, 0 for `LW`, and -3 for `L-3W`. */
  readonly workdays: Set<number>
}

const parsedPatternCache = new Map<string, CronPattern>()
/** Caches the results of `expand`, because different patterns share most of their items. */
const expandedItemCache = new Map<string, readonly number[]>()

/** Parses a cron pattern and caches the result. Throws INVALID if the pattern is malformed or never fires. */
export function parseCron(pattern: string): CronPattern {
  const cached = parsedPatternCache.get(pattern)
  if (cached !== undefined) return cached
  const parsed = compilePattern(pattern)
  if (parsedPatternCache.size >= PATTERN_CACHE_MAX) parsedPatternCache.clear()
  parsedPatternCache.set(pattern, parsed)
  return parsed
}

/** A parsed pattern. */
export class CronPattern {
  readonly text: string
  /**
   * True if the minute or hour field starts with `*`, or if every hour matches. At a daylight saving transition, such a
   * pattern is an interval and not a fixed time of day (see schedule.ts).
   */
  readonly isIntervalLike: boolean
  /** True if the hour field starts with `*`. This determines the meaning of a stored `auto` daylight saving policy. */
  readonly everyHour: boolean
  readonly #allowedValues: PatternSets
  readonly #matchesEitherDayField: boolean
  readonly #nextSecond: Int8Array
  readonly #nextMinute: Int8Array
  readonly #nextHour: Int8Array
  /** Cache of the last computed month: its first day (days since 1970), its length, and a bitmask of matching days. */
  #monthStart = 0
  #monthLength = 0
  #matchingDaysMask = 0

  constructor(text: string, fields: readonly string[], sets: PatternSets) {
    this.text = text
    this.everyHour = isStar(fields[2])
    this.isIntervalLike = this.everyHour || isStar(fields[1]) || sets.hours.size === 24
    this.#allowedValues = sets
    this.#matchesEitherDayField = !isStar(fields[3]) && !isStar(fields[5])
    this.#nextSecond = buildNextValueTable(sets.seconds, 60)
    this.#nextMinute = buildNextValueTable(sets.minutes, 60)
    this.#nextHour = buildNextValueTable(sets.hours, 24)
  }

  /** Returns the first matching local time at or after `local`. A match always exists within 40 years. */
  nextLocal(local: number): number {
    const from = Math.ceil(local / 1000)
    const today = Math.floor(from / SECONDS_PER_DAY)
    const time = this.#matchesDay(today) ? this.#nextTime(from - today * SECONDS_PER_DAY) : -1
    if (time >= 0) return (today * SECONDS_PER_DAY + time) * 1000
    const day = this.#nextDay(today + 1)
    if (day === undefined)
      throw new InvariantError(
        `the cron pattern ${this.text} passed validation, but has no occurrence within 40 years`,
      )
    return (day * SECONDS_PER_DAY + this.#nextTime(0)) * 1000
  }

  /** True if any day matches. The 41 years from 2001 contain every combination of date and weekday. */
  get everFires(): boolean {
    const first = daysFromCivil(2001, 1, 1)
    return this.#nextDay(first) !== undefined
  }

  #matchesDay(day: number): boolean {
    if (day < this.#monthStart || day >= this.#monthStart + this.#monthLength) {
      const { year, month } = civilFromDays(day)
      this.#loadMonth(year, month)
    }
    return ((this.#matchingDaysMask >>> (day - this.#monthStart)) & 1) === 1
  }

  /** Returns the first matching time of day at or after `from`, or -1. Both times are in seconds since midnight. */
  #nextTime(from: number): number {
    const firstSecond = this.#nextSecond[0] ?? 0
    const firstMinute = this.#nextMinute[0] ?? 0
    let hour = Math.floor(from / 3600)
    let minute = Math.floor(from / 60) % 60
    if (this.#nextHour[hour] === hour) {
      if (this.#nextMinute[minute] === minute) {
        const second = this.#nextSecond[from % 60] ?? -1
        if (second >= 0) return hour * 3600 + minute * 60 + second
      }
      minute = this.#nextMinute[this.#nextMinute[minute] === minute ? minute + 1 : minute] ?? -1
      if (minute >= 0) return hour * 3600 + minute * 60 + firstSecond
    }
    hour = this.#nextHour[this.#nextHour[hour] === hour ? hour + 1 : hour] ?? -1
    return hour < 0 ? -1 : hour * 3600 + firstMinute * 60 + firstSecond
  }

  /** Returns the first matching day at or after `from`. Months that the pattern excludes are skipped entirely. */
  #nextDay(from: number): number | undefined {
    let { year, month, day } = civilFromDays(from)
    for (let step = 0; step <= SEARCH_MONTHS_MAX; step++) {
      if (this.#allowedValues.months.has(month)) {
        this.#loadMonth(year, month)
        const rest = this.#matchingDaysMask >>> (day - 1)
        if (rest !== 0) return this.#monthStart + day - 1 + (31 - Math.clz32(rest & -rest))
      }
      day = 1
      month = month === 12 ? 1 : month + 1
      if (month === 1) year++
    }
    return undefined
  }

  #loadMonth(year: number, month: number): void {
    const start = daysFromCivil(year, month, 1)
    const length = daysFromCivil(year, month + 1, 1) - start
    let bits = 0
    for (let day = 1; day <= length; day++) {
      if (
        this.#allowedValues.months.has(month) &&
        this.#matchesDayFields(day, length, weekdayOf(start + day - 1))
      )
        bits |= 1 << (day - 1)
    }
    this.#monthStart = start
    this.#monthLength = length
    this.#matchingDaysMask = bits
  }

  #matchesDayFields(day: number, length: number, weekday: number): boolean {
    const sets = this.#allowedValues
    const byDay =
      sets.days.has(day) ||
      sets.beforeLast.has(length - day) ||
      (sets.workdays.size > 0 && isNearestWorkday(sets.workdays, day, length, weekday))
    const byWeekday =
      sets.weekdays.has(weekday) ||
      (day + 7 > length && sets.lastWeekdays.has(weekday)) ||
      sets.nthWeekdays.has(weekday * 10 + Math.ceil(day / 7))
    return this.#matchesEitherDayField ? byDay || byWeekday : byDay && byWeekday
  }
}

/** Implements `W`. Saturday moves to Friday and Sunday moves to Monday, or the other way to stay within the month. */
function isNearestWorkday(
  wanted: ReadonlySet<number>,
  day: number,
  length: number,
  weekday: number,
): boolean {
  const has = (each: number): boolean =>
    each >= 1 && each <= length && (wanted.has(each) || wanted.has(each - length))
  if (weekday === 1) return has(day) || has(day - 1) || (day === 3 && has(1))
  if (weekday === 5) return has(day) || has(day + 1) || (day === length - 2 && has(length))
  return weekday !== 0 && weekday !== 6 && has(day)
}

function compilePattern(pattern: string): CronPattern {
  if (typeof pattern !== 'string') throw invalidCronError(String(pattern), 'is not a string', FORMAT_HINT)
  if (pattern.length > PATTERN_LENGTH_MAX) {
    throw invalidCronError(pattern, `has ${pattern.length} characters`, `The limit is ${PATTERN_LENGTH_MAX}`)
  }
  const fields = splitFields(pattern)
  const sets = emptySets()
  for (const [i, field] of FIELDS.entries())
    for (const item of (fields[i] ?? '').split(',')) addItem(sets, pattern, field, item)
  const parsed = new CronPattern(pattern, fields, sets)
  if (!parsed.everFires)
    throw invalidCronError(pattern, 'never fires', 'None of the selected months has that day')
  return parsed
}

/** Splits a pattern into six lowercase fields. Expands macros, and adds the seconds field if it is missing. */
function splitFields(pattern: string): string[] {
  const text = pattern.trim()
  if (text.startsWith('@')) {
    const macro = CRON_MACROS.get(text.toLowerCase())
    if (macro !== undefined) return ['0', ...macro.split(' ')]
    const why =
      text.toLowerCase() === '@reboot'
        ? 'is not supported, because tasks are stored across restarts and are not tied to a process start'
        : 'is not a known macro'
    throw invalidCronError(pattern, why, `Use one of ${[...CRON_MACROS.keys()].join(' ')}`)
  }
  const fields = text.toLowerCase().split(/\s+/)
  if (text === '') throw invalidCronError(pattern, 'is empty', FORMAT_HINT)
  if (fields.length !== 5 && fields.length !== 6) {
    throw invalidCronError(
      pattern,
      `has ${fields.length} field${fields.length === 1 ? '' : 's'}`,
      FORMAT_HINT,
    )
  }
  return fields.length === 5 ? ['0', ...fields] : fields
}

const FORMAT_HINT = 'Expected 5 fields (minute hour day-of-month month day-of-week), or 6 with seconds first'

/**
 * Abbreviates month and weekday names to three letters. Patterns are stored this way so that every release can read
 * them.
 */
export function withShortNames(pattern: string): string {
  return pattern.replace(/[a-z]{4,}/gi, word => {
    const name = LONG_NAMES.find(full => full.startsWith(word.toLowerCase()))
    if (name !== undefined) return word.slice(0, 3)
    // 'fridayL' is the last Friday.
    const isLast =
      /l$/i.test(word) && WEEKDAY_NAMES.some(full => full.startsWith(word.slice(0, -1).toLowerCase()))
    return isLast ? `${word.slice(0, 3)}L` : word
  })
}

/** Adds the values of one list item to `sets`. */
function addItem(sets: PatternSets, pattern: string, field: Field, item: string): void {
  const reject = (hint = hintFor(field, item)): never => {
    throw invalidCronError(pattern, `has the ${field.name} '${item}'`, hint)
  }
  const isDayField = field.set === 'days' || field.set === 'weekdays'
  const text = item === '?' && isDayField ? '*' : withShortNames(item).toLowerCase()
  const relativeDay = field.set === 'days' && /^(?:l(?:-(\d{1,2}))?(w?)|(\d{1,2})w)$/.exec(text)
  const nthWeekday = field.set === 'weekdays' && /^(\w+)(?:l|#([1-5]))$/.exec(text)
  if (relativeDay) {
    const [, before = '0', isWorkday, day] = relativeDay
    if (Number(before) > 30) reject('The largest offset from the last day is L-30')
    if (isWorkday === '') sets.beforeLast.add(Number(before))
    else sets.workdays.add(day === undefined ? -Number(before) : valuesOf(field, day, reject)[0]!)
  } else if (nthWeekday) {
    const [, name = '', nth] = nthWeekday
    const weekday = valuesOf(field, name, reject)[0]!
    if (nth === undefined) sets.lastWeekdays.add(weekday)
    else sets.nthWeekdays.add(weekday * 10 + Number(nth))
  } else for (const value of valuesOf(field, text, reject)) sets[field.set].add(value)
}

/** The values of `*`, `a` or `a-b`, each with an optional step. */
function valuesOf(field: Field, item: string, reject: (hint?: string) => never): readonly number[] {
  const [, low, high, stepText] = FIELD_ITEM_PATTERN.exec(item) ?? reject()
  const [from, to] = [low, high].map(end => (end === undefined ? end : (expand(field, end) ?? reject())[0]))
  const step = Number(stepText ?? 1)
  if (step < 1 || step > field.size) reject(`The step must be 1-${field.size}`)
  let text = item
  if (field.set === 'weekdays' && low !== undefined) {
    // `cron-parser` always reads `sun` as 0, and continues `a/step` up to 7, which would add a Sunday.
    const startsAtSeven = Number(low) === 7
    if (high === 'sun' && (from !== 0 || startsAtSeven)) text = `${low}-7/${step}`
    else if (high === undefined && stepText !== undefined && !startsAtSeven) text = `${low}-6/${step}`
  }
  // Both ends and the step are valid, so only a descending range can fail.
  return (
    expand(field, text) ??
    reject(`A range cannot wrap around, so write '${unwrapRange(field, from!, to!, step)}'`)
  )
}

/** Parses one item with `cron-parser`. Returns undefined if the item is invalid. Sunday is returned as 0. */
function expand(field: Field, item: string): readonly number[] | undefined {
  const cacheKey = `${field.key} ${item}`
  const cached = expandedItemCache.get(cacheKey)
  if (cached !== undefined) return cached
  const parser = loadCronParser()
  const pattern = FIELDS.map(each => (each === field ? item : '1')).join(' ')
  try {
    const { fields } = parser.parse(pattern, PARSER_OPTIONS)
    const values = fields[field.key].values.map(Number).filter(value => value < field.min + field.size)
    if (expandedItemCache.size >= PATTERN_CACHE_MAX) expandedItemCache.clear()
    expandedItemCache.set(cacheKey, values)
    return values
  } catch {
    return undefined
  }
}

/** Rewrites a range that wraps around: the hours `22-2` become `22-23,0-2`. */
function unwrapRange({ min, size }: Field, from: number, to: number, step: number): string {
  const part = (a: number, b: number): string => (a === b ? `${a}` : `${a}-${b}`)
  // A weekday range that starts with 7 arrives here as starting with 0.
  if (from <= to) return step === 1 ? part(from, to) : `${from}-${to}/${step}`
  if (step === 1) return `${part(from, min + size - 1)},${part(min, to)}`
  const values: number[] = []
  for (let at = from; at <= to + size; at += step) values.push(min + ((at - min) % size))
  return values.join(',')
}

function hintFor(field: Field, item: string): string {
  if (item === '') return 'An item of the list is empty'
  if (item === 'l') return 'For Saturdays, write 6. For the last Friday of a month, write 5L'
  if (/^l|w$/.test(item) && field.set !== 'days') return 'L-3 and W are valid only in the day-of-month field'
  if (item.startsWith('h')) return "H is not supported. Spread tasks with 'jitter'"
  return `Expected ${field.allowed}, *, a list a,b, a range a-b or a step /n`
}

function emptySets(): PatternSets {
  return {
    seconds: new Set(),
    minutes: new Set(),
    hours: new Set(),
    days: new Set(),
    months: new Set(),
    weekdays: new Set(),
    lastWeekdays: new Set(),
    nthWeekdays: new Set(),
    beforeLast: new Set(),
    workdays: new Set(),
  }
}

function isStar(field: string | undefined): boolean {
  return field?.startsWith('*') === true || field?.startsWith('?') === true
}

/**
 * Builds a lookup table whose entry i is the smallest value >= i, or -1. An extra entry at index `size` is always -1.
 */
function buildNextValueTable(values: ReadonlySet<number>, size: number): Int8Array {
  const table = new Int8Array(size + 1).fill(-1)
  for (let i = size - 1; i >= 0; i--) table[i] = values.has(i) ? i : (table[i + 1] ?? -1)
  return table
}

function invalidCronError(pattern: string, why: string, hint: string): CarillonError {
  const shown = pattern.length > 80 ? `${pattern.slice(0, 77)}...` : pattern
  return new CarillonError('INVALID', `cron '${shown}' ${why}. ${hint}.`, { field: 'cron' })
}
