/**
 * The state machine for one range on one member. It tracks applied and synced changes, peer confirmations and this
 * member's role. Its inputs are views, messages, ticks and completed syncs, and its outputs are host calls. It is
 * synchronous.
 *
 *   none        not in the replica set, and stores nothing
 *   replica     in the replica set; applies changes but starts no runs
 *   activating  collects all acknowledged changes before becoming the owner
 *   owner       starts runs and accepts calls
 *   outside     not in the replica set; keeps its data until all replicas have confirmed it
 *   deleting    has deleted the version vector; ignores messages until the records are deleted too
 *
 * Invariants
 * - A2 `applied` covers only changes that were passed to the host.
 * - A3 A message reports changes as synced only after the sync.
 * - A5 A member becomes the owner only through activation or a handover.
 */

import { InvariantError } from '../../../errors.ts'
import type { Dot } from '../../../model/task/versions.ts'
import { type AckCallback, type AckLevel, Acknowledgements, ackViewOf } from '../acknowledgements.ts'
import { FormerReplicaSets, LivePeers, sameMembers } from '../former-replica-sets.ts'
import type { ReplicationMessage } from '../messages.ts'
import type { RangeState } from '../replica-host.ts'
import { VersionVector } from '../version-vector.ts'
import { Activation, retiredSetsExpiry } from './activation.ts'
import { ActiveCopies } from './active-copies.ts'
import { ChangeLog } from './change-log.ts'
import { ContentCheck } from './content-check.ts'
import { DigestExchange } from './digests.ts'
import { Handover } from './handover.ts'
import { IncomingMessages } from './incoming.ts'
import { MessageQueue } from './message-queue.ts'
import { OrphanedChanges } from './orphans.ts'
import { OutgoingMessages } from './outgoing.ts'
import { PeerProgress } from './peer-progress.ts'
import { hasWithdrawn, mayDelete, type QuorumRound } from './quorum-round.ts'
import { RangeWriter, RemoteChanges, SavedState } from './range-changes.ts'
import { Rejoin } from './rejoin.ts'
import { OverdueCheck, type RangeRole, type Replica, type ReplicaParts } from './replica.ts'
import { Stability } from './stability.ts'

export class RangeReplica implements Replica {
  readonly range: number
  readonly parts: ReplicaParts
  #appliedVector: VersionVector
  synced: VersionVector
  /** The sets of members that replicated the range earlier. */
  lists: FormerReplicaSets
  knowsAllLists = false
  isOnlyReplica: boolean
  role: RangeRole = 'none'
  ready: boolean
  /** True if this owner took over without a quorum, so it may lack acknowledged changes. */
  unsure = false
  readonly log: ChangeLog
  readonly acks = new Acknowledgements()
  readonly peers = new Map<string, PeerProgress>()
  readonly activeCopies: ActiveCopies
  readonly messageQueue: MessageQueue
  readonly incoming: IncomingMessages
  readonly outgoing: OutgoingMessages
  readonly digestExchange: DigestExchange
  readonly handover: Handover
  readonly activation: Activation
  readonly overdueCheck = new OverdueCheck()
  quietUntil = Number.NEGATIVE_INFINITY
  readonly #writer = new RangeWriter()
  readonly remoteChanges: RemoteChanges
  readonly #livePeers: LivePeers
  readonly saved: SavedState
  readonly #stability = new Stability(this)
  readonly orphans = new OrphanedChanges(this)
  readonly contentCheck = new ContentCheck(this)
  readonly rejoin = new Rejoin(this)
  round: QuorumRound | undefined
  handedOver = false
  /** True if this member may own the range although it is leaving. */
  #staysEligible = false
  /** True if this member is a temporary owner, because the owner named by the view denies ownership. */
  isTemporaryOwner = false
  /** The range's current replicas, in order of preference for ownership. */
  list: readonly string[]
  quorum: number
  generation = 0
  /** Callbacks to run after the sync that covers this turn's changes. Each turn has a new array. */
  afterSync: Array<() => void> = []
  /** True if any records are stored, even if only from an incomplete copy. */
  hasRecords: boolean

