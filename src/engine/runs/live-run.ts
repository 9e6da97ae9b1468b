/** A run in memory: the persisted `Run` fields plus the run's dispatch state. */

import { NEVER, Run, type TaskRecord } from '../../model/task/record.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import type { UnfinishedRunNotes } from '../store/history/attempt-notes.ts'
import { clearSuspicion, crashMarkOf } from './crashes/crash-marks.ts'

export { isCreatedEarly, isPostponed } from '../../model/task/unstarted-runs.ts'

export type LiveRecord = TaskRecord<LiveRun>

export class LiveRun extends Run implements DueRun {
  readonly record: LiveRecord
  place: DueRun['place'] = 'idle'
  handle = 0
  queue: DueRun['queue'] = undefined
  queuedTenant: string | undefined = undefined
  queuedWeight = 1
  hasEnteredGate = false
  /** The number of attempts in the journal. It lags behind `attempt` until the delayed start is written. */
  journaledAttempts = 0
  /** True if an attempt was lost, and the run has not been journaled since. */
  hasUnwrittenLoss = false
  /** The fencing token of the most recently dispatched attempt. */
  dispatchedFence: number
  /** The value of `startCount` when the latest attempt was dispatched. */
  dispatchedStartCount = 0
  /** The change number `n` at dispatch. A different `n` means that the state has been written or merged since. */
  dispatchedN = 0
  /** When the latest attempt was dispatched, in monotonic ms. */
  dispatchedAt = 0
  /**
   * How to start a run that may have crashed a process. With `written`, the start is committed before the handler runs.
   * `due` is the same, for a run that was due during a crash and has no crash mark yet. With `alone`, the run is also
   * quarantined, so that no other suspect runs concurrently (quarantine.ts).
   */
  precaution: 'none' | 'written' | 'due' | 'alone' = 'none'
  by: DueRun['by'] = undefined
  /** The attempts and log lines collected so far, if any. */
  notes: UnfinishedRunNotes | undefined = undefined
  /** The latest reported progress, as JSON. */
  progress: string | undefined = undefined

  constructor(record: LiveRecord, instant: number, manual: boolean) {
    super(instant, manual)
    this.record = record
    this.dispatchedFence = 0
  }

  /** The queue name under which workers receive the run. */
  get name(): string {
    return this.record.definition.queue
  }

  /** The number of attempts started, including those that were requeued without counting. */
  get startCount(): number {
    return this.attempt + this.returned
  }

  get isForwarded(): false {
    return false
  }

  get priority(): number {
    return this.record.definition.policy.priority
  }

  get tenant(): string | undefined {
    return this.record.definition.tenant
  }

  get waitingSince(): number {
    return Math.max(this.record.hlc, this.instant * 1000)
  }

  get payloadBytes(): number {
    const { end, payloadStart, metaLength } = this.record.definition
    return end - payloadStart + metaLength + (this.steps?.recordBytes ?? 0)
  }

  get input(): NonNullable<DueRun['input']> {
    return this.steps?.payload === undefined ? this.record.definition : this.steps
  }

  get handlerVersion(): number {
    return this.steps?.version ?? 0
  }

  get reportedTenant(): string | undefined {
    return this.record.definition.tenant
  }

  get meta(): string | undefined {
    return this.record.definition.meta
  }

  get trace(): string | undefined {
    return this.record.definition.trace
  }

  /** Whether the attempt's start must be committed before dispatch, because of the guarantee or an earlier crash. */
  get strict(): boolean {
    return this.isFenced || (this.precaution !== 'none' && this.place !== 'sent')
  }

  /** True for at-most-once and exactly-once runs, whose attempts carry increasing fencing tokens. */
  get isFenced(): boolean {
    return this.record.definition.policy.guarantee !== 'at-least-once'
  }

  get timeoutMs(): number {
    return this.steps?.timeoutLeftMs ?? this.record.definition.policy.timeoutMs
  }
}

/**
 * Restores the `running` state after another attempt of the run ended or was lost. The local attempt continues without
 * using up a retry.
 */
export function continueRunning(run: LiveRun): void {
  // An attempt that was only presumed lost counts towards the retry limit again.
  if (run.roundAttempts === 0 && run.earlierAttempts > 0 && crashMarkOf(run).losses > 0) run.earlierAttempts--
  clearSuspicion(run)
  run.state = 'running'
  // Count one more start. Normally it goes into `returned`, which uses no retry. If the other node reverted the only
  // attempt, restore that attempt, because a running run must have at least one.
  if (run.roundAttempts === 0) run.attempt++
  else run.returned++
  run.dispatchedStartCount = run.startCount
  run.dispatchedN = run.n
}

/** Returns true for an at-least-once run that has used steps. No Raft commit protects its progress. */
export function isAtLeastOnceWorkflow(run: LiveRun): boolean {
  return run.steps !== undefined && run.steps.version > 0 && !run.isFenced
}

/** Returns true if the run is queued and its handler has never been called. Its steps may already hold messages. */
export function awaitsFirstAttempt(run: LiveRun): boolean {
  const isFresh = run.attempt === 0 && run.startedAt === 0 && (run.steps?.version ?? 0) === 0
  return isFresh && run.state === 'queued' && run.place !== 'sent'
}

/** Returns the `startWithin` deadline of a run that awaits its first attempt, or NEVER if no deadline applies. */
export function startDeadlineOf(run: LiveRun): number {
  const { startWithinMs } = run.record.definition.policy
  return startWithinMs === undefined || !awaitsFirstAttempt(run) ? NEVER : run.instant + startWithinMs
}

/** Returns when the task's next attempt is due, ignoring runs that are already queued or running. */
export function nextAttemptAt(record: LiveRecord): number {
  let due = record.paused ? NEVER : record.nextAt
  for (const run of record.runs) {
    if ((run.state !== 'retrying' && run.state !== 'waiting') || run.place !== 'idle') continue
    const at = record.resumeTimeOf(run)
    if (at < due && record.isOpen(run)) due = at
  }
  return due
}
