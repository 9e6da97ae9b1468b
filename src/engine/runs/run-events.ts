/**
 * Emits run events to watchers, and updates the counters for status and metrics. Step events wait for their commit. The
 * event for the end of a run also waits for its commit, and comes from engine/requests/results.ts.
 */

import { effectiveDueTime, type FreezeView } from '../../model/task/controls/freeze.ts'
import type { RunEnd } from '../../model/task/states.ts'
import { isVisibleStep, type StepEntry, type VisibleStep } from '../../model/task/steps/entries.ts'
import { NOTE, noteOf } from '../../model/task/steps/notes.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Events } from '../events/events.ts'
import { LateEvents, type LateEventsParts } from './commit-log.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import type { MissedOccurrences } from './schedules/occurrences.ts'
import { runView } from './views.ts'

/** The outcomes in which the handler returned or threw. */
const FINAL_OUTCOMES: readonly OutcomeMessage['kind'][] = ['completed', 'failed', 'fatal']

export class RunEvents {
  readonly #events: Events
  readonly #freeze: () => FreezeView | undefined
  readonly #queuePauseEnd: (record: LiveRecord) => number
  /** Rate-limited runs. They are excluded from the lateness statistics, because their delay is intentional. */
  #rateLimited: WeakSet<LiveRun> | undefined

  /** `freeze` returns the most recent freeze. Frozen or paused time counts as neither lateness nor an outage. */
  constructor(
    events: Events,
    freeze: () => FreezeView | undefined,
    queuePauseEnd: (record: LiveRecord) => number,
  ) {
    this.#events = events
    this.#freeze = freeze
    this.#queuePauseEnd = queuePauseEnd
  }

