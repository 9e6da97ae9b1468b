/**
 * Ids that follow from something else, so that every node makes the same ones: those of keyed tasks from their keys, those of
 * follow-up tasks and of their requests from the run that schedules them. A run that is repeated, also on another node, schedules
 * the same tasks, and each is created once.
 */

import { createHash } from 'node:crypto'
import { hash32 } from '../../lib/hash.ts'
import { CALLER_BYTES, type Definition } from './definition.ts'
import { idAt, inOrderKey, keyedIdAt, placeOf, placeOfId } from './ids.ts'

/** 160 bits of SHA-256, as 40 hex digits: no two texts will ever have the same. */
export function hashText(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 40)
}

/** The id of a keyed task: every node makes the same one from the same name and key. */
export function idOfKey(name: string, key: string): string {
  return `key-${hashText(`${name}\0${key}`)}`
}

/** The ids that the task with the key may have: its own, or that of one in order (ids.ts). */
export function idsOfKey(name: string, key: string, tenant: string | undefined): readonly string[] {
  const id = idOfKey(name, key)
  return tenant === undefined
    ? [id]
    : [id, keyedIdAt(placeOf(name, tenant), idOfKey(name, inOrderKey(key, tenant)))]
}

// --- follow-up tasks

/** Follow-ups of follow-ups have ever longer ids: longer run ids are replaced by their hash. */
const RUN_ID_MAX = 180

/** `index`: from 0. */
export function followUpId(runId: string, index: number): string {
  return `${followUpHead(runId)}/${index + 1}`
}

export function followUpHead(runId: string): string {
  return runId.length <= RUN_ID_MAX ? runId : `${runId.slice(0, 60)}..${hashText(runId)}`
}

/** The ids of all child tasks that the run begins in that generation of its steps begin so. */
export function childrenHead(runId: string, generation: number): string {
  return `${followUpHead(runId)}/c${generation}.`
}

/** The id of the task that cleans up after that run of the task: it lies in the same range. */
export function cleanUpIdOf(task: string, runId: string): string {
  return idAt(placeOfId(task), n => `${followUpHead(runId)}/clean-up.${n}`)
}

/** The id of a child task that asks for a failed one to be started again: it lies in the range of that one. */
export function retryIdOf(id: string, failed: string): string {
  return idAt(placeOfId(failed), n => `${id}.${n}`)
}

/** Longer ids of tasks leave no room for those of their backfills, and of the runs of these. */
export const BACKFILLED_ID_MAX = 160

/** The id of the one-shot that backfills that instant of the task: it lies in the same range. `backfilledOf` (ids.ts) reads it. */
export function backfillIdOf(task: string, key: string | undefined, at: number): string {
  return idAt(placeOfId(task), n => `${task}/backfill${key === undefined ? '' : `.${key}`}/${at}.${n}`)
}

/** The ids that the backfill of an occurrence may have. New backfills use the first. Earlier releases included the jitter in the id. */
export function backfillIdsOf(
  task: string,
  key: string | undefined,
  nominalAt: number,
  dueAt: number,
): string[] {
  return [...new Set([nominalAt, dueAt])].map(at => backfillIdOf(task, key, at))
}

/** Users' ids have no slash. */
export function isFollowUpId(id: string): boolean {
  return id.includes('/')
}

/**
 * A follow-up is requested twice with one requestId: in the range of its run, where it waits, and in that of its own id. The
 * number of the waiting one is above all others, so that the two are not confused.
 */
export function waitingNumber(requestNumber: number): number {
  return requestNumber + 2 ** 32
}

/** `waits`: for the request in the range of its run. */
export function requestNumberOf({ requestNumber }: Definition, waits: boolean): number {
  return waits ? waitingNumber(requestNumber) : requestNumber
}

/** The caller of a run's requests; their numbers are index + 1. */
export function callerOf(runId: string): Uint8Array {
  const bytes = new Uint8Array(CALLER_BYTES)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, hash32(runId, 5))
  view.setUint32(4, hash32(runId, 6))
  return bytes
}
