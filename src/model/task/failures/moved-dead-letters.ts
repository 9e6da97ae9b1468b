/**
 * The IDs of moved dead letters. A key determines its task's ID, so a dead letter moves to another ID when a new task
 * takes its key (docs/internals/storage.md#dead-letters). The new ID begins with the original ID, and is in the same range.
 */

import { findIdInSlot, hashSlotOfId } from '../ids/ids.ts'

interface DeadRun {
  readonly instant: number
  readonly retryRound: number
}

const KEYED_ID = 'key-[0-9a-f]{40}'
const MOVED_ID = `^(${KEYED_ID})/dead\\.-?\\d+\\.(\\d+-\\d+)-\\d+`
const KEYED_ID_PATTERN = new RegExp(`^${KEYED_ID}$`)
const MOVED_ID_PATTERN = new RegExp(`${MOVED_ID}$`)
const MOVED_RUN_ID_PATTERN = new RegExp(`${MOVED_ID}(?=(?:~\\d+)?@-?\\d+$)`)

export function isKeyedId(id: string): boolean {
  return KEYED_ID_PATTERN.test(id)
}

/** Every node derives the same ID, so concurrent moves produce the same task. */
export function movedIdOf(id: string, life: number, run: DeadRun): string {
  const prefix = `${movedIdPrefix(id, run.instant)}${life}-${run.retryRound}`
  return findIdInSlot(hashSlotOfId(id), n => `${prefix}-${n}`)
}

/** Begins the IDs of the task's moved dead letters whose run was scheduled for `instant`. */
export function movedIdPrefix(id: string, instant: number): string {
  return `${id}/dead.${instant}.`
}

/** Returns the ID that a moved dead letter had before. Returns any other ID unchanged. */
export function originalIdOf(id: string): string {
  return MOVED_ID_PATTERN.exec(id)?.[1] ?? id
}

/** Returns the run ID from before a move, so that a retry does not repeat external side effects. */
export function idempotencyKeyOf(runId: string): string {
  return runId.startsWith('key-') ? runId.replace(MOVED_RUN_ID_PATTERN, '$1') : runId
}

/** True if the run ended before its task moved. The run history has that outcome under the original ID. */
export function hasEndedBeforeMove(
  { id, life }: { readonly id: string; readonly life: number },
  { retryRound }: DeadRun,
): boolean {
  return id.startsWith('key-') && MOVED_ID_PATTERN.exec(id)?.[2] === `${life}-${retryRound}`
}
