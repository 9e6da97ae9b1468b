/** Decides which compensations of a failed workflow are still pending, and how a cleanup task retries them. */

import { hashText } from '../ids/derived-ids.ts'
import type { RetryPolicy } from '../policy/retry.ts'
import { keyHashOf } from './consumed-messages.ts'
import { jsonBody, parseEntryBody, STEP_ENTRY_DEFAULTS, type StepEntry } from './entries.ts'
import { COVERAGE_NOTE_PREFIX, isCoverageNote } from './notes.ts'
import type { Steps } from './steps.ts'
import { isRepeatedInTime } from './timed-out.ts'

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
  return [...steps.values()].some(entry => {
    if (!isUndoable(entry) || isRepeatedInTime(entry, steps)) return false
    const compensation = steps.get('undo', entry.key)
    return compensation === undefined || isRetryableUndo(compensation)
  })
}

export function hasUndoableStep(steps: Steps): boolean {
  return [...steps.values()].some(isUndoable)
}

export function isUndoable({ kind, state, undo }: StepEntry): boolean {
  return kind === 'step' && state === 'done' && undo
}

/**
 * Builds the note that lists the steps which a rollback covers, by the hashes of their keys. The note's key depends on
 * the list, so a merge keeps the notes of both sides.
 */
export function coverageNote(steps: Steps): StepEntry {
  const hashes = [...steps.values()].filter(isUndoable).map(keyHashOf)
  const key = COVERAGE_NOTE_PREFIX + hashText(hashes.join()).slice(0, 12)
  return { ...STEP_ENTRY_DEFAULTS, kind: 'begin', key, state: 'done', body: jsonBody(hashes) }
}

export function hasCoverageNote(steps: Steps): boolean {
  return [...steps.values()].some(isCoverageNote)
}

/** Returns the completed steps with `undo` that neither the run's rollback nor one of its cleanups has covered. */
export function uncoveredSteps(steps: Steps, ...cleanUps: ReadonlyArray<Steps | undefined>): StepEntry[] {
  const covered = new Set<number>()
  for (const each of [steps, ...cleanUps])
    for (const entry of each?.values() ?? []) {
      if (entry.kind === 'undo') covered.add(keyHashOf(entry))
      if (isCoverageNote(entry))
        for (const hash of (parseEntryBody(entry.body) ?? []) as number[]) covered.add(hash)
    }
  return [...steps.values()].filter(entry => isUndoable(entry) && !covered.has(keyHashOf(entry)))
}
