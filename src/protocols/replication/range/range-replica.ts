/**
 * One range on one store: what is applied and synced of it, what peers have confirmed, and this store's role. Events come
 * in (a view, a message, a tick, the end of a sync), calls on the host go out; nothing awaits.
 *
 *   none        not in the list, and nothing is stored
 *   replica     in the list; applies changes, starts no runs
 *   activating  about to be owner: asks for everything that was acknowledged
 *   owner       starts runs, and takes calls
 *   outside     not in the list; keeps its copy until the whole list has confirmed it
 *   deleting    the version vector is deleted; nothing comes in until the records are, too
 *
 * Invariants: A2 applied covers only what the host was given. A3 what a message calls synced was synced before. A5 only
 * activation makes a store the owner.
 */

import { invariant } from '../../../errors.ts'
import type { Dot } from '../../../model/task/versions.ts'
import { type Acknowledged, Acknowledgements, ackViewOf, type RequiredCopies } from '../acknowledgements.ts'
import { FormerLists, LivePeers, sameMembers } from '../former-lists.ts'
import type { ReplicationMessage } from '../messages.ts'
import type { RangeState } from '../replica-host.ts'
import { VersionVector } from '../version-vector.ts'
import { Activation } from './activation.ts'
import { ActiveCopies } from './active-copies.ts'
import { ChangeLog } from './change-log.ts'
import { DigestExchange } from './digests.ts'
import { Handover } from './handover.ts'
import { Inbox } from './inbox.ts'
import { IncomingMessages } from './incoming.ts'
import { Orphans } from './orphans.ts'
import { OutgoingMessages } from './outgoing.ts'
import { PeerProgress } from './peer-progress.ts'
import { hasWithdrawn, mayDelete, type QuorumRound } from './quorum-round.ts'
import { RangeWriter, RemoteChanges, SavedState } from './range-changes.ts'
import { OverdueCheck, type Parts, type RangeRole, type Replica } from './replica.ts'
import { Stability } from './stability.ts'

export class RangeReplica implements Replica {
  readonly range: number
  readonly parts: Parts
  #applied: VersionVector
  synced: VersionVector
  lists: FormerLists
  knowsAllLists = false
  isOnlyReplica: boolean
  role: RangeRole = 'none'
  ready: boolean
  unsure = false
  readonly log: ChangeLog
  readonly acks = new Acknowledgements()
  readonly peers = new Map<string, PeerProgress>()
  readonly activeCopies: ActiveCopies
  readonly inbox: Inbox
  readonly incoming: IncomingMessages
  readonly outgoing: OutgoingMessages
  readonly digestExchange: DigestExchange
  readonly handover: Handover
  readonly activation: Activation
  readonly overdueCheck = new OverdueCheck()
  quietUntil = Number.NEGATIVE_INFINITY
  readonly #writer = new RangeWriter()
  readonly remoteChanges: RemoteChanges
  readonly #others: LivePeers
  readonly saved: SavedState
  readonly #stability = new Stability(this)
  readonly orphans = new Orphans(this)
  round: QuorumRound | undefined
  handedOver = false
  /** This store acts as owner, though the view names another one, which disowns the range. */
  standIn = false
  list: readonly string[]
  quorum: number
  generation = 0
  /** Called after the sync that covers everything so far; a new list each turn. */
  afterSync: Array<() => void> = []
  /** Records are stored, maybe of a copy whose version vector is not joined yet. */
  hasRecords: boolean

