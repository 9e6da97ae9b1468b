/** Records the runs and occurrences that never start, because they were missed or skipped. */

import type { RunEnd } from '../../../model/task/states.ts'
import { endRun, isTaskFinished } from '../../../model/task/transitions.ts'
import { type AttemptLog, notRunError } from '../attempt-log.ts'
import { onceCommitted } from '../commit-log.ts'
import { type LiveRecord, LiveRun } from '../live-run.ts'
import type { MissedOccurrences } from '../schedules/occurrences.ts'
import type { LifecycleCore } from './core.ts'

export const PAUSED_REASON = 'the task was paused'

export class MissedRuns {
  readonly #lifecycle: LifecycleCore
  readonly #attemptLog: AttemptLog

  constructor(lifecycle: LifecycleCore, attemptLog: AttemptLog) {
    this.#lifecycle = lifecycle
    this.#attemptLog = attemptLog
  }

  endUnstarted(run: LiveRun, state: RunEnd, at: number, why: string, code?: string): void {
    this.#lifecycle.withdrawRun(run, 'overlap')
    this.#lifecycle.end(run, state, at, notRunError(state, why, undefined, code))
  }

  recordMisfires(record: LiveRecord, missed: MissedOccurrences): void {
    const { context, events } = this.#lifecycle
    onceCommitted(record, () => events.missed(record, missed, context.now()))
    this.#record(record, 'missed', missed)
  }

  /** Records that a task with calendars or skips has advanced without opening a run. */
  recordExcluded(record: LiveRecord, excluded: MissedOccurrences | undefined): void {
    const { store, now } = this.#lifecycle.context
    if (excluded === undefined && !isTaskFinished(record)) return store.updated(record, { times: true })
    const at = Math.max(record.lastAt + 1, Math.floor(now()))
    const why = 'the calendars of the task exclude all further occurrences'
    this.#record(record, 'skipped', excluded ?? { count: 1, from: at, to: at, why, code: 'calendar' })
  }

  /** Records the occurrences that passed while the task was paused. */
  recordPaused(record: LiveRecord, passed: Omit<MissedOccurrences, 'why'>): void {
    this.#attemptLog.recordOccurrencesNotRun(
      record,
      'skipped',
      { ...passed, why: PAUSED_REASON },
      this.#lifecycle.context.now(),
    )
  }

  #record(record: LiveRecord, state: 'missed' | 'skipped', missed: MissedOccurrences): void {
    const { store, now } = this.#lifecycle.context
    store.closed(record)
    if (!isTaskFinished(record)) {
      this.#attemptLog.recordOccurrencesNotRun(record, state, missed, now())
      return store.updated(record, { times: true })
    }
    // The task has no occurrences left. Store the last one as a run, so that a later task with the same ID can be told
    // apart from this one.
    const last = new LiveRun(record, missed.to, false)
    record.addRun(last)
    endRun(last, state, now(), notRunError(state, missed.why, undefined, missed.code))
    this.#lifecycle.advanceTask(last, record.next)
  }
}
