/**
 * The states of tasks and runs, and the allowed transitions between run states.
 *
 * - A task is what a user schedules: an id, a handler name, a payload, a schedule and a policy.
 * - An occurrence is one scheduled time of a task, or one manual trigger.
 * - A run is the execution of one occurrence. The run id is also its idempotency key.
 * - An attempt is one try at executing a run.
 *
 * {@link TaskState} describes the task states. A dead task is retained so that its run can be retried manually.
 */

import { InvariantError } from '../../errors.ts'
import type { QueueState } from './controls/queues.ts'

export const TASK_STATES = [
  'scheduled',
  'running',
  'waiting',
  'paused',
  'completed',
  'cancelled',
  'missed',
  'dead',
] as const
/**
 * The state of a task.
 *
 * - `scheduled`: the task has an upcoming occurrence, a queued run or a pending retry.
 * - `running`: a run is executing, and the task has no upcoming occurrence.
 * - `waiting`: the handler is sleeping, or waiting for a message or child tasks.
 * - `paused`: the task was paused with `pause()`.
 * - `completed`, `cancelled`, `missed`: the task has finished.
 * - `dead`: the last run failed permanently or has an unknown outcome (a dead letter).
 */
export type TaskState = (typeof TASK_STATES)[number]
/** The final task states. Such a task is retained only to deduplicate its key or to allow a manual retry. */
export const FINAL_TASK_STATES: readonly TaskState[] = ['completed', 'cancelled', 'missed', 'dead']

/** The handler name and the state under which a task is counted. */
export interface CountGroup {
  readonly name: string
  readonly state: QueueState
  /** True if the task becomes queued at its time in the due-time index, without a change to its record. */
  readonly isTimed?: boolean
  /** When the task becomes queued, if the due-time index has another time. That applies to a started `inOrder` task. */
  readonly wakeAt?: number
  /** Set for an unfinished child task, and for a task that waits for children. */
  readonly hasFamily?: true
}

/** All values of {@link RunState}. */
export const RUN_STATES = [
  'queued',
  'running',
  'retrying',
  'completed',
  'failed',
  'cancelled',
  'missed',
  'skipped',
  'unknown',
  'waiting',
] as const
/**
 * The state of a run. An unfinished run is `queued` for a worker, `running`, `retrying` after a failed attempt, or
 * `waiting` in a workflow step. See {@link RunEnd} for the final states.
 */
export type RunState = (typeof RUN_STATES)[number]
export const RUN_ENDS = ['completed', 'failed', 'cancelled', 'missed', 'skipped', 'unknown'] as const
/**
 * The final state of a run.
 *
 * - `completed`: the handler succeeded.
 * - `failed`: the run failed and will not be retried automatically.
 * - `cancelled`: the run was cancelled or replaced.
 * - `missed`: the run could not start in time.
 * - `skipped`: the run was dropped, for example by the overlap policy or a calendar.
 * - `unknown`: an at-most-once run started, but its outcome was lost.
 */
export type RunEnd = (typeof RUN_ENDS)[number]
/** The count of a recurring task's consecutive failures is capped at this value. */
export const CONSECUTIVE_FAILURES_MAX = 20

/** The states that may follow each state of a run. A user may start `failed` and `unknown` runs again. */
const RUN_TRANSITIONS: Readonly<Record<RunState, readonly RunState[]>> = {
  queued: ['running', 'retrying', 'cancelled', 'missed', 'skipped'],
  running: ['queued', 'retrying', 'waiting', 'completed', 'failed', 'cancelled', 'unknown'],
  waiting: ['queued', 'retrying', 'failed', 'cancelled', 'skipped'],
  retrying: ['queued', 'cancelled', 'skipped', 'failed'],
  completed: [],
  failed: ['queued'],
  cancelled: [],
  missed: [],
  skipped: [],
  unknown: ['queued'],
}

export function isRunEnd(state: RunState): state is RunEnd {
  return state !== 'queued' && state !== 'running' && state !== 'retrying' && state !== 'waiting'
}

function canTransition(from: RunState, to: RunState): boolean {
  // Every run leaves these two states, and a lookup by a varying key is several times slower.
  const { queued, running } = RUN_TRANSITIONS
  return (from === 'queued' ? queued : from === 'running' ? running : RUN_TRANSITIONS[from]).includes(to)
}

/** Asserts that a transition made by the engine is legal. An illegal transition is a bug. */
export function assertTransition(from: RunState, to: RunState): void {
  if (!canTransition(from, to)) throw new InvariantError(`a run may not go from ${from} to ${to}`)
}

/** A run with an unknown outcome also counts as failed. */
export function isFailed({ state }: { readonly state: RunState }): boolean {
  return state === 'failed' || state === 'unknown'
}
