/** Which ranges this node owns, as the life of runs and the calls of users ask for it. In a mesh `ranges/owners.ts` answers. */

import type { CarillonError } from '../errors.ts'
import type { Policy } from '../task/policy.ts'

/** A task, or a definition that is to become one. */
export interface OwnedTask {
  readonly range: number
  readonly definition: { readonly policy: Pick<Policy, 'guarantee'> }
}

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
  /** The fence of a claim that is change n of the range: greater than all before it. */
  fence(range: number, n: number): number
  /** Another node has claimed a run of the range under this fence. */
  noticeFence(range: number, fence: number): void
  /** Another node has held an epoch of the range between that of the fence and this node's: it may have written what nobody has heard of. */
  isOutdated(range: number, fence: number): boolean
  /** Whether this node still acts for the task, as the others say. */
  confirm(task: OwnedTask, done: (acts: boolean) => void): void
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
  fence: (_, n) => n,
  noticeFence: () => undefined,
  isOutdated: () => false,
  confirm: (_, done) => done(true),
  lifeMin: () => Number.NEGATIVE_INFINITY,
  mayRunElsewhere: () => false,
}
