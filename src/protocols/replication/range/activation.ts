/**
 * Activation is the process of becoming a range's owner after a view change, after a restart, or as a temporary owner
 * (docs/internals/replication.md, rule 4). The member exchanges `tail` messages with enough members of the current and
 * unretired former replica sets to obtain every acknowledged change. This may require a copy, and no run starts
 * meanwhile.
 *
 * If too few members respond in time, the member takes over as an unconfirmed ("unsure") owner and reports this. It
 * keeps querying, and retires each former set once all of its members have responded.
 *
 * A quorum reveals acknowledged changes, but not runs that a previous owner has just started or finished. Activation
 * therefore also waits until every live member of those sets has denied ownership under the same view, and its changes
 * are applied. It waits longer for a connected member that may still be the owner.
 */

import { InvariantError } from '../../../errors.ts'
import { copyPollMs } from '../options.ts'
import type { VersionVector } from '../version-vector.ts'
import { canRetireSet, hasAllAcknowledged, QuorumRound } from './quorum-round.ts'
import type { Replica, ReplicaParts } from './replica.ts'

export class Activation {
  readonly #replica: Replica
  /** When this member began to take over the range, on a monotonic clock that excludes process pauses. */
  #startedAt = 0
  #hasSeenOtherOwner = false
  /** True just after a long suspension. Another member may own the range now, even one that is not reachable yet. */
  #hasJustResumed = false
  /**
   * A state of the range that a confirmed owner had, or that reached this member from such an owner through other
   * replicas. Undefined if this member has learned none since it entered the replica set, or has not stored it.
   */
  inheritedVector: VersionVector | undefined

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /**
   * Retry interval for unanswered queries. It is short at first, because the range has no owner. It is even shorter if
   * a member responded under a different view, because views converge quickly.
   */
  get queryIntervalMs(): number {
    const { role, parts, round, ready } = this.#replica
    const { askMs, resendMs, unsureAfterMs, digestIdleMs } = parts.options
    // Hundreds of ranges can wait for their copies, and frequent queries would slow down the active copies.
    const { incoming, awaitsSender } = this.#replica.activeCopies
    if (incoming?.isWaiting === true && awaitsSender) return digestIdleMs
    if (role === 'outside' && round !== undefined) return this.#deletionQueryIntervalMs(round)
    // A caught-up replica queries only to learn which members stored the range earlier. It can poll slowly, because the
    // member that finds out also sends that information unasked.
    if (role === 'replica' && ready) return hasOtherView(round) ? resendMs : digestIdleMs
    if (role !== 'activating' || parts.awakeMs() - this.#startedAt >= unsureAfterMs) return resendMs
    return hasOtherView(round) ? askMs / 4 : askMs
  }

  /** A replica reports the end of its copy unasked. Other waits before a deletion are polled with backoff. */
  #deletionQueryIntervalMs(round: QuorumRound): number {
    const { list, applied, peers, parts } = this.#replica
    const pollMs = copyPollMs(parts.options)
    const lacking = list.filter(store => !round.hasConfirmed(store, applied))
    const isCopying = (store: string): boolean =>
      round.responses.get(store)?.viewId === round.viewId && peers.get(store)?.needsCopy === true
    if (lacking.length > 0 && lacking.every(isCopying)) return pollMs
    return Math.max(parts.options.resendMs, Math.min((round.queriedAt - round.startedAt) / 2, pollMs))
  }

  /** Time of the next query retry, or Infinity if no round is in progress. */
  get nextAt(): number {
    const { round } = this.#replica
    return round === undefined ? Number.POSITIVE_INFINITY : round.queriedAt + this.queryIntervalMs
  }

  /** Unlike `ready`, this stays false if the range was taken over without any of its data. */
  get hasInheritedCopy(): boolean {
    return this.inheritedVector !== undefined && this.#replica.applied.contains(this.inheritedVector)
  }

  begin(now: number): void {
    const { awakeMs, resumedAt, options } = this.#replica.parts
    this.#replica.role = 'activating'
    this.#startedAt = awakeMs()
    this.#hasJustResumed = now - resumedAt() < options.unsureWhenActsMs
    this.restartRound(now)
  }

