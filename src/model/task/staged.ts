/**
 * Staged records: hidden tasks that carry data of the strict commit protocol. They are stored and replicated like any task, so the protocol
 * needs no storage or replication format of its own. No worker receives them.
 *
 *   intent     a batch of proposed strict changes (engine/mesh/ranges/proposals.ts)
 *   report     a step or an outcome of an attempt whose node has lost the epoch (engine/runs/strict/attempt-handover.ts)
 *   follow-up  a strict task that an at-least-once run has scheduled in its own range (engine/runs/strict/staged-input.ts)
 *   receipt    proof that a strict follow-up from another range was created (engine/runs/strict/receipts.ts)
 *
 * An item that is larger than one payload is split into parts. The id of a part is `<anchor>/><kind>.<key>.<part>.<parts>`.
 */

import { ByteReader, ByteWriter } from '../../lib/bytes.ts'
import { NOTICE_ID_SEPARATOR, rangeOf } from '../../lib/hash.ts'
import { Definition, writeDefinition } from './definition.ts'
import type { TaskRecord } from './record.ts'
import { RESERVED_HANDLERS } from './record-kind.ts'

export type StagedKind = 'intent' | 'report' | 'follow-up' | 'receipt'

/**
 * An item of commit protocol data, such as a batch of proposed changes. A large item is split across several hidden
 * tasks (its parts), and this replica may not have all of them yet.
 */
export interface StagedItem<T extends Pick<TaskRecord, 'definition'>> {
  readonly key: string
  /** The parts, sorted by part number. */
  readonly parts: readonly T[]
  readonly isComplete: boolean
}

const ID_PREFIX = '~strict-protocol'
const PART_BYTES_MAX = 256 * 1024
/**
 * The delay after which a hidden task with commit protocol data becomes due. The regular scan for due tasks then finds
 * the data, even if nothing else happens in its range.
 */
const DUE_AFTER_MS = 120_000

const idPrefixCache = new Map<string, string>()

export function isStagedId(id: string): boolean {
  return id.startsWith(ID_PREFIX)
}

/**
 * Returns the id prefix of the hidden tasks that carry a range's commit protocol data. Every id with this prefix hashes
 * to the range. The kind `receipt` has a separate prefix.
 */
export function stagedPrefix(range: number, ranges: number, kind?: StagedKind): string {
  return idPrefixInRange(kind === 'receipt' ? '~strict-receipts' : ID_PREFIX, range, ranges)
}

/** Extends `start` to a prefix with which every ID hashes to the range. */
export function idPrefixInRange(start: string, range: number, ranges: number): string {
  const key = `${start}-range-${range}-of-${ranges}`
  let anchor = idPrefixCache.get(key)
  for (let n = 0; anchor === undefined; n++) {
    if (rangeOf(`${key}-${n}`, ranges) !== range) continue
    anchor = `${key}-${n}${NOTICE_ID_SEPARATOR}`
    idPrefixCache.set(key, anchor)
  }
  return anchor
}

/** Builds the id of one part of a staged item. `key` must not contain a dot. */
export function stagedId(prefix: string, kind: StagedKind, key: string, part = 0, parts = 1): string {
  return `${prefix}${kind}.${key}.${part}.${parts}`
}

interface StagedInput {
  readonly prefix: string
  readonly kind: StagedKind
  readonly key: string
  readonly bytes: Uint8Array
  /** The current time in epoch ms. */
  readonly now: number
  /** The request id that every definition must have. */
  readonly caller: Uint8Array
  readonly n: number
}

/** One definition for each part of the item. */
export function stagedDefinitions({ prefix, kind, key, bytes, now, caller, n }: StagedInput): Definition[] {
  const parts = Math.max(1, Math.ceil(bytes.length / PART_BYTES_MAX))
  const definitions: Definition[] = []
  for (let part = 0; part < parts; part++) {
    const payload = bytes.subarray(part * PART_BYTES_MAX, (part + 1) * PART_BYTES_MAX)
    const input = {
      id: stagedId(prefix, kind, key, part, parts),
      name: kind === 'receipt' ? RESERVED_HANDLERS.receipt : RESERVED_HANDLERS.staged,
      isGenerated: false,
      ifAbsent: true,
      keyTtlMs: 0,
      madeAt: now,
      schedule: { kind: 'at', at: now + DUE_AFTER_MS },
      policyText: '',
      // The payload extends to the end of a definition, so the binary data can follow an empty string.
      payload: '',
    } as const
    scratch.reset()
    writeDefinition(scratch, input, caller, n)
    scratch.bytes(payload)
    const written = scratch.take()
    definitions.push(new Definition(new ByteReader(written), written.length))
  }
  return definitions
}

const scratch = new ByteWriter()

/** Groups the records of one kind into items, sorted by key. */
export function stagedItems<T extends Pick<TaskRecord, 'definition'>>(
  records: Iterable<T>,
  kind: StagedKind,
): StagedItem<T>[] {
  const byKey = new Map<string, { count: number; found: Array<{ part: number; record: T }> }>()
  for (const record of records) {
    const { id } = record.definition
    const [recordKind, key = '', part, count] = id
      .slice(id.indexOf(NOTICE_ID_SEPARATOR) + NOTICE_ID_SEPARATOR.length)
      .split('.')
    if (recordKind !== kind) continue
    const item = byKey.get(key) ?? { count: Number(count), found: [] }
    item.found.push({ part: Number(part), record })
    byKey.set(key, item)
  }
  return Array.from(byKey, ([key, { count, found }]) => ({
    key,
    parts: found.sort((a, b) => a.part - b.part).map(({ record }) => record),
    isComplete: found.length === count,
  })).sort((a, b) => (a.key < b.key ? -1 : 1))
}

export function stagedBytes({ parts }: StagedItem<Pick<TaskRecord, 'definition'>>): Uint8Array {
  return new Uint8Array(Buffer.concat(parts.map(({ definition }) => definition.payload)))
}

/** Zero-pads a number for use in a key, so that keys sort numerically. */
export function toSortableKeyPart(value: number): string {
  return String(value).padStart(16, '0')
}
