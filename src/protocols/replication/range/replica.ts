/**
 * Interfaces between `RangeReplica` and its components. In this folder, `list` is a range's ordered replica set, and
 * `lists` holds its former replica sets.
 */

import type { Dot } from '../../../model/task/versions.ts'
import type { BatchWriter, ChangeBatch } from '../change-batch.ts'
import type { FormerReplicaSets } from '../former-replica-sets.ts'
import type { BucketHashes, CopyChunk, Digest, ReplicaStateMessage } from '../messages.ts'
import type { ReplicationOptions } from '../options.ts'
import type { RecordHead, ReplicaHost, ReplicationView } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'
import type { ChangeLog } from './change-log.ts'
import type { CopySlots } from './copy-slots.ts'
import type { PeerProgress } from './peer-progress.ts'
import type { Poller, PollPacer } from './poll-pacer.ts'
import type { QuorumRound } from './quorum-round.ts'
import type { ResendBudget } from './resend-budget.ts'

export type RangeRole = 'none' | 'replica' | 'activating' | 'owner' | 'outside' | 'deleting'

/** Dependencies shared by all ranges of one member. */
export interface ReplicaParts {
  readonly self: string
  readonly host: ReplicaHost
  readonly options: ReplicationOptions
  /** True if this member has persistent storage. */
  readonly durable: boolean
  readonly batches: BatchWriter
  readonly copySlots: CopySlots
  readonly resendBudget: ResendBudget
  readonly pollPacer: PollPacer
  /** The process's start time in monotonic ms. */
  readonly startedAt: number
  /**
   * Returns monotonic ms, excluding pauses of this process as measured by late ticks. Timeouts for peers use this
   * clock, because a pause also delays their messages.
   */
  awakeMs(): number
  /** Returns when the process last resumed from a long suspension, in monotonic ms, or -Infinity if it never has. */
  resumedAt(): number
  /** Returns true if this member must not take over ranges, because it is stopping or its clock is wrong. */
  isLeaving(): boolean
  view(): ReplicationView
  /** Returns a number that is unique within this process. The sequence starts at a random value. */
  nextNumber(): number
  /** Marks the replica for flushing at the end of the turn. */
  touch(replica: Replica): void
  /** Includes the replica in the next tick. `touch` also does this. */
  wake(replica: Replica): void
  /** Flushes output after an asynchronous read has completed. */
  endTurn(): void
}

