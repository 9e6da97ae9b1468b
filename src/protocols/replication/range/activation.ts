/**
 * Activation (docs/internals/replication.md, rule 4): a store that becomes owner of a range, by a view, after a restart or as a stand-in, first exchanges
 * tails with enough stores of the range's list and of each former list that is not retired, so that every acknowledged change is
 * applied here; this may take a copy. Until then it starts no run. Without enough answers it becomes owner after a while, unsure,
 * and reports that. It goes on asking, and retires former lists all of whose stores have answered.
 *
 * Enough answers tell what was acknowledged, not what runs, or has just ended, at an earlier owner. So activation also waits
 * until every live store of these lists has said, under the same view, that it does not own the range, and until what it had is
 * applied here. The longest wait is for a store that may still own the range; stores without a connection can't be asked.
 */

import { invariant } from '../../../errors.ts'
import { isExchanged, isSure, QuorumRound } from './quorum-round.ts'
import type { Replica } from './replica.ts'

export class Activation {
  readonly #replica: Replica
  /** When activation began, in awake time. */
  #since = 0
  #hasSeenOtherOwner = false
  /** The process has just woken from a long sleep: another store may own the range now, even one that can't be reached yet. */
  #hasJustWoken = false

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /**
   * The interval between questions without an answer: short at first, as the range has no owner meanwhile; shorter still if a
   * store has answered under another view, which it is about to leave.
   */
  get askEveryMs(): number {
    const { role, parts, round, ready } = this.#replica
    const { askMs, resendMs, unsureAfterMs, digestIdleMs } = parts.options
    // A ready replica that only lacks the lists can wait: a store that learns them sends them.
    if (role === 'replica' && ready) return hasOtherView(round) ? resendMs : digestIdleMs
    if (role !== 'activating' || parts.awakeMs() - this.#since >= unsureAfterMs) return resendMs
    return hasOtherView(round) ? askMs / 4 : askMs
  }

  /** When unanswered stores are asked again; Infinity: none is asked. */
  get nextAt(): number {
    const { round } = this.#replica
    return round === undefined ? Number.POSITIVE_INFINITY : round.askedAt + this.askEveryMs
  }

  begin(now: number): void {
    const { awakeMs, wokeAt, options } = this.#replica.parts
    this.#replica.role = 'activating'
    this.#since = awakeMs()
    this.#hasJustWoken = now - wokeAt() < options.unsureWhenActsMs
    this.restartRound(now)
  }

  /** Answers to earlier questions no longer count. */
  restartRound(now: number): void {
    this.#replica.round = this.newRound(now)
    this.#replica.outgoing.ask(now)
  }

  newRound(now: number): QuorumRound {
    const { parts } = this.#replica
    return new QuorumRound(parts.nextNumber(), parts.view().id, now)
  }

  /** True if everything acknowledged under the list or a former one is applied here. */
  isSure(round: QuorumRound): boolean {
    const { list, quorum, lists, parts, applied } = this.#replica
    const all = [{ members: list, quorum }, ...lists.open]
    const isGone = (store: string): boolean => this.#isGone(store)
    return this.#hasAllLists(round) && isSure(round, all, parts.self, applied, isGone)
  }

  /**
   * True if this store knows every list that the range has had, or if the stores without an answer are too few to have
   * acknowledged anything under an unknown list.
   */
  #hasAllLists(round: QuorumRound): boolean {
    const { knowsAllLists, isOnlyReplica, parts, applied } = this.#replica
    const view = parts.view()
    // Nobody else owns a range that is kept once before this store has said, and synced, that it has released it.
    if (knowsAllLists || (view.isKeptOnce === true && isOnlyReplica)) return true
    let unheard = 0
    for (const store of view.roster()) {
      const isHeard = store === parts.self || round.answers.get(store)?.viewId === round.viewId
      if (!(isHeard && round.isAnswerApplied(store, parts.self, applied)) && !this.#isGone(store)) unheard++
    }
    return unheard < view.quorum
  }

  /** Sends the lists to the other stores, which may lack them. */
  #learnedAllLists(): void {
    const replica = this.#replica
    if (replica.knowsAllLists) return
    replica.knowsAllLists = true
    this.#sendLists()
  }

