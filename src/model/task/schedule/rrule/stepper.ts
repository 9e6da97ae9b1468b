/**
 * Steps a recurrence rule in local time, as cron.ts does a pattern: from any time on, without a walk from the rule's beginning. Zones and
 * DST are handled in recurrence.ts.
 *
 * A rule of days and more has periods: each INTERVAL-th day, week, month or year. Its times in a period are the days that fit, each at all
 * times of day; BYSETPOS picks among those. A rule of hours and less has slots in place of periods, which the parts for days only filter.
 *
 * No search goes further than SEARCH_DAYS, so a rule that never fires costs a few milliseconds, and has ended then.
 */

import { civilFromDays, DAY_MS, daysFromCivil, weekdayOf } from '../zone.ts'
import type { Frequency, Rule } from './rule.ts'

const DAY_S = 86_400
/** Each date falls on each weekday within 40 years. */
const SEARCH_DAYS = 60 * 366
/** A COUNT that is not reached by then ends there. */
const COUNTED_MS = 200 * 366 * DAY_MS
export const SLOT_S: Readonly<Partial<Record<Frequency, number>>> = {
  SECONDLY: 1,
  MINUTELY: 60,
  HOURLY: 3600,
}
const NONE = Number.POSITIVE_INFINITY

export class RuleStepper {
  /** With what it leaves open taken from its start. */
  readonly #rule: Rule
  /** Local seconds. */
  readonly #start: number
  /** The length of a slot, s; a day for a rule with periods. */
  readonly #unit: number
  /** The times within a slot or a day are all combinations of these, which are not listed: there may be 86,400. */
  readonly #clock: readonly [readonly number[], readonly number[], readonly number[]]
  /** The last local time that COUNT allows. */
  readonly #last: number = NONE
  /** The period that was computed last, and its days that fit. */
  #period = Number.NaN
  #days: readonly number[] = []
  /** Days tested so far, so that a caller with many rules can bound its work. */
  daysTested = 0

  /** `start`: DTSTART as a local time. UNTIL is left to the caller, who knows the zone. */
  constructor(rule: Rule, start: number) {
    this.#start = Math.ceil(start / 1000)
    const unit = SLOT_S[rule.FREQ] ?? DAY_S
    this.#unit = unit
    const day = Math.floor(this.#start / DAY_S)
    const time = this.#start - day * DAY_S
    this.#rule = withDaysOf(rule, day)
    this.#clock = [
      unit > 3600 ? (rule.BYHOUR ?? [Math.floor(time / 3600)]) : [0],
      unit > 60 ? (rule.BYMINUTE ?? [Math.floor(time / 60) % 60]) : [0],
      unit > 1 ? (rule.BYSECOND ?? [time % 60]) : [0],
    ]
    if (rule.COUNT === undefined) return
    let last = start - 1
    for (let n = 0; n < rule.COUNT && last < start + COUNTED_MS; n++) {
      const next = this.nextLocal(last + 1)
      if (next === NONE) break
      last = next
    }
    this.#last = last
  }

