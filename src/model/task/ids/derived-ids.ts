/**
 * Deterministic ids that every node computes identically. A keyed task's id is derived from its key. The task id and
 * request id of a follow-up are derived from the run that schedules it. A repeated run therefore produces the same ids,
 * even on another node, and each task is created only once.
 */

import { createHash } from 'node:crypto'
import { hash32 } from '../../../lib/hash.ts'
import { CALLER_BYTES, type Definition } from '../definition.ts'
import { findIdInSlot, hashSlotOfId, hashSlotOfSequence, inOrderKey, keyedIdInSlot } from './ids.ts'

/** Returns the first 160 bits of the SHA-256 hash as 40 hex digits, which is enough to rule out collisions. */
export function hashText(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 40)
}

/** Derives the id of a keyed task from its handler name and key. */
export function idOfKey(name: string, key: string): string {
  return `key-${hashText(`${name}\0${key}`)}`
}

/** Returns the ids that a task with this key may have. With a tenant, this includes the `inOrder` form (ids.ts). */
export function idsOfKey(name: string, key: string, tenant: string | undefined): readonly string[] {
  const id = idOfKey(name, key)
  return tenant === undefined
    ? [id]
    : [id, keyedIdInSlot(hashSlotOfSequence(name, tenant), idOfKey(name, inOrderKey(key, tenant)))]
}

// --- follow-up tasks

/** Longer run ids are shortened with a hash, because ids would otherwise grow along a chain of follow-ups. */
const RUN_ID_LENGTH_MAX = 180

/** Returns the id of the run's follow-up task with the given zero-based index. */
export function followUpId(runId: string, index: number): string {
  return `${followUpIdPrefix(runId)}/${index + 1}`
}

export function followUpIdPrefix(runId: string): string {
  return runId.length <= RUN_ID_LENGTH_MAX ? runId : `${runId.slice(0, 60)}..${hashText(runId)}`
}

/**
 * Returns the id prefix of a workflow run's child tasks. `generation` counts the workflow's restarts, so each restart
 * gets new child ids.
 */
export function childIdPrefix(runId: string, generation: number): string {
  return `${followUpIdPrefix(runId)}/c${generation}.`
}

/** Returns the generation of the parent's steps in which the child task was started, or NaN for any other task. */
export function childGenerationOf(id: string): number {
  return Number(/\/c(\d+)\.[^/]*$/.exec(id)?.[1])
}

/** Returns the id prefix of the children that one `run.all()` call started. `all` is the key of the call's entry. */
export function childGroupIdPrefix(runId: string, generation: number, all: string): string {
  const [isPlain, number = '1'] = /^all(?:#(\d+))?$/.exec(all) ?? []
  return `${childIdPrefix(runId, generation)}${isPlain === undefined ? hashText(all).slice(0, 12) : number}.`
}

/** Returns the id of the cleanup task for a cancelled run. The id hashes to the same range as `task`. */
export function cleanUpIdOf(task: string, runId: string): string {
  return findIdInSlot(hashSlotOfId(task), n => `${followUpIdPrefix(runId)}/clean-up.${n}`)
}

/** Returns the id of the cleanup task that finishes the rollback of a failed run. Each manual retry can need its own. */
export function rollbackIdOf(task: string, runId: string, retryRound: number): string {
  return findIdInSlot(hashSlotOfId(task), n => `${followUpIdPrefix(runId)}/clean-up.${retryRound}-${n}`)
}

/** Returns the id of the `count`-th cleanup task for steps that became known after the run's rollback. */
export function lateCleanUpIdOf(task: string, runId: string, count: number): string {
  return findIdInSlot(hashSlotOfId(task), n => `${followUpIdPrefix(runId)}/clean-up.late${count}-${n}`)
}

/** Returns the prefix that the ids of all cleanup tasks of one run share. */
export function cleanUpIdPrefix(cleanUpId: string): string {
  return cleanUpId.slice(0, cleanUpId.lastIndexOf('.') + 1)
}

/** Returns the id of a task that requests the retry of a failed child. The id hashes to that child's range. */
export function retryIdOf(id: string, failed: string): string {
  return findIdInSlot(hashSlotOfId(failed), n => `${id}.${n}`)
}

/** Maximum id length of a task that can be backfilled. The ids of backfill tasks and their runs add suffixes. */
export const BACKFILLABLE_ID_LENGTH_MAX = 160

/**
 * Returns the id of the one-off task that backfills an occurrence. The id hashes to the same range as `task`.
 * `backfillSourceOf` in ids.ts recovers the original task id.
 */
export function backfillIdOf(task: string, key: string | undefined, at: number): string {
  return findIdInSlot(
    hashSlotOfId(task),
    n => `${task}/backfill${key === undefined ? '' : `.${key}`}/${at}.${n}`,
  )
}

/** Returns the time of the occurrence in a backfill task's id. */
export function backfillTimeOf(id: string): number | undefined {
  const at = /\/(-?\d+)\.\d+$/.exec(id)?.[1]
  return at === undefined ? undefined : Number(at)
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

/** A slash identifies a derived id, because user-supplied ids cannot contain one. */
export function isFollowUpId(id: string): boolean {
  return id.includes('/')
}

/**
 * Returns the request number for the temporary outbox copy of a follow-up (a task that a handler schedules). The
 * follow-up is first stored in an outbox next to the run, and then created in the range of its own id. The two writes
 * need different numbers, or the second would be dropped as a duplicate.
 */
export function outboxRequestNumber(requestNumber: number): number {
  return requestNumber + 2 ** 32
}

/** Returns the number under which the request is deduplicated. `inOutbox` selects a follow-up's outbox copy. */
export function requestNumberOf({ requestNumber }: Definition, inOutbox: boolean): number {
  return inOutbox ? outboxRequestNumber(requestNumber) : requestNumber
}

/** Derives the caller id for the requests that a run makes. Each request's number is its index plus 1. */
export function callerIdOfRun(runId: string): Uint8Array {
  const bytes = new Uint8Array(CALLER_BYTES)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, hash32(runId, 5))
  view.setUint32(4, hash32(runId, 6))
  return bytes
}
