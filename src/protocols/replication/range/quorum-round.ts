/**
 * A round of questions to other stores, and their answers: under which view, with which version vector. Each round has a fresh number,
 * so an answer to an earlier one is ignored. An activating owner, a store about to delete a range, and a store new to a list each
 * hold one round; a range is in one of these states at a time.
 */

import type { FormerList } from '../former-lists.ts'
import type { ReplicationView } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'

interface TailAnswer {
  readonly viewId: string
  /** The version vector that the store had synced when it answered. */
  readonly vector: VersionVector
  readonly ready: boolean
  readonly active: boolean
  readonly durable: boolean
}

/** A list of which enough stores have to answer. */
interface Asked {
  readonly members: readonly string[]
  readonly quorum: number
}

export class QuorumRound {
  readonly number: number
  readonly viewId: string
  readonly startedAt: number
  askedAt = Number.NEGATIVE_INFINITY
  readonly answers = new Map<string, TailAnswer>()

  constructor(number: number, viewId: string, startedAt: number) {
    this.number = number
    this.viewId = viewId
    this.startedAt = startedAt
  }

  addAnswer(store: string, number: number, answer: TailAnswer): boolean {
    if (number !== this.number) return false
    this.answers.set(store, answer)
    return true
  }

  /** True if the store has answered, and all that it had is applied here. */
  isAnswerApplied(store: string, self: string, applied: VersionVector): boolean {
    if (store === self) return true
    const answer = this.answers.get(store)
    return answer !== undefined && applied.contains(answer.vector)
  }
}

/**
 * The least number of stores that has one in common with any W of the list, which may have acknowledged a change (docs/internals/replication.md, rule 4).
 * A list shorter than W acknowledged nothing by majority; one store of it is asked all the same.
 */
export function answersNeeded({ members, quorum }: Asked): number {
  return Math.max(1, members.length - quorum + 1)
}

/**
 * True if everything acknowledged under these lists is applied here; or, if too few stores of a list are left, everything that
 * the remaining ones have.
 */
export function isSure(
  round: QuorumRound,
  lists: readonly Asked[],
  self: string,
  applied: VersionVector,
  isGone: (store: string) => boolean,
): boolean {
  return lists.every(list => {
    const heard = list.members.filter(store => round.isAnswerApplied(store, self, applied))
    if (heard.length >= answersNeeded(list)) return true
    return list.members.every(store => heard.includes(store) || isGone(store))
  })
}

/** True if each store of the list has exchanged tails since the list became former, or has been gone for long. */
export function isExchanged(
  round: QuorumRound,
  list: FormerList,
  self: string,
  applied: VersionVector,
  isGone: (store: string) => boolean,
): boolean {
  return list.members.every(store => round.isAnswerApplied(store, self, applied) || isGone(store))
}

// --- A store that holds a range whose list it is not in keeps the range until every store of the list has confirmed all that is
// applied here (docs/internals/replication.md, rule 7). Only answers to the present round count, given under this store's own view: a store that answered
// earlier may have deleted the range since.
//
// The version vector is deleted first, and synced, then the records: a version vector without records would tell others to drop theirs (trace
// 6). Every copy of the range ends before that (trace 25). Afterwards the range is written under a new actor: this store's
// version vector no longer covers its own earlier changes.
//
// Runs under way here must end first, since this store writes their ends. A store with a disk deletes a range only when W others
// with a disk have it: its copy may be one that an acknowledgement counted, and copies in memory count for none. A store that
// leaves the mesh for good does not wait for disks: it may have the last one.

interface DeletionView {
  readonly viewId: string
  readonly list: readonly string[]
  /** W of the list. */
  readonly quorum: number
  readonly applied: VersionVector
  readonly synced: VersionVector
  /** A run of the range is under way here. */
  readonly isBusy: boolean
  /** This store has a disk. */
  readonly durable: boolean
  readonly leaves: boolean
}

/** A view that knows withdrawn stores: these are in no list, and are removed once others have what they hold. */
export interface WithdrawalView extends ReplicationView {
  hasWithdrawn(store: string): boolean
}

export function hasWithdrawn(view: ReplicationView | WithdrawalView, store: string): boolean {
  return 'hasWithdrawn' in view && view.hasWithdrawn(store)
}

/** True if this store may delete the range. */
export function mayDelete(round: QuorumRound, view: DeletionView, self: string): boolean {
  const { viewId, list, quorum, applied, synced, isBusy, durable, leaves } = view
  if (isBusy || list.length === 0 || list.includes(self)) return false
  if (round.viewId !== viewId || !synced.contains(applied)) return false
  const disks = list.filter(store => round.answers.get(store)?.durable === true).length
  if (durable && !leaves && disks < quorum) return false
  return list.every(store => {
    const answer = round.answers.get(store)
    return answer !== undefined && answer.viewId === viewId && answer.vector.contains(applied)
  })
}
