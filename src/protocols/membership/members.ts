/**
 * Owns and persists all state about the mesh's members: the roster, suspicions, crash votes, known starts and pending
 * gossip. It is synchronous, and produces side effects through `MembersActions`.
 *
 * Invariants
 * - M1 Every change is a conflict-free merge of a record or removal marker, so message order does not matter.
 * - M2 This node syncs its own start, admissions and removals before gossiping them. Updates from other members may be
 *   forwarded earlier.
 * - M3 Only this node increases its own incarnation, which it does to refute a suspicion or to change its addresses.
 *   An update that shows a later boot of this member, or another start of this boot, means that its data was rolled
 *   back.
 * - M4 A rejected start never reaches other members. Its boot number would stop the original of a cloned disk.
 * - M5 A member that is in contact with this node gets time to refute another member's report that it is unreachable. A
 *   node that returns from a partition would otherwise make the majority give up its own members.
 */

import { InvariantError } from '../../errors.ts'
import type { Random } from '../../ports/random.ts'
import { CrashEvidence } from './crash-evidence.ts'
import { Detector, type DetectorActions } from './detector.ts'
import { GossipQueue } from './gossip-queue.ts'
import { COUNTER_MAX, encodeGossipUpdate, type GossipUpdate } from './member-codec.ts'
import { UPDATES_PER_FRAME_MAX } from './messages.ts'
import type { MembershipOptions, MembershipSelf } from './options.ts'
import type { MembershipDisk, StoredMember } from './persistence.ts'
import { checkRollback, type StartClaim, type StartHistory, withJournalSeq } from './rollback-check.ts'
import { Roster } from './roster.ts'
import {
  crashWitnessesWanted,
  delayUntilGoneMs,
  suspicionMsMin,
  type Timings,
  transmissionsMax,
} from './timings.ts'
import { type MemberRecord, newerRecordOf, type StoreId, sameAddresses } from './view.ts'

interface MembersActions
  extends Pick<DetectorActions, 'helpers' | 'ping' | 'pingThrough' | 'nack' | 'ackIndirectly'> {
  /** Returns the monotonic time in ms. */
  now(): number
  isConnected(store: StoreId): boolean
  /** The view may have changed. */
  changed(): void
  /** Called when a gossip update is queued. */
  updateQueued(): void
  suspected(store: StoreId): void
  refuted(store: StoreId): void
  rolledBack(line: string): void
  /** Called when this member is removed, by `leave` or `forget`. */
  removed(): void
  /** Sends this node's crash vote to a few members immediately, bypassing the gossip queue. */
  sendUrgent(news: Uint8Array): void
}

interface MembersDeps {
  readonly random: Random
  readonly disk: MembershipDisk
  readonly self: MembershipSelf
  readonly options: MembershipOptions
  readonly timings: Timings
  readonly now: number
  readonly probeRestMs?: () => number
}

export class Members {
  readonly roster: Roster
  readonly detector: Detector
  readonly crash: CrashEvidence
  readonly #deps: MembersDeps
  readonly #actions: MembersActions
  readonly #updates: GossipQueue
  readonly #startHistories = new Map<StoreId, StartHistory>()
  /** Members with unsaved changes that can wait for the next periodic flush. */
  readonly #unsavedMembers = new Set<StoreId>()
  /** The time at which this node first saw each member as `away`. */
  readonly #awaySince = new Map<StoreId, number>()
  /** The unreachable members whose crash had a witness. */
  readonly #crashed = new Set<StoreId>()
  /** The unreachable members that have announced their own shutdown to this node. */
  readonly #shutDown = new Set<StoreId>()
  /** Members whose addresses have changed within a boot. Their updates carry the whole record. */
  readonly #movedMembers = new Set<StoreId>()
  /** The reports that wait for a refutation (M5), each with the time at which it takes effect. */
  readonly #disputed = new Map<StoreId, { readonly record: MemberRecord; readonly until: number }>()
  #ownRecord: MemberRecord
  #changedAt: number

