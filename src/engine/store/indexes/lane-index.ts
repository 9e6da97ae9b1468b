/**
 * The lane index lists the stored tasks by queue, so that a restarted node or a new owner can read one queue without
 * scanning the others (engine/runs/backlog/lane-cursors.ts). An unfinished task that has an entry in the due-time index has one
 * entry here. The same batch writes both.
 *
 * Key: `l`, u32 hash of the handler, u8 inverted priority, u16 hash of the queue name, u32 hash of the tenant,
 * f64 due time, f64 timestamp of the definition, task ID.
 *
 * Two kinds of tasks are listed elsewhere. An `inOrder` task or a backfill is listed under its FIFO sequence, which has the
 * priority byte 0. Any other task with a running attempt is listed under RUNNING_PREFIX.
 *
 * Names are hashed because keys are not encrypted. If two lanes have the same hashes, a reader of one also reads the tasks
 * of the other.
 */

import { sortableF64At, tryDecode, writeSortableF64 } from '../../../lib/bytes.ts'
import { hash64 } from '../../../lib/hash.ts'
import { sequenceKeyOf } from '../../../model/task/ids/ids.ts'
import { hasEnded } from '../../../model/task/merge.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import { NEVER, Run, type TaskRecord } from '../../../model/task/record.ts'
import { isProtocolState } from '../../../model/task/record-kind.ts'
import { isTaskFinished } from '../../../model/task/transitions.ts'
import { PLACEHOLDER_VALUE, type StoreOp } from '../../../ports/store.ts'
import { keysOfRange, rangeOfKey } from '../keys.ts'
import type { Memtable, Tombstone } from '../memtable.ts'
import { pagesOf } from '../pages.ts'
import { decodeSnapshot } from '../record-codec.ts'
import type { RetryingStore } from '../retrying-store.ts'
import type { ByteString } from '../sorted-lists.ts'

/** The fields of a task's definition that select its lane. */
export interface LaneKey {
  readonly queue: string
  readonly tenant: string | undefined
  readonly policy: { readonly priority: number }
}

export const LANE_INDEX_PREFIX: ByteString = 'l'
/** The length of the key prefix that a handler's tasks share. */
export const HANDLER_LENGTH = 5
/** The length of the key prefix of a level, which has the tasks of one queue name and priority. */
export const LEVEL_LENGTH = 8
export const LANE_LENGTH = 12
/** An `inOrder` task with an open run may hold its sequence, even against older tasks. Its entry has this due time. */
export const OPEN_RUN_TIME = Number.MIN_SAFE_INTEGER
/** The running tasks share this prefix, so that their attempts can be resumed early. */
export const RUNNING_PREFIX: ByteString = LANE_INDEX_PREFIX.padEnd(LANE_LENGTH, '\x01')
const ID_OFFSET = 28
const SEQUENCE_LEVEL: ByteString = '\0\0\0'
const PRIORITY_OFFSET = 128

const scratch = Buffer.alloc(ID_OFFSET)
/** Consecutive tasks usually have the same level. */
let lastLevel = { queue: '', priority: Number.NaN, prefix: '' }
const NO_TENANT_HASH = hashOf('')

export function handlerPrefixOf(handler: string): ByteString {
  return LANE_INDEX_PREFIX + hashOf(handler)
}

/** Returns the prefix of the tenant's lane or sequence in this level. */
export function tenantPrefixOf(level: ByteString, tenant = ''): ByteString {
  return level + (tenant === '' ? NO_TENANT_HASH : hashOf(tenant))
}

export function lanePrefixOf({ queue, tenant, policy: { priority } }: LaneKey): ByteString {
  if (queue !== lastLevel.queue || priority !== lastLevel.priority) {
    const level = String.fromCharCode(PRIORITY_OFFSET - priority) + hashOf(queue).slice(0, 2)
    lastLevel = { queue, priority, prefix: handlerPrefixOf(handlerOf(queue)) + level }
  }
  return tenantPrefixOf(lastLevel.prefix, tenant)
}

/** `key` is the result of `sequenceKeyOf`. */
export function sequencePrefixOf(key: string): ByteString {
  const end = key.indexOf('\0')
  // The key of a backfill is a task ID. All backfills share the empty handler name.
  return tenantPrefixOf(handlerPrefixOf(key.slice(0, Math.max(0, end))) + SEQUENCE_LEVEL, key.slice(end + 1))
}

