/** The messages of bulk operations: the `scan-tasks` call, and the condition that makes a change safe to repeat. */

import type { BulkAction, BulkFilter } from '../task/bulk.ts'
import type { FailureGroup } from '../task/failures/failure-groups.ts'

/** A point in time by the owners' clocks, as a hybrid logical clock timestamp and in epoch ms. */
export interface Cutoff {
  readonly hlc: number
  readonly at: number
}

export interface Selection {
  readonly filter: BulkFilter
  /** Selects only the tasks to which this action applies. */
  readonly action: BulkAction
  /** Makes a retry select the workflows that a replay mismatch has blocked or failed. */
  readonly ignoreStepChanges?: boolean | undefined
  /** Excludes the tasks that were created or replaced later, and the runs that failed later. */
  readonly cutoff?: Cutoff | undefined
  /** Excludes the runs that failed before this time, in epoch ms. */
  readonly since?: number | undefined
}

/** `clock` reads no tasks, and only returns `now`. */
export const SCAN_OUTPUTS = ['clock', 'count', 'targets', 'failures'] as const
export type ScanOutput = (typeof SCAN_OUTPUTS)[number]

/**
 * A selected task. For a retry, `id` is the run's ID and `revision` is its number of attempts. For the cancellation
 * of a dead task, `revision` identifies the failure. Otherwise, `revision` grows with each pause and resume.
 * `createdAt` changes when the task is replaced.
 */
export type Target = readonly [id: string, createdAt: number, revision: number, position?: FifoPosition]

/** The place of an `inOrder` task. `queue` is a hash of its FIFO queue. */
export type FifoPosition = readonly [queue: number, at: number, stamp: number]

/** A larger target counts several times towards a page's limit, so that the limit also bounds the page's size. */
export function weightOf([id, , , position]: Target): number {
  return Math.max(1, (id.length + (position === undefined ? 0 : POSITION_LENGTH)) / LENGTH_PER_TARGET)
}

const LENGTH_PER_TARGET = 50
const POSITION_LENGTH = 50

export interface ScanPage {
  readonly count: number
  /** See `BulkPreview`. */
  readonly recurring: number
  readonly targets: readonly Target[]
  readonly failures: readonly FailureGroup[]
  readonly now: Cutoff
  /** Null once all tasks have been scanned. */
  readonly after: string | null
}

/** The owner applies a change only if the task is still as a scan found it. */
export interface Precondition extends Pick<BulkFilter, 'state' | 'queueState'> {
  readonly createdAt: number
  readonly revision: number
}

/** Enough for one unfinished range on each of 32 nodes. */
export const SCAN_CURSOR_LENGTH_MAX = 8400