  constructor(deps: MembersDeps, own: MemberRecord, actions: MembersActions) {
    const { options, timings, self, now } = deps
    this.#deps = deps
    this.#actions = actions
    this.#ownRecord = own
    this.#changedAt = now
    this.roster = new Roster(options.limits)
    this.crash = new CrashEvidence(self.store, timings.crashVoteMs)
    this.#updates = new GossipQueue(options.limits.newsMax, () => actions.updateQueued())
    this.detector = new Detector(
      deps,
      {
        self: self.store,
        timings,
        indirectProbesMax: options.limits.indirectProbesMax,
        restMs: deps.probeRestMs,
      },
      {
        ...actions,
        record: store => this.roster.get(store),
        liveCount: () => this.roster.liveCount,
        confirmed: record => this.#gossipOwnSuspicion(record),
        failed: record => this.#markAway(record),
        cleared: store => {
          this.#updates.delete(suspectKey(store, self.store))
          actions.refuted(store)
        },
      },
      now,
    )
  }

  /** This member's record. It is available even before admission. */
  get own(): MemberRecord {
    return this.#ownRecord
  }

  /** When the view last changed. */
  get changedAt(): number {
    return this.#changedAt
  }

  get hasPendingUpdates(): boolean {
    return this.#updates.size > 0
  }

  get hasDisputes(): boolean {
    return this.#disputed.size > 0
  }

  /** Restores the persisted members without gossiping them. */
  load(members: ReadonlyMap<StoreId, StoredMember>, now: number): void {
    const byRemoval = [...members].sort(([, a], [, b]) => (a.removalNumber ?? 0) - (b.removalNumber ?? 0))
    for (const [store, { record, memory, removed }] of byRemoval) {
      if (removed) this.roster.remove(store)
      if (memory !== undefined) this.#startHistories.set(store, memory)
      if (record === undefined || removed) continue
      // If this node previously ran under another member ID, mark that member as unreachable (`away`). Peers may not
      // know its last boot, and would mistake a live record for a restart.
      const isFormer = record.node === this.#ownRecord.node && store !== this.#ownRecord.store
      const loaded: MemberRecord = isFormer && record.state === 'live' ? { ...record, state: 'away' } : record
      this.roster.merge(loaded)
      this.detector.changed(loaded)
      if (loaded.state === 'away') this.#awaySince.set(store, now)
    }
  }

