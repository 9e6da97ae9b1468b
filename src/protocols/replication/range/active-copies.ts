/**
 * Manages a range's record transfers (copies) and hash comparisons. There is at most one incoming copy, and one
 * outgoing copy per requesting member.
 */

import type { Dot } from '../../../model/task/versions.ts'
import type { BucketHashes, CopyChunk, CopyEnd, CopyOffer, CopyRequest } from '../messages.ts'
import type { VersionVector } from '../version-vector.ts'
import { nextStaggeredTime } from './digests.ts'
import { type ChunkTarget, CopyReceiver, CopySender, differingBuckets, hashBuckets } from './range-copy.ts'
import type { Replica } from './replica.ts'

/** How long offers are ignored after a copy, as a multiple of the time that the last chunk took. */
const STALE_OFFER_ROUND_TRIPS = 3

export class ActiveCopies {
  readonly #replica: Replica
  readonly #sendersByMember = new Map<string, CopySender>()
  #incomingCopy: CopyReceiver | undefined
  /** The members that have offered a copy since the last one was completed. */
  readonly #offeredBy = new Set<string>()
  /** After a completed copy, members repeat their offers until they have received this member's new version vector. */
  #staleOffers: { readonly from: string; readonly until: number; readonly vector: VersionVector } | undefined
  /** Time of the next comparison of record hashes. */
  #nextComparisonAt = Number.NaN
  #isHashing = false
  /** When to attempt an extra comparison because a difference is suspected, or NaN if none is suspected. */
  #extraComparisonAt = Number.NaN
  /** The hash of the version vector at which a comparison last found a difference. */
  #lastMismatchVectorHash: BucketHashes['at'] | undefined

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get incoming(): CopyReceiver | undefined {
    return this.#incomingCopy
  }

  /** True while a full copy of the range is being received, as opposed to a repair of only some hash buckets. */
  get isReceivingRange(): boolean {
    return this.#incomingCopy?.isRepair === false
  }

  /** True while a connected member is sending the range. Other members can contribute nothing until that copy ends. */
  get awaitsSender(): boolean {
    const copy = this.#incomingCopy
    return copy?.isRepair === false && this.#replica.parts.host.transport.isConnected(copy.from)
  }

