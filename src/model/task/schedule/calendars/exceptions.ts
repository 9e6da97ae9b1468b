/**
 * Exceptions: what calendars and skips make of the instants of a schedule. Like recurrence.ts it is a function of its arguments, never of
 * the clock.
 *
 * A time is closed if a calendar of `except` has it, or that of `only` has not. A closed instant is left out, or moved as `otherwise` says,
 * in two steps:
 *
 * 1. Off closed days it goes by whole days, and keeps its time of day: the payroll of the 25th at nine comes on the 24th at nine.
 * 2. Out of closed hours it goes to their edge: the first moment after them, or the last minute before.
 *
 * With jitter, whole days apply to the nominal time of an occurrence, as skipped days do. Hours apply to the time at which the run starts.
 *
 * Instants that meet are one. Skips come last, so they name instants as lists show them.
 *
 * Each search goes from edge to edge of what is closed, and no further than SEARCH_MS and STEPS_MAX: a schedule of each second that is
 * closed for a year takes a few steps, and one that is always closed a few milliseconds.
 */

import { calendarsOf, type Recurrence, type RecurringSchedule, type Skip, zoneNameOf } from '../schedule.ts'
import { DAY_MS, localToInstant, type ZoneRules, type Zones, zoneOf } from '../zone.ts'
import {
  type CalendarsByName,
  type CalendarTimes,
  type Cover,
  delayed,
  intersection,
  outside,
  timesOf,
  union,
} from './calendar.ts'
import { checkCalendars } from './names.ts'

/** An instant that would be moved further is left out. */
const MOVE_DAYS_MAX = 100
export const MOVE_MS_MAX = MOVE_DAYS_MAX * DAY_MS
export const SKIPPED_TEXT = 'it was skipped manually'
const SEARCH_MS = 10 * 366 * DAY_MS
/** Looks at calendars in one search. */
const STEPS_MAX = 100_000
const MINUTE_MS = 60_000
const QUARTER_MS = 15 * MINUTE_MS
/** No local day is longer. */
const LONG_DAY_MS = DAY_MS + 2 * 3_600_000
const NONE = Number.POSITIVE_INFINITY

/** The first instant after the given one; Infinity for none. */
type Steps = (after: number) => number

/** Why an instant is not run. */
export interface Exception {
  readonly code: 'calendar' | 'skip'
  /** For people. */
  readonly text: string
}

