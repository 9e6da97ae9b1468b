/**
 * The expected occurrences of a schedule when hosts have different time zone data. Each owner computes the next
 * occurrence with its own data, so each data version yields one calendar.
 *
 * An occurrence that is in all calendars must run, and one that is in none must not. The others are optional. However,
 * if every calendar has an occurrence between two shared ones, at least one of those must run.
 */

import type { CronSchedule, EverySchedule } from '../../../src/model/task/schedule/schedule.ts'
import { expectedOccurrences } from '../../checkers/calendar.ts'
import { outdatedOffsets } from '../outdated-zones.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { largestErrorMs } from './wrong-clocks.ts'

export class Calendars {
  /** The occurrences according to current time zone data. */
  readonly instants: readonly number[]
  /** The calendars of hosts that used outdated time zone data until they were updated. */
  readonly #outdatedCalendars: readonly ReadonlySet<number>[]
  readonly #agreedOccurrences: readonly number[]

  constructor(tasks: TaskHistory, schedule: CronSchedule | EverySchedule, after: number, upTo: number) {
    this.instants = expectedOccurrences(schedule, after, upTo)
    const skewMs = largestErrorMs(tasks.skews)
    const rules = tasks.outdatedZoneRules.filter(
      ({ rule }) => schedule.kind === 'cron' && schedule.tz === rule.tz,
    )
    this.#outdatedCalendars = rules.map(({ rule, to }) => {
      const old = expectedOccurrences(schedule, after, upTo, outdatedOffsets(rule))
      const ends = to + tasks.wallOffset + skewMs
      // The next occurrence computed with the old data is stored, so it still runs after the update.
      const last = old.find(at => at >= ends) ?? Number.POSITIVE_INFINITY
      // A node that catches up also applies the old data to occurrences from before the fault began.
      return new Set([...old.filter(at => at <= last), ...this.instants.filter(at => at > last)])
    })
    this.#agreedOccurrences = this.instants.filter(at => this.isInAllCalendars(at))
  }

  get all(): ReadonlySet<number> {
    return new Set([this.instants, ...this.#outdatedCalendars].flatMap(each => [...each]))
  }

  get allAgree(): boolean {
    return this.#outdatedCalendars.every(
      each => each.size === this.instants.length && this.instants.every(at => each.has(at)),
    )
  }

  isInAllCalendars(instant: number): boolean {
    return this.#outdatedCalendars.every(each => each.has(instant))
  }

  /**
   * Returns the nearest occurrences before and after `instant` on which all versions of the time zone data agree.
   * Returns undefined if either is missing, or if some version has no occurrence between them.
   */
  enclosingAgreedOccurrences(instant: number): readonly [number, number] | undefined {
    const before = this.#agreedOccurrences.findLast(at => at < instant)
    const after = this.#agreedOccurrences.find(at => at > instant)
    if (before === undefined || after === undefined) return undefined
    const isIn = this.#outdatedCalendars.every(each => [...each].some(at => at > before && at < after))
    return isIn ? [before, after] : undefined
  }
}
