/** What the task store needs from the engine, and what its startup reports. */

import type { CarillonError } from '../../errors.ts'
import type { Lack } from '../../model/task/monitoring/lost-changes.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import type { RangeState } from '../../protocols/replication/replica-host.ts'
import type { RunHistoryOptions } from './history/options.ts'
import type { RecentResultsOptions } from './history/recent-results.ts'
import type { JournalOptions } from './journal/journal.ts'
import type { MeshRecordsHost } from './mesh-records.ts'

export interface TaskStoreOptions {
  readonly ranges: number
  readonly journal: JournalOptions
  readonly history: RecentResultsOptions & {
    /** The most dead tasks that the store retains, or Infinity (engine/runs/dead-letter-limit.ts). */
    readonly deadMax: number
  }
  /** The run history's limits. Undefined disables the run history. */
  readonly past?: RunHistoryOptions | undefined
  /** How long a requestId is remembered, ms. */
  readonly requestWindowMs: number
  /** The memory for the requests of busy callers on a mesh member. Undefined means no limit. */
  readonly requestLogBytesMax?: number
  /** The interval between write retries while the disk is full. */
  readonly fullRetryMs: number
  /**
   * The number of unflushed segments above which callers must wait. A higher limit absorbs longer bursts but uses more
   * memory.
   */
  readonly segmentsWaitingMax: number
  /** A segment is closed when the records that wait for its flush use this much memory. */
  readonly segmentMemoryMax: number
  /** New tasks are rejected while the unflushed records, or the request IDs, use this much memory. Undefined means no limit. */
  readonly unflushedBytesMax?: number
  /** The overwritten records that a backup's snapshot may retain. */
  readonly snapshotBytesMax?: number
  /** The memory for records during replay. With less, a large replay writes to the index more often. */
  readonly replayBytesMax: number
  /** If true, startup skips corrupt journal blobs and takes a new store ID. */
  readonly repair: boolean
  /** True if the backend is a database server, which may have lost journal blobs. */
  readonly isInDatabase: boolean
  /** True for a mesh member. An existing standalone store is converted permanently. */
  readonly replicated: boolean
  /**
   * How long a mesh member retains a finished record for replicas that have not seen it finish. This must not change
   * between restarts.
   */
  readonly endedKeepMs: number
  /** The memory limit for finished records. Beyond it, the oldest are dropped without waiting for all replicas. */
  readonly endedBytesMax: number
}

export interface TaskStoreHost<R extends Run> extends MeshRecordsHost<R> {
  /** The name of this node. Undefined on a standalone node, which uses its store ID. */
  readonly node?: string | undefined
  /** True while the record must stay in memory though the index has it. */
  holds(record: TaskRecord<R>): boolean
  /** Called when a live record has been read from the index into memory. */
  loaded?(record: TaskRecord<R>): void
  /** Returns a promise if the host must read further state before a caller uses these loaded tasks. */
  whenUsable?(ids: readonly string[]): Promise<void> | undefined
  /** Called with the error when writes become blocked, and with undefined when they resume. */
  full(why: CarillonError | undefined): void
  /** Writes a line to the node's log. */
  log?(line: string): void
  /** In a mesh: the present state of every saved range. Called when a journal segment is closed. */
  rangeStates?(): Iterable<readonly [range: number, state: RangeState]>
}

export interface OpenedStore {
  readonly replayedChanges: number
  /** The sequence numbers of torn, corrupt and missing journal blobs. */
  readonly cut: readonly number[]
  /** The period whose changes are missing from the journal, if any. */
  readonly lack: Lack | undefined
  /** True if this startup created the store. */
  readonly fresh: boolean
  /** In a mesh: the ranges' states on disk. */
  readonly states: ReadonlyMap<number, RangeState>
  /** In a mesh, the ranges that have records, whether or not they have a saved state. */
  readonly withRecords: ReadonlySet<number>
}