export interface Replica extends Poller {
  readonly parts: ReplicaParts
  readonly range: number
  readonly log: ChangeLog
  readonly peers: ReadonlyMap<string, PeerProgress>
  readonly overdueCheck: OverdueCheck
  /** The range's current replicas, in order of preference for ownership. */
  readonly list: readonly string[]
  /** The other live members of the replica set. */
  readonly others: readonly string[]
  readonly quorum: number
  /** True if this member may own the range: it has caught up, and has not handed the range over. */
  readonly isReady: boolean
  /** True if this member may change existing tasks: it is the owner and is not handing over. */
  readonly isOpen: boolean
  readonly hasData: boolean
  /** Ticks are skipped until this time, unless an event wakes the replica. */
  quietUntil: number
  /** True while a message waits for a disk read, or a copy or hash comparison is in progress. */
  readonly isReceiving: boolean
  /** Increases when the range is deleted, which invalidates asynchronous work in flight. */
  readonly generation: number
  readonly ready: boolean
  synced: VersionVector
  applied: VersionVector
  /** The sets of members that replicated the range earlier. */
  lists: FormerReplicaSets
  /** True if this process knows every replica set that the range has had. */
  knowsAllLists: boolean
  /**
   * True if the stored state showed this member as the only, ready replica, and the set has not changed since startup.
   */
  readonly isOnlyReplica: boolean
  role: RangeRole
  /** True if this owner took over without a quorum, so it may lack acknowledged changes. */
  unsure: boolean
  round: QuorumRound | undefined
  handedOver: boolean
  isTemporaryOwner: boolean
  hasRecords: boolean
  readonly remoteChanges: {
    readonly defers: boolean
    hasAllRecords(): boolean
    ownershipReleased(): void
    apply(batch: ChangeBatch, defers: boolean): void
  }
  readonly contentCheck: { readonly isMismatched: boolean; archiveIfRetained(head: RecordHead): void }
  readonly acks: { readonly length: number; redirect(from: Dot, to: Dot): void }
  readonly orphans: { adopted(dots: readonly Dot[]): void }
  readonly rejoin: { onResponse(from: string, response: ReplicaStateMessage): void }
  readonly handover: {
    readonly isSealed: boolean
    onGrant(grant: { readonly from: string; readonly number: number; readonly vector: VersionVector }): void
  }
  readonly activeCopies: {
    /** The copy or repair that is being received, if any. */
    readonly incoming: { readonly isWaiting: boolean } | undefined
    readonly isReceivingRange: boolean
    readonly awaitsSender: boolean
    covers(dot: Dot): boolean
    chunk(from: string, message: CopyChunk, now: number, done: () => void): void
    sendHashes(to: readonly string[]): void
    compareHashes(from: string, message: BucketHashes, now: number): void
  }
  readonly activation: {
    inheritedVector: VersionVector | undefined
    readonly hasInheritedCopy: boolean
    readonly wasLeftByOwner: boolean
    readonly queryIntervalMs: number
    newRound(now: number): QuorumRound
    membersToQuery(round: QuorumRound): Set<string>
    hasReleased(round: QuorumRound, store: string): boolean
    queryIfAwaited(store: string): void
    sawOtherOwner(): void
  }
  readonly outgoing: {
    sendChanges(to: string, now: number, isResend?: boolean): void
    sendTail(to: string, kind: ReplicaStateMessage['kind'], number: number): void
    answer(to: string, number: number): void
    ownershipReleased(): void
    sendQueries(now: number): void
    requestVector(from: string, now: number): void
    confirmAfterSync(to: string): void
  }
  readonly digestExchange: {
    receive(from: string, digest: Digest): boolean
    isRedundant(from: string, digest: Digest): boolean
    isInSync(store: string): boolean
    allHaveSameVector(now: number): void
    sendDigest(to: string): void
    sendDigests(): void
  }
  peer(store: string): PeerProgress
  owner(): string | undefined
  ownerByView(): string | undefined
  isReadyAt(store: string): boolean
  /** Returns the version vector that a member, possibly this one, has synced. */
  confirmed(store: string): VersionVector
  isDurable(store: string): boolean
  updateRole(now: number): void
  afterMessage(): void
  save(): void
  readonly afterSync: Array<() => void>
  mergeCopiedVector(vector: VersionVector, now: number): void
  becomeReady(now: number): void
  tick(now: number): number
  flush(now: number): () => void
}

// --- Overdue occurrences (docs/internals/replication.md, rule 14). A replica that sees an overdue occurrence without
// an attempt queries the expected owner. A real owner is merely late or has already started the run. A member that
// denies ownership probably has a different view, so the two exchange views. If the range still has no owner, the
// replica becomes a temporary owner (trace 9).

export class OverdueCheck {
  #viewId = ''
  #disownedAt = Number.NaN

  /**
   * Records that the expected owner denied ownership. Returns true if the denial has lasted long enough for this
   * replica to take over.
   */
  recordDenial(viewId: string, now: number, timeoutMs: number): boolean {
    if (this.#viewId !== viewId || Number.isNaN(this.#disownedAt)) {
      this.#viewId = viewId
      this.#disownedAt = now
      return false
    }
    return now - this.#disownedAt >= timeoutMs
  }

  get isDisowned(): boolean {
    return !Number.isNaN(this.#disownedAt)
  }

  /** Clears the denial, because the range has an owner. */
  reset(): void {
    this.#disownedAt = Number.NaN
  }
}
