/**
 * Decides what a manual retry or a cancellation of a workflow run means for its dead child tasks
 * (docs/internals/bulk.md).
 *
 * Invariant: the work of a child is done either by that child or by its replacement, and never by both. Tested by
 * test/testing/operator-actions.slow.test.ts.
 */

import { childGenerationOf, childGroupIdPrefix } from '../ids/derived-ids.ts'
import { childIdOf } from '../ids/ids.ts'
import type { Run } from '../record.ts'
import type { RunEnd } from '../states.ts'
import { groupMembersOf, isAbandonedEntry, type StepEntry } from './entries.ts'
import { groupOfChild, originalKeyOf } from './keys.ts'
import { noteOf, retriedChildNoteKey, substituteChildNoteKey } from './notes.ts'
import { wasCompensated } from './retry.ts'
import type { Steps } from './steps.ts'

/** Why a workflow run no longer wants the work of one of its children. */
export const DISOWNMENTS = ['rolled-back', 'cancelled', 'replaced'] as const
export type Disownment = (typeof DISOWNMENTS)[number]

export interface ChildIdentity {
  readonly id: string
  /** The key under which the parent first started the child. */
  readonly key: string
}

/** Returns the task ID of each child that the run has seen fail permanently, by the child's key. */
export function deadChildrenOf(runId: string, steps: Steps | undefined): Map<string, string> {
  const ids = new Map<string, string>()
  if (steps === undefined) return ids
  for (const { kind, key, state, tries } of steps.values()) {
    if (kind !== 'child' || state !== 'failed' || tries === 0) continue
    const group = groupOfChild(key)
    const n = key.slice(group.length + 1)
    const substitute = noteOf<string>(steps, substituteChildNoteKey(key))
    // A retried child is listed under its first key.
    const members = steps.get('begin', group)
    const { again, slot } = (members && groupMembersOf(members)) ?? {}
    if (substitute !== undefined || again?.[Number(n)] === undefined)
      ids.set(key, substitute ?? childIdOf(childGroupIdPrefix(runId, steps.generation, group), n, slot))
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
  // `run.restart()` also begins a generation, and repeats no work. A run that has used it relies on its discard notices.
  const isCarriedOver = noteOf(steps, substituteChildNoteKey(child.key)) === child.id
  const hasStartedOver =
    steps.generation <= retryRound && childGenerationOf(child.id) < steps.generation && !isCarriedOver
  return hasStartedOver || wasReplaced(steps, child.key) ? 'replaced' : undefined
}

/** True if a later attempt has started the dead child's `run.all()` call again without retrying that child. */
export function wasReplaced(steps: Steps, childKey: string): boolean {
  const group = failedGroupOf(steps, childKey)
  if (group === undefined) return false
  const call = originalKeyOf(group.key)
  return [...steps.values()].some(
    ({ kind, key, state, order }) =>
      kind === 'all' && originalKeyOf(key) === call && (state === 'open' || order > group.order),
  )
}

/** Returns the entry of the `run.all()` call that last awaited the child, if the run's next attempt repeats that call. */
export function failedGroupOf(steps: Steps | undefined, childKey: string): StepEntry | undefined {
  const group = steps?.get(
    'all',
    groupOfChild(noteOf<string>(steps, retriedChildNoteKey(childKey)) ?? childKey),
  )
  return group !== undefined && isAbandonedEntry(group) ? group : undefined
}