  constructor(parts: Parts, range: number, state: RangeState | undefined, hasRecords: boolean) {
    this.parts = parts
    this.range = range
    this.#applied = state?.vector ?? VersionVector.EMPTY
    this.synced = this.#applied
    this.lists = state?.lists ?? FormerLists.NONE
    this.ready = state?.ready ?? false
    this.list = state?.list ?? []
    this.quorum = state?.quorum ?? 0
    this.isOnlyReplica = this.ready && this.list.length === 1 && this.list[0] === parts.self
    this.hasRecords = hasRecords
    this.saved = new SavedState(this, state)
    this.#others = new LivePeers(parts.self)
    this.remoteChanges = new RemoteChanges(this, this.#writer, this.saved)
    this.log = new ChangeLog(parts.options.log, parts.batches)
    this.activeCopies = new ActiveCopies(this)
    this.incoming = new IncomingMessages(this)
    this.inbox = new Inbox(parts.options.inbox, this.incoming)
    this.outgoing = new OutgoingMessages(this)
    this.digestExchange = new DigestExchange(this)
    this.handover = new Handover(this)
    this.activation = new Activation(this)
    this.#writer.addCauses(this.applied.cleanDots(), VersionVector.EMPTY)
  }

  /** Own changes come in runs, between which nobody asks: one version vector is made for a run of them. */
  get applied(): VersionVector {
    this.#applied = this.#writer.addWritten(this.#applied)
    return this.#applied
  }

  set applied(vector: VersionVector) {
    this.#applied = vector
  }

  get isActing(): boolean {
    return this.role === 'owner'
  }

  /** Existing tasks may be changed here. */
  get isOpen(): boolean {
    return this.role === 'owner' && !this.handover.isSealed
  }

  /** The ends of attempts that run here may be written, whichever store is the owner. */
  get takesEnds(): boolean {
    return this.role !== 'none' && this.role !== 'deleting'
  }

  /**
   * Ids that the library made may be created here on their first request, as no store can have them. A repeated request waits
   * like any other: its task may have ended, and only other stores remember the request.
   */
  get takesMinted(): boolean {
    return this.isOpen || this.role === 'activating'
  }

  get others(): readonly string[] {
    return this.#others.of(this.list, this.parts.view())
  }

  /** This store owns the range, and no other keeps it, or has to be heard about it. One that comes later gets a copy. */
  get isUnshared(): boolean {
    return (
      this.list.length === 1 && this.role === 'owner' && this.knowsAllLists && this.lists.open.length === 0
    )
  }

  get holds(): boolean {
    return !this.applied.isEmpty || this.hasRecords
  }

  get isReceiving(): boolean {
    return this.inbox.isBusy || this.activeCopies.isBusy
  }

  // --- views and roles

  viewChanged(now: number): void {
    const { self, host } = this.parts
    const view = this.parts.view()
    const list = view.list(this.range)
    const before = this.list
    this.handedOver = false
    this.standIn = false
    this.round = undefined
    this.#stability.viewChanged()
    // Also if only the order has changed: the first store is the owner.
    this.list = [...list]
    if (!sameMembers(before, list)) this.isOnlyReplica = false
    if (!sameMembers(before, list) || this.quorum !== view.quorum) {
      if (before.length > 0) {
        this.lists = this.lists.add(before, this.quorum, host.clock.now())
        for (const store of list)
          if (!before.includes(store) && store !== self) this.peer(store).resetProgress()
        if (list.includes(self) && !before.includes(self)) this.ready = false
      }
      this.quorum = view.quorum
      this.#forgetPeers()
      // While the range is being deleted its version vector must not return to the disk.
      if (this.role !== 'deleting' && (list.includes(self) || this.holds)) this.save()
    }
    if (this.role === 'activating') this.activation.restartRound(now)
    this.settle(now)
  }

  /** Brings the role in line with the view and the peers' readiness. */
  settle(now: number): void {
    if (this.role === 'deleting') return
    const { self } = this.parts
    const inList = this.list.includes(self)
    const owner = this.owner()
    if (inList && owner === self) {
      if (this.role !== 'owner' && this.role !== 'activating') this.activation.begin(now)
    } else {
      const wasActing = this.role === 'owner' || this.role === 'activating'
      if (wasActing) this.#stepDown()
      this.role = inList ? 'replica' : this.holds ? 'outside' : 'none'
      if (wasActing) this.round = undefined
      if (wasActing && owner !== undefined && this.peers.has(owner)) this.outgoing.sendTail(owner, 'tell', 0)
    }
    this.#check(now)
    this.parts.touch(this)
  }

  /** After a long sleep another store may own the range: this one activates anew. */
  reactivate(now: number): void {
    if (this.role !== 'owner') return
    this.#stepDown()
    this.activation.begin(now)
    this.#check(now)
    this.parts.touch(this)
  }

  /** By this store's view: the first live store of the list that is ready, or else the first live one. */
  owner(): string | undefined {
    return this.standIn ? this.parts.self : this.ownerByView()
  }

  /** The same without regard to a stand-in. */
  ownerByView(): string | undefined {
    const { self } = this.parts
    const view = this.parts.view()
    const live = this.list.filter(store => view.isLive(store))
    return live.find(store => this.isReadyAt(store)) ?? live.find(store => store !== self || !this.handedOver)
  }

  isReadyAt(store: string): boolean {
    return store === this.parts.self ? this.isReady : (this.peers.get(store)?.ready ?? true)
  }

  get isReady(): boolean {
    const goes = this.handedOver || (this.role !== 'owner' && this.parts.isLeaving())
    return this.ready && !goes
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

  /** Acts on what is applied now, and on the answers so far. */
  #check(now: number): void {
    const { self, host } = this.parts
    this.handover.take()
    if (this.role === 'activating') this.activation.check(now)
    if (this.role === 'owner' && this.round !== undefined) this.activation.checkExchanged(now)
    if (this.role === 'replica' && this.ready && this.knowsAllLists) this.round = undefined
    if (this.role === 'replica' && !this.ready && this.round !== undefined) {
      for (const [store, answer] of this.round.answers) {
        if (answer.active && this.round.isAnswerApplied(store, self, this.applied)) {
          this.becomeReady(now)
          break
        }
      }
    }
    // First, as who waits may write once more.
    if (this.acks.length > 0) this.acks.settle(ackViewOf(this))
    if (this.role === 'outside' && this.round !== undefined) {
      const viewId = this.parts.view().id
      const { list, quorum, applied, synced } = this
      const [isBusy, { durable }] = [host.runs.isBusy(this.range), this.parts]
      const leaves = hasWithdrawn(this.parts.view(), self)
      const custody = { viewId, list, quorum, applied, synced, isBusy, durable, leaves }
      if (mayDelete(this.round, custody, self)) this.deleteRange()
    }
  }

  becomeReady(now: number): void {
    this.ready = true
    this.save()
    this.digestExchange.sendDigests()
    if (this.role === 'replica') {
      this.round = undefined
      this.settle(now)
    }
  }

  // --- changes of this store

  /** Of this store's changes. */
  get actor(): number {
    this.#writer.actor ??= this.parts.host.records.mintActor(this.range)
    return this.#writer.actor
  }

  get nextN(): number {
    return this.#writer.nextN(this.actor, this.#applied)
  }

  /**
   * Adds a change of this store, which the host has applied and journaled; `dots` are those of its record. The record may include
   * changes that only a copy brought: receivers need these as well.
   */
  wrote(bytes: Uint8Array, dots: readonly Dot[]): void {
    invariant(this.role !== 'deleting', 'nothing is written to a range that is let go')
    const { actor, nextN: n } = this
    for (let i = 0; i < dots.length; i++) {
      const dot = dots[i] as Dot
      if (dot.actor !== actor && this.#applied.of(dot.actor) < dot.n) this.#writer.addCause(dot.actor, dot.n)
    }
    const after = this.#writer.takeCauses()
    this.#writer.wrote(n)
    if (!this.isUnshared) this.log.write({ actor, n }, after, bytes)
    else if (this.log.length > 0) this.log.clear()
    this.parts.touch(this)
    // The end of an attempt that ran on here: no caller waits for it, but the owner must get it.
    if (this.role !== 'owner') this.acknowledge({ actor, n }, 'majority', () => undefined)
  }

  /** Calls back when a change has its copies. Returns a function that stops waiting. */
  acknowledge(dot: Dot, copies: RequiredCopies, done: Acknowledged): () => void {
    const giveUp = this.acks.wait(dot, copies, done)
    this.orphans.wants(dot)
    this.parts.touch(this)
    return giveUp
  }

  isDurable(store: string): boolean {
    return store === this.parts.self ? this.parts.durable : (this.peers.get(store)?.durable ?? true)
  }

  confirmed(store: string): VersionVector {
    if (store === this.parts.self) return this.synced
    return this.peers.get(store)?.confirmed ?? VersionVector.EMPTY
  }

  /** A record of this life was dropped: an id that is created again starts above it. */
  dropped(life: number): void {
    this.#applied = this.#applied.withLife(life)
    this.parts.touch(this)
  }

  /** The least life for a new task of any id. */
  get lifeMin(): number {
    return this.#applied.life + 1
  }

  // --- messages

  /** Confirmations, and messages that end a copy, are handled at once; the others in order (inbox.ts). */
  receive(from: string, message: ReplicationMessage, now: number): void {
    if (this.role === 'deleting') return
    switch (message.type) {
      case 'have':
        this.peer(from).durable = message.durable
        this.peer(from).confirms(message.vector, now, this.parts.options.resendMs)
        break
      case 'stable':
        this.#stability.receive(from, message)
        break
      case 'activated':
        this.handover.activated(from, message.number, now)
        break
      case 'overdue':
        // A store that is about to become owner does not disown the range.
        if (!this.isActing && this.role !== 'activating') this.incoming.disown(from)
        break
      case 'disown':
        this.incoming.disowned(from, message.viewId, now)
        break
      case 'copy-offer':
      case 'copy-want':
      case 'copy-end':
        this.activeCopies.receive(from, message, now)
        break
      case 'relay':
      case 'relayed':
        return
      default:
        return this.inbox.receive({ from, message })
    }
    this.received()
  }

  /** Acts on a message that was handled. */
  received(): void {
    if (this.role === 'deleting') return
    this.#stability.changed()
    const now = this.parts.host.clock.monotonic()
    // A copy that ended half way leaves records, which have to be kept or deleted.
    if (this.role === 'none' && this.holds) this.settle(now)
    this.#check(now)
    this.parts.touch(this)
  }

  /** Does what is due; returns when it has to be called again, if nothing else happens. */
  tick(now: number): number {
    if (this.role === 'deleting') return Number.NEGATIVE_INFINITY
    if (now < this.quietUntil) return this.quietUntil
    const wantsRound =
      this.role === 'outside' ||
      (this.role === 'replica' && !(this.ready && this.knowsAllLists) && !this.handedOver) ||
      (this.role === 'owner' && (this.unsure || this.lists.open.length > 0))
    if (wantsRound && this.round === undefined) this.round = this.activation.newRound(now)
    if (now >= this.activation.nextAt) this.outgoing.ask(now)
    this.handover.tick(now)
    if (this.list.includes(this.parts.self)) this.#stability.check()
    this.#stability.tick(now)
    this.orphans.tick(now)
    this.log.tick(now)
    this.activeCopies.tick(now)
    this.outgoing.tickPeers(now)
    if (this.role !== 'none' && this.role !== 'outside') this.digestExchange.tick(now)
    this.#check(now)
    this.quietUntil = this.#nextAt
    return this.quietUntil
  }

  /** When something is due; -Infinity: at any time. */
  get #nextAt(): number {
    const acts = this.role === 'owner' || this.role === 'replica'
    if (!acts || this.orphans.isBusy || this.handover.isSealed) return Number.NEGATIVE_INFINITY
    return Math.min(
      this.activation.nextAt,
      this.outgoing.nextAt,
      this.digestExchange.nextAt,
      this.activeCopies.nextAt,
      this.#stability.nextAt,
      this.log.nextAt,
    )
  }

  // --- the end of a turn, and of a sync

  /** Sends new changes, and returns what to do once everything so far is synced. */
  flush(now: number): () => void {
    const hasNews = this.role === 'outside' || this.log.length > 0
    const isAwaited = this.role === 'activating' || this.acks.length > 0
    if (this.role === 'owner' || (hasNews && isAwaited))
      for (const store of this.others) this.outgoing.sendChanges(store, now)
    this.log.seal()
    const { applied, generation, afterSync } = this
    this.afterSync = []
    return () => {
      if (generation !== this.generation) return
      // One object for equal version vectors, so that comparing them is cheap.
      this.synced = applied.contains(this.synced) ? applied : this.synced.join(applied)
      // Holes found since.
      for (const { actor, n } of this.applied.holes) this.synced = this.synced.withHoleAt(actor, n)
      this.#stability.changed()
      this.parts.wake(this)
      for (const tell of afterSync) tell()
      this.#check(this.parts.host.clock.monotonic())
    }
  }

  /** Joins the version vector that a copy brought. */
  joined(vector: VersionVector, now: number): void {
    const before = this.applied
    this.applied = before.join(vector)
    this.#writer.addCauses(vector.cleanDots(), before)
    this.save()
    this.settle(now)
  }

  save(): void {
    this.saved.save()
  }

  /** Ends every copy, deletes the version vector, and then the records. */
  deleteRange(): void {
    const { host } = this.parts
    this.activeCopies.end()
    this.saved.delete()
    this.role = 'deleting'
    // The next view brings its list anew.
    this.lists = FormerLists.NONE
    this.inbox.clear()
    this.#dropAfterSync()
    this.parts.touch(this)
    host.records.afterSync(() => {
      host.records.deleteRecords(this.range)
      this.#dropAfterSync()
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
      // The range may have come into this store's list again meanwhile.
      if (this.list.includes(this.parts.self)) this.save()
      this.settle(host.clock.monotonic())
    })
  }

  /** Calls that wait for a sync are about a range that is no longer here. */
  #dropAfterSync(): void {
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
