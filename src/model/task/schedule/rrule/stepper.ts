/**
 * Finds the next local time that matches a recurrence rule, without iterating from the rule's start. Time zones and
 * daylight saving are handled in recurrence.ts.
 *
 * A rule with a frequency of DAILY or longer is evaluated in periods: every INTERVAL-th day, week, month or year. A
 * period's candidates are its matching days combined with every time of day, and BYSETPOS selects among them. A rule
 * with a shorter frequency is evaluated in slots of an hour, a minute or a second, and its day parts only filter the
 * slots.
 *
 * Searches stop after SEARCH_DAYS. A rule that never fires therefore takes a few milliseconds and is treated as ended.
 */

import { partitionPoint } from '../../../../lib/collections/partition-point.ts'
import { civilFromDays, DAY_MS, daysFromCivil, weekdayOf } from '../zone.ts'
import type { Frequency, Rule } from './rule.ts'

const SECONDS_PER_DAY = 86_400
/** The search limit. Every date falls on every weekday within 40 years. */
const SEARCH_DAYS = 60 * 366
/** A rule with an INTERVAL skips most days, so its search reaches further for the same work, up to this limit. */
const SEARCH_DAYS_MAX = 10_000 * 366
/** A rule that has not reached its COUNT after this long is treated as ended. */
export const COUNT_HORIZON_MS = 200 * 366 * DAY_MS
export const SLOT_SECONDS: Readonly<Partial<Record<Frequency, number>>> = {
  SECONDLY: 1,
  MINUTELY: 60,
  HOURLY: 3600,
}
const NO_OCCURRENCE = Number.POSITIVE_INFINITY

export class RuleStepper {
  /** The rule, with unspecified day parts filled in from DTSTART. */
  readonly #rule: Rule
  /** DTSTART as a local time, in seconds. */
  readonly #start: number
  /** The slot length in seconds, or one day for frequencies of DAILY and longer. */
  readonly #slotSeconds: number
  /** The matching hours, minutes and seconds. Their combinations are not materialized, because there can be 86,400. */
  readonly #timesOfDay: readonly [readonly number[], readonly number[], readonly number[]]
  /** The last local time that COUNT allows. */
  readonly #lastOccurrence: number = NO_OCCURRENCE
  /** Cache of the last computed period and its matching days. */
  #cachedPeriod = Number.NaN
  #cachedMatchingDays: readonly number[] = []
  /** Days tested so far, so that a caller with many rules can bound its work. */
  daysTested = 0

  /** `start` is DTSTART as a local time. The caller must apply UNTIL, which requires the time zone. */
  constructor(rule: Rule, start: number) {
    this.#start = Math.ceil(start / 1000)
    const unit = SLOT_SECONDS[rule.FREQ] ?? SECONDS_PER_DAY
    this.#slotSeconds = unit
    const day = Math.floor(this.#start / SECONDS_PER_DAY)
    const time = this.#start - day * SECONDS_PER_DAY
    this.#rule = withDefaultDays(rule, day)
    this.#timesOfDay = [
      unit > 3600 ? (rule.BYHOUR ?? [Math.floor(time / 3600)]) : [0],
      unit > 60 ? (rule.BYMINUTE ?? [Math.floor(time / 60) % 60]) : [0],
      unit > 1 ? (rule.BYSECOND ?? [time % 60]) : [0],
    ]
    if (rule.COUNT === undefined) return
    let last = start - 1
    for (let n = 0; n < rule.COUNT && last < start + COUNT_HORIZON_MS; n++) {
      const next = this.nextLocal(last + 1)
      if (next === NO_OCCURRENCE) break
      last = next
    }
    this.#lastOccurrence = last
  }

