/**
 * Tells users' tasks apart from the internal records that are stored and replicated as tasks. The kind is not stored. It
 * follows from a reserved ID or handler name, so older releases can replicate kinds that they do not know.
 */

import { NOTICE_ID_SEPARATOR } from '../../lib/hash.ts'
import { RESERVED_NAME_SUFFIX } from './compatibility-codec.ts'
import { isFanOutQueue } from './hosts/fan-out.ts'

export type RecordKind =
  | 'task'
  /** A message from one task to another (steps/notices.ts, steps/schedule-notice.ts). */
  | 'notice'
  /** A part of a large step result (steps/chunks.ts). */
  | 'chunk'
  /** A subscription or a completion for a task with the `when` option (engine/runs/when/markers.ts). */
  | 'marker'
  /** Pending data of the strict commit protocol (staged.ts). It stays in memory until it is deleted. */
  | 'staged'
  /** Proof that a strict follow-up was created (staged.ts). */
  | 'receipt'
  /** The durable loop of a bulk operation (api/bulk/loop.ts). */
  | 'bulk'
  /** A shared setting (model/wire/settings.ts), an outbox receipt, or a hidden record from a newer release. */
  | 'setting'

/** A user's handler name never contains a slash. It may equal the name of chunks, so a chunk also has a reserved ID. */
export const RESERVED_HANDLERS = {
  chunk: 'carillon.piece',
  bulk: 'carillon/bulk',
  marker: `when${RESERVED_NAME_SUFFIX}`,
  staged: `strict${RESERVED_NAME_SUFFIX}`,
  receipt: `receipt${RESERVED_NAME_SUFFIX}`,
  schedule: `schedule${RESERVED_NAME_SUFFIX}`,
} as const

const NOTICE_NAME_START = '/'.charCodeAt(0)
const HIDDEN_ID_START = '~'.charCodeAt(0)

export function recordKind({ id, name }: { readonly id: string; readonly name: string }): RecordKind {
  if (name.charCodeAt(0) === NOTICE_NAME_START) return 'notice'
  if (isBulkHandler(name)) return 'bulk'
  if (!isHidden(id))
    return name === RESERVED_HANDLERS.chunk && id.includes(NOTICE_ID_SEPARATOR) ? 'chunk' : 'task'
  if (name === RESERVED_HANDLERS.staged) return 'staged'
  if (name === RESERVED_HANDLERS.receipt) return 'receipt'
  if (name === RESERVED_HANDLERS.schedule) return 'notice'
  return name === RESERVED_HANDLERS.marker ? 'marker' : 'setting'
}

/** Runs of this handler are hidden from events and the history, and continue during a freeze. */
export function isBulkHandler(name: string): boolean {
  return name === RESERVED_HANDLERS.bulk
}

/** Begins the task ID of a recurring `broadcast()` call without an `id` or a `key`. */
export const BROADCAST_ID_PREFIX = 'broadcast-'

/** The name under which a process announces such a call (api/scheduling/recurring-broadcasts.ts). No task has that name. */
export function broadcastCallHandlerOf(id: string): string {
  return `carillon/${id}`
}

export function isBroadcastCallHandler(name: string): boolean {
  return name.startsWith(broadcastCallHandlerOf(BROADCAST_ID_PREFIX))
}

/** True for a queue that a node serves on demand, when the engine reports that the queue has no worker. */
export function isBuiltInQueue(queue: string): boolean {
  return isBulkHandler(queue) || isFanOutQueue(queue)
}

/** True for the IDs of markers, staged records, receipts and settings. Users cannot choose such an ID. */
export function isHidden(id: string): boolean {
  return id.charCodeAt(0) === HIDDEN_ID_START
}

/** True for the records in which `when` and the strict commit protocol store their state. They never open a run. */
export function isProtocolState(kind: RecordKind): boolean {
  switch (kind) {
    case 'marker':
    case 'staged':
    case 'receipt':
      return true
    case 'task':
    case 'notice':
    case 'chunk':
    case 'bulk':
    case 'setting':
      return false
  }
}
