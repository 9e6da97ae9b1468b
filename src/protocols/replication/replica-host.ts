/**
 * The surroundings of replication: the view as a value, the records of the store with their journal, and the node around them. A message that must be
 * preceded by a sync goes through `afterSync`; the journal is ordered, so a sync covers everything given before.
 *
 * Most records are on disk. `load` and `page` bring the ones that a call needs into memory, where they stay until the call back
 * returns; everything else is synchronous, and works on records in memory. Other events come in between, so results of earlier
 * reads are not relied on.
 */

import type { Dot } from '../../model/task/versions.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ChangeBatch } from './change-batch.ts'
import type { ReplicationMessage } from './messages.ts'
import type { RangeState } from './state-codec.ts'
import type { VersionVector } from './version-vector.ts'

export interface ReplicationView {
  /** 16 hex digits; equal for equal content. */
  readonly id: string
  /** W; Infinity for a store that is neither founded nor admitted. */
  readonly quorum: number
  /** Each range is in one store, which others take over: what it had is never given up. */
  readonly isKeptOnce?: boolean | undefined
  /** The preference list of a range, stand-ins included. */
  list(range: number): readonly string[]
  isLive(store: string): boolean
  /** All stores admitted and not removed, whatever their state. */
  roster(): readonly string[]
  live(): Iterable<string>
  /** When a store was found gone, epoch ms; undefined: it is not gone. */
  goneSince(store: string): number | undefined
}

export type { RangeState }

/** A record as an exchange needs it. */
export interface RecordHead {
  readonly id: string
  readonly dots: readonly Dot[]
  /**
   * The change that brought its definition. A store that has this change, and no such record, has seen the task's end, whatever
   * ran elsewhere since. Undefined: not known.
   */
  readonly definedBy: Dot | undefined
  /** Ended records are kept until the whole list has confirmed the end; hashes leave them out. */
  readonly ended: boolean
}

/** The store (engine/store/mesh-records.ts). */
export interface ReplicaRecords {
  nameOf(actor: number): string
  /** The last writes wait for others to be written with, as no caller waits for them. */
  readonly isLazy: boolean
  /** Calls back once everything journaled so far is synced. */
  afterSync(done: () => void): void

  /** The actor under which this process writes a range: its own, or a fresh one if the range was deleted here since. */
  mintActor(range: number): number
  /** The id of a change's task. Throws CorruptBytes, only where `apply` does. */
  idOf(bytes: Uint8Array): string
  /** Brings records into memory, as far as they exist. Calls back in the same call if nothing has to be read. */
  load(range: number, ids: readonly string[], done: () => void): void
  /**
   * Records after an id, in the order of ids, at most `limit`; `isLast`: none follow. They are as of the call back, and in memory
   * then. A page may be shorter, but is empty only if no record follows.
   */
  page(
    range: number,
    after: string | undefined,
    limit: number,
    done: (heads: readonly RecordHead[], isLast: boolean) => void,
  ): void

  /** Journals another store's change, and applies it to its record, which is loaded. Throws CorruptBytes. */
  apply(range: number, actor: number, n: number, bytes: Uint8Array): void
  /**
   * Journals other stores' changes, and applies them later: soon, and before any record of the range is loaded or paged. Only for
   * ranges that this store does not own.
   */
  defer(range: number, batch: ChangeBatch): void
  /** False if deferred changes take too much memory. */
  mayDefer(): boolean
  /** Changes of the range are not applied yet; `load`, also without ids, applies them. */
  hasDeferred(range: number): boolean
  /** Journals a copied record, and merges it with the one that is here, which is loaded. Throws CorruptBytes. */
  adopt(range: number, bytes: Uint8Array, copy?: CopyVectors): void
  /**
   * True once after another store has created a task by a request that had already created it here, where its record is gone: the
   * task may have ended.
   */
  takeRecreated(range: number): boolean
  /** A record of the page has ended, and all stores have its end: deletes it. This is no change, and is not sent. */
  drop(range: number, id: string): void
  /** Journals the range's state; it counts once a sync covers it. */
  saveState(range: number, state: RangeState): void
  /** Journals that the range's state is deleted; its records go with deleteRecords. */
  deleteState(range: number): void
  deleteRecords(range: number): void

  /** A record of the page as bytes that every store reads alike; undefined if it is gone. */
  encodeRecord(range: number, id: string): Uint8Array | undefined
  /** The head of a copied record. Throws CorruptBytes. */
  headOf(range: number, bytes: Uint8Array): RecordHead
  /** A loaded record of that id exists. */
  hasRecord(range: number, id: string): boolean
  /** The remembered requestIds, which a copy brings besides records. */
  encodeExtras(range: number): Uint8Array
  adoptExtras(range: number, bytes: Uint8Array): void

  /** All stores have what the version vector covers: ended records and ended runs whose dots are all in it may be dropped. */
  stable(range: number, vector: VersionVector): void
}

export interface ReplicaHost {
  /** Its wall clock orders the times of one list, nothing else. */
  readonly clock: Pick<Clock, 'now' | 'monotonic'>
  readonly records: ReplicaRecords
  readonly transport: {
    /** The store's process can be asked: it may be slow, but is not known to be gone. */
    isConnected(store: string): boolean
    /** Best effort: lost messages are sent again. */
    send(store: string, message: ReplicationMessage): void
  }
  readonly runs: {
    /** A run of the range is under way here: its end is written here, before the range is deleted. */
    isBusy(range: number): boolean
    /** The id of a task with an overdue occurrence of which no attempt is known here. */
    overdue(range: number, beforeMs: number): string | undefined
  }
  readonly followUps: FollowUpHost
  /**
   * True if this node's clock was compared with other members' since the start, if there are any, and living members do not shut
   * this node out. A wrong clock would start runs early; members that shut this node out own its ranges.
   */
  mayBegin(): boolean
  /** This store owns the range from now on. `unsure`: it may lack acknowledged changes. */
  acquire(range: number, unsure: boolean): void
  /** This store no longer owns the range, and starts no more runs of it. */
  release(range: number): void
  /** Exchanges views with a store whose view differs. */
  exchangeViews(store: string): void
  /** The next tick is due earlier than announced. */
  awake(): void
  /** A change of the range can't be read here. */
  hole(range: number, actor: number, n: number): void
}

export interface FollowUpHost {
  /** Follow-ups of the range's runs that belong to other ranges and are not acknowledged there yet. */
  outbox(range: number): readonly FollowUp[]
  /** Creates a follow-up if it does not exist; calls `done` once that is acknowledged. */
  deliverFollowUp(followUp: FollowUp, done: () => void): void
  /** The follow-up is acknowledged in its own range, and needs no more delivery. */
  followUpDelivered(source: number, id: string): void
}

/** A task that a run has created, while it waits in the range of that run. */
export interface FollowUp {
  /** The range of the run. */
  readonly source: number
  /** The range of its own id. */
  readonly range: number
  readonly id: string
  readonly definition: Uint8Array
}

/** The changes that the two stores had applied before a record was copied from one to the other. */
export interface CopyVectors {
  readonly sender: VersionVector
  readonly receiver: VersionVector
}
