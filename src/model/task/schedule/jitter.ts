/**
 * Converts between the two times of an occurrence. The nominal time comes from the pattern and identifies the occurrence. The due time
 * is the nominal time plus the task's jitter. Records and skips store due times, as every release expects.
 */

import type { ScheduleExceptions } from './calendars/exceptions.ts'
import { stableJitter } from './recurrence.ts'
import type { Recurrence, Schedule } from './schedule.ts'

export class Jitter {
  /** The task's jitter. It is 0 for one-off tasks and `from: 'completion'` intervals, which have no nominal times. */
  readonly delayMs: number
  readonly #exceptions: ScheduleExceptions | undefined

  constructor(
    { id, schedule }: { readonly id: string; readonly schedule: Schedule },
    exceptions?: ScheduleExceptions,
  ) {
    const hasPattern = schedule.kind === 'cron' || (schedule.kind === 'every' && schedule.from === 'phase')
    this.delayMs = hasPattern ? stableJitter(id, schedule.jitterMs ?? 0) : 0
    this.#exceptions = exceptions
  }

  /**
   * Returns true if the due time includes the jitter. It does not if a calendar moved the occurrence to just before or
   * after excluded hours.
   */
  appliesTo(dueAt: number): boolean {
    return this.#exceptions?.isMovedToEdge(dueAt) !== true
  }

  nominalOf(dueAt: number): number {
    return this.delayMs > 0 && this.appliesTo(dueAt) ? dueAt - this.delayMs : dueAt
  }

  /**
   * Returns the due time of the occurrence whose nominal or due time is `at`, or `at` if there is no such occurrence.
   */
  dueOf(at: number, occurrences: Recurrence): number {
    if (this.delayMs === 0) return at
    return [at, at + this.delayMs].find(each => occurrences.next(each - 1) === each) ?? at
  }

  /**
   * Converts a cutoff time from nominal time (before jitter) to due time (after jitter). Occurrences that are nominally
   * before `at` are due before the returned time, and all others are not.
   */
  boundaryOf(at: number, occurrences: Recurrence): number {
    const first = this.delayMs === 0 ? undefined : occurrences.next(at - 1)
    return first === undefined || this.appliesTo(first)
      ? at + this.delayMs
      : Math.min(first, at + this.delayMs)
  }
}