  /** Returns the first matching local time at or after `local`, or Infinity if there is none. */
  nextLocal(local: number): number {
    if (local > this.#lastOccurrence) return NO_OCCURRENCE
    const from = Math.max(Math.ceil(local / 1000), this.#start)
    const found =
      (this.#slotSeconds === SECONDS_PER_DAY ? this.#searchPeriods(from) : this.#searchSlots(from)) * 1000
    return found > this.#lastOccurrence ? NO_OCCURRENCE : found
  }

  #searchPeriods(from: number): number {
    const { INTERVAL } = this.#rule
    const today = Math.floor(from / SECONDS_PER_DAY)
    const origin = this.#periodOf(Math.floor(this.#start / SECONDS_PER_DAY))
    const first = origin + Math.ceil((this.#periodOf(today) - origin) / INTERVAL) * INTERVAL
    const lastDay = today + Math.min(SEARCH_DAYS * INTERVAL, SEARCH_DAYS_MAX)
    for (let period = first; this.#firstDayOf(period) <= lastDay; period += INTERVAL) {
      const found = this.#firstMatchIn(this.#daysOf(period), from)
      if (found < NO_OCCURRENCE) return found
    }
    return NO_OCCURRENCE
  }

  #searchSlots(from: number): number {
    const unit = this.#slotSeconds
    const step = unit * this.#rule.INTERVAL
    const origin = Math.floor(this.#start / unit) * unit
    const slotFrom = (at: number): number => origin + Math.ceil((at - origin) / step) * step
    const { BYHOUR, BYMINUTE, BYSECOND } = this.#rule
    // Days whose first slot has the same time of day have identical slots, so each such time is searched only once.
    const empty = new Set<number>()
    let slot = slotFrom(Math.floor(from / unit) * unit)
    const last =
      from + Math.min(SEARCH_DAYS * Math.max(step, SECONDS_PER_DAY), SEARCH_DAYS_MAX * SECONDS_PER_DAY)
    while (slot <= last) {
      const day = Math.floor(slot / SECONDS_PER_DAY)
      const [midnight, end] = [day * SECONDS_PER_DAY, (day + 1) * SECONDS_PER_DAY]
      if (empty.has(slot - midnight) || !this.#matchesDay(day)) {
        slot = slotFrom(end)
        continue
      }
      if (slot >= from) empty.add(slot - midnight)
      while (slot < end) {
        const time = slot - midnight
        if (BYHOUR?.includes(Math.floor(time / 3600)) === false) slot = slotFrom(slot - (time % 3600) + 3600)
        else if (unit <= 60 && BYMINUTE?.includes(Math.floor(time / 60) % 60) === false)
          slot = slotFrom(slot - (time % 60) + 60)
        else {
          const found =
            unit === 1 && BYSECOND?.includes(time % 60) === false
              ? NO_OCCURRENCE
              : this.#firstMatchIn([slot], from)
          if (found < NO_OCCURRENCE) return found
          slot += step
        }
      }
    }
    return NO_OCCURRENCE
  }

  /**
   * Returns the first match at or after `from` in a period or slot. `starts` holds the day or slot starts, in seconds.
   */
  #firstMatchIn(starts: readonly number[], from: number): number {
    const [hours, minutes, seconds] = this.#timesOfDay
    const inHour = minutes.length * seconds.length
    const inDay = hours.length * inHour
    const count = starts.length * inDay
    const timeAt = (i: number): number =>
      (starts[Math.floor(i / inDay)] as number) +
      (hours[Math.floor(i / inHour) % hours.length] as number) * 3600 +
      (minutes[Math.floor(i / seconds.length) % minutes.length] as number) * 60 +
      (seconds[i % seconds.length] as number)
    const low = partitionPoint(count, i => timeAt(i) < from)
    let first = this.#rule.BYSETPOS === undefined ? low : count
    for (const position of count === 0 ? [] : (this.#rule.BYSETPOS ?? [])) {
      const i = position > 0 ? position - 1 : count + position
      if (i >= low && i < first) first = i
    }
    return first < count ? timeAt(first) : NO_OCCURRENCE
  }

  #periodOf(day: number): number {
    const { FREQ, WKST } = this.#rule
    if (FREQ === 'DAILY') return day
    // Day 3 of the epoch (1970-01-04) was a Sunday.
    if (FREQ === 'WEEKLY') return Math.floor((day - 3 - WKST) / 7)
    const { year, month } = civilFromDays(day)
    return FREQ === 'YEARLY' ? year : year * 12 + month - 1
  }

  #firstDayOf(period: number): number {
    const { FREQ, WKST } = this.#rule
    if (FREQ === 'DAILY') return period
    if (FREQ === 'WEEKLY') return period * 7 + 3 + WKST
    return FREQ === 'YEARLY' ? daysFromCivil(period, 1, 1) : daysFromCivil(0, period + 1, 1)
  }

  /** Returns the local midnights of the period's matching days, in seconds. */
  #daysOf(period: number): readonly number[] {
    if (period === this.#cachedPeriod) return this.#cachedMatchingDays
    const days: number[] = []
    const end = this.#firstDayOf(period + 1)
    for (let day = this.#firstDayOf(period); day < end; day++)
      if (this.#matchesDay(day)) days.push(day * SECONDS_PER_DAY)
    this.#cachedPeriod = period
    this.#cachedMatchingDays = days
    return days
  }

  #matchesDay(day: number): boolean {
    this.daysTested++
    const { FREQ, WKST, BYMONTH, BYMONTHDAY, BYYEARDAY, BYWEEKNO, BYDAY } = this.#rule
    const weekday = weekdayOf(day)
    if (BYDAY?.some(each => each.weekday === weekday) === false) return false
    const { year, month, day: date } = civilFromDays(day)
    if (BYMONTH?.includes(month) === false) return false
    // The day's position, counted from the start (positive) and from the end (negative).
    const inMonth = [date, day - daysFromCivil(year, month + 1, 1)]
    const inYear = [day - daysFromCivil(year, 1, 0), day - daysFromCivil(year + 1, 1, 1)]
    const isAmong = (list: readonly number[], places: readonly number[]): boolean =>
      places.some(place => list.includes(place))
    if (BYMONTHDAY !== undefined && !isAmong(BYMONTHDAY, inMonth)) return false
    if (BYYEARDAY !== undefined && !isAmong(BYYEARDAY, inYear)) return false
    if (BYWEEKNO !== undefined && !isAmong(BYWEEKNO, weekOf(day, WKST))) return false
    const nths = (FREQ === 'YEARLY' && BYMONTH === undefined ? inYear : inMonth).map(toWeekPosition)
    return (
      BYDAY?.some(({ weekday: each, nth }) => each === weekday && (nth === 0 || nths.includes(nth))) ?? true
    )
  }
}

/** Converts a day position to a week position. For example, 8 becomes 2, and -8 becomes -2. */
function toWeekPosition(place: number): number {
  return Math.sign(place) * Math.ceil(Math.abs(place) / 7)
}

/**
 * Returns a day's week number from the start and from the end of the year. A week belongs to the year of its fourth
 * day.
 */
function weekOf(day: number, firstWeekday: number): number[] {
  const fourth = day - ((weekdayOf(day) - firstWeekday + 7) % 7) + 3
  const { year } = civilFromDays(fourth)
  return [fourth - daysFromCivil(year, 1, 0), fourth - daysFromCivil(year + 1, 1, 1)].map(toWeekPosition)
}

/** If the rule specifies no days, fills in the weekday or date of its start. */
function withDefaultDays(rule: Rule, start: number): Rule {
  if ((rule.BYDAY ?? rule.BYMONTHDAY ?? rule.BYYEARDAY) !== undefined) return rule
  const { month, day } = civilFromDays(start)
  if (rule.FREQ === 'WEEKLY' || rule.BYWEEKNO !== undefined)
    return { ...rule, BYDAY: [{ weekday: weekdayOf(start), nth: 0 }] }
  if (rule.FREQ === 'MONTHLY') return { ...rule, BYMONTHDAY: [day] }
  return rule.FREQ === 'YEARLY' ? { BYMONTH: [month], ...rule, BYMONTHDAY: [day] } : rule
}
