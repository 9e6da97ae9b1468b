/**
 * The store's key layout. There is one ordered key space, partitioned by the first byte.
 *
 * - `m`: the store ID, the boot number and the start of the journal.
 * - `mr`: present if the next startup must take a new store ID.
 * - `ma`: since when the unreachable members have been absent (engine/mesh/ranges/absences.ts).
 * - `mb`: the checkpoint of a backlog in version 0.6.0. It is deleted when the lane index is built.
 * - `md`: the header of the task counts (counts/stored-counts.ts).
 * - `me`: whether the latest boot shut down cleanly.
 * - `my`: when an engine of this database slot last stopped gracefully (engine/slot-handover.ts).
 * - `ms`: the clients that may be running attempts.
 * - `mc`: the ranges whose other replicas have lost tasks (engine/mesh/ranges/retained-ranges.ts).
 * - `mc/<id>/<digest>`: an archived record of such a range.
 * - `mf`: the latest freeze of the mesh.
 * - `mg`: no longer used. Versions 0.6.0 and 0.6.1 have stored the members' versions there.
 * - `mh`: the handlers' default `retry` and `timeout` (engine/dispatch/stored-defaults.ts).
 * - `mi`: recent event loop blocks and out-of-memory crashes (adapters/watchdog/incident-store.ts).
 * - `mj`: the latest time at which queued runs were waiting on a running node (engine/runs/schedules/downtime.ts).
 * - `mk`: whether the mesh has calendars (engine/requests/controls/calendars.ts).
 * - `ml<hash>`: the recent usage of a rate limit (engine/limits/usage-store.ts).
 * - `mn`: the ranges whose copies descend from a confirmed owner (engine/mesh/ranges/inherited-ranges.ts).
 * - `mo`: an upper bound on the due times of accepted `inOrder` tasks.
 * - `mp`: the queue pauses and concurrency changes (engine/requests/controls/queue-controls.ts).
 * - `mt`: present if the usage of a rate limit has been stored.
 * - `mu`: present if the audit log has been used. The value is the time up to which the log was truncated.
 * - `mv`: present once the range states cover the store's early standalone boots (early-boots.ts).
 * - `mw/<boot>/<number>`: an undelivered report of late workflow steps (engine/runs/steps/late-reports.ts).
 * - `mx<range>`: the journal blob that last deleted the range's records. Replay reads it if a blob is lost.
 * - `a/<actor>`: the store, boot and start ID of an actor index.
 * - `b/<row>`: the task counts of one handler.
 * - `c`: the index's version vector as of the last flush (standalone).
 * - `c/<range>`: a range's state as of the last flushed segment (mesh).
 * - `q`: the request log as of the last flush (standalone).
 * - `q/<seq>`: the requests of the segment that ends at that blob (mesh).
 * - `j/<seq>`: a journal blob.
 * - `t/<range>/<id>`: a task record that outlived its journal segment.
 * - `d/<range>/<due>/<id>`: the due-time index. Entries are hints, and the record is authoritative.
 * - `l/<lane>/<due>/<timestamp>/<id>`: the lane index (lane-index.ts).
 * - `e/<range>/<id>/<instant>`: a task's finished runs, except the last.
 * - `r/<range>/<id>/<instant>`: the last run and the details of a finished task.
 * - `f/<partition>/<id>`: the dead letter index (dead-letters/entry.ts).
 * - `w/<process>/<list>/<entry>`: a waiting task's temporary queue entry (sorted-lists.ts).
 * - `w/<process>/<number>/<sequence>`: a FIFO sequence that has left memory (engine/runs/backlog/sequence-pages.ts).
 * - `x/<seq>`: a corrupt journal blob that a repair skipped.
 * - `h...`: the run history (history/history-format.ts).
 * - `u...`: the audit log (audit-store.ts).
 * - `n/...`: the credentials of a node whose store is a database (adapters/network/credentials.ts).
 * - `g/...`: Raft state (protocols/consensus/group-disk.ts).
 * - `v/...`: membership state (protocols/membership/persistence.ts).
 */

