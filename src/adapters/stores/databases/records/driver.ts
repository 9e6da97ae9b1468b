/**
 * The driver interface for databases without server-side scripts. A driver provides compare-and-set on single records,
 * and ordered entries that can change atomically with a record. The other files in this folder build slots, leases,
 * messages, and batches and values of any size on top of that.
 *
 * Contract, checked by test/conformance/record-driver.ts:
 * - A resolved `swap` is durable on a majority and visible to all later reads from any process.
 * - A call that rejects may have been applied, or may be applied at any later time. A driver may retry calls.
 * - Every call settles within seconds. Errors are CarillonErrors (../database-server.ts): STORE_FULL, a
 *   DatabaseConfigError, or STORE_UNREACHABLE. A timeout is a DatabaseTimeoutError.
 * - Neither side modifies buffers passed as arguments. The caller owns returned buffers.
 */

import type { CursorOptions, KeyRange, Space } from '../../../../ports/store.ts'
import type { Entry } from '../database-store.ts'

export type { Entry }

/**
 * The kinds of record, none of which is ever deleted:
 * - `lease` identifies a slot's holder and changes once or twice a second.
 * - `head` identifies a slot's last write and changes with every write.
 * - `mesh` holds state that all nodes share and rarely changes.
 */
export type RecordKind = 'lease' | 'head' | 'mesh'

export interface RecordName {
  readonly kind: RecordKind
  /** A number starting at 1. For leases and heads, it is the slot number. */
  readonly id: number
}

export interface VersionedRecord {
  /** A short ASCII string that is never reused for this record. */
  readonly version: string
  /** A small payload, which may be empty. */
  readonly body: Uint8Array
  /** If true, `swap` need not wait for a sync or a majority. */
  readonly mayBeLost?: boolean
}

/** The subset of the driver that slots and leases need (see slots.ts). */
export interface Records {
  /** The database name for error messages, from `databaseName(url)`. */
  readonly name: string
  record(name: RecordName): Promise<VersionedRecord | undefined>
  /** Returns all leases by slot number, in any order. The result may miss a `swap` that has not resolved. */
  leases(): Promise<ReadonlyMap<number, VersionedRecord>>
  /**
   * Atomically sets the record if its version is `before`, where undefined means that it must not exist. Returns false
   * on a mismatch, which can also happen if the driver retried a call that had succeeded.
   */
  swap(name: RecordName, before: string | undefined, next: VersionedRecord): Promise<boolean>
  /**
   * Returns an identity that changes when a dump is restored, so that nodes of a copy do not join the original mesh.
   */
  home?(): Promise<string>
}

/**
 * The ordered maps of a slot:
 * - `data` holds the store's keys unchanged (engine/store/keys.ts).
 * - `pieces` holds the chunks of large values.
 * - `intent` stages a batch that is too large for one call.
 * - `messages` holds messages for the slot's holder.
 * - `inbox` holds the task inbox. Its values may exceed `valueBytes`, up to the size in ports/inbox.ts.
 */
export type SlotArea = 'data' | 'pieces' | 'intent' | 'messages' | 'inbox'

/**
 * One operation on a slot's entries. Keys and values are never empty, but range bounds may be. The operations of one
 * call never share a key, so they can be applied in any order.
 */
export type EntryOp =
  | { readonly type: 'put'; readonly area: SlotArea; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly area: SlotArea; readonly key: Uint8Array }
  | ({ readonly type: 'clear'; readonly area: SlotArea } & KeyRange)

export interface Limits {
  /** Maximum size of one value. */
  readonly valueBytes: number
  /** Maximum operations per call, and maximum keys per `get`. */
  readonly parts: number
  /** Maximum total size of the keys and values in one call. It must exceed `valueBytes` by the longest key. */
  readonly bytes: number
}

export interface RecordDriver extends Records {
  readonly limits: Limits
  /** Whether the driver supports `clear` operations. If not, keys are deleted individually. */
  readonly clearsRanges: boolean

  /**
   * Sets a record with compare-and-set. If it is a slot's head record, the operations in `parts` are applied to the
   * slot's entries in the same transaction.
   */
  swap(
    name: RecordName,
    before: string | undefined,
    next: VersionedRecord,
    parts?: readonly EntryOp[],
  ): Promise<boolean>
  /** Applies operations to `messages` or `inbox` unconditionally. The call need not be atomic. Only `inbox` must be durable. */
  apply(slot: number, parts: readonly EntryOp[]): Promise<void>
  /** Returns the values in the order of `keys`, which may contain duplicates. */
  get(slot: number, area: SlotArea, keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  /**
   * Returns up to `max` entries from the start of a non-empty range, or from its end with `reverse`. Large entries may
   * shorten the page, but it is empty only if no entry exists. Keys compare as unsigned bytes. If `values` is false,
   * values may be empty.
   */
  page(slot: number, area: SlotArea, range: Required<CursorOptions>, max: number): Promise<Entry[]>

  /** Returns the free space, if the database reveals it. */
  space?(): Promise<Space>
  /** Disconnects. In-flight calls may reject. */
  close(): Promise<void>
}
