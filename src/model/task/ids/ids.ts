/**
 * Formats of task ids and run ids. The types are branded so that the compiler can distinguish ids from other strings.
 *
 * A run id is also the run's idempotency key. Its format is `taskId@scheduledAt`. If a task id is reused after the task
 * has ended, the format is `taskId~generation@scheduledAt`, so two occurrences never share an id. User-supplied ids
 * cannot contain `@`, `~` or `/`, so they never collide with run ids or follow-up ids (`runId/k`).
 */

import { hash32, hashAfter, rangeOf } from '../../../lib/hash.ts'
import { generatedAt } from '../../../lib/id-generator.ts'
import type { Definition } from '../definition.ts'
import { windowOf } from '../policy/policy.ts'

export { parseRunId, runIdOf, toTaskId } from './run-ids.ts'

/** Valid task ids and handler names. '.' and '..' are excluded, because they cannot be URL path segments. */
export const NAME_PATTERN = /^(?!\.{1,2}$)[A-Za-z0-9_.:-]{1,200}$/

/** Whether Carillon chose this id for a task without an `id` or a `key`. A call with a `requestId` gets the second form. */
export function isGeneratedId(id: string): boolean {
  return generatedAt(id) !== undefined || /^req-[0-9a-f]{40}$/.test(id)
}

const BACKFILL_ID_PATTERN = /^(.+)\/backfill(?:\.[\w-]+)?\/-?\d+\.\d+$/

/** Returns the id of the recurring task that a backfill task belongs to, or undefined for any other id. */
export function backfillSourceOf(id: string): string | undefined {
  return id.includes('/backfill') ? BACKFILL_ID_PATTERN.exec(id)?.[1] : undefined
}

// --- Id placement. The `inOrder` tasks of one handler and tenant form a FIFO sequence. They must all be in one range,
// so that its owner can order them without coordination (engine/runs/backlog/in-order.ts). The hash space is therefore divided
// into 256 equal slots, and candidate ids are tried until one hashes to the sequence's slot.

/** There are at most 256 ranges, so each hash slot lies within a single range. */
const HASH_SLOTS = 256
/**
 * How many candidate ids `findIdInSlot` tries. The probability that none of them hashes to the wanted slot is
 * negligible.
 */
const ID_CANDIDATES_MAX = 0x1_0000

/** Returns the hash slot (0 to 255) for the `inOrder` tasks of a handler and tenant. */
export function hashSlotOfSequence(name: string, tenant: string): number {
  return rangeOf(`${hash32(name)}:${hash32(tenant)}`, HASH_SLOTS)
}

/** Returns the range that holds the `inOrder` tasks of a handler and tenant. */
export function rangeOfSequence(name: string, tenant: string, ranges: number): number {
  return Math.floor((hashSlotOfSequence(name, tenant) * ranges) / HASH_SLOTS)
}

export function hashSlotOfId(id: string): number {
  return rangeOf(id, HASH_SLOTS)
}

export function isInHashSlot(slot: number, id: string): boolean {
  return hashSlotOfId(id) === slot
}

/** Returns the first of the candidate ids `make(0)`, `make(1)`, … that hashes to the slot. */
export function findIdInSlot(slot: number, make: (n: number) => string): string {
  for (let n = 0; n < ID_CANDIDATES_MAX; n++) {
    const id = make(n)
    if (isInHashSlot(slot, id)) return id
  }
  throw new Error(`no id is at place ${slot}`)
}

/** Returns the id of child `n` of a group. The children of a `run.all()` call with `concurrency` share a hash slot. */
export function childIdOf(prefix: string, n: number | string, slot: number | undefined): string {
  if (slot === undefined) return `${prefix}${n}`
  // Hashing each candidate as a whole would take most of the time that a child needs.
  const hashOf = hashAfter(`${prefix}${n}-`)
  let i = 0
  while (Math.floor((hashOf(String(i)) * HASH_SLOTS) / 2 ** 32) !== slot && i < ID_CANDIDATES_MAX) i++
  return `${prefix}${n}-${i}`
}

/** Scopes the deduplication key of an `inOrder` task to its tenant. */
export function inOrderKey(key: string, tenant: string | undefined): string {
  return `${key}\0${tenant}`
}

/** Varies the last four digits of a keyed task's regular id (`hashed`) until the id hashes to the slot. */
export function keyedIdInSlot(slot: number, hashed: string): string {
  return findIdInSlot(slot, n => `${hashed.slice(0, -4)}${n.toString(16).padStart(4, '0')}`)
}

/** Names the FIFO sequence of an `inOrder` task, of a backfill or of a `run.all()` call with `concurrency`. */
export function sequenceKeyOf({
  name,
  tenant = '',
  policy,
}: Pick<Definition, 'name' | 'tenant' | 'policy'>): string {
  return windowOf(policy)?.of ?? `${name}\0${tenant}`
}

/** Whether the task rolls back a cancelled or failed workflow. derived-ids.ts builds these ids. */
export function isCleanUpId(id: string): boolean {
  return /\/clean-up\.[^/]+$/.test(id)
}