  /** The first local time at or after `local` that the rule has; Infinity: none. */
  nextLocal(local: number): number {
    if (local > this.#last) return NONE
    const from = Math.max(Math.ceil(local / 1000), this.#start)
    const found = (this.#unit === DAY_S ? this.#inPeriods(from) : this.#inSlots(from)) * 1000
    return found > this.#last ? NONE : found
  }

  #inPeriods(from: number): number {
    const { INTERVAL } = this.#rule
    const today = Math.floor(from / DAY_S)
    const origin = this.#periodOf(Math.floor(this.#start / DAY_S))
    const first = origin + Math.ceil((this.#periodOf(today) - origin) / INTERVAL) * INTERVAL
    for (let period = first; this.#firstDayOf(period) <= today + SEARCH_DAYS; period += INTERVAL) {
      const found = this.#firstOf(this.#daysOf(period), from)
      if (found < NONE) return found
    }
    return NONE
  }

  #inSlots(from: number): number {
    const unit = this.#unit
    const step = unit * this.#rule.INTERVAL
    const origin = Math.floor(this.#start / unit) * unit
    const slotFrom = (at: number): number => origin + Math.ceil((at - origin) / step) * step
    const { BYHOUR, BYMINUTE, BYSECOND } = this.#rule
    // Days whose first slot has the same time have the same slots: no time of day is looked at twice.
    const empty = new Set<number>()
    let slot = slotFrom(Math.floor(from / unit) * unit)
    while (slot <= from + SEARCH_DAYS * DAY_S) {
      const day = Math.floor(slot / DAY_S)
      const [midnight, end] = [day * DAY_S, (day + 1) * DAY_S]
      if (empty.has(slot - midnight) || !this.#fits(day)) {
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
            unit === 1 && BYSECOND?.includes(time % 60) === false ? NONE : this.#firstOf([slot], from)
          if (found < NONE) return found
          slot += step
        }
      }
    }
    return NONE
  }

  /** The first time from `from` on in a period or slot. `beginnings`: of its days, or of the slot, s. */
  #firstOf(beginnings: readonly number[], from: number): number {
    const [hours, minutes, seconds] = this.#clock
    const inHour = minutes.length * seconds.length
    const inDay = hours.length * inHour
    const count = beginnings.length * inDay
    const timeAt = (i: number): number =>
      (beginnings[Math.floor(i / inDay)] as number) +
      (hours[Math.floor(i / inHour) % hours.length] as number) * 3600 +
      (minutes[Math.floor(i / seconds.length) % minutes.length] as number) * 60 +
      (seconds[i % seconds.length] as number)
    let low = 0
    for (let high = count; low < high; ) {
      const middle = (low + high) >>> 1
      if (timeAt(middle) < from) low = middle + 1
      else high = middle
    }
    let first = this.#rule.BYSETPOS === undefined ? low : count
    for (const position of count === 0 ? [] : (this.#rule.BYSETPOS ?? [])) {
      const i = position > 0 ? position - 1 : count + position
      if (i >= low && i < first) first = i
    }
    return first < count ? timeAt(first) : NONE
  }

  #periodOf(day: number): number {
    const { FREQ, WKST } = this.#rule
    if (FREQ === 'DAILY') return day
    // Day 3 was a Sunday.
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

  /** Their midnights, s. */
  #daysOf(period: number): readonly number[] {
    if (period === this.#period) return this.#days
    const days: number[] = []
    const end = this.#firstDayOf(period + 1)
    for (let day = this.#firstDayOf(period); day < end; day++) if (this.#fits(day)) days.push(day * DAY_S)
    this.#period = period
    this.#days = days
    return days
  }

  #fits(day: number): boolean {
    this.daysTested++
    const { FREQ, WKST, BYMONTH, BYMONTHDAY, BYYEARDAY, BYWEEKNO, BYDAY } = this.#rule
    const weekday = weekdayOf(day)
    if (BYDAY?.some(each => each.weekday === weekday) === false) return false
    const { year, month, day: date } = civilFromDays(day)
    if (BYMONTH?.includes(month) === false) return false
    // The place of the day, from the beginning and from the end.
    const inMonth = [date, day - daysFromCivil(year, month + 1, 1)]
    const inYear = [day - daysFromCivil(year, 1, 0), day - daysFromCivil(year + 1, 1, 1)]
    const isAmong = (list: readonly number[], places: readonly number[]): boolean =>
      places.some(place => list.includes(place))
    if (BYMONTHDAY !== undefined && !isAmong(BYMONTHDAY, inMonth)) return false
    if (BYYEARDAY !== undefined && !isAmong(BYYEARDAY, inYear)) return false
    if (BYWEEKNO !== undefined && !isAmong(BYWEEKNO, weekOf(day, WKST))) return false
    const nths = (FREQ === 'YEARLY' && BYMONTH === undefined ? inYear : inMonth).map(inWeeks)
    return (
      BYDAY?.some(({ weekday: each, nth }) => each === weekday && (nth === 0 || nths.includes(nth))) ?? true
    )
  }
}

/** The 8th day is in the 2nd week, the 8th from the end in the 2nd from the end. */
function inWeeks(place: number): number {
  return Math.sign(place) * Math.ceil(Math.abs(place) / 7)
}

/** The number of a day's week from the beginning of a year, and from its end. A week belongs to the year that has its fourth day. */
function weekOf(day: number, firstWeekday: number): number[] {
  const fourth = day - ((weekdayOf(day) - firstWeekday + 7) % 7) + 3
  const { year } = civilFromDays(fourth)
  return [fourth - daysFromCivil(year, 1, 0), fourth - daysFromCivil(year + 1, 1, 1)].map(inWeeks)
}

/** A rule that names no days has that of its start. */
function withDaysOf(rule: Rule, start: number): Rule {
  if ((rule.BYDAY ?? rule.BYMONTHDAY ?? rule.BYYEARDAY) !== undefined) return rule
  const { month, day } = civilFromDays(start)
  if (rule.FREQ === 'WEEKLY' || rule.BYWEEKNO !== undefined)
    return { ...rule, BYDAY: [{ weekday: weekdayOf(start), nth: 0 }] }
  if (rule.FREQ === 'MONTHLY') return { ...rule, BYMONTHDAY: [day] }
  return rule.FREQ === 'YEARLY' ? { BYMONTH: [month], ...rule, BYMONTHDAY: [day] } : rule
}