  constructor(parts: ReplicaParts, range: number, state: RangeState | undefined, hasRecords: boolean) {
    this.parts = parts
    this.range = range
    this.#appliedVector = state?.vector ?? VersionVector.EMPTY
    this.synced = this.#appliedVector
    this.lists = state?.lists ?? FormerReplicaSets.NONE
    this.ready = state?.ready ?? false
    this.list = state?.list ?? []
    this.quorum = state?.quorum ?? 0
    this.isOnlyReplica = this.ready && this.list.length === 1 && this.list[0] === parts.self
    this.hasRecords = hasRecords
    this.saved = new SavedState(this, state)
    this.#livePeers = new LivePeers(parts.self)
    this.remoteChanges = new RemoteChanges(this, this.#writer, this.saved)
    this.log = new ChangeLog(parts.options.log, parts.batches)
    this.activeCopies = new ActiveCopies(this)
    this.incoming = new IncomingMessages(this)
    this.messageQueue = new MessageQueue(parts.options.messageQueue, this.incoming)
    this.outgoing = new OutgoingMessages(this)
    this.digestExchange = new DigestExchange(this)
    this.handover = new Handover(this)
    this.activation = new Activation(this)
    this.#writer.addDependencies(this.applied, VersionVector.EMPTY)
  }

  /**
   * The version vector of the changes applied on this member. Local changes are added lazily, so a burst of writes
   * allocates only one new vector.
   */
  get applied(): VersionVector {
    this.#appliedVector = this.#writer.addWritten(this.#appliedVector)
    return this.#appliedVector
  }

  set applied(vector: VersionVector) {
    this.#appliedVector = vector
  }

  get isOwner(): boolean {
    return this.role === 'owner'
  }

  /** True if this member may change existing tasks: it is the owner and is not handing over. */
  get isOpen(): boolean {
    return this.role === 'owner' && !this.handover.isSealed
  }

  /** True if local attempts may write their outcomes here, regardless of which member is the owner. */
  get acceptsOutcomes(): boolean {
    return this.role !== 'none' && this.role !== 'deleting'
  }

  /**
   * True if a task with a generated ID may be created on its first request. This is safe even during activation,
   * because no member can have that ID. A retried request must wait, because its task may have finished on other
   * members.
   */
  get acceptsGeneratedIds(): boolean {
    return this.isOpen || this.role === 'activating'
  }

  get others(): readonly string[] {
    return this.#livePeers.of(this.list, this.parts.view())
  }

  /**
   * True if this member is the range's owner and only replica, and no former replica still has to be queried. It then
   * needs no send log, because a future replica copies the whole range.
   */
  get isUnshared(): boolean {
    return (
      this.list.length === 1 && this.role === 'owner' && this.knowsAllLists && this.lists.open.length === 0
    )
  }

  get hasData(): boolean {
    return !this.applied.isEmpty || this.hasRecords
  }

  get isReceiving(): boolean {
    return this.messageQueue.isBusy || this.activeCopies.isBusy
  }

  /** True if this owner is confirmed, is not catching up, and has every change that a live replica has reported. */
  get hasAllKnownChanges(): boolean {
    if (this.unsure || this.lists.open.length > 0) return false
    if (this.rejoin.isPending || this.activeCopies.incoming !== undefined) return false
    return this.others.every(store => {
      const reported = this.peers.get(store)?.reported
      return reported !== undefined && this.applied.contains(reported)
    })
  }

  // --- Views and roles

  viewChanged(now: number): void {
    const { self, host } = this.parts
    const view = this.parts.view()
    const list = view.list(this.range)
    const before = this.list
    this.handedOver = false
    this.isTemporaryOwner = false
    this.round = undefined
    this.#stability.viewChanged()
    // Update the list even if only its order changed, because the order determines the owner.
    this.list = [...list]
    if (list.includes(self)) this.contentCheck.reset()
    else if (before.includes(self)) this.activeCopies.cancelWaiting()
    if (!sameMembers(before, list)) this.isOnlyReplica = false
    if (!sameMembers(before, list) || this.quorum !== view.quorum) {
      if (before.length > 0) {
        this.lists = this.lists
          .forget(retiredSetsExpiry(this.parts))
          .add(before, this.quorum, host.clock.now())
        for (const store of list)
          if (!before.includes(store) && store !== self) this.peer(store).resetProgress()
        for (const [store, peer] of this.peers)
          if (before.includes(store) && view.goneSince(store) !== undefined) peer.wasDeclaredGone = true
        if (list.includes(self) && !before.includes(self)) {
          this.ready = false
          this.activation.inheritedVector = undefined
        }
      }
      this.quorum = view.quorum
      this.#forgetPeers()
      // Saving during deletion would write the version vector back to disk.
      if (this.role !== 'deleting' && (list.includes(self) || this.hasData)) this.save()
    }
    if (this.role === 'activating') this.activation.restartRound(now)
    this.updateRole(now)
  }

  /** Updates the role to match the view and the peers' readiness. */
  updateRole(now: number): void {
    if (this.role === 'deleting') return
    const { self } = this.parts
    const inList = this.list.includes(self)
    const owner = this.owner()
    if (inList && owner === self) {
      if (this.role !== 'owner' && this.role !== 'activating') this.activation.begin(now)
    } else {
      const wasActing = this.role === 'owner' || this.role === 'activating'
      if (wasActing) this.#stepDown()
      this.role = inList ? 'replica' : this.hasData ? 'outside' : 'none'
      if (wasActing) this.round = undefined
      if (wasActing && owner !== undefined && this.peers.has(owner)) this.outgoing.sendTail(owner, 'tell', 0)
    }
    this.#advanceState(now)
    this.parts.touch(this)
  }

  /** Repeats activation after a long suspension, because another member may have taken over. */
  reactivate(now: number): void {
    if (this.role !== 'owner') return
    this.#stepDown()
    this.activation.begin(now)
    this.#advanceState(now)
    this.parts.touch(this)
  }

  /** Returns the owner as this member sees it: the first live and ready replica, or else the first live replica. */
  owner(): string | undefined {
    return this.isTemporaryOwner ? this.parts.self : this.ownerByView()
  }

  /** Like `owner`, but ignores temporary ownership. */
  ownerByView(): string | undefined {
    const { self } = this.parts
    const view = this.parts.view()
    for (const store of this.list) if (view.isLive(store) && this.isReadyAt(store)) return store
    for (const store of this.list)
      if (view.isLive(store) && (store !== self || !this.handedOver)) return store
    return undefined
  }

  isReadyAt(store: string): boolean {
    return store === this.parts.self ? this.isReady : (this.peers.get(store)?.ready ?? true)
  }

  get isReady(): boolean {
    const declines = this.role !== 'owner' && this.parts.isLeaving() && !this.#staysEligible
    return this.ready && !this.handedOver && !declines
  }

  /** Sets whether this leaving member may still own the range, and tells the other replicas about a change. */
  stayEligible(staysEligible: boolean, now: number): void {
    const wasReady = this.isReady
    this.#staysEligible = staysEligible
    if (staysEligible) this.handedOver = false
    if (this.isReady === wasReady) return
    this.digestExchange.sendDigests()
    this.updateRole(now)
  }

  #stepDown(): void {
    const wasOwner = this.role === 'owner'
    this.handover.cancel()
    this.unsure = false
    if (!wasOwner) return
    this.remoteChanges.ownershipReleased()
    this.parts.host.release(this.range)
    this.outgoing.ownershipReleased()
  }

