/**
 * One round of state queries to other members, with each response's view and version vector. Every round has a new
 * number, so responses to earlier rounds are ignored. A member runs a round to become the owner, to become ready or to
 * delete a range. A range has at most one round at a time.
 */

import type { FormerReplicaSet } from '../former-replica-sets.ts'
import type { ReplicationView } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'

interface ReplicaStateResponse {
  readonly viewId: string
  /** The version vector that the member had synced when it responded. */
  readonly vector: VersionVector
  readonly ready: boolean
  /** True if the member owned the range when it responded. */
  readonly active: boolean
  readonly durable: boolean
}

/** A replica set to query, with its write quorum. */
interface QueriedReplicaSet {
  readonly members: readonly string[]
  readonly quorum: number
}

/** The queries that a member has not answered on one connection. Times are in monotonic ms. */
interface UnansweredQueries {
  readonly connection: number
  readonly firstAt: number
  lastAt: number
}

export class QuorumRound {
  readonly number: number
  readonly viewId: string
  readonly startedAt: number
  queriedAt = Number.NEGATIVE_INFINITY
  readonly responses = new Map<string, ReplicaStateResponse>()
  /** The members whose query is due, but waits for the pacer (poll-pacer.ts). */
  readonly deferred = new Set<string>()
  readonly #unanswered = new Map<string, UnansweredQueries>()

  constructor(number: number, viewId: string, startedAt: number) {
    this.number = number
    this.viewId = viewId
    this.startedAt = startedAt
  }

  addResponse(store: string, number: number, response: ReplicaStateResponse): boolean {
    if (number !== this.number) return false
    this.responses.set(store, response)
    this.#unanswered.delete(store)
    return true
  }

  /**
   * Returns true if the member should not be queried yet. On an unbroken connection, an unanswered query is probably
   * still queued at a busy member. Its repeats therefore back off exponentially, up to `backoffMsMax`.
   */
  isBackingOff(store: string, connection: number | undefined, now: number, backoffMsMax: number): boolean {
    const earlier = this.#unanswered.get(store)
    if (earlier === undefined || earlier.connection !== connection) return false
    return now - earlier.lastAt < Math.min(earlier.lastAt - earlier.firstAt, backoffMsMax)
  }

  queried(store: string, connection: number | undefined, now: number): void {
    if (connection === undefined) return
    const earlier = this.#unanswered.get(store)
    if (earlier?.connection === connection) earlier.lastAt = now
    else this.#unanswered.set(store, { connection, firstAt: now, lastAt: now })
  }

  /** Returns true if the member has responded and all changes that it reported are applied here. */
  isResponseApplied(store: string, self: string, applied: VersionVector): boolean {
    if (store === self) return true
    const response = this.responses.get(store)
    return response !== undefined && applied.contains(response.vector)
  }

  /** Returns true if the member has responded under this round's view, and had all changes in `vector`. */
  hasConfirmed(store: string, vector: VersionVector): boolean {
    const response = this.responses.get(store)
    return response?.viewId === this.viewId && response.vector.contains(vector)
  }
}

/**
 * Returns how many members must respond so that at least one of them has each acknowledged change
 * (docs/internals/replication.md, rule 4). For example, three replicas with a write quorum of two need two responses.
 * The minimum is one.
 */
export function responsesNeeded({ members, quorum }: QueriedReplicaSet): number {
  return Math.max(1, members.length - quorum + 1)
}

/**
 * Returns true if every change acknowledged by these replica sets is applied here. If too many members of a set are
 * gone, the changes of all remaining members suffice.
 */
export function hasAllAcknowledged(
  round: QuorumRound,
  lists: readonly QueriedReplicaSet[],
  self: string,
  applied: VersionVector,
  isGone: (store: string) => boolean,
): boolean {
  return lists.every(list => {
    const responded = list.members.filter(store => round.isResponseApplied(store, self, applied))
    if (responded.length >= responsesNeeded(list)) return true
    return list.members.every(store => responded.includes(store) || isGone(store))
  })
}

/**
 * Returns true if every member of the former set has either responded with changes that are now applied, or is
 * permanently gone.
 */
export function canRetireSet(
  round: QuorumRound,
  list: FormerReplicaSet,
  self: string,
  applied: VersionVector,
  isGone: (store: string) => boolean,
): boolean {
  return list.members.every(store => round.isResponseApplied(store, self, applied) || isGone(store))
}

// --- Deleting a range (docs/internals/replication.md, rule 7). A member outside the replica set keeps its data until
// every current replica has confirmed all of it. Only responses from the current round and view count, because an
// earlier respondent may have deleted the range since.
//
// Copies are aborted first (trace 25). The version vector is then deleted and synced before the records, because a
// vector without records would make peers drop theirs (trace 6). Later writes use a new actor, because the vector no
// longer covers this member's earlier changes.
//
// Local runs must finish first, because this member writes their outcomes. A member with persistent storage also waits
// for W other persistent replicas, because an acknowledgement may have counted its copy. A member that is leaving the
// mesh skips that condition, because it may have the last disk.

interface RangeDeletionState {
  readonly viewId: string
  readonly list: readonly string[]
  /** The replica set's write quorum W. */
  readonly quorum: number
  readonly applied: VersionVector
  readonly synced: VersionVector
  /** True if a run from the range is executing on this member. */
  readonly isBusy: boolean
  /** True if this member has persistent storage. */
  readonly durable: boolean
  /** True if this member is leaving the mesh. */
  readonly leaves: boolean
}

/**
 * A view that identifies withdrawn members. They are in no replica set, and are removed once peers have copied their
 * data.
 */
export interface WithdrawalView extends ReplicationView {
  hasWithdrawn(store: string): boolean
}

export function hasWithdrawn(view: ReplicationView | WithdrawalView, store: string): boolean {
  return 'hasWithdrawn' in view && view.hasWithdrawn(store)
}

/** Returns true if this member may delete its replica of the range, provided that the content check passes. */
export function mayDelete(round: QuorumRound, view: RangeDeletionState, self: string): boolean {
  const { viewId, list, quorum, applied, synced, isBusy, durable, leaves } = view
  if (isBusy || list.length === 0 || list.includes(self)) return false
  if (round.viewId !== viewId || !synced.contains(applied)) return false
  const disks = list.filter(store => round.responses.get(store)?.durable === true).length
  if (durable && !leaves && disks < quorum) return false
  return list.every(store => round.hasConfirmed(store, applied))
}
