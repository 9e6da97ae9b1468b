/** Decides which compensations of a failed workflow are still pending, and how a cleanup task retries them. */

import type { RetryPolicy } from '../retry.ts'
import type { Steps } from '../steps.ts'
import type { StepEntry } from './entries.ts'

/** How often one attempt calls an `undo` function that throws a retryable error. */
export const UNDO_TRIES_MAX = 3

/** A cleanup task retries for about a day, and then becomes a dead letter. */
export const CLEANUP_RETRY: RetryPolicy = {
  kind: 'exponential',
  baseMs: 10_000,
  maxDelayMs: 600_000,
  max: 150,
  jitter: false,
}

/** True for a failed compensation that was never called or used all its tries. A non-retryable error ends the tries early. */
export function isRetryableUndo({ kind, state, tries }: StepEntry): boolean {
  return kind === 'undo' && state === 'failed' && (tries === 0 || tries >= UNDO_TRIES_MAX)
}

/** True if the workflow began its rollback, and a later attempt could compensate more steps. */
export function hasPendingRollback(steps: Steps): boolean {
  if (!steps.isCompensating) return false
  return [...steps.values()].some(({ kind, key, state, undo }) => {
    if (kind !== 'step' || state !== 'done' || !undo) return false
    const compensation = steps.get('undo', key)
    return compensation === undefined || isRetryableUndo(compensation)
  })
}

export function hasUndoableStep(steps: Steps): boolean {
  return [...steps.values()].some(({ kind, state, undo }) => kind === 'step' && state === 'done' && undo)
}
