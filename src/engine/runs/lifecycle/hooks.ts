/** The points at which features attach to the run lifecycle. features.ts shows which feature uses which hook. */

import type { RunEnd } from '../../../model/task/states.ts'
import type { AttemptNote } from '../../store/history/attempt-notes.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

export interface RunHooks {
  /** Called when this node loads a task that it does not own, so that features can prepare for a takeover. */
  unownedTaskLoaded(record: LiveRecord): void
  /**
   * Lets a feature process the record first. Returns true if the lifecycle must skip its normal processing for now.
   * `wasOnTime` is true if the task's next occurrence has only waited for room in its queue.
   */
  tryHandleRecord(record: LiveRecord, now: number, wasOnTime: boolean): boolean
  /** The time up to which the task's occurrences are due. Undefined if the task must wait for other tasks. */
  dueBy(record: LiveRecord, now: number, isPastDeadline: boolean): number | undefined
  /** Returns false if the queued run must not be dispatched to a worker yet. */
  mayStart(run: LiveRun): boolean
  /** An attempt has ended, and the run stays open. */
  attemptEnded(run: LiveRun, end: AttemptNote['end'], at: number, error?: string): void
  /** The handler has left its worker to wait for a timer, a message or a child task. */
  attemptSuspended(run: LiveRun): void
  /** The run is being cancelled while a worker executes it. */
  attemptCancelling(run: LiveRun): void
  /** The worker has released an attempt that the engine had already ended. */
  attemptReleased(run: LiveRun): void
  /** True if other tasks depend on the completions of this task. */
  isAwaited(record: LiveRecord): boolean
  /** The run is about to end. Returns the definitions of the tasks to create in the same commit. */
  runEnding(run: LiveRun, state: RunEnd, at: number, body: Uint8Array): readonly Uint8Array[]
  /** The end of the run was journaled. `isLast`: the task has no further runs. */
  runEnded(run: LiveRun, isLast: boolean): void
  /** The task is about to get a new definition. */
  taskReplacing(record: LiveRecord): void
  /** The task is about to be cancelled. */
  taskCancelling(record: LiveRecord): void
  /** The task and these runs were cancelled in memory. Returns the definitions of the tasks to create in the same commit. */
  taskCancelled(record: LiveRecord, runs: readonly LiveRun[]): readonly Uint8Array[]
}
