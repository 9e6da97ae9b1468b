/**
 * Applies calendars and skips to the occurrences of a schedule. Like recurrence.ts, this code never reads the clock.
 *
 * A time is "closed" if it is in an `except` calendar or outside the `only` calendar. An occurrence at a closed time is
 * dropped, unless the `otherwise` option moves it. A move has two stages:
 *
 * 1. An occurrence on a closed day moves by whole days and keeps its time of day. For example, a payroll run on the
 *    25th at 09:00 moves to the 24th at 09:00.
 * 2. An occurrence in closed hours moves to the first moment after those hours, or to the last minute before them.
 *
 * With jitter, closed and skipped days apply to the nominal time of an occurrence. Closed hours apply to the time at
 * which the run starts.
 *
 * Occurrences that land on the same time are merged. Skips are applied last, so they refer to the times that users see
 * in listings.
 *
 * Searches jump between the boundaries of closed periods, and are bounded by SEARCH_MS and LOOKUPS_MAX. A per-second
 * schedule that is closed for a year needs only a few lookups. A schedule that is always closed takes a few
 * milliseconds.
 */

import { calendarsOf, type Exclusions, type Recurrence, type Skip, zoneNameOf } from '../schedule.ts'
import { DAY_MS, localToInstant, type ZoneLookup, type ZoneRules, zoneOf } from '../zone.ts'
import {
  type CalendarsByName,
  type CalendarTimes,
  calendarTimesOf,
  complement,
  delayTimeSet,
  intersection,
  type TimeSet,
  union,
} from './calendar.ts'
import { checkCalendars } from './names.ts'

/** An occurrence that would have to move more days than this is dropped. */
const MOVE_DAYS_MAX = 100
export const MOVE_MS_MAX = MOVE_DAYS_MAX * DAY_MS
export const SKIPPED_TEXT = 'it was skipped manually'
export const MERGED_SKIP_TEXT = 'it may have been skipped manually (the oldest skips are stored as a period)'
const SEARCH_MS = 10 * 366 * DAY_MS
/** Maximum calendar lookups per search. */
const LOOKUPS_MAX = 100_000
const MINUTE_MS = 60_000
const QUARTER_HOUR_MS = 15 * MINUTE_MS
/** Upper bound on the length of a local day, allowing for daylight saving transitions. */
const LONGEST_DAY_MS = DAY_MS + 2 * 3_600_000
const NO_OCCURRENCE = Number.POSITIVE_INFINITY

/** Returns the first occurrence after the given time, or Infinity if there is none. */
type NextOccurrence = (after: number) => number

/** The reason why an occurrence is excluded. */
export interface Exclusion {
  readonly code: 'calendar' | 'skip'
  /** A human-readable explanation. */
  readonly text: string
}