import { readSortableF64, writeSortableF64 } from '../../lib/bytes.ts'

export const TASK_PREFIX = 0x74
const DUE_PREFIX = 0x64
const JOURNAL_PREFIX = 0x6a
const EARLIER_RUN_PREFIX = 0x65
const DEAD_LETTER_PREFIX = 0x66
const LAST_RUN_PREFIX = 0x72

export const META_KEY = Uint8Array.of(0x6d)
export const RENEW_STORE_ID_KEY = Uint8Array.of(0x6d, 0x72)
export const ABSENCES_KEY = Uint8Array.of(0x6d, 0x61)
export const ARCHIVE_KEYS = {
  gte: Uint8Array.of(0x6d, 0x63, 0x2f),
  lt: Uint8Array.of(0x6d, 0x63, 0x30),
} as const
export const OLD_CHECKPOINT_KEY = Uint8Array.of(0x6d, 0x62)
export const HEARTBEAT_KEY = Uint8Array.of(0x6d, 0x6a)
export const COUNTS_HEADER_KEY = Uint8Array.of(0x6d, 0x64)
export const SHUTDOWN_MARKER_KEY = Uint8Array.of(0x6d, 0x65)
export const REGISTRATIONS_KEY = Uint8Array.of(0x6d, 0x73)
export const FREEZE_KEY = Uint8Array.of(0x6d, 0x66)
export const QUEUE_CONTROLS_KEY = Uint8Array.of(0x6d, 0x70)
export const HANDLER_DEFAULTS_KEY = Uint8Array.of(0x6d, 0x68)
export const HAS_CALENDARS_KEY = Uint8Array.of(0x6d, 0x6b)
export const INCIDENTS_KEY = Uint8Array.of(0x6d, 0x69)
export const RATE_USAGE_KEYS = { gte: Uint8Array.of(0x6d, 0x6c), lt: Uint8Array.of(0x6d, 0x6d) } as const
export const RATE_USAGE_MARKER_KEY = Uint8Array.of(0x6d, 0x74)
export const ORDER_HORIZON_KEY = Uint8Array.of(0x6d, 0x6f)
export const AUDIT_MARKER_KEY = Uint8Array.of(0x6d, 0x75)
export const SLOT_STOPPED_AT_KEY = Uint8Array.of(0x6d, 0x79)
export const EARLY_BOOTS_COVERED_KEY = Uint8Array.of(0x6d, 0x76)
export const LATE_REPORT_KEYS = { gte: Uint8Array.of(0x6d, 0x77), lt: Uint8Array.of(0x6d, 0x78) } as const
export const INDEX_VECTOR_KEY = Uint8Array.of(0x63)
export const REQUESTS_KEY = Uint8Array.of(0x71)

export function journalKey(seq: number): Uint8Array {
  return numberedKey(JOURNAL_PREFIX, seq)
}

/** The key for the requests of the segment that ends at blob `seq`. */
export function requestsKey(seq: number): Uint8Array {
  return numberedKey(0x71, seq)
}

export function lateReportKey(boot: number, number: number): Uint8Array {
  return Uint8Array.of(0x6d, ...numberedKey(0x77, boot), ...numberedKey(0, number))
}

export function archiveKey(name: string): Uint8Array {
  return Buffer.concat([ARCHIVE_KEYS.gte, Buffer.from(name)])
}

export function rangeDeletionKey(range: number): Uint8Array {
  return Uint8Array.of(0x6d, ...rangePrefix(0x78, range))
}

export function stateKey(range: number): Uint8Array {
  return rangePrefix(0x63, range)
}

/** The key range of all range states. It excludes INDEX_VECTOR_KEY, which has the same first byte. */
export function rangeStateKeys(): { gte: Uint8Array; lt: Uint8Array } {
  return { gte: Uint8Array.of(0x63, 0), lt: Uint8Array.of(0x64) }
}