  get inFlight(): number {
    return (this.#incomingCopy === undefined ? 0 : 1) + this.#sendersByMember.size
  }

  get isBusy(): boolean {
    return this.#incomingCopy !== undefined || this.#sendersByMember.size > 0 || this.#isHashing
  }

  /**
   * Returns true if the incoming copy covers this change, in which case it must not be applied separately. If the task
   * has finished on the sender, the change would create a record that stays forever, because the copy's version vector
   * covers the later changes.
   */
  covers({ actor, n }: Dot): boolean {
    const copy = this.#incomingCopy
    return copy !== undefined && copy.buckets.length === 0 && copy.vector?.covers(actor, n) === true
  }

  /** Returns true if the copy is still in progress, so its chunks may be applied. */
  isCurrent(copy: CopyReceiver): boolean {
    return this.#incomingCopy === copy
  }

  receive(from: string, message: CopyOffer | CopyRequest | CopyEnd, now: number): void {
    switch (message.type) {
      case 'copy-offer':
      case 'urgent-copy-offer':
        this.#offeredBy.add(from)
        if (this.#acceptsOffer(from, now)) this.#acceptOffer(from, now)
        else if (this.#incomingCopy === undefined) this.#reportAfterSync()
        if (message.type === 'urgent-copy-offer') this.callerWaits()
        break
      case 'copy-want':
        this.#onChunkRequest(from, message, now)
        break
      case 'copy-end':
        if (this.#incomingCopy?.from === from && this.#incomingCopy.copy === message.copy) this.#endIncoming()
        break
    }
  }

  /** Cancels a copy that has not started, because this member has left the replica set. */
  cancelWaiting(): void {
    if (this.#incomingCopy?.isWaiting === true) this.#endIncoming()
  }

  /** Moves the incoming copy ahead of the copies for which no caller waits. */
  callerWaits(): void {
    if (this.#incomingCopy !== undefined)
      this.#replica.parts.copySlots.prioritize(this.#incomingCopy, 'urgent')
  }

  /**
   * True if this member owns the range with outdated data, or will after a brief wait. It can then repeat finished runs
   * and executed requests, so its copy must not wait.
   */
  get #actsOnOldData(): boolean {
    const { role, ready } = this.#replica
    return ready && (role === 'activating' || role === 'owner')
  }

  #isStaleOffer(from: string, now: number): boolean {
    const stale = this.#staleOffers
    if (stale === undefined || now >= stale.until) return false
    // Until the copy is synced, this member's own messages report the version vector from before the copy.
    return from === stale.from || !this.#actsOnOldData || !this.#replica.synced.contains(stale.vector)
  }

  /**
   * An offer replaces a copy whose sender has stopped, because the owner may need this member for its write quorum. A
   * draining sender is not live either, so the copy must also have stalled.
   */
  #acceptsOffer(from: string, now: number): boolean {
    const copy = this.#incomingCopy
    if (copy === undefined) return !this.#isStaleOffer(from, now)
    const { parts } = this.#replica
    const isStalled = !copy.syncing && now - copy.lastProgressAt >= parts.options.copy.retryMs
    return isStalled && !parts.view().isLive(copy.from) && parts.view().isLive(from)
  }

  /** An offer can wait on a slow link while the range is copied from elsewhere. A report lets its sender decline. */
  #acceptOffer(from: string, now: number): void {
    if (this.#staleOffers !== undefined) this.#replica.outgoing.sendTail(from, 'tell', 0)
    this.begin(from, [], now)
  }

  begin(from: string, buckets: readonly number[], now: number): void {
    const { parts, range } = this.#replica
    this.#endIncoming()
    const copy = new CopyReceiver(parts.nextNumber(), range, from, buckets, now)
    this.#incomingCopy = copy
    let hasWaited = false
    parts.copySlots.acquire(copy, () => {
      this.#requestChunk(parts.host.clock.monotonic())
      if (hasWaited) parts.wake(this.#replica)
    })
    if (this.#actsOnOldData) parts.copySlots.expedite(copy)
    hasWaited = true
  }

  #endIncoming(): void {
    const copy = this.#incomingCopy
    this.#incomingCopy = undefined
    if (copy !== undefined) this.#replica.parts.copySlots.release(copy)
  }

  #requestChunk(now: number): void {
    const copy = this.#incomingCopy
    if (copy === undefined) return
    copy.requestedAt = now
    copy.firstRequestedAt = Math.min(copy.firstRequestedAt, now)
    const { records, transport } = this.#replica.parts.host
    // While this store is overloaded, `tick` repeats the request later.
    if (!records.isOverloaded()) transport.send(copy.from, copy.want)
  }

  #onChunkRequest(from: string, message: CopyRequest, now: number): void {
    const { parts, range, applied } = this.#replica
    const { host, options } = parts
    let sender = this.#sendersByMember.get(from)
    if (sender?.copy !== message.copy && message.chunk === 0 && this.#hasDataFor(from, message)) {
      sender = new CopySender(message, applied, now)
      this.#sendersByMember.set(from, sender)
    }
    const end: CopyEnd = { type: 'copy-end', range, copy: message.copy }
    if (sender?.copy !== message.copy) return host.transport.send(from, end)
    // A request that is repeated while its chunk is in flight only keeps the copy alive.
    sender.usedAt = now
    if (sender.wasSent(message.chunk, host.transport.connectionTo(from))) return
    let isAsync = false
    sender.chunk(message.chunk, host.records, options.copy, now, chunk => {
      // Send only after a sync, because the chunk may include changes that a crash would undo. The range may be deleted
      // in the meantime.
      const sendChunk = (): void => {
        const connection = host.transport.connectionTo(from)
        if (this.#sendersByMember.get(from) !== sender || sender.wasSent(message.chunk, connection)) return
        if (chunk !== undefined) sender.markSent(chunk.chunk, connection)
        host.transport.send(from, chunk ?? end)
      }
      if (this.#isSynced) return sendChunk()
      this.#replica.afterSync.push(sendChunk)
      parts.touch(this.#replica)
      if (isAsync) parts.endTurn()
    })
    isAsync = true
  }

  /** An offer can arrive after the member has copied the range from elsewhere. Its report then precedes its request. */
  #hasDataFor(store: string, { buckets }: CopyRequest): boolean {
    const { hasData, applied, peers, contentCheck } = this.#replica
    // A repair is needed although the version vectors show no difference.
    const isRepair = buckets.length > 0 || contentCheck.isMismatched
    return hasData && (isRepair || peers.get(store)?.has(applied) !== true)
  }

  get #isSynced(): boolean {
    const { synced, applied } = this.#replica
    return this.#incomingCopy === undefined && synced.contains(applied)
  }

  /** Applies the chunk if it is the expected one. Calls `done` once it is applied or rejected. */
  chunk(from: string, message: CopyChunk, now: number, done: () => void): void {
    const copy = this.#incomingCopy
    const replica = this.#replica
    const { host } = replica.parts
    if (copy === undefined || !copy.accepts(from, message)) return done()
    if (!copy.continuesWith(message)) {
      this.#endIncoming()
      return done()
    }
    replica.parts.copySlots.chunkArrived(copy, now)
    copy.lastProgressAt = now
    copy.syncing = true
    copy.vector = message.vector
    copy.upTo = message.upTo
    const target: ChunkTarget = {
      store: host.records,
      applied: () => replica.applied,
      isAborted: () => !this.isCurrent(copy),
      beforeDrop: head => replica.contentCheck.archiveIfRetained(head),
      adopted: ({ dots }) => {
        replica.orphans.adopted(dots)
        replica.hasRecords = true
        replica.parts.touch(replica)
      },
    }
    copy.applyChunk(message, target, outcome => {
      if (outcome === 'bad' && this.isCurrent(copy)) this.#endIncoming()
      if (outcome === 'taken') {
        replica.updateRole(host.clock.monotonic())
        replica.afterSync.push(() => this.#onChunkSynced(copy, message))
        replica.parts.touch(replica)
      }
      done()
    })
  }

  /** Requests the next chunk, or merges the sender's version vector after the last one. */
  #onChunkSynced(copy: CopyReceiver, message: CopyChunk): void {
    if (!this.isCurrent(copy)) return
    const now = this.#replica.parts.host.clock.monotonic()
    const roundTripMs = now - copy.firstRequestedAt
    copy.lastProgressAt = now
    copy.syncing = false
    copy.chunk++
    copy.firstRequestedAt = now
    if (message.upTo !== undefined) return this.#requestChunk(now)
    this.#endIncoming()
    // A repair copies only some buckets, so its version vector must not be merged.
    if (copy.buckets.length > 0) return
    const { retryMs, patienceMs } = this.#replica.parts.options.copy
    // The other members may be slower than the sender. A new replica can afford to wait for them.
    const staleMs = Math.max(STALE_OFFER_ROUND_TRIPS * roundTripMs, this.#replica.ready ? 0 : retryMs)
    const until = now + Math.min(staleMs, patienceMs / 2)
    this.#staleOffers = { from: copy.from, until, vector: message.vector }
    this.#replica.mergeCopiedVector(message.vector, now)
    this.#reportAfterSync()
  }

  /**
   * Sends this member's state to the members that have offered a copy. A report contains only synced changes. Without
   * the copy's changes, it would cause another offer.
   */
  #reportAfterSync(): void {
    this.#replica.afterSync.push(() => {
      for (const store of this.#offeredBy) this.#replica.outgoing.sendTail(store, 'tell', 0)
      this.#offeredBy.clear()
    })
  }

  compareHashes(from: string, message: BucketHashes, now: number): void {
    const { synced, parts } = this.#replica
    if (synced.hash(actor => parts.host.records.nameOf(actor)) !== message.at) return
    this.#hashRecords(mine => {
      const buckets = differingBuckets(mine, message.buckets)
      if (buckets.length === 0) return
      this.begin(from, buckets, now)
      // A repair only pulls records. The sender may be the one that lacks a record, so send it this member's hashes
      // once.
      if (this.#lastMismatchVectorHash !== message.at) this.#extraComparisonAt = now + parts.options.doubtMs
      this.#lastMismatchVectorHash = message.at
    })
  }

  /** Computes the bucket hashes. Does not call `done` if the version vector changes while the records are read. */
  #hashRecords(done: (sums: readonly number[]) => void): void {
    const replica = this.#replica
    const { applied, parts, range } = replica
    if (applied !== replica.synced || this.#incomingCopy !== undefined || this.#isHashing) return
    this.#isHashing = true
    const isUnchanged = (): boolean => replica.applied === applied && this.#incomingCopy === undefined
    hashBuckets(range, parts.host.records, isUnchanged, sums => {
      this.#isHashing = false
      if (sums !== undefined) done(sums)
    })
  }

  tick(now: number): void {
    const { parts, role } = this.#replica
    const { patienceMs } = parts.options.copy
    const copy = this.#incomingCopy
    if (copy !== undefined) {
      if (now >= parts.copySlots.timeoutOf(copy, parts.options.copy)) this.#endIncoming()
      else if (copy.isWaiting && this.#actsOnOldData) parts.copySlots.expedite(copy)
      else if (copy.isWaiting && role === 'activating') parts.copySlots.prioritize(copy, 'ownerless')
      else if (!copy.syncing && now >= parts.copySlots.retryTimeOf(copy, parts.options.copy))
        this.#requestChunk(now)
    }
    for (const [store, sender] of this.#sendersByMember)
      if (now - sender.usedAt >= patienceMs) this.#sendersByMember.delete(store)
    this.#tickComparison(now)
  }

  /** The time at which `tick` should next be called. */
  get nextAt(): number {
    const { options, copySlots } = this.#replica.parts
    const { patienceMs } = options.copy
    let next = Number.isNaN(this.#nextComparisonAt) ? Number.NEGATIVE_INFINITY : this.#nextComparisonAt
    if (this.#extraComparisonAt < next) next = this.#extraComparisonAt
    for (const { usedAt } of this.#sendersByMember.values()) next = Math.min(next, usedAt + patienceMs)
    const copy = this.#incomingCopy
    if (copy === undefined) return next
    return Math.min(
      next,
      copySlots.timeoutOf(copy, options.copy),
      copy.syncing ? next : copySlots.retryTimeOf(copy, options.copy),
    )
  }

  #tickComparison(now: number): void {
    const { parts, range, role, applied, synced } = this.#replica
    const { host, options } = parts
    if (role !== 'owner' && role !== 'replica') return
    if (Number.isNaN(this.#nextComparisonAt))
      this.#nextComparisonAt = nextStaggeredTime(now, options.treeMs, range)
    if (host.records.takeRecreated(range)) this.#extraComparisonAt = now + options.doubtMs
    if (now >= this.#extraComparisonAt) {
      // A task can be active on one replica and finished on another despite equal version vectors. Comparing hashes
      // requires all replicas to be in sync.
      const areAllInSync = this.#replica.others.every(store => this.#replica.digestExchange.isInSync(store))
      this.#extraComparisonAt = areAllInSync ? Number.NaN : now + options.doubtMs
      if (areAllInSync) this.#nextComparisonAt = now
    }
    if (now < this.#nextComparisonAt || applied !== synced) return
    this.#nextComparisonAt = nextStaggeredTime(now, options.treeMs, range)
    this.sendHashes(this.#replica.others)
  }

  /** Sends the bucket hashes. A member with the same version vector then copies the buckets that differ. */
  sendHashes(to: readonly string[]): void {
    const { parts, range, synced } = this.#replica
    const at = synced.hash(actor => parts.host.records.nameOf(actor))
    this.#hashRecords(buckets => {
      for (const store of to) parts.host.transport.send(store, { type: 'tree', range, at, buckets })
    })
  }

  /** Aborts all incoming and outgoing copies when the range is deleted. */
  end(): void {
    const { parts, range } = this.#replica
    for (const [store, { copy }] of this.#sendersByMember)
      parts.host.transport.send(store, { type: 'copy-end', range, copy })
    this.#sendersByMember.clear()
    this.#offeredBy.clear()
    this.#staleOffers = undefined
    this.#endIncoming()
  }
}
