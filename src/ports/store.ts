/**
 * Store: an ordered map from binary keys to binary values, on one disk or in a database. Keys compare as unsigned bytes.
 *
 * Contract, checked by one conformance suite on every adapter:
 * - `write` is atomic: all of its operations or none, also across a crash. Operations apply in order (a later one
 *   of the same key wins). With `sync: true` it resolves only when the batch would survive a power cut; unsynced
 *   writes may be lost with the process, newest first (a lost write means all later unsynced ones are lost too). A synced
 *   write makes all earlier writes durable.
 * - Writes take effect in the order they were called. A read that is called after `write` resolved sees it, and so does the next write: for as long
 *   as the store is open, whatever a server loses meanwhile by a crash, or as another server takes over. What a database has lost its adapter writes again before anything
 *   else, or it fails with `STORE_ROLLED_BACK`. So nobody above has to know of servers that restart: a journal that is deleted after a
 *   synced write was moved for good.
 * - `cursor` shows each entry once, in the order of the keys, and leaves none out that is there from the call until it is passed.
 *   What is written meanwhile may show or not: LevelDB reads a snapshot, a database a page at a time.
 * - The caller must not change keys or values it passed before `write` resolves; what reads return is the caller's.
 * - Errors are CarillonErrors: `STORE_FULL` (no space; nothing of that batch is to be trusted until `reopen`
 *   succeeded, then it may be written again), `STORE_UNREACHABLE` (a database that does not answer: the same),
 *   `STORE_LOCKED` (another node has taken the store), `STORE_ROLLED_BACK` (a database lacks more than the adapter can write
 *   again), `STORE_CORRUPT` (checksum), `STORE_FAILED` (anything else; the adapter is unusable). After an error of a write every further write fails until `reopen` or for ever.
 */

export type StoreOp =
  | { readonly type: 'put'; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: Uint8Array }

export interface KeyRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
}

export interface CursorOptions extends KeyRange {
  /** Descending order. Default: false. */
  readonly reverse?: boolean
  /** False: values come back empty, which is cheaper. Default: true. */
  readonly values?: boolean
}

export interface StoreCursor {
  /**
   * The next `max` (>= 1) entries, or an empty array at the end. A page is shorter only if the range ends, or if its keys and values already
   * take 256 KiB or more. The readers of the due index rely on this. Must not be called again before it has resolved.
   */
  next(max: number): Promise<Array<[key: Uint8Array, value: Uint8Array]>>
  /** Frees what it holds. Safe to call twice. */
  close(): Promise<void>
}

/** Infinity where there is no bound. */
export interface Space {
  readonly freeBytes: number
  readonly totalBytes: number
}

export interface Store {
  /** True if what was written survives a restart of the process. */
  readonly durable: boolean
  open(): Promise<void>
  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void>
  get(key: Uint8Array): Promise<Uint8Array | undefined>
  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  cursor(options: CursorOptions): StoreCursor
  /** Deletes every key of the range; not atomic, not synced (a crash may leave a part). */
  clear(range: KeyRange): Promise<void>
  /** After STORE_FULL or STORE_UNREACHABLE: opens again. Rejects with the same code while that has not passed. */
  reopen(): Promise<void>
  /** Of the disk that the store lies on. */
  space(): Promise<Space>
  /** The space that it takes, about, where that is known. */
  bytes?(): Promise<number>
  /** Rids its files of values that were overwritten or deleted, where it can. */
  compact?(): Promise<void>
  /** Waits for calls under way. Safe to call twice. */
  close(): Promise<void>
}