  #sendLists(): void {
    const { others, outgoing } = this.#replica
    for (const store of others) outgoing.sendTail(store, 'tell', 0)
  }

  /** Makes this store the owner once its answers, or its wait, allow that. */
  check(now: number): void {
    const replica = this.#replica
    const { self, host, options, startedAt } = replica.parts
    const { round, range } = replica
    invariant(round !== undefined, 'who activates has asked')
    const sure = this.isSure(round)
    // The store that has the range comes back, and nobody else knows anything of it.
    if (!sure && replica.parts.view().isKeptOnce === true) return
    const waitMs = this.#waitMs(round, sure)
    const startMs = this.#hasSeenOtherOwner ? 0 : options.unsureAfterStartMs
    const deadline = Math.max(this.#since + waitMs, startedAt + startMs)
    if ((waitMs > 0 || !sure) && replica.parts.awakeMs() < deadline) return
    // The rest of a copy may say that a task of its first chunks has ended.
    if (!replica.ready && replica.activeCopies.isComing) return
    if (!replica.remoteChanges.hasAllRecords() || !host.mayBegin()) return
    invariant(replica.list.includes(self), 'who acts for a range is in its list')
    replica.role = 'owner'
    replica.unsure = !sure
    if (!replica.ready) replica.becomeReady(now)
    host.acquire(range, replica.unsure)
    replica.digestExchange.sendDigests()
    if (sure) this.#learnedAllLists()
    this.checkExchanged(now)
  }

  /** As owner: becomes sure, and retires former lists, once enough stores have answered. */
  checkExchanged(now: number): void {
    const replica = this.#replica
    const { round, parts, range } = replica
    if (round === undefined) return
    if (replica.unsure && this.isSure(round)) {
      replica.unsure = false
      if (!replica.handover.isSealed) parts.host.acquire(range, false)
      this.#learnedAllLists()
    }
    if (!replica.unsure) this.#retire(round)
    if (!replica.unsure && replica.lists.open.length === 0) replica.round = undefined
    else if (round.viewId !== parts.view().id) replica.round = this.newRound(now)
  }

  /** True if the store does not own the range under this view, and all that it had when it said so is applied here. */
  hasReleased(round: QuorumRound, store: string): boolean {
    const { parts, applied } = this.#replica
    const answer = round.answers.get(store)
    if (answer === undefined || answer.active || answer.viewId !== round.viewId) return false
    // It may have become owner since.
    if (this.#replica.peers.get(store)?.active === true) return false
    return round.isAnswerApplied(store, parts.self, applied)
  }

  /** Another store has said that it owns the range. */
  sawOtherOwner(): void {
    this.#hasSeenOtherOwner = true
  }

  /** Asks a store that has reported its state, if activation still waits for it. */
  askUnlessReleased(store: string): void {
    const { role, round, outgoing } = this.#replica
    if (role === 'activating' && round !== undefined && !this.hasReleased(round, store))
      outgoing.sendTail(store, 'ask', round.number)
  }

  /**
   * The stores to ask: the list and former lists. All live stores if this store has nothing yet and no ready store has answered,
   * since the whole list may be as new, and not know which store kept the range; or if former lists may be unknown.
   */
  storesToAsk(round: QuorumRound): Set<string> {
    const { list, lists, ready, parts, applied } = this.#replica
    const stores = new Set([...list, ...lists.open.flatMap(({ members }) => members)])
    const knowsAny = [...round.answers].some(
      ([store, answer]) => answer.ready && round.isAnswerApplied(store, parts.self, applied),
    )
    if ((!ready && !knowsAny) || !this.#hasAllLists(round))
      for (const store of parts.view().live()) stores.add(store)
    return stores
  }

  /** How long to wait, at most, for live stores without a sufficient answer; 0: there are none. */
  #waitMs(round: QuorumRound, sure: boolean): number {
    const { parts } = this.#replica
    const view = parts.view()
    const live = [...this.storesToAsk(round)].filter(store => store !== parts.self && view.isLive(store))
    // With no live store to ask, waiting helps only if the view may be old.
    let waitMs = sure || (live.length === 0 && !this.#hasJustWoken) ? 0 : parts.options.unsureAfterMs
    for (const store of live)
      if (!this.hasReleased(round, store)) waitMs = Math.max(waitMs, this.#waitMsFor(round, store, sure))
    return waitMs
  }

  /**
   * A store that has joined no copy yet knows only what others send it. A process that slept does not know what it missed: it
   * goes on once enough stores have answered, or the view shows no other live store.
   */
  #waitMsFor(round: QuorumRound, store: string, sure: boolean): number {
    const { ready, parts, peers, applied } = this.#replica
    const { unsureAfterMs, unsureWhenActsMs, unsureWhenNewMs } = parts.options
    const isConnected = parts.host.transport.isConnected(store)
    const isHeard = round.isAnswerApplied(store, parts.self, applied)
    if (!ready && isConnected && !isHeard) return unsureWhenNewMs
    if (this.#hasJustWoken && !isHeard) return sure ? unsureWhenActsMs : unsureWhenNewMs
    const peer = peers.get(store)
    const mayAct = peer?.active !== false || parts.awakeMs() - peer.releasedAt < unsureWhenActsMs
    return (isConnected && mayAct) || !ready ? unsureWhenActsMs : unsureAfterMs
  }

  /** The store has left the mesh, or is gone for so long that activation ignores it. */
  #isGone(store: string): boolean {
    const { host, options, view } = this.#replica.parts
    const since = view().goneSince(store)
    return since !== undefined && host.clock.now() - since >= options.goneRetireMs
  }

  #retire(round: QuorumRound): void {
    const replica = this.#replica
    const { self, host, options } = replica.parts
    const isGone = (store: string): boolean => this.#isGone(store)
    // Not by what is applied: the tail that tells of it has to name all that these stores had, and it names what is synced (trace 78).
    const retired = replica.lists.retire(list => isExchanged(round, list, self, replica.synced, isGone))
    // Retired lists are forgotten in a later step: a store that has not heard of the retirement would bring them back.
    const isNews = retired !== replica.lists
    const lists = isNews ? retired : retired.forget(host.clock.now() - 2 * options.goneRetireMs)
    if (lists === replica.lists) return
    replica.lists = lists
    replica.save()
    if (!isNews) return
    // Other stores wait for the members of an open list before they drop ended records.
    this.#sendLists()
  }
}

/** A store has answered under another view than it was asked under. */
function hasOtherView(round: QuorumRound | undefined): boolean {
  return round !== undefined && [...round.answers.values()].some(({ viewId }) => viewId !== round.viewId)
}