  /** Performs any state transitions that the applied changes and received responses now allow. */
  #advanceState(now: number): void {
    const { self, host } = this.parts
    this.rejoin.check(now)
    this.handover.tryTakeOver()
    if (this.role === 'activating') this.activation.check(now)
    if (this.role === 'owner' && this.round !== undefined) this.activation.confirmAndRetire(now)
    if (this.role === 'replica' && this.ready && this.knowsAllLists) this.round = undefined
    if (this.role === 'replica' && !this.ready && this.activation.mayBecomeReady(now)) this.becomeReady(now)
    // Settle acknowledgements before considering deletion, because their callbacks may write more changes.
    if (this.acks.length > 0) this.acks.settle(ackViewOf(this))
    if (this.role === 'outside' && this.round !== undefined) {
      const viewId = this.parts.view().id
      const { list, quorum, applied, synced } = this
      const [isBusy, { durable }] = [host.runs.isBusy(this.range), this.parts]
      const leaves = hasWithdrawn(this.parts.view(), self)
      const deletionView = { viewId, list, quorum, applied, synced, isBusy, durable, leaves }
      if (mayDelete(this.round, deletionView, self) && this.contentCheck.confirm(this.round, now))
        this.deleteRange()
    }
  }

  becomeReady(now: number): void {
    this.ready = true
    this.save()
    this.digestExchange.sendDigests()
    if (this.role === 'replica') {
      this.round = undefined
      this.updateRole(now)
    }
  }

  // --- Local changes

  /** The actor under which this member writes to the range. */
  get actor(): number {
    this.#writer.actor ??= this.parts.host.records.mintActor(this.range)
    return this.#writer.actor
  }

  get nextN(): number {
    return this.#writer.nextN(this.actor, this.#appliedVector)
  }

  /** Makes the next local change depend on those changes that arrived only in a copied record, because receivers need them too. */
  dependOn(dots: readonly Dot[]): void {
    for (const dot of dots) {
      const isOrphan = dot.actor !== this.actor && this.#appliedVector.of(dot.actor) < dot.n
      if (isOrphan && this.orphans.needsListing(dot)) this.#writer.raiseDependency(dot)
    }
  }

  /**
   * Queues a journaled local change, bytes [start, end) of `source`, for replication. `dots` identifies the earlier
   * changes that its record includes.
   */
  wrote(source: Uint8Array, start: number, end: number, dots: readonly Dot[]): void {
    if (this.role === 'deleting')
      throw new InvariantError(`range ${this.range} was changed while its replica was being deleted`)
    const { actor, nextN: n } = this
    if (dots.length > 0) this.dependOn(dots)
    const after = this.#writer.takeDependencies()
    this.#writer.wrote(n)
    if (!this.isUnshared) this.log.write({ actor, n }, after, source, start, end)
    else if (this.log.length > 0) this.log.clear()
    this.parts.touch(this)
    // A non-owner writes only for attempts that it is still running. No caller awaits the change, so register a wait to
    // get it sent to the owner.
    if (this.role !== 'owner') this.acknowledge({ actor, n }, 'majority', () => undefined)
  }

  /** Calls `done` when the change reaches the given acknowledgement level. Returns a function that cancels the wait. */
  acknowledge(dot: Dot, copies: AckLevel, done: AckCallback): () => void {
    const awaited = this.orphans.markerOf(dot) ?? dot
    const cancel = this.acks.wait(awaited, copies, done)
    this.orphans.noteAwaited(awaited)
    this.parts.touch(this)
    return cancel
  }

  isDurable(store: string): boolean {
    return store === this.parts.self ? this.parts.durable : (this.peers.get(store)?.durable ?? true)
  }

  confirmed(store: string): VersionVector {
    if (store === this.parts.self) return this.synced
    return this.peers.get(store)?.confirmed ?? VersionVector.EMPTY
  }

  /** Records the generation of a dropped task, so that a recreated ID starts at a higher generation. */
  dropped(taskGeneration: number): void {
    this.#appliedVector = this.#appliedVector.withGeneration(taskGeneration)
    this.parts.touch(this)
  }

  /** The lowest generation that a new task in this range may have. */
  get taskGenerationMin(): number {
    return this.#appliedVector.life + 1
  }

  // --- Messages

  /** Handles confirmations and control messages immediately. Other messages are queued in order (message-queue.ts). */
  receive(from: string, message: ReplicationMessage, now: number): void {
    if (this.role === 'deleting') return
    switch (message.type) {
      case 'have':
        this.peer(from).durable = message.durable
        this.outgoing.onConfirmation(from, message.vector, now)
        break
      case 'stable':
        this.#stability.receive(from, message)
        break
      case 'activated':
        this.handover.onActivated(from, message.number, now)
        break
      case 'overdue':
        // Tell the sender if this member does not own the range, unless it is about to become the owner.
        if (!this.isOwner && this.role !== 'activating') this.incoming.denyOwnership(from)
        break
      case 'disown':
        this.incoming.onOwnershipDenied(from, message.viewId, now)
        break
      case 'copy-offer':
      case 'urgent-copy-offer':
      case 'copy-want':
      case 'copy-end':
        this.activeCopies.receive(from, message, now)
        break
      case 'records-query':
        this.contentCheck.answer(from, message)
        break
      case 'records-response':
        this.contentCheck.onResponse(from, message)
        break
      case 'deliver':
      case 'delivered':
        return
      default:
        return this.messageQueue.receive({ from, message })
    }
    this.afterMessage()
  }

  /** Re-evaluates the range's state after a message was handled. */
  afterMessage(): void {
    if (this.role === 'deleting') return
    this.#stability.changed()
    const now = this.parts.host.clock.monotonic()
    // An aborted copy leaves records behind. Update the role, so that they are retained or deleted properly.
    if (this.role === 'none' && this.hasData) this.updateRole(now)
    this.#advanceState(now)
    this.parts.touch(this)
  }

  /** Performs the work that is due, and returns the time of the next tick. */
  tick(now: number): number {
    if (this.role === 'deleting') return Number.NEGATIVE_INFINITY
    if (now < this.quietUntil) return this.quietUntil
    const wantsRound =
      this.role === 'outside' ||
      (this.role === 'replica' && !(this.ready && this.knowsAllLists) && !this.handedOver) ||
      (this.role === 'owner' && (this.unsure || this.lists.open.length > 0))
    if (wantsRound && this.round === undefined) this.round = this.activation.newRound(now)
    if (now >= this.activation.nextAt) this.outgoing.pollQueries(now)
    this.handover.tick(now)
    this.rejoin.tick(now)
    if (this.list.includes(this.parts.self)) this.#stability.check()
    this.#stability.tick(now)
    this.orphans.tick(now)
    this.log.tick(now)
    this.activeCopies.tick(now)
    this.outgoing.tickPeers(now)
    if (this.role !== 'none' && this.role !== 'outside') this.digestExchange.tick(now)
    this.#advanceState(now)
    this.quietUntil = this.#nextTickAt(now)
    return this.quietUntil
  }

  poll(store: string, now: number): boolean {
    if (this.role === 'none' || this.role === 'deleting') return false
    this.parts.wake(this)
    const hasQueried = this.outgoing.sendPacedQuery(store, now)
    return this.digestExchange.sendPacedDigest(store, now) || hasQueried
  }

  /** Time of the next scheduled work, or -Infinity if the range needs every tick. */
  #nextTickAt(now: number): number {
    if (this.orphans.isBusy || this.handover.isSealed || this.rejoin.isPending)
      return Number.NEGATIVE_INFINITY
    // Hundreds of ranges can wait for copies after a membership change. Any message wakes them earlier.
    const awaitsSlot = this.role === 'activating' && this.activeCopies.incoming?.isWaiting === true
    if (this.role === 'outside' || awaitsSlot) return now + this.parts.options.askMs
    if (this.role !== 'owner' && this.role !== 'replica') return Number.NEGATIVE_INFINITY
    return Math.min(
      this.activation.nextAt,
      this.outgoing.nextAt,
      this.digestExchange.nextAt,
      this.activeCopies.nextAt,
      this.#stability.nextAt,
      this.log.nextAt,
    )
  }

  // --- Flushing and syncing

  /** Sends new changes. Returns a callback that must run once this turn's changes are synced. */
  flush(now: number): () => void {
    const hasChanges = this.role === 'outside' || this.log.length > 0
    const isAwaited = this.role === 'activating' || this.acks.length > 0
    if (this.role === 'owner' || (hasChanges && isAwaited))
      for (const store of this.others) this.outgoing.sendChanges(store, now)
    this.log.seal()
    const { applied, generation, afterSync } = this
    this.afterSync = []
    return () => {
      if (generation !== this.generation) return
      // Reuse the `applied` object where possible, so that comparisons can use identity.
      this.synced = applied.contains(this.synced) ? applied : this.synced.join(applied)
      // Exclude the changes that turned out to be unreadable while the sync was running.
      for (const { actor, n } of this.applied.holes) this.synced = this.synced.withHoleAt(actor, n)
      this.#stability.changed()
      this.parts.wake(this)
      for (const callback of afterSync) callback()
      this.#advanceState(this.parts.host.clock.monotonic())
    }
  }

  /** Merges the version vector of a completed copy. */
  mergeCopiedVector(vector: VersionVector, now: number): void {
    const before = this.applied
    this.applied = before.join(vector)
    this.#writer.addDependencies(vector, before)
    this.save()
    this.updateRole(now)
  }

  save(): void {
    this.saved.save()
  }

  /** Aborts all copies, deletes the version vector, and deletes the records after a sync. */
  deleteRange(): void {
    const { host } = this.parts
    this.activeCopies.end()
    this.saved.delete()
    this.role = 'deleting'
    // The former sets can be discarded. The next view change records the current set again.
    this.lists = FormerReplicaSets.NONE
    this.messageQueue.clear()
    this.contentCheck.reset()
    this.#cancelSyncCallbacks()
    this.parts.touch(this)
    host.records.afterSync(() => {
      host.records.deleteRecords(this.range)
      this.#cancelSyncCallbacks()
      this.applied = VersionVector.EMPTY
      this.synced = VersionVector.EMPTY
      this.log.clear()
      this.acks.clear()
      this.peers.clear()
      this.#writer.clear()
      this.orphans.clear()
      this.#stability.clear()
      this.hasRecords = false
      this.ready = false
      this.knowsAllLists = false
      this.round = undefined
      this.role = 'none'
      // This member may have re-entered the replica set during the sync.
      if (this.list.includes(this.parts.self)) this.save()
      this.updateRole(host.clock.monotonic())
    })
  }

  /** Cancels the callbacks that wait for a sync, because they refer to the deleted data. */
  #cancelSyncCallbacks(): void {
    this.generation++
    this.afterSync = []
  }

  peer(store: string): PeerProgress {
    let peer = this.peers.get(store)
    if (peer === undefined) {
      peer = new PeerProgress()
      this.peers.set(store, peer)
    }
    return peer
  }

  #forgetPeers(): void {
    const known = new Set(this.list)
    for (const { members } of this.lists.open) for (const store of members) known.add(store)
    for (const store of this.peers.keys()) if (!known.has(store)) this.peers.delete(store)
  }
}
