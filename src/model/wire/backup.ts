/** The messages of a backup (engine/requests/backup/backup-cut.ts) and of a restore. */

import type { Completion } from '../task/schedule/when-periods.ts'
import type { ChildNotice } from '../task/steps/notices.ts'
import type { TaskView } from '../task/views.ts'
import type { CopiedRuns } from './history.ts'

/** A set of mutually consistent snapshots, one on each node that owns ranges. */
export interface BackupSnapshotSet {
  readonly id: string
  readonly snapshots: readonly NodeSnapshot[]
  /** The key for the backup file, if the node's store is encrypted. */
  readonly key?: { readonly secret: string; readonly sealed: string }
  /** The rates that were set at run time. The caller's side adds them. */
  readonly rates?: readonly RateInEffect[]
}

export interface RateInEffect {
  readonly name: string
  readonly rate: string
  /** When the change expires, in epoch ms, or null for never. */
  readonly until: number | null
}

export interface NodeSnapshot {
  readonly node: string
  readonly ranges: readonly number[]
  /** When the snapshot was taken, in epoch ms by the node's clock. */
  readonly at: number
  /**
   * The handler names of follow-up tasks (tasks scheduled by a handler) whose delivery to their owner was unconfirmed.
   * These tasks are in the snapshot, but may already have run.
   */
  readonly inDoubt: readonly string[]
  /** True if the node may lack tasks that unreachable nodes store, or that are stuck in the database's inbox. */
  readonly isUnsure?: boolean | undefined
}

export const BACKUP_STEPS = ['hold', 'snapshot', 'release', 'discard'] as const
export type BackupStep = (typeof BACKUP_STEPS)[number]

/** Reading this backup returns the tasks that a node keeps because other replicas have lost them. It need not be opened. */
export const RETAINED_TASKS_BACKUP = 'retained'

export interface BackupReadRequest {
  readonly node: string
  /** The cursor of the previous page. */
  readonly after?: string | undefined
  /** Reads only this result chunk, which a task of the latest page refers to. */
  readonly piece?: string | undefined
}

export interface BackupPage {
  readonly tasks: readonly BackupTask[]
  readonly notices: ReadonlyArray<{ readonly to: string; readonly notice: Notice }>
  /**
   * The completed dependencies of tasks that use `when`. `to` is the id of the waiting task, and `life` is its
   * generation, which changes when the id is reused.
   */
  readonly completions: ReadonlyArray<Completion & { readonly to: string; readonly life: number }>
  /**
   * The last run of each recurring task whose details are missing from the run history, because they expired or were
   * never stored there.
   */
  readonly lastRuns: CopiedRuns['runs']
  readonly after: string | null
}

export interface BackupTask {
  readonly view: TaskView
  /** The task is a follow-up or child that was still in an outbox. */
  readonly isUndelivered?: true
  /** The task is a child that restarts a failed child, so it must be restored after that child. */
  readonly isRestart?: true
  /**
   * For a task with dependencies (`when`), the oldest generation of the task whose recorded dependency completions
   * still count.
   */
  readonly lifeMin?: number
}

/** Messages that a task had been sent, and had not consumed, at the time of a backup. */
export interface PendingNotices {
  readonly notices?: readonly Notice[]
  /** `createdAt` and `lastAt` are the task's values in the backup. */
  readonly when?: {
    readonly createdAt: number
    readonly lastAt: number | null
    readonly completions: readonly Completion[]
  }
}

export type Notice =
  | { readonly kind: 'cancel' }
  | { readonly kind: 'child' | 'sweep'; readonly at: number; readonly content: ChildNotice }
