/** The public types of bulk operations, which apply one action to every task that matches a filter. */

import type { Integer } from '../../lib/integer.ts'
import type { QueueState } from './controls/queues.ts'
import type { ContentFilter } from './search.ts'
import type { TaskState } from './states.ts'

export const BULK_ACTIONS = ['retry', 'cancel', 'pause', 'resume'] as const
/** What a bulk operation does with each matching task. */
export type BulkAction = (typeof BULK_ACTIONS)[number]

export const BULK_STATES = ['running', 'stopping', 'completed', 'stopped', 'failed'] as const
/** The state of a bulk operation. A `stopping` operation is finishing its current batch. */
export type BulkState = (typeof BULK_STATES)[number]

/** Selects the tasks of a bulk operation. A task must match every field that is set. */
export interface BulkFilter extends ContentFilter {
  /** Only tasks with this handler name. */
  readonly name?: string | undefined
  /** Only tasks that `queues()` counts under this state. */
  readonly queueState?: QueueState | undefined
  /** Only tasks whose `state` has this value. Here, `scheduled` includes queued and retrying tasks. */
  readonly state?: TaskState | undefined
  /** Only tasks of this tenant. */
  readonly tenant?: string | undefined
  /** Only tasks with this tag. */
  readonly tag?: string | undefined
  /** Only tasks in this failure group. `carillon failures` lists the ids of the groups. */
  readonly failure?: string | undefined
}

/** What a bulk operation would select. */
export interface BulkPreview {
  /** The number of selected tasks. */
  readonly count: number
  /** How many of these tasks are recurring. A cancellation deletes their schedules. */
  readonly recurring: number
}

/** A task that a bulk operation could not change. */
export interface BulkRejection {
  /** The task id. */
  readonly id: string
  /** The error code, such as `CONFLICT`. */
  readonly code: string
  /** The error message. */
  readonly message: string
}

/** A bulk operation and its progress. */
export interface BulkView {
  /** Identifies the operation in `bulk.get()`, `bulk.wait()` and `bulk.stop()`. */
  readonly id: string
  /** What the operation does with each task. */
  readonly action: BulkAction
  /** The filter that selects the tasks. */
  readonly filter: BulkFilter
  /** The maximum rate, such as `'100/s'`, or null if the rate is unlimited. */
  readonly rate: string | null
  /** Whether the operation is in progress, or how it ended. */
  readonly state: BulkState
  /** The number of matching tasks, or null while the operation is counting them. */
  readonly total: Integer | null
  /** The number of tasks that were retried, cancelled, paused or resumed. */
  readonly changed: Integer
  /**
   * How many of the `changed` tasks may have finished or changed for another reason, because the response to their
   * change was lost. Absent if every change was confirmed.
   */
  readonly unconfirmed?: Integer
  /** The number of tasks that had finished or changed when their turn came. */
  readonly skipped: Integer
  /** The number of tasks that do not allow the action, such as a retry of an at-most-once task. */
  readonly rejected: Integer
  /** The first 10 rejected tasks. */
  readonly rejections: readonly BulkRejection[]
  /** When the operation started, in epoch milliseconds. */
  readonly startedAt: number
  /** When the operation ended, in epoch milliseconds, or null while it is in progress. */
  readonly endedAt: number | null
  /** Why the operation has failed, which temporary problem is delaying it, or why `changed` may be too low. */
  readonly error?: string
}

/** Adds up the previews of several pages or nodes. */
export function sumOfPreviews(parts: readonly BulkPreview[]): BulkPreview {
  return {
    count: parts.reduce((sum, { count }) => sum + count, 0),
    recurring: parts.reduce((sum, { recurring }) => sum + recurring, 0),
  }
}

/** Returns the warning for the preview of a cancellation, or undefined if the cancellation deletes no schedule. */
export function deletedSchedulesText({ recurring }: BulkPreview): string | undefined {
  if (recurring === 0) return undefined
  return `This deletes ${recurring.toLocaleString('en-US')} recurring ${recurring === 1 ? 'schedule' : 'schedules'}.`
}

/** Returns the warning for an operation that has lost responses, or undefined if its counts are exact. */
export function unconfirmedText({ unconfirmed }: BulkView): string | undefined {
  if (unconfirmed === undefined) return undefined
  return `An interruption left ${unconfirmed.toLocaleString('en-US')} of the changes unconfirmed. Those tasks may have finished or changed for another reason.`
}

/** True if the filter has a field that a task's view cannot answer. */
export function isQueueFilter(filter: BulkFilter & { readonly horizon?: number | undefined }): boolean {
  return (filter.queueState ?? filter.failure ?? filter.horizon) !== undefined
}

/** Whether `failure` names a group of dead tasks. With `queueState: 'retrying'`, it names a group of retrying tasks. */
export function isDeadLetterGroup({
  failure,
  queueState,
}: Pick<BulkFilter, 'failure' | 'queueState'>): boolean {
  return failure !== undefined && queueState !== 'retrying'
}