export function isSequencePrefix(prefix: ByteString): boolean {
  return prefix.startsWith(SEQUENCE_LEVEL, HANDLER_LENGTH)
}

/** Returns the lowest key of the lane for this due time. */
export function laneKeyAt(prefix: ByteString, due: number): ByteString {
  writeSortableF64(scratch, 0, due)
  return prefix + scratch.toString('latin1', 0, 8)
}

/** Returns a key that is above all keys with this prefix, and below all later keys. */
export function laneKeyAfter(prefix: ByteString): ByteString {
  return prefix.padEnd(ID_OFFSET, '\xff')
}

/** Returns the due time and the timestamp, in the encoding with which a queue entry begins (runs/backlog/queue-entry.ts). */
export function positionOfLaneKey(key: ByteString): ByteString {
  return key.slice(LANE_LENGTH, ID_OFFSET)
}

export function dueOfLaneKey(key: ByteString): number {
  return sortableF64At(key, LANE_LENGTH)
}

export function taskIdOfLaneKey(key: ByteString): string {
  return key.slice(ID_OFFSET)
}

/** Returns the key of the record's entry without the task ID, or undefined if the record has no entry. */
export function laneEntryOf(record: TaskRecord): ByteString | undefined {
  const { definition, dueAt } = record
  if (dueAt === NEVER || record.outbox || isProtocolState(definition.kind)) return undefined
  if (hasEnded(record) || isTaskFinished(record)) return undefined
  const isOrdered = definition.policy.inOrder === true
  const prefix = isOrdered ? sequencePrefixOf(sequenceKeyOf(definition)) : unorderedPrefixOf(record)
  for (let i = 0; i < LANE_LENGTH; i++) scratch[i] = prefix.charCodeAt(i)
  writeSortableF64(scratch, LANE_LENGTH, isOrdered && record.hasOpenRun ? OPEN_RUN_TIME : dueAt)
  writeSortableF64(scratch, LANE_LENGTH + 8, record.hlc)
  return scratch.toString('latin1')
}

function unorderedPrefixOf(record: TaskRecord): ByteString {
  for (const run of record.runs) if (run.state === 'running' && record.isOpen(run)) return RUNNING_PREFIX
  return lanePrefixOf(record.definition)
}

/** Adds the operations that replace the record's stored entry. */
export function moveLaneEntry(record: Tombstone, to: ByteString | undefined, ops: StoreOp[]): void {
  const { id, indexedLane: from } = record
  if (from === to) return
  record.indexedLane = to
  if (from !== undefined) ops.push({ type: 'del', key: Buffer.from(from + id, 'latin1') })
  if (to !== undefined)
    ops.push({ type: 'put', key: Buffer.from(to + id, 'latin1'), value: PLACEHOLDER_VALUE })
}

/** Decodes an entry under `t/`. Returns undefined if it is corrupt. */
export function tryDecodeStored(
  key: Uint8Array,
  value: Uint8Array,
  memory: Pick<Memtable<Run>, 'isOutbox'>,
): TaskRecord | undefined {
  const range = rangeOfKey(key)
  const record = tryDecode(() => decodeSnapshot(value, range, (_, at, manual) => new Run(at, manual)))
  if (record !== undefined) record.outbox = memory.isOutbox(range, record.id)
  return record
}

/** Deletes the entries of a range. Call this before its records are deleted, because the keys follow from them. */
export async function clearLaneEntries(
  store: Pick<RetryingStore, 'cursor' | 'write'>,
  range: number,
  memory: Pick<Memtable<Run>, 'isOutbox'>,
): Promise<void> {
  for await (const page of pagesOf(store, keysOfRange('t', range))) {
    const ops: StoreOp[] = []
    for (const [key, value] of page) {
      const record = tryDecodeStored(key, value, memory)
      if (record === undefined) continue
      // An outbox record has no entry. The delivered task has the same ID, and its entry must stay.
      record.indexedLane = laneEntryOf(record)
      moveLaneEntry(record, undefined, ops)
    }
    if (ops.length > 0) await store.write(ops, false)
  }
}

function hashOf(name: string): ByteString {
  const { hi } = hash64(name)
  return String.fromCharCode(hi >>> 24, (hi >>> 16) & 255, (hi >>> 8) & 255, hi & 255)
}
