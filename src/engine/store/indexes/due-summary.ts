/**
 * The value of an entry in the due-time index. It says where a task belongs in the backlog, so that a restart or a
 * takeover need not read the record and its payload. Only a task that merely waits for its first run has a summary.
 *
 * Layout: u32 crc32 of what follows, varuint boot, f64 hlc, varuint payload bytes, f64 priority, queue name, tenant.
 */

import { ByteReader, type ByteWriter, tryDecode } from '../../../lib/bytes.ts'
import { crc32 } from '../../../lib/checksum.ts'
import type { TaskRecord } from '../../../model/task/record.ts'
import { PLACEHOLDER_VALUE } from '../../../ports/store.ts'
import type { StoreMeta } from '../meta.ts'

export interface DueSummary {
  readonly hlc: number
  readonly payloadBytes: number
  readonly policy: { readonly priority: number }
  readonly queue: string
  readonly tenant: string | undefined
}

const CHECKSUM_BYTES = 4
/** Keeps a page of the due-time index below the size at which a cursor may shorten it (ports/store.ts). */
const SUMMARY_BYTES_MAX = 128

export function encodeDueSummary(out: ByteWriter, record: TaskRecord, { boot }: StoreMeta): Uint8Array {
  if (!isOnlyWaiting(record)) return PLACEHOLDER_VALUE
  const { end, payloadStart, policy, queue, tenant = '' } = record.definition
  out.reset()
  out.u32le(0)
  out.varuint(boot)
  out.f64(record.hlc)
  out.varuint(end - payloadStart)
  out.f64(policy.priority)
  out.utf8(queue)
  out.utf8(tenant)
  if (out.position > SUMMARY_BYTES_MAX) return PLACEHOLDER_VALUE
  out.patchU32(0, crc32(out.view(CHECKSUM_BYTES)))
  // A small Buffer comes from a pool, which is much cheaper than an array of its own.
  return Buffer.from(out.view())
}

export function hasDueSummary(value: Uint8Array): boolean {
  return value.length > CHECKSUM_BYTES
}

/** Returns undefined if the summary is absent, corrupt or possibly outdated. The record must be read then. */
export function decodeDueSummary(value: Uint8Array, { summariesFrom }: StoreMeta): DueSummary | undefined {
  if (!hasDueSummary(value) || summariesFrom === undefined) return undefined
  const reader = new ByteReader(value)
  if (reader.u32le() !== crc32(value.subarray(CHECKSUM_BYTES))) return undefined
  return tryDecode(() => (reader.varuint() < summariesFrom ? undefined : readFields(reader)))
}

function readFields(reader: ByteReader): DueSummary {
  return {
    hlc: reader.f64(),
    payloadBytes: reader.varuint(),
    policy: { priority: reader.f64() },
    queue: reader.utf8(SUMMARY_BYTES_MAX),
    tenant: reader.utf8(SUMMARY_BYTES_MAX) || undefined,
  }
}

/** Returns true if the task was due when it was scheduled, and the engine has nothing to do for it before its turn. */
function isOnlyWaiting(record: TaskRecord): boolean {
  const { definition } = record
  const { inOrder, startWithinMs, doneBy, calendars, misfire } = definition.policy
  if (definition.recurring || definition.at > definition.madeAt || record.nextAt !== definition.at)
    return false
  if (record.runs.length > 0 || record.paused || record.gone || record.outbox) return false
  if (inOrder === true || misfire.kind === 'skip' || definition.kind !== 'task') return false
  return startWithinMs === undefined && doneBy === undefined && calendars === undefined
}
