/**
 * Reports new tasks and ended runs to the history, the event stream and waiting callers. Changes that need a Raft
 * commit are reported only after they are committed and applied.
 */

import { NEVER } from '../../../model/task/record.ts'
import { isHidden } from '../../../model/task/record-kind.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { expiryOf, isTaskFinished } from '../../../model/task/transitions.ts'
import type { PublishedChange } from '../../store/mesh-records.ts'
import { AttemptLog } from '../attempt-log.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { waitsForCalendar } from '../schedules/postponed-retries.ts'
import type { FeatureLifecycle } from './feature-lifecycle.ts'

export class RunReporter {
  readonly attemptLog: AttemptLog
  readonly #lifecycle: FeatureLifecycle

  constructor(lifecycle: FeatureLifecycle) {
    this.#lifecycle = lifecycle
    this.attemptLog = new AttemptLog(lifecycle.context.store.history.runHistory, lifecycle.context.clock)
  }

  taskCreated(record: LiveRecord): void {
    const { id, definition, tenure } = record
    if (tenure !== undefined || isHidden(id)) return
    const { counters, watcher } = this.#lifecycle.context.events
    counters.created++
    if (watcher?.wants(definition.name) === true)
      watcher.scheduled(
        record,
        definition.hasExtendedSchedule ? this.#lifecycle.exceptions.upcoming(record) : undefined,
      )
  }

  runEnded(run: LiveRun, isLast: boolean): void {
    if (run.record.tenure === undefined)
      this.#reportEnd(run, this.#lifecycle.context.store.history.add(run.record, run, isLast), false)
  }

  /**
   * Emits the events for a change to an at-most-once or exactly-once task, once Raft has committed the change and it is
   * applied.
   */
  published({ record, change, draft, isNew, hasPastRun }: PublishedChange<LiveRun>): void {
    const { events, options } = this.#lifecycle
    if (draft?.life === record.life) draft.kept = record.kept
    if (!record.gone) record.expiresAt = isTaskFinished(record) ? expiryOf(record, options.deadMs) : NEVER
    if (isNew && record.definition.kind !== 'chunk') this.taskCreated(record)
    for (const { instant, state, steps } of change.runs) {
      const run = record.findRun(instant)
      if (run?.state !== state) continue
      if (state === 'retrying' && !waitsForCalendar(run))
        events.retried(run, () => this.#lifecycle.runId(run), run.retryAt)
      if (!isRunEnd(state)) continue
      const proposed = draft?.findRun(instant)
      run.steps = steps
      run.by = proposed?.by
      run.notes = proposed?.notes
      if (proposed !== undefined) proposed.notes = undefined
      if (change.register === undefined) events.count(state)
      this.#reportEnd(run, hasPastRun, draft === undefined)
    }
  }

  #reportEnd(run: LiveRun, isInHistory: boolean, isInherited: boolean): void {
    this.#lifecycle.events.ended(run)
    this.#lifecycle.context.events.deadlines.runEnded(run.record.definition, run)
    if (isInHistory) this.attemptLog.ended(run)
    this.#lifecycle.context.host.results.ended(run.record, run, isInherited)
  }
}
