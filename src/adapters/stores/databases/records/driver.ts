/**
 * The driver of a database without scripts, which makes it a store: records that are compared and set one at a time, and ordered entries, of which some
 * can be changed in the same step. Slots, leases, batches and values of any size, and messages are made of these by the other files here.
 *
 * Contract, checked by test/conformance/record-driver.ts:
 * - A `swap` that has resolved is on the disks of a majority, and each later read shows it, from any process.
 * - A call that rejects may have been carried out, or may yet be, however late. A driver may repeat a call by itself.
 * - Each call settles within some seconds. Errors are CarillonErrors (../database-server.ts): STORE_FULL, a StartRefusal, else STORE_UNREACHABLE, which
 *   is a SilentServer if time has run out.
 * - Bytes that are passed are not changed by either side. Those that are returned are the caller's.
 */

import type { CursorOptions, KeyRange, Space } from '../../../../ports/store.ts'
import type { Entry } from '../database-store.ts'

export type { Entry }

/**
 * `lease`: who holds a slot, set once or twice a second. `head`: the last write of a slot, set by each write. `mesh`: what all nodes share, seldom set.
 * Records are never deleted.
 */
export type RecordKind = 'lease' | 'head' | 'mesh'

export interface RecordName {
  readonly kind: RecordKind
  /** From 1; of a lease and a head, the slot. */
  readonly id: number
}

export interface Versioned {
  /** ASCII, short, and never the same again for this record. */
  readonly version: string
  /** Small, and may be empty. */
  readonly body: Uint8Array
  /** Of a `swap`: it need not wait for a disk or a majority. */
  readonly mayBeLost?: boolean
}

/** All that slots and their leases need (slots.ts). */
export interface Records {
  /** Of the database, as errors show it: `databaseName(url)`. */
  readonly name: string
  record(name: RecordName): Promise<Versioned | undefined>
  /** All leases by their slots, in any order. It may miss a `swap` that has not resolved. */
  leases(): Promise<ReadonlyMap<number, Versioned>>
  /**
   * Sets the record if it has the version `before` (undefined: if there is none), as one step among all processes. False: it has another one, which may
   * be `next` if the driver has repeated the call.
   */
  swap(name: RecordName, before: string | undefined, next: Versioned): Promise<boolean>
  /** Changes where a dump is restored, so that nodes of a copy don't join those of the original. */
  home?(): Promise<string>
}

/**
 * Each slot has these ordered maps. `data` has the keys of the store as they are (engine/store/keys.ts), `pieces` the rest of large values, `intent` a batch
 * that is too large for one step, and `messages` what waits for the slot's holder.
 */
export type Area = 'data' | 'pieces' | 'intent' | 'messages'

/** No key or value is empty; a bound of a range may be. No key is named by two parts of one call, so their order is free. */
export type Part =
  | { readonly type: 'put'; readonly area: Area; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly area: Area; readonly key: Uint8Array }
  | ({ readonly type: 'clear'; readonly area: Area } & KeyRange)

export interface Limits {
  /** Of one value. */
  readonly valueBytes: number
  /** Of the parts of one call, and of the keys of one `get`. */
  readonly parts: number
  /** Of the keys and values of one call together. More than `valueBytes`, by the longest key. */
  readonly bytes: number
}

export interface RecordDriver extends Records {
  readonly limits: Limits
  /** False: it gets no part of the type `clear`, but the keys one by one. */
  readonly clearsRanges: boolean

  /** `parts` come with a head alone, and are of its slot. They are carried out in the same step, or not at all. */
  swap(
    name: RecordName,
    before: string | undefined,
    next: Versioned,
    parts?: readonly Part[],
  ): Promise<boolean>
  /** Of the area `messages`: without a condition, and neither atomic nor durable. */
  apply(slot: number, parts: readonly Part[]): Promise<void>
  /** In the order of the keys, among which one may be twice. */
  get(slot: number, area: Area, keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  /**
   * The first entries of a range that is not empty, or with `reverse` its last: `max` at most, fewer where they are large, and none only if there is
   * none. Keys compare as unsigned bytes. Without `values` they may come with empty ones.
   */
  page(slot: number, area: Area, range: Required<CursorOptions>, max: number): Promise<Entry[]>

  /** Calls `wake` when a message may have come for the slot, until the returned function is called. Without it the area is polled more often. */
  watchMessages?(slot: number, wake: () => void): () => void
  /** Where the database has a bound. */
  space?(): Promise<Space>
  /** Calls under way may reject. */
  close(): Promise<void>
}
