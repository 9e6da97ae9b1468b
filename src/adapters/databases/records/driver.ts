/**
 * What a database without scripts has to offer to be a store: records that are compared and set one at a time, and ordered entries. Slots, leases,
 * atomic batches, large values and messages are made of these by the other files here.
 *
 * Contract, checked by test/conformance/record-driver.ts:
 * - A change that has resolved is on the disks of a majority, and each later read shows it, from any process.
 * - A call that rejects may have been carried out, in whole or (`apply`) in part, or may yet be, however late. A driver may repeat a call by itself.
 * - Each call settles within some seconds. Errors are CarillonErrors (../database-server.ts): STORE_FULL, a StartRefusal, else STORE_UNREACHABLE, which
 *   is a SilentServer if time has run out.
 * - Bytes that are passed are not changed by either side. Those that are returned are the caller's.
 */

import type { CursorOptions, KeyRange, Space } from '../../../ports/store.ts'
import type { MessageBox } from '../../network/database/messages.ts'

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
  /** May be empty; `limits.valueBytes` at most. */
  readonly body: Uint8Array
}

/**
 * Each slot has these ordered maps. `data` has the keys of the store as they are (store/keys.ts), `pieces` the rest of large values, `intent` a batch
 * that is too large for the head, and `messages` what waits for the slot's holder.
 */
export type Area = 'data' | 'pieces' | 'intent' | 'messages'

/** No key or value is empty; a bound of a range may be. No key is named by two parts of one call, so their order is free. */
export type Part =
  | { readonly type: 'put'; readonly area: Area; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly area: Area; readonly key: Uint8Array }
  | ({ readonly type: 'clear'; readonly area: Area } & KeyRange)

export type Entry = [key: Uint8Array, value: Uint8Array]

export interface Limits {
  /** Of one value, or the body of a record. */
  readonly valueBytes: number
  /** Of the parts of one call, and of the keys of one `get`. */
  readonly parts: number
  /** Of the keys and values of one call together, with the body. At least twice `valueBytes`. */
  readonly bytes: number
}

export interface RecordDriver {
  /** Of the database, as errors show it: `databaseName(url)`. */
  readonly name: string
  readonly limits: Limits
  /**
   * Why a part that comes late changes nothing. `transaction`: `swap` carries parts out together with its record, or not at all. `stamp`: of all
   * parts that name a key, deletions and cleared ranges too, the one with the highest stamp counts, in whatever order they come.
   */
  readonly fence: 'transaction' | 'stamp'
  /** False: it gets no part of the type `clear`, but the keys one by one. With `stamp` it has to be true. */
  readonly clearsRanges: boolean

  /**
   * A `swap` that has rejected may show or not, and may show later. Once it has shown, no earlier version shows again, and no `swap` from an
   * earlier one succeeds.
   */
  record(name: RecordName): Promise<Versioned | undefined>
  /** That of `record` alone, with each read of the store. It may miss a `swap` that has not resolved. */
  version(name: RecordName): Promise<string | undefined>
  /** All leases by their slots, in any order. It may miss a `swap` that has not resolved. */
  leases(): Promise<ReadonlyMap<number, Versioned>>
  /**
   * Sets the record if it has the version `before` (undefined: if there is none), as one step among all processes. False: it has another one, which may
   * be `next` if the driver has repeated the call. `parts` are of the slot `name.id`, and come only with a head and the fence `transaction`.
   */
  swap(
    name: RecordName,
    before: string | undefined,
    next: Versioned,
    parts: readonly Part[],
  ): Promise<boolean>
  /**
   * Without a condition, and not atomic. With the fence `transaction` it gets messages alone, and ignores the stamp. Messages need not be durable.
   * `stamp`: a safe integer, about the µs since 1970; parts with the same key and stamp are the same.
   */
  apply(slot: number, parts: readonly Part[], stamp: number): Promise<void>
  /** In the order of the keys, among which one may be twice. */
  get(slot: number, area: Area, keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  /**
   * The first entries of a range that is not empty, or with `reverse` its last: `max` at most, fewer where they are large, and none only if there is
   * none. Keys compare as unsigned bytes. Without `values` they may come with empty ones.
   */
  page(slot: number, area: Area, range: Required<CursorOptions>, max: number): Promise<Entry[]>

  /** Calls `wake` when a message may have come for the slot, until the returned function is called. Without it the area is polled more often. */
  watchMessages?(slot: number, wake: () => void): () => void
  /** In place of the area `messages`, where a queue in an ordered map is dear. */
  messages?(box: string): MessageBox
  /** Where the database has a bound. */
  space?(): Promise<Space>
  /** Calls under way may reject. */
  close(): Promise<void>
}