/** The key range of one hash range under a prefix letter. */
export function keysOfRange(
  letter: 't' | 'd' | 'e' | 'f' | 'r',
  range: number,
): { gte: Uint8Array; lt: Uint8Array } {
  const code = letter.charCodeAt(0)
  const lt = range === 65_535 ? Uint8Array.of(code + 1) : rangePrefix(code, range + 1)
  return { gte: rangePrefix(code, range), lt }
}

export function corruptBlobKey(seq: number): Uint8Array {
  return numberedKey(0x78, seq)
}

export function actorKey(index: number): Uint8Array {
  return numberedKey(0x61, index)
}

export function countsRowKey(row: number): Uint8Array {
  return numberedKey(0x62, row)
}

/** All keys that begin with this letter. */
export function keysWithPrefix(
  letter: 'a' | 'b' | 'c' | 'd' | 'e' | 'f' | 'j' | 'l' | 'q' | 'r' | 't' | 'w' | 'x',
): {
  gte: Uint8Array
  lt: Uint8Array
} {
  const code = letter.charCodeAt(0)
  return { gte: Uint8Array.of(code), lt: Uint8Array.of(code + 1) }
}

/** Decodes the number in a journal, actor or corrupt-blob key. */
export function numberFromKey(key: Uint8Array): number {
  let value = 0
  for (let i = 1; i < 8; i++) value = value * 256 + (key[i] as number)
  return value
}

export function taskKey(range: number, id: string): Uint8Array {
  return keyWithTaskId(TASK_PREFIX, range, 3, id)
}

export function deadLetterKey(partition: number, id: string): Uint8Array {
  return keyWithTaskId(DEAD_LETTER_PREFIX, partition, 3, id)
}

export function taskIdOf(key: Uint8Array): string {
  return asciiFrom(key, 3, key.length)
}

export function rangeOfKey(key: Uint8Array): number {
  return ((key[1] as number) << 8) | (key[2] as number)
}

export function dueKey(range: number, due: number, id: string): Uint8Array {
  const key = keyWithTaskId(DUE_PREFIX, range, 11, id)
  writeSortableF64(key, 3, due)
  return key
}

/** The first key of a range's due index, or the first at or after an instant. */
export function firstDueKey(range: number, due?: number): Uint8Array {
  if (due === undefined) return rangePrefix(DUE_PREFIX, range)
  const key = new Uint8Array(11)
  key[0] = DUE_PREFIX
  key[1] = range >> 8
  key[2] = range & 255
  writeSortableF64(key, 3, due)
  return key
}

export function dueOfDueKey(key: Uint8Array): number {
  return readSortableF64(key, 3)
}

export function taskIdOfDueKey(key: Uint8Array): string {
  return asciiFrom(key, 11, key.length)
}

/** The key of a finished run. The prefix is `r` for a task's last run, and `e` for earlier runs. */
export function endedRunKey(recurring: boolean, range: number, id: string, instant: number): Uint8Array {
  const key = new Uint8Array(3 + id.length + 1 + 8)
  key[0] = recurring ? EARLIER_RUN_PREFIX : LAST_RUN_PREFIX
  key[1] = range >> 8
  key[2] = range & 255
  for (let i = 0; i < id.length; i++) key[3 + i] = id.charCodeAt(i)
  writeSortableF64(key, 4 + id.length, instant)
  return key
}

function keyWithTaskId(letter: number, range: number, at: number, id: string): Uint8Array {
  const key = new Uint8Array(at + id.length)
  key[0] = letter
  key[1] = range >> 8
  key[2] = range & 255
  for (let i = 0; i < id.length; i++) key[at + i] = id.charCodeAt(i)
  return key
}

function rangePrefix(letter: number, range: number): Uint8Array {
  return Uint8Array.of(letter, range >> 8, range & 255)
}

function numberedKey(letter: number, n: number): Uint8Array {
  const key = new Uint8Array(8)
  key[0] = letter
  let rest = n
  for (let i = 7; i > 0; i--) {
    key[i] = rest % 256
    rest = Math.floor(rest / 256)
  }
  return key
}

function asciiFrom(key: Uint8Array, start: number, end: number): string {
  let text = ''
  for (let i = start; i < end; i++) text += String.fromCharCode(key[i] as number)
  return text
}
