/**
 * The interfaces that replication requires from its host: the view, the records with their journal, and the rest of the
 * node. A message that depends on a sync is sent from `afterSync`. The journal is ordered, so a sync covers all earlier
 * writes.
 *
 * Most records are on disk. `load` and `page` bring them into memory, where they stay until the callback returns. All
 * other methods are synchronous and work on loaded records. Other events can run during a read, so callers must not
 * rely on earlier results.
 */

import type { Dot } from '../../model/task/versions.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ChangeBatch } from './change-batch.ts'
import type { ReplicationMessage } from './messages.ts'
import type { RangeState } from './state-codec.ts'
import type { VersionVector } from './version-vector.ts'

export interface ReplicationView {
  /** A hash of the view's content, as 16 hex digits. */
  readonly id: string
  /** The write quorum W, or Infinity if this member is not admitted to a mesh. */
  readonly quorum: number
  /**
   * True if ranges are unreplicated and a failed node's store is taken over instead. Its data is then never abandoned.
   */
  readonly isKeptOnce?: boolean | undefined
  /** Returns the range's replica set in preference order, including temporary replicas. */
  list(range: number): readonly string[]
  isLive(store: string): boolean
  /** Returns all admitted members that were not removed, in any state. */
  roster(): readonly string[]
  live(): Iterable<string>
  /** Returns when the member became `gone`, in epoch ms, or undefined if it is not gone. */
  goneSince(store: string): number | undefined
}

export type { RangeState }

/** The metadata of a record that is needed for copying and comparing. */
export interface RecordHead {
  readonly id: string
  readonly dots: readonly Dot[]
  /** Replaces `dots` in comparisons of a long-lived record, whose old dots each replica removes at a different time. */
  readonly versions?: string | undefined
  /**
   * The ID of the change that defined the task, if known. If a member has applied this change but has no record, the
   * task has finished there, regardless of later runs elsewhere.
   */
  readonly definedBy: Dot | undefined
  /**
   * True if the task has finished. Its record is retained until all replicas confirm this, but is excluded from hashes.
   */
  readonly ended: boolean
}

/** Access to the task records (engine/store/mesh-records.ts). */
export interface ReplicaRecords {
  nameOf(actor: number): string
  /** Returns the actor number of a start ID, and assigns a number to an unknown one. */
  learnActor(startId: Uint8Array): number
  /** True if no caller awaits the pending writes, so they are delayed to be batched with later ones. */
  readonly isLazy: boolean
  /** Calls back once everything journaled so far is synced. */
  afterSync(done: () => void): void

  /**
   * Returns the actor under which this process writes to the range. It is a new actor if this process has deleted the
   * range before.
   */
  mintActor(range: number): number
  /** Returns the ID of a change's task. Throws CorruptBytes only for changes that `apply` would also reject. */
  idOf(bytes: Uint8Array): string
  /** Loads those records that exist. Calls `done` synchronously if no read is needed. */
  load(range: number, ids: readonly string[], done: () => void): void
  /**
   * Loads up to `limit` records after the ID `after`, in ID order. They are current and in memory during the callback.
   * `isLast` is true if no records follow. A page may be short, but is empty only at the end.
   */
  page(
    range: number,
    after: string | undefined,
    limit: number,
    done: (heads: readonly RecordHead[], isLast: boolean) => void,
  ): void

  /** Journals a remote change and applies it to its record, which must be loaded. Throws CorruptBytes. */
  apply(range: number, actor: number, n: number, bytes: Uint8Array): void
  /**
   * Journals remote changes without applying them. They are applied soon, and always before a record of the range is
   * read. Use this only for ranges that this member does not own.
   */
  defer(range: number, batch: ChangeBatch): void
  /** True while the store has no memory for more changes or copied records, until its index has caught up. */
  isOverloaded(): boolean
  /** False if deferred changes take too much memory. */
  mayDefer(): boolean
  /** Returns true if the range has deferred changes. `load` applies them, even with an empty ID list. */
  hasDeferred(range: number): boolean
  /** Journals a copied record and merges it with the local record, which must be loaded. Throws CorruptBytes. */
  adopt(range: number, bytes: Uint8Array, copy?: CopyVectors): void
  /**
   * Returns and clears a flag that signals a possible divergence. It is set when a peer creates a task from a request
   * that was already executed here, and the local record is gone.
   */
  takeRecreated(range: number): boolean
  /**
   * Deletes a loaded record whose task has finished on the other replicas. The deletion is local and is not replicated.
   */
  drop(range: number, id: string): void
  /** Journals the range's state. It is durable after the next sync. */
  saveState(range: number, state: RangeState): void
  /** Journals the deletion of the range's state. `deleteRecords` deletes the records. */
  deleteState(range: number): void
  deleteRecords(range: number): void

