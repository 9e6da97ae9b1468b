/**
 * Tells the run lifecycle and API calls which ranges this node owns. In a mesh, `engine/mesh/ranges/owners.ts`
 * implements the interface.
 */

import type { CarillonError } from '../../errors.ts'
import type { ChangeTarget } from '../store/strict/drafts.ts'

/** An existing task, or the definition of a task that is about to be created. */
export type OwnedTask = ChangeTarget

/** A node that has left a range's replica set receives no changes, so catching up is `impossible` there. */
export type CatchUpState = 'done' | 'pending' | 'impossible'

export interface Ownership {
  /** True in a mesh. A standalone node owns every range. */
  readonly isShared: boolean
  /**
   * Checks whether the process was suspended, in which case other nodes may have taken its ranges. Called before each
   * event is handled.
   */
  detectSuspension(): void
  /**
   * Returns true while this node rechecks ownership of the range after a suspension. Another node may have restarted
   * its runs.
   */
  isInDoubt(range: number): boolean
  /** Returns true if this node may start runs and change tasks in the range. */
  owns(range: number): boolean
  /**
   * Like `owns`, but for one task. An at-most-once or exactly-once task also requires that Raft has confirmed this node
   * as the owner.
   */
  ownsTask(task: OwnedTask): boolean
  /** Returns the error that prevents this node from changing the range's tasks, if any. */
  rejection(range: number): CarillonError | undefined
  rejectionOf(task: OwnedTask): CarillonError | undefined

  /** Records that another node has claimed a run in the range with this fencing token. */
  noticeFence(range: number, fence: number): void
  /** Returns true if this node is a replica of the range, and so may add records to it. */
  isReplicaOf(range: number): boolean
  /** Returns true if this node has applied the named actor's changes up to number `n`. */
  hasApplied(range: number, actor: string, n: number): boolean
  /** Asks the other nodes to confirm that this node still owns the task. */
  confirm(task: OwnedTask, done: (isOwner: boolean) => void): void
  /** True while this node is in contact with a majority. Always true if both sides of a partition may decide. */
  readonly isPrimary: boolean
  /** False if this node stays primary without hearing from any other node. */
  readonly needsMajority: boolean
  /** True if the membership view confirms that this node is cut off from the majority. */
  readonly isInMinority: boolean
  /** Returns true if this node is primary, and has caught up with the range since it was last cut off. */
  mayDecide(range: number): boolean
  /** Like `mayDecide`, for all ranges. */
  readonly mayDecideAll: boolean
  /**
   * Calls `done` once new frames have arrived from a majority, or synchronously if this node needs no majority.
   * Returns a function that cancels the wait.
   */
  confirmMajority(done: () => void): () => void
  /** Requests the changes that the range's replicas have reported so far. The returned function tells the progress. */
  catchUpWithReplicas(range: number): () => CatchUpState
  /** Returns true if a replica of the range lacks a change, although it has confirmed a later one of the same writer. */
  hasHoles(range: number): boolean
  /** Returns true while a node that was unreachable may have changes to the range that are missing here. Requests them. */
  awaitsChangesOf(node: string, range: number): boolean
  /** True if both sides of a partition would decide, as in a pair. */
  readonly mayBothSidesDecide: boolean
  readonly hasUnreachableMember: boolean
  /** When the latest of the current absences was noticed, in epoch ms, or -Infinity. */
  readonly latestAbsenceAt: number
  /** The name by which other members know this node. */
  readonly node: string
  /** When the members that have returned in the last hour became unreachable, in epoch ms, or Infinity. It survives restarts. */
  readonly recentOutageAt: number
  /** Returns true if work that became due `lateMs` ago has waited for ranges to move, while this node was serving. */
  wasDelayedByRebalancing(lateMs: number): boolean
  /** Returns how long this node has owned the range. Infinity on a standalone node. */
  ownedForMs(range: number): number
  /** True for a short time after this engine has taken over a database slot from a scheduler that stopped gracefully. */
  readonly areWorkersReconnecting: boolean
  /** Returns the error for a change to a task, which needs both `mayDecide` and a write quorum. */
  decisionRejection(range: number): CarillonError | undefined
  /** Returns the error for a user's change while this node cannot reach a write quorum. */
  quorumRejection(): CarillonError | undefined
  /**
   * Returns true if other nodes may have acknowledged changes to the range that have not arrived here. For a recent
   * change (small `ageMs`), also allows for an undetected partition.
   */
  mayLackChanges(range: number, ageMs?: number): boolean
  /** Like `mayLackChanges`, but false for a confirmed owner in a mesh whose members all store every range. */
  mayLackTasks(range: number, ageMs: number): boolean
  /** Returns the minimum generation for a task that is created in the range now. */
  generationMin(range: number): number
  /** Returns true if an attempt that this actor started may still be running on another node. */
  mayRunElsewhere(range: number, actor: number): boolean
}

export const STANDALONE_OWNERSHIP: Ownership = {
  isShared: false,
  detectSuspension: () => undefined,
  isInDoubt: () => false,
  owns: () => true,
  ownsTask: () => true,
  rejection: () => undefined,
  rejectionOf: () => undefined,

  noticeFence: () => undefined,
  isReplicaOf: () => true,
  hasApplied: () => true,
  confirm: (_, done) => done(true),
  isPrimary: true,
  isInMinority: false,
  mayDecide: () => true,
  mayDecideAll: true,
  confirmMajority: done => {
    done()
    return () => undefined
  },
  catchUpWithReplicas: () => () => 'done',
  hasHoles: () => false,
  awaitsChangesOf: () => false,
  mayBothSidesDecide: false,
  hasUnreachableMember: false,
  latestAbsenceAt: Number.NEGATIVE_INFINITY,
  node: '',
  needsMajority: false,
  recentOutageAt: Number.POSITIVE_INFINITY,
  wasDelayedByRebalancing: () => false,
  ownedForMs: () => Number.POSITIVE_INFINITY,
  areWorkersReconnecting: false,
  decisionRejection: () => undefined,
  quorumRejection: () => undefined,
  mayLackChanges: () => false,
  mayLackTasks: () => false,
  generationMin: () => Number.NEGATIVE_INFINITY,
  mayRunElsewhere: () => false,
}

/** Returns undefined on a standalone node, which owns all `count` ranges. */
export function ownedRangesOf(ownership: Ownership, count: number): Set<number> | undefined {
  if (!ownership.isShared) return undefined
  return new Set(Array.from({ length: count }, (_, range) => range).filter(range => ownership.owns(range)))
}
