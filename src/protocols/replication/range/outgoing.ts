/** Sends and retransmits a range's changes, confirmations and `tail` state messages. */

import type { ReplicaStateMessage } from '../messages.ts'
import type { VersionVector } from '../version-vector.ts'
import type { PeerProgress } from './peer-progress.ts'
import type { QuorumRound } from './quorum-round.ts'
import type { Replica, ReplicaParts } from './replica.ts'

/** The longest interval between unanswered queries, as a multiple of `resendMs`. */
const QUERY_BACKOFF_MAX = 8

export class OutgoingMessages {
  readonly #replica: Replica
  readonly #parts: ReplicaParts

  /** The peers that sent changes in this turn, and the `afterSync` array that holds their confirmation callback. */
  #peersToConfirm = new Set<string>()
  #confirmations: Array<() => void> | undefined
  /**
   * Set from the release of the range until its final changes are synced. Responses are queued in `answers` meanwhile.
   */
  #pendingRelease: { readonly generation: number; readonly answers: Array<() => void> } | undefined

  constructor(replica: Replica) {
    this.#replica = replica
    this.#parts = replica.parts
  }

  /** Requests a member's version vector, at most once per `askMs`. */
  requestVector(from: string, now: number): void {
    const peer = this.#replica.peer(from)
    if (now - peer.askedAt < this.#parts.options.askMs) return
    peer.askedAt = now
    this.sendTail(from, 'ask', 0)
  }

  /** Sends the changes that a member lacks, or offers a range copy if the log cannot deliver them. */
  sendChanges(to: string, now: number, isResend = false): void {
    const { host, options } = this.#parts
    const peer = this.#replica.peer(to)
    if (peer.confirmed !== undefined && peer.sent.contains(this.#replica.applied)) return
    const batches = this.#replica.log.missingBatches(this.#replica.applied, peer.sent, options.appendBytesMax)
    peer.needsCopy = batches === undefined && peer.confirmed !== undefined
    if (peer.needsCopy) this.#offerCopy(to, now)
    if (batches === undefined || batches.length === 0) return
    if (isResend) {
      peer.lastResend = { at: now, bytes: batches.reduce((sum, { bytes }) => sum + bytes.length, 0) }
      this.#parts.resendBudget.spend(to, peer.lastResend.bytes, now)
    }
    peer.markSent(batches, now, options.resendMs)
    host.transport.send(to, { type: 'append', range: this.#replica.range, batches })
  }

  #offerCopy(to: string, now: number): void {
    const { host, options } = this.#parts
    const peer = this.#replica.peer(to)
    const isUrgent = this.#doWritesAwaitCopy
    if (now - (isUrgent ? peer.urgentCopyOfferedAt : peer.copyOfferedAt) < options.resendMs) return
    peer.copyOfferedAt = now
    if (isUrgent) peer.urgentCopyOfferedAt = now
    host.transport.send(to, {
      type: isUrgent ? 'urgent-copy-offer' : 'copy-offer',
      range: this.#replica.range,
    })
  }

  /** True if a write is waiting, and the replicas that need no copy are too few to acknowledge it. */
  get #doWritesAwaitCopy(): boolean {
    const { acks, others, list, quorum } = this.#replica
    if (acks.length === 0) return false
    const current = others.filter(store => !this.#replica.peer(store).needsCopy)
    return current.length + (list.includes(this.#parts.self) ? 1 : 0) < quorum
  }

  /**
   * Only an urgent offer is repeated on a timer. Other offers respond to the peer's reports, because the peer may have
   * copied the range from another member since its last report.
   */
  #resendTimeOf({ needsCopy, resendAt }: PeerProgress): number {
    return needsCopy && !this.#doWritesAwaitCopy ? Number.POSITIVE_INFINITY : resendAt
  }

  onConfirmation(from: string, vector: VersionVector, now: number): void {
    const { options, resendBudget } = this.#parts
    const peer = this.#replica.peer(from)
    const { lastResend } = peer
    if (lastResend !== undefined && now - lastResend.at < options.resendMs && !peer.has(vector))
      resendBudget.confirmedPromptly(from, lastResend.bytes, now)
    peer.lastResend = undefined
    peer.onConfirmation(vector, now, options.resendMs)
  }

  /** Confirms a peer's changes after the sync that covers them. */
  confirmAfterSync(to: string): void {
    const { afterSync } = this.#replica
    if (this.#confirmations !== afterSync) {
      const senders = new Set<string>()
      this.#confirmations = afterSync
      this.#peersToConfirm = senders
      afterSync.push(() => {
        for (const store of senders) this.#confirm(store)
      })
    }
    this.#peersToConfirm.add(to)
  }

  #confirm(to: string): void {
    const { range, synced: vector } = this.#replica
    this.#parts.host.transport.send(to, { type: 'have', range, durable: this.#parts.durable, vector })
  }

  sendTail(to: string, kind: ReplicaStateMessage['kind'], number: number): void {
    const { range, synced: vector, lists, list, activation } = this.#replica
    const viewId = this.#parts.view().id
    if (kind === 'ask') this.#parts.pollPacer.queried(to, range, this.#parts.host.clock.monotonic())
    const [ready, active] = [this.#replica.isReady, this.#replica.isOpen]
    // From a ready replica, the flag also tells the receiver that the vector includes a confirmed owner's data.
    const lacksCopy = ready && list.includes(this.#parts.self) && !activation.hasInheritedCopy
    const knowsAllLists = this.#replica.knowsAllLists && !lacksCopy
    this.#parts.host.transport.send(to, {
      type: 'tail',
      range,
      kind,
      number,
      viewId,
      vector,
      lists,
      knowsAllLists,
      ready,
      active,
      durable: this.#parts.durable,
    })
  }

  /** Delays responses until the final changes that this member wrote as the owner are synced. */
  ownershipReleased(): void {
    const { generation, afterSync } = this.#replica
    const releasing = { generation, answers: [] as Array<() => void> }
    this.#pendingRelease = releasing
    afterSync.push(() => {
      if (this.#pendingRelease === releasing) this.#pendingRelease = undefined
      for (const answer of releasing.answers) answer()
    })
    this.#parts.touch(this.#replica)
  }

  /**
   * Responds to a query with this replica's version vector and state. If this member has just given up ownership, the
   * response waits until its final changes are synced, because the next owner relies on the vector being complete
   * (trace 67).
   */
  answer(to: string, number: number): void {
    if (this.#pendingRelease?.generation === this.#replica.generation)
      this.#pendingRelease.answers.push(() => this.answer(to, number))
    else this.sendTail(to, 'answer', number)
  }

  /** Passes the queries that are due to the pacer. */
  pollQueries(now: number): void {
    const { round, role, unsure } = this.#replica
    if (round === undefined) return
    round.queriedAt = now
    for (const store of this.#membersAwaited(round)) {
      if (this.#isBackingOff(round, store, now)) continue
      // An unconfirmed owner is serving data that may be outdated, so it must catch up as soon as it can.
      if (role === 'owner' && unsure) this.#query(round, store, now)
      else {
        round.deferred.add(store)
        this.#parts.pollPacer.request(store, this.#replica, this.#isAwaited)
      }
    }
  }

  /** True if calls or runs are waiting for this replica's queries. */
  get #isAwaited(): boolean {
    const { role, acks, activeCopies, activation } = this.#replica
    const lacksOwner = role === 'activating' || activation.wasLeftByOwner
    return (lacksOwner && !activeCopies.awaitsSender) || acks.length > 0
  }

  /** Sends the query that has waited for the pacer, if it is still needed. Returns true if a query was sent. */
  sendPacedQuery(store: string, now: number): boolean {
    const { round, others } = this.#replica
    if (round?.deferred.delete(store) === true && this.#membersAwaited(round).includes(store)) {
      round.queriedAt = now
      this.#query(round, store, now)
      return true
    }
    const isUnknown = others.includes(store) && this.#replica.peer(store).confirmed === undefined
    if (!this.#shouldPushChanges() || !isUnknown) return false
    this.requestVector(store, now)
    return true
  }

  /** Sends the first queries of an activation, which are never paced. */
  sendQueries(now: number): void {
    const { round } = this.#replica
    if (round === undefined) return
    round.queriedAt = now
    for (const store of this.#membersAwaited(round))
      if (!this.#isBackingOff(round, store, now)) this.#query(round, store, now)
  }

  #isBackingOff(round: QuorumRound, store: string, now: number): boolean {
    const { host, options } = this.#parts
    return round.isBackingOff(
      store,
      host.transport.connectionTo(store),
      now,
      QUERY_BACKOFF_MAX * options.resendMs,
    )
  }

  #query(round: QuorumRound, store: string, now: number): void {
    round.queried(store, this.#parts.host.transport.connectionTo(store), now)
    this.sendTail(store, 'ask', round.number)
  }

  #membersAwaited(round: QuorumRound): string[] {
    const { self, host } = this.#parts
    const view = this.#parts.view()
    const isActivating = this.#replica.role === 'activating'
    // An owner must also query former replica sets. Other roles need responses only from the current set.
    const isOwner = isActivating || this.#replica.role === 'owner'
    const stores = isOwner ? this.#replica.activation.membersToQuery(round) : this.#replicasToQuery(round)
    // An owner skips members that have already responded. Other roles keep querying them, because a member may have
    // become the owner since its last response.
    return [...stores].filter(store => {
      // In an unreplicated mesh, only a draining member becomes `gone`. No other member knows the state of its ranges.
      const isDraining =
        view.isKeptOnce === true && view.goneSince(store) !== undefined && host.transport.isConnected(store)
      if (store === self || !(view.isLive(store) || isDraining)) return false
      if (this.#replica.role === 'owner') return !round.isResponseApplied(store, self, this.#replica.applied)
      return !isActivating || !this.#replica.activation.hasReleased(round, store)
    })
  }

  /** While some replicas lack its changes, a member outside the replica set does not query the others again. */
  #replicasToQuery(round: QuorumRound): readonly string[] {
    const { role, list, applied } = this.#replica
    if (role !== 'outside') return list
    const lacking = list.filter(store => !round.hasConfirmed(store, applied))
    return lacking.length > 0 ? lacking : list
  }

  #shouldPushChanges(): boolean {
    return this.#replica.role === 'owner' || this.#replica.role === 'outside'
  }

  /** Time of the next retransmission, or Infinity if none is needed. */
  get nextAt(): number {
    let next = Number.POSITIVE_INFINITY
    if (!this.#shouldPushChanges()) return next
    const { others, applied } = this.#replica
    for (const store of others) {
      const peer = this.#replica.peer(store)
      if (peer.resendAt < next && !peer.has(applied)) next = Math.min(next, this.#resendTimeOf(peer))
    }
    return next
  }

  tickPeers(now: number): void {
    if (!this.#shouldPushChanges()) return
    const { options } = this.#parts
    for (const store of this.#replica.others) {
      const peer = this.#replica.peer(store)
      if (now < this.#resendTimeOf(peer) || peer.has(this.#replica.applied)) continue
      peer.resendAt = now + peer.confirmTimeoutMs(options.resendMs)
      if (peer.confirmed === undefined) {
        if (this.#replica.acks.length > 0) this.requestVector(store, now)
        else this.#parts.pollPacer.request(store, this.#replica)
      } else if (this.#parts.resendBudget.allows(store, now)) {
        peer.resetSent()
        this.sendChanges(store, now, true)
      }
    }
  }

  /** Asks the owner about an overdue occurrence, if there is one. */
  askAboutOverdue(): void {
    const { self, host, options } = this.#parts
    const id = host.runs.overdue(this.#replica.range, options.overdueMs)
    const owner = id === undefined ? undefined : this.#replica.owner()
    if (id === undefined || owner === undefined || owner === self) return
    const viewId = this.#parts.view().id
    host.transport.send(owner, { type: 'overdue', range: this.#replica.range, id, viewId })
  }
}
