/** The interfaces between a range's replica and its parts. */

import type { Dot } from '../../../model/task/versions.ts'
import type { BatchWriter, ChangeBatch } from '../change-batch.ts'
import type { FormerLists } from '../former-lists.ts'
import type { CopyChunk, Digest, Tail, Tree } from '../messages.ts'
import type { ReplicationOptions } from '../options.ts'
import type { ReplicaHost, ReplicationView } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'
import type { ChangeLog } from './change-log.ts'
import type { PeerProgress } from './peer-progress.ts'
import type { QuorumRound } from './quorum-round.ts'

export type RangeRole = 'none' | 'replica' | 'activating' | 'owner' | 'outside' | 'deleting'

/** Shared by all ranges of one store. */
export interface Parts {
  readonly self: string
  readonly host: ReplicaHost
  readonly options: ReplicationOptions
  /** This store has a disk. */
  readonly durable: boolean
  readonly batches: BatchWriter
  /** Monotonic ms of the process's start. */
  readonly startedAt: number
  /**
   * Monotonic ms less the time that the process was asleep, as its late ticks show: messages to it were delayed as well. Waits
   * for other stores are measured in it.
   */
  awakeMs(): number
  /** When the process last woke from a long sleep, monotonic ms; -Infinity: never. */
  wokeAt(): number
  /** This store is leaving: it takes no range over. */
  isLeaving(): boolean
  view(): ReplicationView
  /** Unique in this process; the first is random. */
  nextNumber(): number
  /** The replica has something to send or to sync at the end of the turn. */
  touch(replica: Replica): void
  /** The next tick looks at the replica. Touched ones are woken too. */
  wake(replica: Replica): void
  /** Ends a turn that a finished read began. */
  endTurn(): void
}

export interface Replica {
  readonly parts: Parts
  readonly range: number
  readonly log: ChangeLog
  readonly peers: ReadonlyMap<string, PeerProgress>
  readonly overdueCheck: OverdueCheck
  readonly list: readonly string[]
  /** The live stores of the list except this one. */
  readonly others: readonly string[]
  readonly quorum: number
  /** This store has joined a copy, and has not handed the range over. */
  readonly isReady: boolean
  /** Existing tasks may be changed here. */
  readonly isOpen: boolean
  readonly holds: boolean
  /** Until then nothing has to be done, if nothing else happens. */
  quietUntil: number
  /** A message waits for a read, or a copy comes in. */
  readonly isReceiving: boolean
  /** Grows when the range is deleted: work that began before no longer counts. */
  readonly generation: number
  readonly ready: boolean
  synced: VersionVector
  applied: VersionVector
  lists: FormerLists
  /** This process knows every list that the range has had. */
  knowsAllLists: boolean
  /** On the disk this store is the only one that has the range, and was ready, since when it was opened. */
  readonly isOnlyReplica: boolean
  role: RangeRole
  unsure: boolean
  round: QuorumRound | undefined
  handedOver: boolean
  standIn: boolean
  hasRecords: boolean
  readonly remoteChanges: {
    readonly defers: boolean
    hasAllRecords(): boolean
    ownershipReleased(): void
    apply(batch: ChangeBatch, defers: boolean): void
  }
  readonly orphans: { adopted(dots: readonly Dot[]): void }
  readonly handover: {
    readonly isSealed: boolean
    granted(grant: { readonly from: string; readonly number: number; readonly vector: VersionVector }): void
  }
  readonly activeCopies: {
    readonly isComing: boolean
    brings(dot: Dot): boolean
    chunk(from: string, message: CopyChunk, now: number, done: () => void): void
    tree(from: string, message: Tree, now: number): void
  }
  readonly activation: {
    newRound(now: number): QuorumRound
    storesToAsk(round: QuorumRound): Set<string>
    hasReleased(round: QuorumRound, store: string): boolean
    askUnlessReleased(store: string): void
    sawOtherOwner(): void
  }
  readonly outgoing: {
    sendChanges(to: string, now: number): void
    sendTail(to: string, kind: Tail['kind'], number: number): void
    answer(to: string, number: number): void
    ownershipReleased(): void
    ask(now: number): void
    askBack(from: string, now: number): void
    confirmAfterSync(to: string): void
  }
  readonly digestExchange: {
    receive(from: string, digest: Digest): boolean
    isRedundant(from: string, digest: Digest): boolean
    isInSync(store: string): boolean
    sendDigest(to: string): void
    sendDigests(): void
  }
  peer(store: string): PeerProgress
  owner(): string | undefined
  ownerByView(): string | undefined
  isReadyAt(store: string): boolean
  /** The version vector that a store has synced, this store included. */
  confirmed(store: string): VersionVector
  isDurable(store: string): boolean
  settle(now: number): void
  received(): void
  save(): void
  readonly afterSync: Array<() => void>
  joined(vector: VersionVector, now: number): void
  becomeReady(now: number): void
  tick(now: number): number
  flush(now: number): () => void
}

// --- Overdue occurrences (docs/internals/replication.md, rule 14): a replica that has one, and no attempt of it, asks the owner by its view. A store that is
// owner by both views is late, or has started it already; one that disowns the range has another view. Views are exchanged; if
// the range has no owner after that, the replica becomes owner itself (trace 9).

export class OverdueCheck {
  #viewId = ''
  #disownedAt = Number.NaN

  /** The owner by this store's view has disowned the range. True if this replica has to become owner. */
  disowned(viewId: string, now: number, patienceMs: number): boolean {
    if (this.#viewId !== viewId || Number.isNaN(this.#disownedAt)) {
      this.#viewId = viewId
      this.#disownedAt = now
      return false
    }
    return now - this.#disownedAt >= patienceMs
  }

  get isDisowned(): boolean {
    return !Number.isNaN(this.#disownedAt)
  }

  /** The range has an owner. */
  reset(): void {
    this.#disownedAt = Number.NaN
  }
}