export class Exceptions {
  readonly #schedule: RecurringSchedule
  readonly #own: Steps
  readonly #zone: ZoneRules
  readonly #calendars: ReadonlyArray<{
    readonly name: string
    readonly times: CalendarTimes
    readonly zone: ZoneRules
    readonly closed: Cover
  }>
  readonly #closed: Cover
  readonly #closedDays: Cover
  /** Closed time on the clock, regardless of jitter. */
  readonly #closedNow: Cover
  readonly #delayMs: number
  #stepsLeft = 0
  /** Where the search at hand ends. */
  #until = 0

  /** `own`: the instants without exceptions. Throws INVALID for a calendar that is missing. */
  constructor(
    schedule: RecurringSchedule,
    own: Recurrence,
    calendars: CalendarsByName,
    zones: Zones = zoneOf,
  ) {
    checkCalendars(schedule, calendars)
    this.#schedule = schedule
    this.#own = after => own.next(after) ?? NONE
    const tz = zoneNameOf(schedule)
    this.#zone = zones(tz)
    const { delayMs = 0 } = own
    this.#delayMs = delayMs
    const named = calendarsOf(schedule).map(name => {
      const times = timesOf(calendars.get(name)!)
      const zone = zones(times.tz ?? tz)
      if (name !== schedule.only)
        return {
          name,
          times,
          zone,
          all: times.all(zone),
          days: [times.days(zone)],
          hours: [times.hours(zone)],
        }
      const all = outside(times.all(zone))
      return {
        name,
        times,
        zone,
        all,
        days: times.isDays ? [outside(times.days(zone))] : [],
        hours: times.isDays ? [] : [all],
      }
    })
    const closedNow = union(named.map(({ all }) => all))
    this.#calendars = named.map(({ all, days, hours, ...calendar }) => ({
      ...calendar,
      // The intersection closes an occurrence that its jitter moves from closed hours into a closed day.
      closed:
        delayMs === 0
          ? all
          : union([
              delayed(union(days), delayMs),
              ...hours,
              intersection([delayed(all, delayMs), closedNow]),
            ]),
    }))
    this.#closedNow = this.#counted(closedNow)
    this.#closed = this.#counted(union(this.#calendars.map(({ closed }) => closed)))
    this.#closedDays = this.#counted(delayed(union(named.flatMap(({ days }) => days)), delayMs))
  }

  /** The instants that are run. `lastAt`: the latest one that was, by calendars that may have changed since. */
  recurrence(lastAt?: number): Recurrence {
    const steps = this.#allowed(this.#ownSince(lastAt))
    return this.#search(after => {
      let at = steps(after)
      for (let skip = this.skipAt(at); skip !== undefined; skip = this.skipAt(at)) at = steps(skip.to)
      return at
    })
  }

  /** The same with those that are skipped. */
  unskipped(lastAt?: number): Recurrence {
    return this.#search(this.#allowed(this.#ownSince(lastAt)))
  }

  /** The first moment from there on that no calendar closes; Infinity: none for years. */
  opensAt(at: number): number {
    this.#begin(at)
    return this.#edge(this.#closedNow, at, SEARCH_MS)
  }

  /** Up to when the calendars say the same as of that instant, at least; its day ends then at the latest, as further dates may come. */
  sameUntil(at: number): number {
    const ends = this.#calendars.flatMap(({ closed, zone }) => {
      const day = Math.floor((at + zone.segmentAt(at).offset) / DAY_MS)
      return [closed(at).to, localToInstant((day + 1) * DAY_MS, zone)]
    })
    return Math.min(...ends)
  }

  /** Where `otherwise` takes a closed instant; undefined: it is left out. */
  movedTo(at: number): number | undefined {
    if (this.#schedule.otherwise === undefined) return undefined
    return this.#search(this.#allowed(after => (after < at ? at : NONE))).next(
      at - 2 * MOVE_MS_MAX - LONG_DAY_MS,
    )
  }

  /** From where on instants may have been moved to `at` by 'next'. */
  closedSince(at: number): number {
    this.#begin(at)
    return this.#reach(Math.max(this.#edgeBefore(at - 1), at - MOVE_MS_MAX), -1)
  }

  /** Whether `otherwise` moved the occurrence at `at` to the edge of closed hours. */
  isMovedToEdge(at: number): boolean {
    const { otherwise } = this.#schedule
    if (otherwise === undefined || this.#own(at - 1) === at) return false
    const edge = otherwise === 'next' ? at : at + MINUTE_MS
    const isEdgeOf = (cover: Cover): boolean => cover(edge - 1).isIn !== cover(edge).isIn
    // The edges of closed days include the jitter.
    return isEdgeOf(this.#closed) && !isEdgeOf(this.#closedDays)
  }

  skipAt(at: number): Skip | undefined {
    return this.#schedule.skips?.find(({ from, to }) => at >= from && at <= to)
  }

  /** Undefined: nothing speaks against a run then. */
  against(at: number): Exception | undefined {
    const closing = this.#calendars.find(({ closed }) => closed(at).isIn)
    if (closing === undefined) return this.skipAt(at) && { code: 'skip', text: SKIPPED_TEXT }
    const { name, times, zone } = closing
    if (name === this.#schedule.only)
      return { code: 'calendar', text: `it is outside of the calendar "${name}"` }
    const title = times.titleAt(at - this.#delayMs, zone) || times.titleAt(at, zone)
    return { code: 'calendar', text: `it is in the calendar "${name}"${title === '' ? '' : ` (${title})`}` }
  }

  #begin(at: number): void {
    this.#stepsLeft = STEPS_MAX
    this.#until = at + SEARCH_MS
  }

  /** The years of a search count from the first own instant, which may be far away. */
  #search(steps: Steps): Recurrence {
    return {
      next: after => {
        const own = this.#own(after)
        this.#begin(own === NONE ? after : own)
        const found = steps(after)
        return found === NONE || this.#stepsLeft <= 0 ? undefined : found
      },
    }
  }

  #counted(cover: Cover): Cover {
    return at => {
      this.#stepsLeft--
      return cover(at)
    }
  }

  #isSearched(at: number): boolean {
    return at <= this.#until && this.#stepsLeft > 0
  }

  /** A calendar that changes does not bring an instant again that has had its run, at the place that it had then. */
  #ownSince(lastAt: number | undefined): Steps {
    const own = this.#own
    const { otherwise } = this.#schedule
    if (lastAt === undefined || otherwise === undefined) return own
    if (otherwise === 'next') return this.#closed(lastAt).isIn ? after => own(Math.max(after, lastAt)) : own
    if (own(lastAt - 1) === lastAt || this.unskipped().next(lastAt - 1) === lastAt) return own
    for (let days = 1; days <= MOVE_DAYS_MAX; days++) {
      const done = this.#daysLater(lastAt, days)
      if (own(done - 1) === done) return after => (own(after) === done ? own(done) : own(after))
    }
    return own
  }

  #allowed(own: Steps): Steps {
    const { otherwise } = this.#schedule
    if (otherwise === undefined) return after => this.#notClosed(own, after)
    const byDays: Steps = after => this.#offDays(own, after, otherwise === 'next' ? 1 : -1)
    return after =>
      otherwise === 'next' ? this.#afterHours(byDays, after) : this.#beforeHours(byDays, after)
  }

  #notClosed(steps: Steps, after: number): number {
    for (let at = steps(after); this.#isSearched(at); ) {
      const open = this.#edge(this.#closed, at, SEARCH_MS)
      if (open === at || open === NONE) return open
      at = steps(open - 1)
    }
    return NONE
  }

  #afterHours(steps: Steps, after: number): number {
    // What fell into the closed time that `after` is in is still to come.
    const from = Math.max(this.#edgeBefore(after), after - MOVE_MS_MAX)
    for (let at = steps(from); this.#isSearched(at); ) {
      const open = this.#edge(this.#closed, at, SEARCH_MS)
      if (open - at <= MOVE_MS_MAX || open === NONE) return open
      at = steps(open - MOVE_MS_MAX - 1)
    }
    return NONE
  }

  #beforeHours(steps: Steps, after: number): number {
    for (let at = steps(after); this.#isSearched(at); ) {
      const open = this.#edge(this.#closed, at, SEARCH_MS)
      if (open === at) return at
      const last = this.#edgeBefore(at) + 1 - MINUTE_MS
      if (last > after && at - last <= MOVE_MS_MAX && !this.#closed(last).isIn) return last
      at = open === NONE ? NONE : steps(open - 1)
    }
    return NONE
  }

  /** The first moment from `at` on that is not in the cover; Infinity if that is more than `mostMs` away. */
  #edge(cover: Cover, at: number, mostMs: number): number {
    for (let edge = at; edge - at <= mostMs; ) {
      const { isIn, to } = cover(edge)
      if (!isIn) return edge
      edge = to
    }
    return NONE
  }

  /** The last moment up to `at` that is open; -Infinity if that is too long ago. */
  #edgeBefore(at: number): number {
    for (let edge = at; at - edge <= MOVE_MS_MAX; ) {
      const { isIn, from } = this.#closed(edge)
      if (!isIn) return edge
      edge = from - 1
    }
    return -NONE
  }

  /**
   * The first instant after `after`, once each has been moved off closed days. Moves change the order of instants, so all are looked at
   * that can be the first: not one by one, but a piece at a time, all of which is moved by the same.
   */
  #offDays(own: Steps, after: number, way: 1 | -1): number {
    let [first, last] = [NONE, NONE]
    for (let at = own(way > 0 ? this.#reach(after, -1) : after); at < last && this.#isSearched(at); ) {
      const { byMs, to } = this.#moveOf(at, way)
      if (at + byMs > after && at + byMs < first) {
        first = at + byMs
        last = way > 0 ? first : this.#reach(first, 1)
      }
      at = own(at + byMs <= after ? Math.min(to - 1, after - byMs) : Math.min(to - 1, this.#until))
    }
    return first
  }

  /** How far from `at` an instant can be that is moved past it: no move goes over a day that is open all along. */
  #reach(at: number, way: 1 | -1): number {
    let edge = at
    for (let days = 0; days <= MOVE_DAYS_MAX; days++, edge += way * LONG_DAY_MS) {
      const from = way > 0 ? edge : edge - LONG_DAY_MS
      if (this.#edge(outside(this.#closedDays), from, LONG_DAY_MS) === NONE) break
    }
    return edge
  }

  /** By how much an instant is moved, Infinity if it is left out; the same holds for those up to `to`. */
  #moveOf(at: number, way: 1 | -1): { readonly byMs: number; readonly to: number } {
    const { offset } = this.#zone.segmentAt(at)
    let lengthMs = NONE
    for (let days = 0; days <= MOVE_DAYS_MAX; days++) {
      const moved = this.#daysLater(at, way * days)
      const { isIn, to } = this.#closedDays(moved)
      const there = this.#zone.segmentAt(moved)
      lengthMs = Math.min(lengthMs, to - moved, there.end - moved)
      // Near a change of the clocks the same time of day is left out, or comes twice.
      if (
        days > 0 &&
        (moved - there.start < DAY_MS / 8 || moved + there.offset !== at + offset + way * days * DAY_MS)
      )
        lengthMs = Math.min(lengthMs, QUARTER_MS - (((at % QUARTER_MS) + QUARTER_MS) % QUARTER_MS))
      if (!isIn) return { byMs: moved - at, to: at + lengthMs }
    }
    return { byMs: NONE, to: at + lengthMs }
  }

  /** At the same time of day. */
  #daysLater(at: number, days: number): number {
    if (days === 0) return at
    return localToInstant(at + this.#zone.segmentAt(at).offset + days * DAY_MS, this.#zone)
  }
}
