/**
 * Decides what a manual retry or a cancellation of a workflow run means for its dead child tasks
 * (docs/internals/bulk.md).
 *
 * Invariant: the work of a child is done either by that child or by its replacement, and never by both. Tested by
 * test/testing/operator-actions.slow.test.ts.
 */

import { childGenerationOf, childGroupIdPrefix } from './derived-ids.ts'
import type { Run } from './record.ts'
import type { RunEnd } from './states.ts'
import { isAbandonedEntry } from './steps/entries.ts'
import { groupOfChild, originalKeyOf } from './steps/keys.ts'
import { noteOf, retriedChildNoteKey, substituteChildNoteKey } from './steps/notes.ts'
import { wasCompensated } from './steps/retry.ts'
import type { Steps } from './steps.ts'

/** Why a workflow run no longer wants the work of one of its children. */
export const DISOWNMENTS = ['rolled-back', 'cancelled', 'replaced'] as const
export type Disownment = (typeof DISOWNMENTS)[number]

export interface ChildIdentity {
  readonly id: string
  /** The key under which the parent first started the child. */
  readonly firstKey: string
  /** The key under which the parent last started or retried the child. */
  readonly key: string
}

/** Returns the task ID of each child that the run has seen fail permanently, by the child's key. */
export function deadChildrenOf(runId: string, steps: Steps | undefined): Map<string, string> {
  const ids = new Map<string, string>()
  if (steps === undefined) return ids
  for (const { kind, key, state, tries } of steps.values()) {
    if (kind !== 'child' || state !== 'failed' || tries === 0) continue
    const group = groupOfChild(key)
    const own = childGroupIdPrefix(runId, steps.generation, group) + key.slice(group.length + 1)
    ids.set(key, noteOf<string>(steps, substituteChildNoteKey(key)) ?? own)
  }
  return ids
}

/** Returns undefined if the child may be retried. `end` is undefined while the parent's run is open. */
export function disownmentOf(
  parent: Run,
  end: RunEnd | undefined,
  child: ChildIdentity,
): Disownment | undefined {
  const { steps, retryRound } = parent
  if (end === 'cancelled') return 'cancelled'
  if (steps === undefined) return undefined
  if (wasCompensated(steps)) return 'rolled-back'
  // A run that was never retried manually has a newer generation because of `run.restart()`, which repeats nothing.
  const isCarriedOver = noteOf(steps, substituteChildNoteKey(child.firstKey)) === child.id
  const hasStartedOver = retryRound > 0 && childGenerationOf(child.id) < steps.generation && !isCarriedOver
  return hasStartedOver || wasCallRepeated(steps, groupOfChild(child.key)) ? 'replaced' : undefined
}

/** True if a later attempt has started the dead child's call again without retrying that child. */
export function wasReplaced(steps: Steps, key: string): boolean {
  return noteOf(steps, retriedChildNoteKey(key)) === undefined && wasCallRepeated(steps, groupOfChild(key))
}

/** True if the run's next attempt retries the child, because the child has failed the run's `run.all()` call. */
export function retriesChild(steps: Steps | undefined, { key }: ChildIdentity): boolean {
  const group = steps?.get('all', groupOfChild(key))
  return group !== undefined && isAbandonedEntry(group)
}

/** True if a later attempt has started the `run.all()` call again. That attempt has retried the children that it wants. */
function wasCallRepeated(steps: Steps, groupKey: string): boolean {
  const group = steps.get('all', groupKey)
  if (group === undefined || !isAbandonedEntry(group)) return false
  const call = originalKeyOf(groupKey)
  return [...steps.values()].some(
    ({ kind, key, state, order }) =>
      kind === 'all' && originalKeyOf(key) === call && (state === 'open' || order > group.order),
  )
}
