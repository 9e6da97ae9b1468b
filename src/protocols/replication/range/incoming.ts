/** Handles a range's incoming changes, `tail` state messages and digests. */

import { tryDecode } from '../../../lib/bytes.ts'
import type { Dot } from '../../../model/task/versions.ts'
import { type ChangeBatch, changesOf, lastSequenceOf, singleChangeBatch } from '../change-batch.ts'
import type { FormerReplicaSets } from '../former-replica-sets.ts'
import type { AppendMessage, Digest, ReplicaStateMessage } from '../messages.ts'
import { retiredSetsExpiry } from './activation.ts'
import type { MessageHandler, ReceivedMessage } from './message-queue.ts'
import type { Replica, ReplicaParts } from './replica.ts'

const NO_DOTS: readonly Dot[] = []

export class IncomingMessages implements MessageHandler {
  readonly #replica: Replica
  readonly #parts: ReplicaParts

  constructor(replica: Replica) {
    this.#replica = replica
    this.#parts = replica.parts
  }

  handle({ from, message }: ReceivedMessage, done: () => void): void {
    const replica = this.#replica
    const now = this.#parts.host.clock.monotonic()
    const handled = (): void => {
      replica.afterMessage()
      done()
    }
    // Skip all further work for a redundant digest, so that an idle range stays idle.
    if (message.type === 'digest' && replica.digestExchange.isRedundant(from, message)) return done()
    if (message.type === 'copy-chunk') return replica.activeCopies.chunk(from, message, now, handled)
    if (message.type === 'tail') this.#onReplicaState(from, message, now)
    else if (message.type === 'digest') this.#onDigest(from, message, now)
    else if (message.type === 'tree') replica.activeCopies.compareHashes(from, message, now)
    else if (message.type === 'activate')
      replica.handover.onGrant({ from, number: message.number, vector: message.vector })
    handled()
  }

  endTurn(): void {
    this.#parts.endTurn()
  }