  /** Encodes a loaded record in a form that any member can read. Returns undefined if the record no longer exists. */
  encodeRecord(range: number, id: string): Uint8Array | undefined
  /** Decodes the metadata of a copied record. Throws CorruptBytes. */
  headOf(range: number, bytes: Uint8Array): RecordHead
  /** Returns true if the record exists. The ID must have been loaded. */
  hasRecord(range: number, id: string): boolean
  /** Encodes the range's request log in at least one page. Each of the last chunks of a copy carries one page. */
  encodeExtras(range: number): Uint8Array[]
  adoptExtras(range: number, bytes: Uint8Array): void

  /**
   * Reports that all replicas have the changes in `vector`. Finished records and runs that it fully covers may be
   * dropped.
   */
  stable(range: number, vector: VersionVector): void
}

export interface ReplicaHost {
  /** The wall clock is used only for timestamping and retiring former replica sets. */
  readonly clock: Pick<Clock, 'now' | 'monotonic'>
  readonly records: ReplicaRecords
  readonly transport: {
    /** Returns true if there is a connection to the member, even if it responds slowly. */
    isConnected(store: string): boolean
    /**
     * Returns a number that changes whenever a message to the member may have been lost, or undefined if there is no
     * connection or the member may drop a chunk.
     */
    connectionTo(store: string): number | undefined
    /** Returns false until the member's version has been accepted. */
    answersRecordsQueries(store: string): boolean
    /** Sends a message on a best-effort basis. The protocol retransmits lost messages. */
    send(store: string, message: ReplicationMessage): void
  }
  readonly runs: {
    /**
     * Returns true if a run from the range is executing here. Its outcome must be written before the range is deleted.
     */
    isBusy(range: number): boolean
    /** Returns the ID of a task that has an overdue occurrence with no known attempt. */
    overdue(range: number, beforeMs: number): string | undefined
  }
  readonly followUps: FollowUpHost
  /** The ranges that this member must not delete, because the replicas have lost tasks. The set survives restarts. */
  readonly retainedRanges: {
    has(range: number): boolean
    add(range: number): void
    /** Stores an encoded record outside its range. The write precedes all later changes to the records. */
    archive(name: string, record: Uint8Array): void
  }
  /**
   * Returns true if this node may take ownership of ranges. Its clock must have been compared with any other members'
   * clocks, because a wrong clock would start runs early. No live member may be denying it access, because such a
   * member would own the same ranges.
   */
  mayBegin(): boolean
  /** Called when this member becomes the owner. `unsure` is true if it may lack acknowledged changes. */
  acquire(range: number, unsure: boolean): void
  /** Called when this member stops owning the range. The host must start no more of its runs. */
  release(range: number): void
  /** Exchanges views with a member whose view differs. */
  exchangeViews(store: string): void
  /** Called when `nextTickAt` has moved to an earlier time. */
  awake(): void
  /** Reports a change that cannot be decoded. */
  hole(range: number, actor: number, n: number): void
}

export interface FollowUpHost {
  /** Returns the follow-ups that this range's runs created for other ranges and that are not acknowledged yet. */
  outbox(range: number): readonly FollowUp[]
  /** Returns true if `outbox` would still return the follow-up. */
  isPending(followUp: FollowUp): boolean
  /** Creates a follow-up if it does not exist; calls `done` once that is acknowledged. */
  deliverFollowUp(followUp: FollowUp, done: () => void): void
  /** Called when the target range has acknowledged the follow-up, so it can leave the outbox. */
  followUpDelivered(source: number, id: string): void
}

/** A task that a run has created, and that waits for delivery in the outbox of the run's range. */
export interface FollowUp {
  /** The range of the run that created the follow-up. */
  readonly source: number
  /** The target range, determined by the follow-up's ID. */
  readonly range: number
  readonly id: string
  readonly definition: Uint8Array
}

/** The changes that each member had applied before a record was copied between them. */
export interface CopyVectors {
  readonly sender: VersionVector
  readonly receiver: VersionVector
}