  #effectiveDueTime(record: LiveRecord, dueAt: number, at: number): number {
    return Math.max(effectiveDueTime(this.#freeze(), dueAt, at), Math.min(at, this.#queuePauseEnd(record)))
  }

  /** Reports occurrences that passed without a run. */
  missed(record: LiveRecord, { count, from, to, why }: MissedOccurrences, now: number): void {
    const { counters, totals } = this.#events
    const { name } = record.definition
    counters.missed += count
    counters.missedMs = Math.max(counters.missedMs, now - this.#effectiveDueTime(record, from, now))
    totals.of(name).missed += count
    this.#events.record({ type: 'missed', task: record.id, name, count, from, to, why })
  }

  markRateLimited(run: LiveRun): void {
    this.#rateLimited ??= new WeakSet()
    this.#rateLimited.add(run)
  }

  /** Reports that an attempt has started or has resumed after a wait. */
  started(run: LiveRun): void {
    const { watcher, queueRates } = this.#events
    queueRates.started(run.record.definition.name)
    if (watcher?.wants(run.record.definition.name) !== true) return
    if ((run.steps?.attemptStartedAt ?? 0) === 0) watcher.started(run.record, run)
    // A run that is blocked by a replay mismatch is only being rechecked, so it emits no event.
    else if (noteOf(run.steps, NOTE.hold) === undefined) watcher.resumed(run.record, run)
  }

  /** Records the handler's duration and the run's lateness. `wasResumed` is true if the run continued after a wait. */
  recordTiming(run: LiveRun, { kind, startedAt, endedAt }: OutcomeMessage, wasResumed: boolean): void {
    const { lateness, totals } = this.#events
    const { name, policy, madeAt } = run.record.definition
    const handler = totals.of(name)
    handler.recordDuration(Math.max(0, endedAt - startedAt), kind === 'completed' || kind === 'waiting')
    if (run.attempt !== 1 || run.manual || wasResumed || policy.backfill !== undefined) return
    if (isDelayedByDesign(run)) return
    const instant = this.#effectiveDueTime(run.record, run.instant, startedAt)
    // A task can be scheduled for a time in the past, so lateness counts from its creation at the earliest.
    const dueAt = Math.max(instant, madeAt)
    // A retry with a new payload recreates the task with its old time.
    handler.lag.record(Math.max(0, startedAt - (run.record.firstLife ? instant : dueAt)))
    if (!this.#rateLimited?.has(run)) lateness.record(Math.max(0, startedAt - dueAt))
  }

  /** Reports a failed attempt that will be retried. */
  retried(run: LiveRun, runId: () => string, nextAt: number): void {
    const { record } = run
    const { name } = record.definition
    const { counters, totals, watcher, wantsRuns } = this.#events
    counters.retried++
    totals.of(name).retried++
    if (watcher?.wants(name) === true) watcher.retried(record, run)
    if (wantsRuns)
      this.#events.record({ type: 'retry', run: runView(record, run, runId()), nextAt }, run.by?.worker)
  }

  /** Counts a run's final state. */
  count(state: RunEnd): void {
    const { counters } = this.#events
    if (state === 'completed') counters.completed++
    else if (state === 'failed' || state === 'unknown') counters.failed++
    else if (state === 'missed') counters.missed++
  }

  /** Updates the handler's totals after the end of the run has been journaled. */
  ended(run: LiveRun): void {
    const { name, recurring } = run.record.definition
    const handler = this.#events.totals.of(name)
    handler.ends[run.state as RunEnd]++
    if (run.state === 'completed' && !recurring) handler.succeededAt = run.endedAt
  }

  /** Reports that a handler finished after its attempt had already been abandoned. */
  endedLate({ record }: LiveRun, run: string, attempt: number, outcome: OutcomeMessage | undefined): void {
    if (outcome === undefined || !FINAL_OUTCOMES.includes(outcome.kind)) return
    const ended = outcome.kind === 'completed' ? 'completed' : 'failed'
    const { name } = record.definition
    this.#events.record({ type: 'late-end', task: record.id, name, run, attempt, ended })
  }
}

/** Emits the events of workflow steps. */
export class StepEvents {
  readonly #parts: LateEventsParts
  readonly #late: LateEvents

  constructor(parts: LateEventsParts) {
    this.#parts = parts
    this.#late = new LateEvents(parts)
  }

  /** Reports finished steps once they are committed. */
  ended(run: LiveRun, entries: readonly StepEntry[]): void {
    if (this.#parts.events.watcher === undefined) return
    for (const entry of entries)
      if (isVisibleStep(entry) && entry.state !== 'open') this.#onceCommitted(run, entry)
  }

  /** Reports failed tries of steps immediately, because they are not journaled. */
  tryFailed(run: LiveRun, entries: readonly StepEntry[]): void {
    const { watcher } = this.#parts.events
    for (const entry of entries)
      if (isVisibleStep(entry) && watcher?.wants(run.record.definition.name) === true)
        watcher.step(run.record, run, entry)()
  }

  /** Reports that the run is suspended, once that is committed. */
  suspended(run: LiveRun): void {
    this.#onceCommitted(run, undefined)
  }

  #onceCommitted(run: LiveRun, step: VisibleStep | undefined): void {
    const { events, commitLog } = this.#parts
    const { watcher } = events
    if (watcher?.wants(run.record.definition.name) !== true) return
    const { record } = run
    const emit = step === undefined ? watcher.waits(record, run) : watcher.step(record, run, step)
    const log = commitLog()
    const position = log.position(record)
    const emitIfCurrent = (): void => {
      // Omit the wait event if the run has already resumed.
      if (step !== undefined || run.state === 'waiting') emit()
    }
    log.committed(position, error => {
      if (error === undefined) emitIfCurrent()
      else this.#late.wait(record.definition.name, position, error, emitIfCurrent)
    })
  }
}

/** Returns true if the run is meant to start after its scheduled time, because of quiet hours or `when.per`. */
function isDelayedByDesign({ record: { definition }, returned }: LiveRun): boolean {
  return definition.runsByPeriod || (returned > 0 && definition.policy.calendars !== undefined)
}
