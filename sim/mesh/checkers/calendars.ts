/**
 * The instants of a schedule if hosts disagree about its zone. Each owner computes the next instant from the one before, by
 * its own data. So an instant that is in all calendars is never skipped, and no run has an instant that is in none. Of the
 * others any may come, and if each calendar has one between two common instants, at least one does.
 */

import type { CronSchedule, EverySchedule } from '../../../src/model/task/schedule/schedule.ts'
import { instantsOf } from '../../checkers/calendar.ts'
import { offsetsBefore } from '../old-rules.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { latestWall } from './by-hand.ts'

export class Calendars {
  /** By today's data. */
  readonly instants: readonly number[]
  /** By the older data that some hosts had until their update, and by today's since. */
  readonly #others: readonly ReadonlySet<number>[]
  readonly #shared: readonly number[]

  constructor(tasks: TaskHistory, schedule: CronSchedule | EverySchedule, after: number, upTo: number) {
    this.instants = instantsOf(schedule, after, upTo)
    const skewMs = latestWall(tasks, 0) - tasks.wallOffset
    const rules = tasks.oldRules.filter(({ rule }) => schedule.kind === 'cron' && schedule.tz === rule.tz)
    this.#others = rules.map(({ rule, to }) => {
      const old = instantsOf(schedule, after, upTo, offsetsBefore(rule))
      const ends = to + tasks.wallOffset + skewMs
      // The last instant computed by the old rule is stored, and comes after its end.
      const last = old.find(at => at >= ends) ?? Number.POSITIVE_INFINITY
      // A node that is late computes instants from before it had these data, too.
      return new Set([...old.filter(at => at <= last), ...this.instants.filter(at => at > last)])
    })
    this.#shared = this.instants.filter(at => this.isShared(at))
  }

  get all(): ReadonlySet<number> {
    return new Set([this.instants, ...this.#others].flatMap(each => [...each]))
  }

  get isOne(): boolean {
    return this.#others.every(
      each => each.size === this.instants.length && this.instants.every(at => each.has(at)),
    )
  }

  isShared(instant: number): boolean {
    return this.#others.every(each => each.has(instant))
  }

  /**
   * The common instants around this one, if each calendar has one of its own in between: one of those has to come. Undefined
   * if none has to, or the next common one is out of sight.
   */
  around(instant: number): readonly [number, number] | undefined {
    const before = this.#shared.findLast(at => at < instant)
    const after = this.#shared.find(at => at > instant)
    if (before === undefined || after === undefined) return undefined
    const isIn = this.#others.every(each => [...each].some(at => at > before && at < after))
    return isIn ? [before, after] : undefined
  }
}