export class ScheduleExceptions {
  readonly #schedule: Exclusions
  readonly #nextBaseOccurrence: NextOccurrence
  readonly #zone: ZoneRules
  readonly #calendars: ReadonlyArray<{
    readonly name: string
    readonly times: CalendarTimes
    readonly zone: ZoneRules
    readonly closed: TimeSet
  }>
  readonly #closedTimes: TimeSet
  readonly #closedDays: TimeSet
  /** The times at which the calendars forbid a run, without any adjustment for jitter. */
  readonly #closedWithoutJitter: TimeSet
  readonly #jitterDelayMs: number
  #lookupsLeft = 0
  /** The timestamp at which the current search gives up. */
  #searchEnd = 0

  /** `base` yields the occurrences before calendars and skips are applied. Throws INVALID if a calendar is missing. */
  constructor(
    schedule: Exclusions,
    base: Recurrence,
    calendars: CalendarsByName,
    zones: ZoneLookup = zoneOf,
  ) {
    checkCalendars(schedule, calendars)
    this.#schedule = schedule
    this.#nextBaseOccurrence = after => base.next(after) ?? NO_OCCURRENCE
    const tz = zoneNameOf(schedule)
    this.#zone = zones(tz)
    const { delayMs = 0 } = base
    this.#jitterDelayMs = delayMs
    const named = calendarsOf(schedule).map(name => {
      const times = calendarTimesOf(calendars.get(name)!)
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
      const all = complement(times.all(zone))
      return {
        name,
        times,
        zone,
        all,
        days: times.isDays ? [complement(times.days(zone))] : [],
        hours: times.isDays ? [] : [all],
      }
    })
    const closedWithoutJitter = union(named.map(({ all }) => all))
    this.#calendars = named.map(({ all, days, hours, ...calendar }) => ({
      ...calendar,
      // With jitter, excluded days are checked before the delay is added, and excluded hours after it. The intersection
      // also excludes an occurrence that the delay moves from excluded hours into an excluded day.
      closed:
        delayMs === 0
          ? all
          : union([
              delayTimeSet(union(days), delayMs),
              ...hours,
              intersection([delayTimeSet(all, delayMs), closedWithoutJitter]),
            ]),
    }))
    this.#closedWithoutJitter = this.#countLookups(closedWithoutJitter)
    this.#closedTimes = this.#countLookups(union(this.#calendars.map(({ closed }) => closed)))
    this.#closedDays = this.#countLookups(delayTimeSet(union(named.flatMap(({ days }) => days)), delayMs))
  }

  /** Returns the occurrences that will run. `lastAt` is the latest one that ran, possibly under older calendars. */
  recurrence(lastAt?: number): Recurrence {
    const nextAfter = this.#applyCalendars(this.#occurrencesNotYetRun(lastAt))
    return this.#withSearchLimits(after => {
      let at = nextAfter(after)
      for (let skip = this.skipAt(at); skip !== undefined; skip = this.skipAt(at)) at = nextAfter(skip.to)
      return at
    })
  }

  /** Like `recurrence`, but includes the occurrences that a user has skipped. */
  unskipped(lastAt?: number): Recurrence {
    return this.#withSearchLimits(this.#applyCalendars(this.#occurrencesNotYetRun(lastAt)))
  }

  /**
   * Returns the first time at or after `at` that all calendars allow, or Infinity if there is none within SEARCH_MS.
   */
  opensAt(at: number): number {
    this.#beginSearch(at)
    return this.#firstTimeOutside(this.#closedWithoutJitter, at, SEARCH_MS)
  }

  /**
   * Returns a time until which the calendars give the same result as for `at`. The result never exceeds the end of the
   * local day, because more dates may be added later.
   */
  unchangedUntil(at: number): number {
    const ends = this.#calendars.flatMap(({ closed, zone }) => {
      const day = Math.floor((at + zone.segmentAt(at).offset) / DAY_MS)
      return [closed(at).to, localToInstant((day + 1) * DAY_MS, zone)]
    })
    return Math.min(...ends)
  }

  /** Returns the time to which `otherwise` moves an excluded occurrence, or undefined if the occurrence is dropped. */
  movedTo(at: number): number | undefined {
    if (this.#schedule.otherwise === undefined) return undefined
    return this.#withSearchLimits(this.#applyCalendars(after => (after < at ? at : NO_OCCURRENCE))).next(
      at - 2 * MOVE_MS_MAX - LONGEST_DAY_MS,
    )
  }

  /** Returns the earliest time from which `otherwise: 'next'` could have moved an occurrence to `at`. */
  closedSince(at: number): number {
    this.#beginSearch(at)
    return this.#farthestMoveOrigin(Math.max(this.#lastOpenTime(at - 1), at - MOVE_MS_MAX), -1)
  }

  /**
   * Returns true if the task's `otherwise` option moved an occurrence to `at`, directly before or after hours that a
   * calendar excludes.
   */
  isMovedToEdge(at: number): boolean {
    const { otherwise } = this.#schedule
    if (otherwise === undefined || this.#nextBaseOccurrence(at - 1) === at) return false
    const edge = otherwise === 'next' ? at : at + MINUTE_MS
    const isEdgeOf = (timeSet: TimeSet): boolean => timeSet(edge - 1).isIn !== timeSet(edge).isIn
    // Only boundaries of excluded hours count. The boundaries of excluded days are already shifted by the jitter.
    return isEdgeOf(this.#closedTimes) && !isEdgeOf(this.#closedDays)
  }

  skipAt(at: number): Skip | undefined {
    return this.#schedule.skips?.find(({ from, to }) => at >= from && at <= to)
  }

  /** Returns the calendar or skip that prevents a run at this time, or undefined if the run is allowed. */
  exclusionAt(at: number): Exclusion | undefined {
    const closing = this.#calendars.find(({ closed }) => closed(at).isIn)
    if (closing === undefined) {
      const skip = this.skipAt(at)
      return skip && { code: 'skip', text: skip.isMerged === true ? MERGED_SKIP_TEXT : SKIPPED_TEXT }
    }
    const { name, times, zone } = closing
    if (name === this.#schedule.only)
      return { code: 'calendar', text: `it is outside of the calendar "${name}"` }
    const title = times.titleAt(at - this.#jitterDelayMs, zone) || times.titleAt(at, zone)
    return { code: 'calendar', text: `it is in the calendar "${name}"${title === '' ? '' : ` (${title})`}` }
  }

  #beginSearch(at: number): void {
    this.#lookupsLeft = LOOKUPS_MAX
    this.#searchEnd = at + SEARCH_MS
  }

  /** Bounds each search. The time limit is measured from the next base occurrence, which may itself be years away. */
  #withSearchLimits(nextAfter: NextOccurrence): Recurrence {
    return {
      next: after => {
        const base = this.#nextBaseOccurrence(after)
        this.#beginSearch(base === NO_OCCURRENCE ? after : base)
        const found = nextAfter(after)
        return found === NO_OCCURRENCE || this.#lookupsLeft <= 0 ? undefined : found
      },
    }
  }

  #countLookups(timeSet: TimeSet): TimeSet {
    return at => {
      this.#lookupsLeft--
      return timeSet(at)
    }
  }

  #isWithinSearchLimit(at: number): boolean {
    return at <= this.#searchEnd && this.#lookupsLeft > 0
  }

  /** Returns the base occurrences without those that already ran, so that a calendar change cannot repeat a run. */
  #occurrencesNotYetRun(lastAt: number | undefined): NextOccurrence {
    const base = this.#nextBaseOccurrence
    const { otherwise } = this.#schedule
    if (lastAt === undefined || otherwise === undefined) return base
    if (otherwise === 'next')
      return this.#closedTimes(lastAt).isIn ? after => base(Math.max(after, lastAt)) : base
    if (base(lastAt - 1) === lastAt || this.unskipped().next(lastAt - 1) === lastAt) return base
    for (let days = 1; days <= MOVE_DAYS_MAX; days++) {
      const done = this.#daysLater(lastAt, days)
      if (base(done - 1) === done) return after => (base(after) === done ? base(done) : base(after))
    }
    return base
  }

  #applyCalendars(base: NextOccurrence): NextOccurrence {
    const { otherwise } = this.#schedule
    if (otherwise === undefined) return after => this.#nextOpenOccurrence(base, after)
    const byDays: NextOccurrence = after =>
      this.#moveOffClosedDays(base, after, otherwise === 'next' ? 1 : -1)
    return after =>
      otherwise === 'next'
        ? this.#moveAfterClosedHours(byDays, after)
        : this.#moveBeforeClosedHours(byDays, after)
  }

  #nextOpenOccurrence(nextAfter: NextOccurrence, after: number): number {
    for (let at = nextAfter(after); this.#isWithinSearchLimit(at); ) {
      const open = this.#firstTimeOutside(this.#closedTimes, at, SEARCH_MS)
      if (open === at || open === NO_OCCURRENCE) return open
      at = nextAfter(open - 1)
    }
    return NO_OCCURRENCE
  }

  #moveAfterClosedHours(nextAfter: NextOccurrence, after: number): number {
    // If `after` is in a closed period, the earlier occurrences of that period were postponed and are still pending.
    const from = Math.max(this.#lastOpenTime(after), after - MOVE_MS_MAX)
    for (let at = nextAfter(from); this.#isWithinSearchLimit(at); ) {
      const open = this.#firstTimeOutside(this.#closedTimes, at, SEARCH_MS)
      if (open - at <= MOVE_MS_MAX || open === NO_OCCURRENCE) return open
      at = nextAfter(open - MOVE_MS_MAX - 1)
    }
    return NO_OCCURRENCE
  }

  #moveBeforeClosedHours(nextAfter: NextOccurrence, after: number): number {
    for (let at = nextAfter(after); this.#isWithinSearchLimit(at); ) {
      const open = this.#firstTimeOutside(this.#closedTimes, at, SEARCH_MS)
      if (open === at) return at
      const last = this.#lastOpenTime(at) + 1 - MINUTE_MS
      if (last > after && at - last <= MOVE_MS_MAX && !this.#closedTimes(last).isIn) return last
      at = open === NO_OCCURRENCE ? NO_OCCURRENCE : nextAfter(open - 1)
    }
    return NO_OCCURRENCE
  }

  /** Returns the first time at or after `at` that is outside the set, or Infinity if it is more than `maxMs` away. */
  #firstTimeOutside(timeSet: TimeSet, at: number, maxMs: number): number {
    for (let edge = at; edge - at <= maxMs; ) {
      const { isIn, to } = timeSet(edge)
      if (!isIn) return edge
      edge = to
    }
    return NO_OCCURRENCE
  }

  /** Returns the last open time at or before `at`, or -Infinity if it is more than MOVE_MS_MAX earlier. */
  #lastOpenTime(at: number): number {
    for (let edge = at; at - edge <= MOVE_MS_MAX; ) {
      const { isIn, from } = this.#closedTimes(edge)
      if (!isIn) return edge
      edge = from - 1
    }
    return -NO_OCCURRENCE
  }

  /**
   * Returns the first occurrence after `after`, once occurrences have been moved off closed days. Moves can reorder
   * occurrences, so every candidate must be considered. For speed, the search handles a whole interval of occurrences
   * that move by the same amount in one step.
   */
  #moveOffClosedDays(base: NextOccurrence, after: number, direction: 1 | -1): number {
    let [first, last] = [NO_OCCURRENCE, NO_OCCURRENCE]
    for (
      let at = base(direction > 0 ? this.#farthestMoveOrigin(after, -1) : after);
      at < last && this.#isWithinSearchLimit(at);
    ) {
      const { byMs, to } = this.#dayShiftOf(at, direction)
      if (at + byMs > after && at + byMs < first) {
        first = at + byMs
        last = direction > 0 ? first : this.#farthestMoveOrigin(first, 1)
      }
      at = base(at + byMs <= after ? Math.min(to - 1, after - byMs) : Math.min(to - 1, this.#searchEnd))
    }
    return first
  }

  /** Returns the farthest time from which an occurrence could be moved past `at`. No move crosses a fully open day. */
  #farthestMoveOrigin(at: number, direction: 1 | -1): number {
    let edge = at
    for (let days = 0; days <= MOVE_DAYS_MAX; days++, edge += direction * LONGEST_DAY_MS) {
      const from = direction > 0 ? edge : edge - LONGEST_DAY_MS
      if (this.#firstTimeOutside(complement(this.#closedDays), from, LONGEST_DAY_MS) === NO_OCCURRENCE) break
    }
    return edge
  }

  /**
   * Returns how far an occurrence moves, or Infinity if it is dropped. The same result applies to all times before
   * `to`.
   */
  #dayShiftOf(at: number, direction: 1 | -1): { readonly byMs: number; readonly to: number } {
    const { offset } = this.#zone.segmentAt(at)
    let lengthMs = NO_OCCURRENCE
    for (let days = 0; days <= MOVE_DAYS_MAX; days++) {
      const moved = this.#daysLater(at, direction * days)
      const { isIn, to } = this.#closedDays(moved)
      const there = this.#zone.segmentAt(moved)
      lengthMs = Math.min(lengthMs, to - moved, there.end - moved)
      // Near a daylight saving transition, a time of day may be missing or repeated, so advance by 15 minutes at most.
      if (
        days > 0 &&
        (moved - there.start < DAY_MS / 8 || moved + there.offset !== at + offset + direction * days * DAY_MS)
      )
        lengthMs = Math.min(
          lengthMs,
          QUARTER_HOUR_MS - (((at % QUARTER_HOUR_MS) + QUARTER_HOUR_MS) % QUARTER_HOUR_MS),
        )
      if (!isIn) return { byMs: moved - at, to: at + lengthMs }
    }
    return { byMs: NO_OCCURRENCE, to: at + lengthMs }
  }

  /** Adds calendar days while preserving the local time of day. */
  #daysLater(at: number, days: number): number {
    if (days === 0) return at
    return localToInstant(at + this.#zone.segmentAt(at).offset + days * DAY_MS, this.#zone)
  }
}
