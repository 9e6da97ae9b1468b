/** Which ranges this node owns, as the life of runs and the calls of users ask for it. In a mesh `engine/mesh/ranges/owners.ts` answers. */

import type { CarillonError } from '../../errors.ts'
import type { Subject } from '../store/drafts.ts'

/** A task, or a definition that is to become one. */
export type OwnedTask = Subject

export interface Ownership {
  /** There are other nodes, or may be: a node that is alone owns everything. */
  readonly isShared: boolean
  /** Called before anything else that comes in: after a long sleep another node may own these ranges. */
  noticeSleep(): void
  /** It has slept, and asks the others whether they own the range: they may have begun its runs again. */
  isInDoubt(range: number): boolean
  /** Runs of the range may be started here, and its tasks changed. */
  owns(range: number): boolean
  /** The same for one task: a strict one takes more than the range. */
  ownsTask(task: OwnedTask): boolean
  /** Why tasks of the range can't be changed here, if so. */
  refusal(range: number): CarillonError | undefined
  refusalOf(task: OwnedTask): CarillonError | undefined

  /** Another node has claimed a run of the range under this fence. */
  noticeFence(range: number, fence: number): void
  /** This node stores the range, and may add records to it. */
  keeps(range: number): boolean
  /** This node has applied the changes of the named actor up to `n`. */
  hasApplied(range: number, actor: string, n: number): boolean
  /** The range's owner runs a version that applies strict changes before their commit. */
  hasOlderOwner(range: number): boolean
  /** Whether this node still acts for the task, as the others say. */
  confirm(task: OwnedTask, done: (acts: boolean) => void): void
  /** The error for a user's change while this node cannot reach a write quorum. */
  quorumRefusal(): CarillonError | undefined
  /** Other nodes may hold acknowledged changes of the range that have not arrived here. A small `ageMs` of the change also allows for an undetected partition. */
  mayLackChanges(range: number, ageMs?: number): boolean
  /** The least life of an id of the range that is made now. */
  lifeMin(range: number): number
  /** An attempt that this actor began may still run, at another node. */
  mayRunElsewhere(range: number, actor: number): boolean
}

export const ALONE: Ownership = {
  isShared: false,
  noticeSleep: () => undefined,
  isInDoubt: () => false,
  owns: () => true,
  ownsTask: () => true,
  refusal: () => undefined,
  refusalOf: () => undefined,

  noticeFence: () => undefined,
  keeps: () => true,
  hasApplied: () => true,
  hasOlderOwner: () => false,
  confirm: (_, done) => done(true),
  quorumRefusal: () => undefined,
  mayLackChanges: () => false,
  lifeMin: () => Number.NEGATIVE_INFINITY,
  mayRunElsewhere: () => false,
}