  /**
   * Loads the records of all unapplied changes, then applies the changes. It also loads records for changes after a
   * gap, because a copy may close the gap during the read. Deferred changes need no records.
   */
  handleAppends(appends: readonly ReceivedMessage<AppendMessage>[], done: () => void): void {
    const { range, generation } = this.#replica
    const ids = new Set<string>()
    const { defers } = this.#replica.remoteChanges
    if (!defers)
      for (const { message } of appends)
        for (const batch of message.batches) this.#collectUnappliedTaskIds(batch, ids)
    const take = (): void => {
      if (generation !== this.#replica.generation) return
      for (const { from, message } of appends) this.#onAppend(from, message, defers)
      this.#replica.afterMessage()
      done()
    }
    if (defers || ids.size === 0) take()
    else this.#parts.host.records.load(range, [...ids], take)
  }

  #collectUnappliedTaskIds(batch: ChangeBatch, ids: Set<string>): void {
    const has = this.#replica.applied.of(batch.actor)
    if (has >= lastSequenceOf(batch)) return
    for (const { n, bytes } of changesOf(batch)) {
      if (n <= has) continue
      const id = tryDecode(() => this.#parts.host.records.idOf(bytes))
      // Skip a change that cannot be decoded. It is recorded as missing when the batch is applied.
      if (id !== undefined) ids.add(id)
    }
  }

  #onAppend(from: string, { batches }: AppendMessage, defers: boolean): void {
    const now = this.#parts.host.clock.monotonic()
    // A former owner with unconfirmed changes also sends the new owner's changes back to it. Those duplicates must not
    // postpone the request for the unconfirmed changes (see `#onDigest`).
    if (batches.some(batch => this.#replica.applied.of(batch.actor) < lastSequenceOf(batch)))
      this.#replica.peer(from).appendedAt = now
    let [needsConfirmation, gap] = [false, false]
    const take = (batch: ChangeBatch): void => {
      if (this.#replica.applied.of(batch.actor) >= lastSequenceOf(batch)) needsConfirmation = true
      else if (this.#canApply(batch)) {
        this.#replica.remoteChanges.apply(batch, defers)
        needsConfirmation = true
      } else gap = true
    }
    for (const batch of batches) {
      if (!this.#mustSplit(batch)) take(batch)
      else {
        for (const { actor, n, bytes } of changesOf(batch)) {
          const dot = { actor, n }
          const after = n === batch.n ? batch.after : NO_DOTS
          if (!this.#replica.activeCopies.covers(dot)) take(singleChangeBatch(dot, after, bytes))
        }
      }
    }
    if (this.#replica.role === 'none') this.#replica.updateRole(now)
    if (needsConfirmation) this.#replica.outgoing.confirmAfterSync(from)
    if (gap && now - this.#replica.peer(from).askedAt >= this.#parts.options.askMs) {
      this.#replica.peer(from).askedAt = now
      this.#replica.outgoing.sendTail(from, 'tell', 0)
    }
  }

  /**
   * Returns true if the batch must be handled change by change, because it is partly applied or may overlap an incoming
   * copy.
   */
  #mustSplit(batch: ChangeBatch): boolean {
    const has = this.#replica.applied.of(batch.actor)
    return (has >= batch.n && has < lastSequenceOf(batch)) || this.#replica.activeCopies.isReceivingRange
  }

  /** Returns true if the batch is next in its actor's sequence and its causal dependencies are applied. */
  #canApply({ actor, n, after }: ChangeBatch): boolean {
    return this.#replica.applied.of(actor) === n - 1 && this.#replica.applied.coversAll(after)
  }

  #onReplicaState(from: string, message: ReplicaStateMessage, now: number): void {
    const { number, viewId, vector, ready, active, durable } = message
    const isSameView = viewId === this.#parts.view().id
    const peer = this.#replica.peer(from)
    peer.durable = durable
    // A numbered message belongs to a takeover or a catch-up, which does not wait for the budget.
    const maySend = number > 0 || this.#parts.resendBudget.allows(from, now)
    if (!maySend && now >= peer.resendAt) peer.resendAt = now + this.#parts.options.resendMs
    peer.onReport(vector, now)
    if (!isSameView) this.#parts.host.exchangeViews(from)
    this.#recordPeerState(from, ready, active, now)
    if (message.kind === 'ask' && number > 0) this.#endTemporaryOwnership(from, now)
    this.#mergeFormerSets(message.lists, now)
    // If the sender knows all of the range's earlier replica sets, this member now knows them too. That holds only if
    // both have the same membership view, because another view may imply another set.
    if (message.knowsAllLists && isSameView) this.#replica.knowsAllLists = true
    if (message.kind === 'tell') this.#replica.activation.queryIfAwaited(from)
    if (message.kind === 'answer') {
      this.#parts.pollPacer.answered(from, this.#replica.range, now)
      this.#replica.round?.addResponse(from, number, { viewId, vector, ready, active, durable })
      this.#replica.rejoin.onResponse(from, message)
    }
    if (this.#replica.role === 'none') this.#replica.updateRole(now)
    // Send no changes to a member outside the replica set, because it would only have to delete them.
    const isListed = this.#replica.list.includes(from)
    if (isListed && ready && isSameView && message.knowsAllLists)
      this.#replica.activation.inheritedVector ??= vector
    if (isListed && maySend) this.#replica.outgoing.sendChanges(from, now, number === 0)
    if (message.kind === 'ask')
      this.#replica.afterSync.push(() => this.#replica.outgoing.answer(from, number))
    else if (message.kind === 'tell' && !this.#replica.applied.contains(vector))
      this.#replica.outgoing.requestVector(from, now)
  }

  #mergeFormerSets(others: FormerReplicaSets, now: number): void {
    const before = this.#replica.lists
    const lists = before.join(others, retiredSetsExpiry(this.#parts))
    if (lists === before) return
    this.#replica.lists = lists
    if (this.#replica.list.includes(this.#parts.self) || this.#replica.hasData) this.#replica.save()
    // Start a new round if an unretired former set has appeared, because earlier responses did not account for it.
    if (this.#replica.role === 'owner' && lists.open.some(list => !before.all.includes(list)))
      this.#replica.round = this.#replica.activation.newRound(now)
  }

  #onDigest(from: string, digest: Digest, now: number): void {
    this.#recordPeerState(from, digest.ready, digest.active, now)
    const peer = this.#replica.peer(from)
    const differedBefore = peer.differs
    peer.differs = !this.#replica.digestExchange.receive(from, digest)
    if (!peer.differs || this.#waitsForOwner(from, differedBefore, now)) return
    // The end of the copy starts an exchange with the members that offered it.
    if (this.#replica.activeCopies.awaitsSender) return
    // Different vectors are normal while changes are in flight. However, changes that only the peer has must be
    // requested, such as a run that ended on a former owner (trace 77).
    const { appendedAt, resendAt, reported: peerVector } = peer
    const hasMore = peerVector !== undefined && !this.#replica.applied.contains(peerVector)
    if ((now >= resendAt || hasMore) && now - appendedAt >= this.#parts.options.digestMs)
      this.#replica.outgoing.requestVector(from, now)
  }

  /**
   * Returns true if a difference with another non-owner should be ignored for now. It usually comes from the owner's
   * changes in flight, which an exchange would transfer twice.
   */
  #waitsForOwner(from: string, differedBefore: boolean, now: number): boolean {
    const { role, ready, lists } = this.#replica
    // Only a caught-up non-owner waits for the owner. It does not wait while former replicas may hold changes. The
    // owner announces no progress then, so replicas need each other's state to trim their send logs.
    if (role !== 'replica' || !ready || lists.open.length > 0) return false
    const owner = this.#replica.owner()
    if (owner === undefined || owner === from) return false
    return !differedBefore || now - this.#replica.peer(owner).appendedAt < this.#parts.options.digestMs
  }

  #recordPeerState(from: string, ready: boolean, active: boolean, now: number): void {
    const peer = this.#replica.peer(from)
    if (active) this.#replica.activation.sawOtherOwner()
    else this.#noteRelease(from)
    peer.active = active
    if (active && from === this.#replica.owner()) this.#replica.overdueCheck.reset()
    const yields =
      active &&
      this.#replica.isTemporaryOwner &&
      this.#replica.list.indexOf(from) < this.#replica.list.indexOf(this.#parts.self)
    if (yields) this.#replica.isTemporaryOwner = false
    if (ready) peer.isNew = false
    // The previous owner reports that it is ready until it learns of the takeover. This member must not step down for that.
    if (ready && !active && now < peer.sealedUntil) return
    peer.sealedUntil = Number.NEGATIVE_INFINITY
    if (peer.ready === ready && !yields) return
    peer.ready = ready
    this.#replica.updateRole(now)
  }

  /** Records the time at which a peer that was, or may have been, the owner denies ownership. */
  #noteRelease(from: string): void {
    const peer = this.#replica.peer(from)
    const mayHaveOwned = peer.active ?? this.#replica.role === 'activating'
    if (mayHaveOwned) peer.noteRelease(this.#parts.awakeMs())
  }

  /** Gives up temporary ownership when the range's regular owner starts to take it over. */
  #endTemporaryOwnership(from: string, now: number): void {
    if (!this.#replica.isTemporaryOwner || from !== this.#replica.ownerByView()) return
    this.#replica.isTemporaryOwner = false
    this.#replica.updateRole(now)
  }

  denyOwnership(from: string): void {
    const viewId = this.#parts.view().id
    this.#parts.host.transport.send(from, { type: 'disown', range: this.#replica.range, viewId })
  }

  onOwnershipDenied(from: string, viewId: string, now: number): void {
    const { self, host, options } = this.#parts
    const mine = this.#parts.view().id
    // Record the denial as a recent release only while this member is taking over. At other times, it usually arrives
    // long after the sender gave up the range.
    if (this.#replica.role === 'activating') this.#noteRelease(from)
    this.#replica.peer(from).active = false
    if (from !== this.#replica.owner() || this.#replica.role !== 'replica') return
    if (viewId !== mine) host.exchangeViews(from)
    if (!this.#replica.overdueCheck.recordDenial(mine, now, options.overdueMs)) return
    if (!this.#parts.view().isLive(self)) return
    this.#replica.isTemporaryOwner = true
    this.#replica.updateRole(now)
  }
}