  /** Starts a new round of queries, which invalidates all earlier responses. */
  restartRound(now: number): void {
    this.#replica.round = this.newRound(now)
    this.#replica.outgoing.sendQueries(now)
  }

  newRound(now: number): QuorumRound {
    const { parts } = this.#replica
    return new QuorumRound(parts.nextNumber(), parts.view().id, now)
  }

  /** Returns true if every change acknowledged by the current or a former replica set is applied here. */
  isConfirmed(round: QuorumRound): boolean {
    const { list, quorum, lists, parts, applied } = this.#replica
    const all = [{ members: list, quorum }, ...lists.open]
    const isGone = (store: string): boolean => this.isGone(store)
    return this.#knowsEnoughReplicaSets(round) && hasAllAcknowledged(round, all, parts.self, applied, isGone)
  }

  /**
   * Returns true if this member knows all of the range's replica sets, or if the members that have not responded are
   * too few to form a write quorum.
   */
  #knowsEnoughReplicaSets(round: QuorumRound): boolean {
    const { knowsAllLists, isOnlyReplica, parts, applied } = this.#replica
    const view = parts.view()
    // No responses are needed if all earlier replica sets are known. The sole replica of an unreplicated range always
    // knows them, because the range moves only after that replica has synced its release.
    if (knowsAllLists || (view.isKeptOnce === true && isOnlyReplica)) return true
    let missingResponses = 0
    for (const store of view.roster()) {
      const hasResponded = store === parts.self || round.responses.get(store)?.viewId === round.viewId
      if (!(hasResponded && round.isResponseApplied(store, parts.self, applied)) && !this.isGone(store))
        missingResponses++
    }
    return missingResponses < view.quorum
  }

  /** Records that the former replica sets are fully known, and sends them to the other replicas. */
  #onAllSetsKnown(): void {
    const replica = this.#replica
    this.inheritedVector = replica.applied
    if (replica.knowsAllLists) return
    replica.knowsAllLists = true
    this.#sendFormerSets()
  }

  #sendFormerSets(): void {
    const { others, outgoing } = this.#replica
    for (const store of others) outgoing.sendTail(store, 'tell', 0)
  }

  /** Takes ownership once enough members have responded or the wait has expired. */
  check(now: number): void {
    const replica = this.#replica
    const { self, host, options, startedAt } = replica.parts
    const { round, range } = replica
    if (round === undefined)
      throw new InvariantError(
        `this member is taking over range ${range} without having queried the other replicas`,
      )
    const isCaughtUp = this.isConfirmed(round)
    // Never take over an unreplicated range unconfirmed. Only one store has its data, and that store will return.
    if (!isCaughtUp && replica.parts.view().isKeptOnce === true) return
    const waitMs = this.#takeoverWaitMs(round, isCaughtUp)
    const startMs = this.#hasSeenOtherOwner ? 0 : options.unsureAfterStartMs
    const deadline = Math.max(this.#startedAt + waitMs, startedAt + startMs)
    if ((waitMs > 0 || !isCaughtUp) && replica.parts.awakeMs() < deadline) return
    // Wait for the copy to complete. Its remainder may show that a task from an earlier chunk has finished.
    if (!replica.ready && replica.activeCopies.isReceivingRange) return
    if (!replica.remoteChanges.hasAllRecords() || !host.mayBegin()) return
    if (!replica.list.includes(self))
      throw new InvariantError(
        `member ${self} is taking over range ${range}, but the replicas are ${replica.list.join(', ')}`,
      )
    replica.role = 'owner'
    replica.unsure = !isCaughtUp || this.#recordMissingCopy(round)
    if (!replica.ready) replica.becomeReady(now)
    host.acquire(range, replica.unsure)
    replica.digestExchange.sendDigests()
    if (!replica.unsure) this.#onAllSetsKnown()
    this.confirmAndRetire(now)
  }

  /**
   * Replicas without a copy can form a quorum, such as the new member of a pair. The replicas that have not responded are
   * then recorded as a former set, which keeps the owner unconfirmed after a restart too. Returns true in that case.
   */
  #recordMissingCopy(round: QuorumRound): boolean {
    const replica = this.#replica
    const { list, lists, parts, applied } = replica
    if (this.#hasCopy(round)) return false
    const silent = [...new Set([...list, ...lists.open.flatMap(({ members }) => members)])].filter(
      store => !round.isResponseApplied(store, parts.self, applied) && !this.isGone(store),
    )
    if (silent.length > 0) replica.lists = lists.add(silent, silent.length, parts.host.clock.now())
    return silent.length > 0
  }

  /** Returns true if this member is ready, or has all changes of a ready respondent. */
  #hasCopy(round: QuorumRound): boolean {
    const { ready, parts, applied } = this.#replica
    return (
      ready ||
      [...round.responses].some(
        ([store, answer]) => answer.ready && round.isResponseApplied(store, parts.self, applied),
      )
    )
  }

  /** Confirms this owner and retires former replica sets once enough members have responded. */
  confirmAndRetire(now: number): void {
    const replica = this.#replica
    const { round, parts, range } = replica
    if (round === undefined) return
    if (replica.unsure && this.isConfirmed(round)) {
      replica.unsure = false
      if (!replica.handover.isSealed) parts.host.acquire(range, false)
      this.#onAllSetsKnown()
    }
    if (!replica.unsure) this.#retireFormerSets(round)
    if (!replica.unsure && replica.lists.open.length === 0) replica.round = undefined
    else if (round.viewId !== parts.view().id) replica.round = this.newRound(now)
  }

  /**
   * Returns true if the member has denied ownership under this view, and all changes that it reported then are applied
   * here.
   */
  hasReleased(round: QuorumRound, store: string): boolean {
    const { parts, applied } = this.#replica
    const answer = round.responses.get(store)
    if (answer === undefined || answer.active || answer.viewId !== round.viewId) return false
    // The member may have become the owner since it responded.
    if (this.#replica.peers.get(store)?.active === true) return false
    return round.isResponseApplied(store, parts.self, applied)
  }

  /**
   * Returns true if this new replica has caught up with an owner and could take over without delay (rule 6). Its
   * readiness can make the owner step down, so it first waits for its connections to the live members.
   */
  mayBecomeReady(now: number): boolean {
    const { round, applied, parts } = this.#replica
    const { self, host, options } = parts
    if (round === undefined) return false
    const hasCaughtUp = [...round.responses].some(
      ([store, { active }]) => active && round.isResponseApplied(store, self, applied),
    )
    if (!hasCaughtUp) return false
    if (now - round.startedAt >= options.unsureAfterStartMs) return true
    return [...parts.view().live()].every(store => store === self || host.transport.isConnected(store))
  }

  /** True if this new replica knows no ready replica, although a member outside the replica set has the data. */
  get wasLeftByOwner(): boolean {
    const { ready, list, peers } = this.#replica
    if (ready || list.some(store => peers.get(store)?.reported !== undefined && peers.get(store)?.ready))
      return false
    return [...peers].some(([store, peer]) => !list.includes(store) && peer.active === false && peer.ready)
  }

  /** Records that another member has claimed ownership of the range. */
  sawOtherOwner(): void {
    this.#hasSeenOtherOwner = true
  }

  /** Queries a member that has just sent its state, if the activation or the deletion is still waiting for it. */
  queryIfAwaited(store: string): void {
    const { role, round, outgoing, applied, list } = this.#replica
    if (round === undefined) return
    const isAwaited =
      role === 'activating'
        ? !this.hasReleased(round, store)
        : role === 'outside' && list.includes(store) && !round.hasConfirmed(store, applied)
    if (isAwaited) outgoing.sendTail(store, 'ask', round.number)
  }

  /**
   * Returns the members to query, normally those of the current and former replica sets. All live members are added if
   * a former set may be unknown. They are also added if neither this member nor any respondent is ready, because an
   * entirely new replica set may not know where the data is.
   */
  membersToQuery(round: QuorumRound): Set<string> {
    const { list, lists, parts } = this.#replica
    const stores = new Set([...list, ...lists.open.flatMap(({ members }) => members)])
    if (!this.#hasCopy(round) || !this.#knowsEnoughReplicaSets(round))
      for (const store of parts.view().live()) stores.add(store)
    return stores
  }

  /** Returns the maximum wait for live members that have not released the range, or 0 if no wait is needed. */
  #takeoverWaitMs(round: QuorumRound, isCaughtUp: boolean): number {
    const { parts } = this.#replica
    const view = parts.view()
    const live = [...this.membersToQuery(round)].filter(store => store !== parts.self && view.isLive(store))
    // With no live member to query, waiting helps only if the view may be stale after a suspension.
    let waitMs = isCaughtUp || (live.length === 0 && !this.#hasJustResumed) ? 0 : parts.options.unsureAfterMs
    for (const store of live)
      if (!this.hasReleased(round, store))
        waitMs = Math.max(waitMs, this.#waitMsFor(round, store, isCaughtUp))
    return waitMs
  }

  /**
   * Returns the maximum wait for one member (see the table in rule 4). The wait is longest if this member has no copy
   * yet or was just suspended, because it then depends entirely on its peers.
   */
  #waitMsFor(round: QuorumRound, store: string, isCaughtUp: boolean): number {
    const { ready, parts, peers, applied } = this.#replica
    const { unsureAfterMs, unsureWhenActsMs, unsureWhenNewMs } = parts.options
    const isConnected = parts.host.transport.isConnected(store)
    const hasResponded = round.isResponseApplied(store, parts.self, applied)
    if (!ready && isConnected && !hasResponded) return unsureWhenNewMs
    if (this.#hasJustResumed && !hasResponded) return isCaughtUp ? unsureWhenActsMs : unsureWhenNewMs
    const peer = peers.get(store)
    // A new replica waits for its connections before it replaces an owner (rule 6).
    if (isCaughtUp && ready && this.#hasSeenOtherOwner && peer?.isNew === true && !isConnected) return 0
    const mayBeOwner = peer?.active !== false || parts.awakeMs() - peer.releasedAt < unsureWhenActsMs
    return (isConnected && mayBeOwner) || !ready ? unsureWhenActsMs : unsureAfterMs
  }

  /** Returns true if the member was removed, or has been `gone` long enough to be ignored. */
  isGone(store: string): boolean {
    const { host, options, view } = this.#replica.parts
    const since = view().goneSince(store)
    return since !== undefined && host.clock.now() - since >= options.goneRetireMs
  }

  #retireFormerSets(round: QuorumRound): void {
    const replica = this.#replica
    const { self } = replica.parts
    const isGone = (store: string): boolean => this.isGone(store)
    // Retire a former replica set only once its changes are synced here, not merely applied. The message that announces
    // the retirement carries the synced version vector, which must cover them (trace 78).
    const retired = replica.lists.retire(list => canRetireSet(round, list, self, replica.synced, isGone))
    const hasRetiredAny = retired !== replica.lists
    const lists = hasRetiredAny ? retired : retired.forget(retiredSetsExpiry(replica.parts))
    if (lists === replica.lists) return
    replica.lists = lists
    replica.save()
    if (!hasRetiredAny) return
    // Notify the other replicas of the retirement. They retain finished records for as long as they believe that a
    // former replica may hold more changes.
    this.#sendFormerSets()
  }
}

/**
 * A retired replica set is forgotten if it was replaced before the returned time. It is retained until then, because a
 * member that missed the retirement would reintroduce it.
 */
export function retiredSetsExpiry({ host, options }: ReplicaParts): number {
  return host.clock.now() - 2 * options.goneRetireMs
}

/** Returns true if any member responded under a different view than the round's. */
function hasOtherView(round: QuorumRound | undefined): boolean {
  return round !== undefined && [...round.responses.values()].some(({ viewId }) => viewId !== round.viewId)
}
