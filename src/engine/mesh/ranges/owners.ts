/**
 * Tracks which ranges this node owns. Only replication changes the ownership (ranges.ts). The rest of the engine
 * queries it, or collects the changes at the end of each turn.
 */

import { CarillonError } from '../../../errors.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { TaskRecord } from '../../../model/task/record.ts'
import { type Actors, epochOf, START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import { OWNED_RANGES_MAX, type OwnedRanges } from '../../../model/wire/frame.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { EpochHolder } from '../../../protocols/consensus/epoch-holder.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { Replication } from '../../../protocols/replication/replication.ts'
import { slowCommitError, stillLoadingError } from '../../requests/busy-owner.ts'
import type { CatchUpState, OwnedTask, Ownership } from '../../runs/ownership.ts'
import type { Absences } from './absences.ts'
import type { Primacy } from './primacy.ts'
import type { QuorumContact } from './quorum-contact.ts'
import type { Rebalancing } from './rebalancing.ts'

export interface OwnersParts {
  readonly clock: Pick<Clock, 'monotonic' | 'now'>
  readonly self: string
  readonly ranges: number
  readonly actors: Pick<Actors, 'nameOf'>
  readonly contact: Pick<
    QuorumContact,
    'hasWriteQuorum' | 'hasUnreachableMember' | 'mayBePartitioned' | 'hasSpares' | 'canDiverge'
  >
  readonly absences: Pick<Absences, 'earliestEndedAt' | 'latestAt' | 'within'>
  readonly primacy: Pick<Primacy, 'isPrimary' | 'minorityReason' | 'isUnconditional' | 'confirm'>
  readonly rebalancing: Pick<Rebalancing, 'progressed' | 'resumed' | 'hasDelayed' | 'areWorkersReconnecting'>
  readonly incarnations: Pick<IncarnationTracker, 'isLive'>
  /** Returns undefined until this node has joined a mesh. */
  readonly replication: () => Replication | undefined
  /** Returns undefined until this node has joined a mesh. */
  readonly strict: () => EpochHolder | undefined
  /** Whether the engine is still loading its tasks. No strict task can change before that load has ended. */
  readonly isLoading: () => boolean
  /** Keeps a waiting call from becoming too old for the request log. */
  readonly keepRequests: () => void
  /** Returns true if a strict call may wait for the range without a deadline. The call then cannot become too old. */
  readonly admitWait: (range: number) => boolean
  readonly nodeOf: (store: string) => string | undefined
  readonly detectClockJump: () => void
  readonly changed: (range: number, owns: boolean) => void
}

/** The ownership changes of one turn. */
export interface OwnershipChanges {
  readonly acquired: readonly number[]
  readonly released: ReadonlySet<number>
  /** The ranges that this node now owns, truncated to OWNED_RANGES_MAX. */
  readonly owned: OwnedRanges
}

/**
 * After this process resumes from a suspension, how long it allows for learning whether another node took over its
 * ranges.
 */
const OWNER_UNKNOWN_TIMEOUT_MS = 5000

/** Time for this node to detect a partition that has just begun, ms. */
export const PARTITION_DETECTION_MS = 30_000

/** How long this node waits for the changes of a member that has returned. */
const RETURN_WAIT_MS = 30_000

export class Owners implements Ownership {
  readonly isShared = true
  readonly #parts: OwnersParts
  /** How long after acquiring a range this node waits for an attempt that an unknown process started. */
  readonly #orphanedAttemptTimeoutMs: number
  /** When each range was acquired, in monotonic ms, or NaN if this node does not own it. */
  readonly #ownedSince: Float64Array
  /** Ranges that were acquired or released in this turn. */
  readonly #changed = new Set<number>()
  readonly #notOwnerErrors = new Map<string | undefined, CarillonError>()
  #isHandlingSuspension = false
  /** For each range released after a suspension, the deadline for learning its owner, in monotonic ms. */
  readonly #ownerUnknownUntil = new Map<number, number>()

  constructor(parts: OwnersParts, orphanMs: number) {
    this.#parts = parts
    this.#orphanedAttemptTimeoutMs = orphanMs
    this.#ownedSince = new Float64Array(parts.ranges).fill(Number.NaN)
  }

  owns(range: number): boolean {
    return !Number.isNaN(this.#ownedSince[range] ?? Number.NaN)
  }

  ownsTask(task: OwnedTask): boolean {
    if (!this.owns(task.range)) return false
    return (
      !isStrict(task.definition.policy) ||
      (this.#parts.strict()?.isHeld(task.range) === true && !isOutdated(task))
    )
  }

  get count(): number {
    let count = 0
    for (const since of this.#ownedSince) if (!Number.isNaN(since)) count++
    return count
  }

  isInDoubt(range: number): boolean {
    if (this.#ownerUnknownUntil.size === 0) return false
    const until = this.#ownerUnknownUntil.get(range)
    if (until === undefined) return false
    if (!this.owns(range) && this.#parts.clock.monotonic() < until) return true
    this.#ownerUnknownUntil.delete(range)
    return false
  }

  acquire(range: number): void {
    if (!this.owns(range)) this.#setOwnedSince(range, this.#parts.clock.monotonic())
  }

  release(range: number): void {
    if (!this.owns(range)) return
    this.#setOwnedSince(range, Number.NaN)
    if (!this.#isHandlingSuspension) return
    this.#parts.rebalancing.resumed()
    this.#ownerUnknownUntil.set(range, this.#parts.clock.monotonic() + OWNER_UNKNOWN_TIMEOUT_MS)
  }

  #setOwnedSince(range: number, since: number): void {
    this.#ownedSince[range] = since
    this.#changed.add(range)
    this.#parts.rebalancing.progressed()
    this.#parts.changed(range, this.owns(range))
  }

  /** Returns the changes since the last call, or undefined if there are none. */
  takeChanges(): OwnershipChanges | undefined {
    if (this.#changed.size === 0) return undefined
    const changed = [...this.#changed]
    this.#changed.clear()
    return {
      acquired: changed.filter(range => this.owns(range)),
      released: new Set(changed.filter(range => !this.owns(range))),
      owned: this.#owned(),
    }
  }

  #owned(): OwnedRanges {
    const of = this.#ownedSince.length
    const ranges: number[] = []
    for (let range = 0; range < of && ranges.length < OWNED_RANGES_MAX; range++)
      if (this.owns(range)) ranges.push(range)
    return { of, ranges }
  }

  // --- ranges of other nodes

  /** Returns the presumed owner of the range. This may be the local node if it is about to take over. */
  nodeFor(range: number): string | undefined {
    const owner = this.#parts.replication()?.owner(range)
    return owner === undefined ? undefined : this.#parts.nodeOf(owner)
  }

  /** True if the range's presumed owner is another member that has reported that it does not serve the range yet. */
  isActivatingElsewhere(range: number): boolean {
    const replica = this.#parts.replication()?.replica(range)
    const owner = replica?.role === 'replica' ? replica.owner() : undefined
    return owner !== undefined && replica?.peers.get(owner)?.active === false
  }

  rejection(range: number): CarillonError | undefined {
    if (this.owns(range)) return undefined
    const { replication, self } = this.#parts
    const known = replication()
    if (known === undefined) {
      return new CarillonError(
        'NOT_OWNER',
        'This node has not joined a mesh yet. Retry later, or call another node.',
      )
    }
    const owner = known.owner(range)
    // The caller will retry, and this node cannot take over before it has copied the range.
    if (owner === self) known.replica(range)?.activeCopies.callerWaits()
    return this.#notOwnerError(owner === self ? undefined : owner)
  }

  rejectionOf(task: OwnedTask): CarillonError | undefined {
    const refusal = this.rejection(task.range)
    if (refusal !== undefined || !isStrict(task.definition.policy)) return refusal
    const unavailable = this.#parts.strict()?.refusal(task.range)
    if (unavailable === undefined) return isOutdated(task) ? this.#notOwnerError(undefined) : undefined
    if (this.#parts.isLoading()) {
      this.#parts.keepRequests()
      return stillLoadingError()
    }
    return this.#parts.admitWait(task.range) ? slowCommitError() : unavailable
  }

  noticeFence(range: number, fence: number): void {
    this.#parts.strict()?.noticeEpoch(range, epochOf(fence))
  }

  isReplicaOf(range: number): boolean {
    return this.#parts.replication()?.replica(range)?.acceptsOutcomes === true
  }

  hasApplied(range: number, actor: string, n: number): boolean {
    const { replication, actors } = this.#parts
    const applied = replication()?.replica(range)?.applied
    return (
      n === 0 || applied?.actors.some(each => actors.nameOf(each) === actor && applied.of(each) >= n) === true
    )
  }

  confirm(task: OwnedTask, done: (isOwner: boolean) => void): void {
    const strict = this.#parts.strict()
    if (!this.ownsTask(task) || strict === undefined || !isStrict(task.definition.policy))
      done(this.ownsTask(task))
    else strict.look(task.range, done)
  }

  /** Caches one error per owner, because a bulk call may need thousands and stack traces are expensive. */
  #notOwnerError(owner: string | undefined): CarillonError {
    let error = this.#notOwnerErrors.get(owner)
    if (error === undefined) {
      const node = owner === undefined ? undefined : this.#parts.nodeOf(owner)
      const who =
        node === undefined
          ? 'No other node has taken over the task yet. Retry the call.'
          : `Send the call to node ${node}.`
      error = new CarillonError('NOT_OWNER', `This node is not responsible for the task. ${who}`, {
        owner: node,
      })
      this.#notOwnerErrors.set(owner, error)
    }
    return error
  }

  /** Clears the cached errors, because members may have moved to other nodes. */
  viewChanged(): void {
    this.#notOwnerErrors.clear()
  }

  get isPrimary(): boolean {
    return this.#parts.primacy.isPrimary
  }

  get isInMinority(): boolean {
    return this.#parts.primacy.minorityReason !== undefined
  }

  mayDecide(range: number): boolean {
    return this.isPrimary && this.#parts.replication()?.replica(range)?.rejoin.isPending !== true
  }

  get mayDecideAll(): boolean {
    return this.isPrimary && this.#parts.replication()?.isRejoining !== true
  }

  wasDelayedByRebalancing(lateMs: number): boolean {
    return this.#parts.rebalancing.hasDelayed(lateMs)
  }

  ownedForMs(range: number): number {
    return this.owns(range) ? this.#parts.clock.monotonic() - (this.#ownedSince[range] as number) : 0
  }

  /** True while the strict tasks of an owned range are not adopted yet, so their attempts are unknown. */
  get isAcquiringEpochs(): boolean {
    return this.#parts.strict()?.isAcquiring === true
  }

  get areWorkersReconnecting(): boolean {
    return this.#parts.rebalancing.areWorkersReconnecting
  }

  get hasUnreachableMember(): boolean {
    return this.#parts.contact.hasUnreachableMember
  }

  get latestAbsenceAt(): number {
    return this.#parts.absences.latestAt(0)
  }

  get node(): string {
    return this.#parts.nodeOf(this.#parts.self) ?? ''
  }

  get needsMajority(): boolean {
    return !this.#parts.primacy.isUnconditional
  }

  get recentOutageAt(): number {
    return this.#parts.absences.earliestEndedAt
  }

  confirmMajority(done: () => void): () => void {
    return this.#parts.primacy.confirm(done)
  }

  get mayBothSidesDecide(): boolean {
    const { contact, primacy } = this.#parts
    return contact.canDiverge && primacy.isUnconditional
  }

  catchUpWithReplicas(range: number): () => CatchUpState {
    const { replication, clock, self } = this.#parts
    const replica = replication()?.replica(range)
    if (replica === undefined) return () => 'impossible'
    if (replica.others.every(store => replica.applied.contains(replica.confirmed(store)))) return () => 'done'
    // Later reports do not count, because a busy range would never catch up with them.
    const reports = replica.others.map(store => ({ store, vector: replica.confirmed(store) }))
    return () => {
      const ahead = reports.filter(
        ({ store, vector }) => !replica.applied.contains(vector) && replica.others.includes(store),
      )
      if (ahead.length === 0) return 'done'
      if (!replica.list.includes(self)) return 'impossible'
      for (const { store } of ahead) replica.outgoing.requestVector(store, clock.monotonic())
      return 'pending'
    }
  }

  hasHoles(range: number): boolean {
    const replica = this.#parts.replication()?.replica(range)
    return replica?.list.some(store => replica.confirmed(store).holes.length > 0) === true
  }

  awaitsChangesOf(node: string, range: number): boolean {
    const { absences, clock, nodeOf, replication } = this.#parts
    const recent = absences.within(RETURN_WAIT_MS)
    const own = recent.find(({ store }) => nodeOf(store) === node)
    const replica = replication()?.replica(range)
    if (own === undefined || replica === undefined) return false
    if (own.returnedAt === undefined) return true
    // The clock was set back.
    if (own.returnedAt > clock.now()) return false
    // Another replica may have owned the range on that node's side of the partition.
    const unknown = recent.filter(({ store, returnedAt }) => {
      if (returnedAt === undefined || !replica.list.includes(store)) return false
      const { reported, reportedAt } = replica.peer(store)
      const isCurrent = reported !== undefined && clock.monotonic() - reportedAt < clock.now() - returnedAt
      return !isCurrent || !replica.applied.contains(reported)
    })
    for (const { store } of unknown) replica.outgoing.requestVector(store, clock.monotonic())
    return unknown.length > 0 || (!replica.list.includes(own.store) && !this.mayDecide(range))
  }

  decisionRejection(range: number): CarillonError | undefined {
    const noQuorum = this.quorumRejection()
    if (noQuorum !== undefined || this.mayDecide(range)) return noQuorum
    const reason = this.#parts.primacy.minorityReason
    return new CarillonError(
      'NOT_OWNER',
      reason === undefined
        ? 'This node has not executed the call, because it has lost contact with most nodes and may lack their changes. Retry the call.'
        : `This node has not executed the call, because ${reason}. Retry later, or call another node. If the missing nodes are lost permanently, run \`carillon recover\`.`,
    )
  }

  quorumRejection(): CarillonError | undefined {
    if (this.#parts.contact.hasWriteQuorum) return undefined
    return new CarillonError(
      'NOT_OWNER',
      'This node cannot reach enough nodes to store the change safely, so it has not executed the call. Retry later, or call another node.',
    )
  }

  mayLackChanges(range: number, ageMs = Number.POSITIVE_INFINITY): boolean {
    const { contact, replication } = this.#parts
    if (!contact.canDiverge) return false
    const replica = replication()?.replica(range)
    if (replica === undefined || replica.unsure || replica.lists.open.length > 0) return true
    return ageMs < PARTITION_DETECTION_MS || contact.mayBePartitioned
  }

  mayLackTasks(range: number, ageMs: number): boolean {
    const { contact, replication } = this.#parts
    const isConfirmed = replication()?.replica(range)?.unsure === false
    return (contact.hasSpares || !isConfirmed) && this.mayLackChanges(range, ageMs)
  }

  generationMin(range: number): number {
    return this.#parts.replication()?.replica(range)?.taskGenerationMin ?? Number.NEGATIVE_INFINITY
  }

  mayRunElsewhere(range: number, actor: number): boolean {
    const { clock, actors, incarnations: endedStarts } = this.#parts
    // Check whether the process that started the attempt is alive. A negative `actor` means that the process is
    // unknown, because the record was copied before the start was journaled.
    const known = actor < 0 ? undefined : endedStarts.isLive(actors.nameOf(actor))
    return known ?? clock.monotonic() - (this.#ownedSince[range] as number) < this.#orphanedAttemptTimeoutMs
  }

  detectSuspension(): void {
    this.#parts.detectClockJump()
    this.#isHandlingSuspension = true
    this.#parts.replication()?.detectSuspension()
    this.#isHandlingSuspension = false
  }
}

/**
 * Whether the record of an at-most-once or exactly-once task was read before this node's current ownership term. Such a
 * record is not the owner's working copy, and must not be changed.
 */
function isOutdated(task: OwnedTask): boolean {
  return task instanceof TaskRecord && task.tenure?.isOpen !== true
}

// --- Liveness of incarnations
//
// An incarnation is one process lifetime of a member, identified by a start ID. Each change names the incarnation that
// wrote it, which shows whether an attempt may still be running. An incarnation has ended if a later one replaced it or
// its member is not live.
//
// A node that returns from a minority still lists healthy members as unreachable, until their refutations arrive. Their
// incarnations count as live for that time. Otherwise, the node would restart the attempts of the majority side.
//
// Invariant: all current incarnations and the most recent former ones are known. An evicted incarnation counts as
// unknown.

/**
 * The number of former incarnations to remember, at about 100 bytes each. Attempts of older incarnations are retried
 * only after `orphanMs`.
 */
export const FORMER_INCARNATIONS_MAX = 1000

/** How long a node that returns from a minority waits for refutations, in failure-detector intervals. */
const REFUTATION_PROBE_INTERVALS = 3

export class IncarnationTracker {
  readonly #self: string
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #probeMs: number
  /** Until this monotonic time, the view may wrongly list members as unreachable. */
  #outdatedUntil = Number.NEGATIVE_INFINITY
  /** Whether each current incarnation is live, by the ID prefix that its actors share. */
  #current: ReadonlyMap<string, boolean> = new Map()
  /** Former incarnations, oldest first. */
  readonly #former = new Set<string>()

  constructor(self: string, clock: Pick<Clock, 'monotonic'>, probeMs: number) {
    this.#self = prefixOf(self)
    this.#clock = clock
    this.#probeMs = probeMs
  }

  update({ stores }: MemberView): void {
    const before = this.#current
    this.#current = new Map(stores.map(({ startId, state }) => [prefixOf(startId), state === 'live']))
    const wasInMinority = 2 * [...before.values()].filter(isLive => isLive).length <= before.size
    if (wasInMinority && [...this.#current].some(([start, isLive]) => isLive && before.get(start) === false))
      this.#outdatedUntil = this.#clock.monotonic() + REFUTATION_PROBE_INTERVALS * this.#probeMs
    for (const start of before.keys()) if (!this.#current.has(start)) this.#former.add(start)
    for (const start of this.#current.keys()) this.#former.delete(start)
    for (const oldest of this.#former) {
      if (this.#former.size <= FORMER_INCARNATIONS_MAX) break
      this.#former.delete(oldest)
    }
  }

  /**
   * Returns undefined for an unknown incarnation. Returns false for this process, because a local attempt that the
   * engine does not track has ended.
   */
  isLive(startId: string): boolean | undefined {
    const prefix = prefixOf(startId)
    if (prefix === this.#self) return false
    const isLive = this.#current.get(prefix)
    if (isLive !== undefined) return isLive || this.#clock.monotonic() < this.#outdatedUntil
    return this.#former.has(prefix) ? false : undefined
  }
}

function prefixOf(startId: string): string {
  return startId.slice(0, 2 * START_PREFIX_BYTES)
}