  /** Adds this member to the roster. Its record is synced before it is gossiped. */
  addSelf(): void {
    this.roster.merge(this.#ownRecord)
    const merged = this.roster.get(this.#ownRecord.store)
    if (merged === undefined)
      throw new InvariantError(`the roster rejected this node's own record (member ${this.#ownRecord.store})`)
    this.#save(merged.store)
    this.#queueUpdate(merged, true)
    this.#viewChanged()
  }

  /** Marks this member as `gone` before it leaves, which removes it from all replica sets without failure detection. */
  withdraw(): void {
    if (this.isWithdrawn) return
    this.#ownRecord = { ...this.#ownRecord, state: 'gone' }
    this.roster.merge(this.#ownRecord)
    this.#queueUpdate(this.#ownRecord, false)
    this.#viewChanged()
  }

  /**
   * Deletes this member's record from the disk, and calls `then` once that is synced. The node's next member would
   * otherwise gossip the record of this rejected start (invariant M4).
   */
  discardOwnRecord(then: () => void): void {
    this.#deps.disk.putMember(this.#ownRecord.store, { record: undefined, memory: undefined, removed: false })
    this.#deps.disk.commit(then)
  }

  /** Announces this member's addresses if they have changed. */
  setAddresses(addresses: readonly string[]): void {
    if (!sameAddresses(addresses, this.#ownRecord.addresses)) this.#announceAddresses(addresses)
  }

  get isWithdrawn(): boolean {
    return this.#ownRecord.state === 'gone'
  }

  /** Merges a record. True if it changed anything. */
  merge(record: MemberRecord): boolean {
    if (record.store === this.#deps.self.store) return this.#onOwnRecord(record)
    const merged = this.roster.merge(record)
    if (merged === false) return false
    const after = this.roster.get(record.store) as MemberRecord
    const { before } = merged
    this.detector.changed(after)
    if (before !== undefined && after.boot > before.boot) this.crash.forget(after.store)
    if (after.state !== 'away') this.#awaySince.delete(after.store)
    else if (before?.state !== 'away') this.#awaySince.set(after.store, this.#actions.now())
    if (after.state === 'live' || after.boot !== before?.boot) this.#shutDown.delete(after.store)
    if (after.state === 'live' || after.boot !== before?.boot) this.#crashed.delete(after.store)
    else if (this.crash.witnesses(after.store, after.boot, this.#actions.now()) > 0)
      this.#crashed.add(after.store)
    this.#updates.delete(crashKey(after.store, this.#deps.self.store))
    if (before === undefined || after.boot > before.boot) {
      this.#save(after.store)
      this.#deps.disk.commit(() => this.#queueUpdate(after, true))
    } else {
      if (!sameAddresses(after.addresses, before.addresses)) this.#movedMembers.add(after.store)
      this.#unsavedMembers.add(after.store)
      this.#queueUpdate(after, false)
    }
    this.#viewChanged()
    return true
  }

  /** Merges a record that `sender` has reported, unless the record's member must first get time to refute it (M5). */
  mergeReported(record: MemberRecord, sender: StoreId, now: number): void {
    const { store } = record
    const known = this.roster.get(store)
    const isAccusation =
      record.state !== 'live' &&
      known?.state === 'live' &&
      record.boot === known.boot &&
      record.incarnation >= known.incarnation
    if (!isAccusation || store === sender || !this.#isInContact(store, now)) return void this.merge(record)
    const earlier = this.#disputed.get(store)
    if (earlier !== undefined && newerRecordOf(earlier.record, record) === earlier.record) return
    // A worse state for the same incarnation does not extend the wait.
    const isSame = earlier?.record.boot === record.boot && earlier.record.incarnation === record.incarnation
    const until = isSame ? earlier.until : now + this.#deps.timings.probeMs
    this.#disputed.set(store, { record, until })
    this.detector.ping(store, now)
  }

  /** Merges the disputed reports whose wait is over. The merge has no effect if the member has refuted the report. */
  settleDisputes(now: number): void {
    for (const [store, { record, until }] of this.#disputed) {
      if (now < until && this.#actions.isConnected(store)) continue
      this.#disputed.delete(store)
      this.merge(record)
    }
  }

  /** No failure detector gives up a member that has been silent for less than the shortest suspicion. */
  #isInContact(store: StoreId, now: number): boolean {
    const since = now - suspicionMsMin(this.#deps.timings, this.roster.liveCount)
    return this.#actions.isConnected(store) && this.detector.hasReceivedSince(store, since)
  }

  hasCrashed(store: StoreId): boolean {
    return this.#crashed.has(store)
  }

  hasShutDown(store: StoreId): boolean {
    return this.#shutDown.has(store)
  }

  /**
   * Removes a member permanently, and calls `then` once the marker is synced. Returns false if the member was already
   * removed.
   */
  remove(store: StoreId, then?: () => void): boolean {
    if (!this.roster.remove(store)) {
      if (then !== undefined) this.#deps.disk.commit(then)
      return false
    }
    this.detector.removed(store)
    this.crash.forget(store)
    this.#startHistories.delete(store)
    this.#awaySince.delete(store)
    this.#crashed.delete(store)
    this.#shutDown.delete(store)
    this.#movedMembers.delete(store)
    this.#unsavedMembers.delete(store)
    this.#updates.delete(recordKey(store))
    this.#deps.disk.putMember(store, {
      record: undefined,
      memory: undefined,
      removed: true,
      removalNumber: this.roster.removedCount,
    })
    this.#deps.disk.commit(() => {
      this.#updates.put(recordKey(store), encodeGossipUpdate({ kind: 'removed', store }))
      then?.()
    })
    this.#viewChanged()
    if (store === this.#deps.self.store) this.#actions.removed()
    return true
  }

  receiveUpdates(news: readonly GossipUpdate[], sender: StoreId, now: number): void {
    for (const item of news) this.#receiveUpdate(item, sender, now)
  }

  /** Records that a frame arrived directly from the member. */
  markAlive(store: StoreId, now: number): void {
    this.detector.markAlive(store, now)
    this.crash.markAlive(store)
  }

  /**
   * Checks a member's claimed start for signs of a rollback. Returns the reason for rejection, or undefined if the
   * start is valid.
   */
  validateStart(store: StoreId, claim: StartClaim): string | undefined {
    const record = this.roster.get(store)
    if (record !== undefined && claim.boot < record.boot)
      return `this node's data is an outdated copy: it records ${claim.boot} startups, but the mesh has seen ${record.boot}`
    if (record !== undefined && claim.boot === record.boot && claim.startId !== record.startId) {
      return "a node was already started from another copy of this node's data"
    }
    const verdict = checkRollback(this.#startHistories.get(store), claim)
    if (!verdict.ok) return verdict.why
    // Track only roster members, so unknown peers cannot consume memory.
    if (record !== undefined && verdict.changed) this.#saveStartHistory(store, verdict.memory)
    return undefined
  }

  /** Records the journal sequence number that a member reported for its current boot. */
  recordJournalSeq(store: StoreId, boot: number, journalSeq: number): void {
    const memory = this.#startHistories.get(store)
    if (memory === undefined) return
    const after = withJournalSeq(memory, boot, journalSeq)
    if (after === memory) return
    this.#startHistories.set(store, after)
    this.#unsavedMembers.add(store)
  }

  /** Records a connection reset as crash evidence. */
  onConnectionReset(store: StoreId, now: number): void {
    const record = this.roster.get(store)
    if (record?.state === 'live') this.crash.recordReset(store, record.boot, now)
  }

  /**
   * Records a refused dial as crash evidence against the members at that address. A member that is still connected uses
   * another address, and is skipped.
   */
  dialRefused(address: string, isConnected: (node: string) => boolean, now: number): void {
    for (const { store, node, state, addresses } of this.roster.records) {
      const isThere = state === 'live' && addresses.includes(address) && store !== this.#deps.self.store
      if (isThere && !isConnected(node)) this.onMemberDialRefused(store, now)
    }
  }

  /** Records a refused dial to a disconnected member. */
  onMemberDialRefused(store: StoreId, now: number): void {
    const record = this.roster.get(store)
    if (record === undefined || record.state !== 'live') return
    if (this.crash.recordRefusedDial(store, record.boot, now)) this.#announceCrash(record, now)
  }

  /** Marks a member as `away` because its node now runs a different member. */
  replaced(record: MemberRecord): void {
    this.#markAway(record)
  }

  /**
   * Returns the updates for a frame to `target`. Any accusation against the target comes first, so that it can refute
   * it.
   */
  takeUpdates(target: StoreId | undefined, bytes: number): Uint8Array[] {
    const first: Uint8Array[] = []
    const known = target === undefined ? undefined : this.roster.get(target)
    if (known !== undefined) {
      const disputed = this.#disputed.get(known.store)?.record ?? known
      const { store, boot, incarnation, state } = newerRecordOf(known, disputed)
      if (state !== 'live') first.push(encodeGossipUpdate({ kind: 'state', store, boot, incarnation, state }))
      else if (this.detector.isSuspect(store)) {
        first.push(
          encodeGossipUpdate({ kind: 'suspect', store, boot, incarnation, voter: this.#deps.self.store }),
        )
      }
    }
    const limit = transmissionsMax(this.#deps.timings, this.roster.liveCount)
    return [...first, ...this.#updates.take(bytes, UPDATES_PER_FRAME_MAX - first.length, limit)]
  }

  /** Returns the update that announces this node's shutdown, which spares peers the failure detection. */
  shutdownUpdate(): Uint8Array {
    const { store, boot, incarnation } = this.#ownRecord
    return encodeGossipUpdate({ kind: 'state', store, boot, incarnation, state: 'away' })
  }

  /**
   * Periodic maintenance: drops expired crash votes, and marks members as `gone` after they have been `away` for
   * `goneAfterMs`.
   */
  slowTick(now: number, goneAfterMs: number): void {
    this.crash.prune(now)
    for (const [store, since] of this.#awaySince) {
      const record = this.roster.get(store)
      if (record === undefined) continue
      const waitMs = delayUntilGoneMs(goneAfterMs, this.#isReplaced(record))
      if (now - since >= waitMs) this.merge({ ...record, state: 'gone' })
    }
  }

  /** Returns true if the member's node is live with a different store, so the member will not return. */
  #isReplaced({ store, node }: MemberRecord): boolean {
    for (const other of this.roster.membersOfNode(node))
      if (other !== store && this.roster.get(other)?.state === 'live') return true
    return false
  }

  flush(): void {
    for (const store of this.#unsavedMembers) this.#save(store)
    this.#deps.disk.flush()
  }

  #receiveUpdate(update: GossipUpdate, sender: StoreId, now: number): void {
    if (update.kind === 'record') {
      this.mergeReported(update.record, sender, now)
      return
    }
    const { kind, store } = update
    if (kind === 'removed') {
      this.remove(store)
      return
    }
    if (store === this.#deps.self.store) {
      if (kind === 'crash') return
      if (kind === 'suspect') this.#refute(update.boot, update.incarnation)
      else this.#onOwnRecord({ ...this.#ownRecord, ...update, store })
      return
    }
    const record = this.roster.get(store)
    if (record === undefined || record.boot !== update.boot) return
    if (kind === 'state') {
      if (store === sender && update.state === 'away') this.#shutDown.add(store)
      this.mergeReported({ ...record, incarnation: update.incarnation, state: update.state }, sender, now)
    } else if (kind === 'suspect') {
      const known = this.detector.isSuspect(store)
      if (!this.detector.suspected(store, update.boot, update.incarnation, update.voter, now)) return
      if (!known) this.#actions.suspected(store)
      this.#updates.put(suspectKey(store, update.voter), encodeGossipUpdate(update))
    } else if (record.state === 'live') {
      if (this.crash.vote(store, update.boot, update.voter, now)) this.#announceCrash(record, now)
      else this.#markAwayIfCrashConfirmed(record, now)
    } else this.#crashed.add(store)
  }

  /** Announces this node's crash vote immediately, because a second witness is usually required. */
  #announceCrash(record: MemberRecord, now: number): void {
    const { store, boot } = record
    const voter = this.#deps.self.store
    const news = encodeGossipUpdate({ kind: 'crash', store, boot, voter })
    this.#actions.sendUrgent(news)
    this.#updates.put(crashKey(store, voter), news)
    // Recount the votes for all observed crashes. A crashed member cannot vote, so fewer votes may now be enough.
    for (const seen of this.crash.witnessedCrashes(now)) {
      const each = this.roster.get(seen)
      if (each?.state === 'live') this.#markAwayIfCrashConfirmed(each, now)
    }
  }

  #markAwayIfCrashConfirmed(record: MemberRecord, now: number): void {
    const { store, boot } = record
    const dead = this.crash
      .witnessedCrashes(now)
      .filter(each => each !== store && this.roster.get(each)?.state === 'live')
    const wanted = crashWitnessesWanted(this.roster.liveCount - dead.length)
    if (this.crash.witnesses(store, boot, now) >= wanted) this.#markAway(record)
  }

  /** Marks the member as `away`, unless it has refuted or restarted since `record`. */
  #markAway(record: MemberRecord): void {
    const now = this.roster.get(record.store)
    if (now === undefined || now.state !== 'live') return
    if (now.boot !== record.boot || now.incarnation !== record.incarnation) return
    this.merge({ ...now, state: 'away' })
    this.crash.forget(record.store)
  }

  #gossipOwnSuspicion(record: MemberRecord): void {
    const { store, boot, incarnation } = record
    const voter = this.#deps.self.store
    this.#actions.suspected(store)
    this.#updates.put(
      suspectKey(store, voter),
      encodeGossipUpdate({ kind: 'suspect', store, boot, incarnation, voter }),
    )
  }

  /** Handles an update about this member by refuting it or detecting a rollback. */
  #onOwnRecord(record: MemberRecord): boolean {
    const own = this.#ownRecord
    if (record.boot < own.boot) return false
    if (record.boot > own.boot) {
      this.#actions.rolledBack(
        `this node's data is an outdated copy: it records ${own.boot} startups, but the mesh has seen ${record.boot}`,
      )
      return false
    }
    if (record.startId !== own.startId) {
      this.#actions.rolledBack("a node was already started from another copy of this node's data")
      return false
    }
    // A peer that missed an address change combines the old addresses with the next incarnation that it learns of.
    if (record.incarnation === own.incarnation && !sameAddresses(record.addresses, own.addresses))
      this.#announceAddresses(own.addresses)
    if (record.state === 'live' && record.incarnation <= own.incarnation) return false
    return this.#refute(record.boot, record.incarnation)
  }

  #announceAddresses(addresses: readonly string[]): void {
    const { store, incarnation } = this.#ownRecord
    if (incarnation >= COUNTER_MAX) return
    this.#ownRecord = { ...this.#ownRecord, addresses, incarnation: incarnation + 1 }
    this.#movedMembers.add(store)
    if (!this.roster.has(store)) return
    this.roster.merge(this.#ownRecord)
    this.#queueUpdate(this.#ownRecord, true)
    this.#actions.changed()
  }

  #refute(boot: number, incarnation: number): boolean {
    if (boot !== this.#ownRecord.boot || incarnation >= COUNTER_MAX || this.isWithdrawn) return false
    if (incarnation < this.#ownRecord.incarnation) {
      // The sender missed the earlier refutation, so repeat it. Updates are sent a limited number of times, and all
      // copies can be lost.
      if (this.roster.has(this.#ownRecord.store)) this.#queueUpdate(this.#ownRecord, false)
      return false
    }
    this.#ownRecord = { ...this.#ownRecord, incarnation: incarnation + 1, state: 'live' }
    this.detector.refuted()
    if (!this.roster.has(this.#ownRecord.store)) return false
    this.roster.merge(this.#ownRecord)
    this.#queueUpdate(this.#ownRecord, false)
    this.#actions.refuted(this.#ownRecord.store)
    return true
  }

  #queueUpdate(record: MemberRecord, whole: boolean): void {
    const { store, boot, incarnation, state } = record
    const news: GossipUpdate =
      whole || this.#movedMembers.has(store)
        ? { kind: 'record', record }
        : { kind: 'state', store, boot, incarnation, state }
    this.#updates.put(recordKey(store), encodeGossipUpdate(news))
  }

  #saveStartHistory(store: StoreId, memory: StartHistory): void {
    const before = this.#startHistories.get(store)
    this.#startHistories.set(store, memory)
    if (before?.boot === memory.boot) {
      this.#unsavedMembers.add(store)
      return
    }
    this.#save(store)
    this.#deps.disk.commit()
  }

  /** Buffers the member's state for writing. The caller must commit or flush afterwards. */
  #save(store: StoreId): void {
    this.#unsavedMembers.delete(store)
    if (this.roster.isRemoved(store)) return
    this.#deps.disk.putMember(store, {
      record: this.roster.get(store),
      memory: this.#startHistories.get(store),
      removed: false,
    })
  }

  #viewChanged(): void {
    this.#changedAt = this.#actions.now()
    this.#actions.changed()
  }
}

function recordKey(store: StoreId): string {
  return `r${store}`
}

function suspectKey(store: StoreId, voter: StoreId): string {
  return `s${store}${voter}`
}

function crashKey(store: StoreId, voter: StoreId): string {
  return `c${store}${voter}`
}
