/**
 * Store: an ordered map from binary keys to binary values, on a disk or in a database. Keys compare as unsigned bytes.
 *
 * Contract, checked by one conformance suite on every adapter:
 * - `write` is atomic, even across a crash. Operations apply in order, so the last one for a key wins.
 * - With `sync: true`, `write` resolves only when this batch and all earlier writes would survive a power failure. A
 *   crash may lose unsynced writes. If one is lost, all later ones are lost too.
 * - Writes take effect in call order. Once `write` resolves, later reads and writes see it for as long as the store is
 *   open. If a database loses writes in a crash or failover, the adapter first rewrites them or fails with
 *   `STORE_ROLLED_BACK`. Callers can therefore ignore server restarts, and can safely delete journal entries after a
 *   synced write.
 * - `cursor` returns entries once each, in key order. It includes every entry that exists from the call until the
 *   cursor passes it. Concurrent writes may or may not be visible: LevelDB reads a snapshot, while a database reads
 *   page by page.
 * - The caller must not modify keys or values until `write` resolves. The caller owns the results of reads.
 * - After a failed write, all writes fail until `reopen` succeeds, or permanently.
 *
 * Errors are CarillonErrors:
 * - `STORE_FULL`, `STORE_UNREACHABLE`: the disk is full or the database does not respond. The batch's state is unknown.
 *   It may be written again after `reopen` succeeds.
 * - `STORE_LOCKED`: another node has taken over the store.
 * - `STORE_ROLLED_BACK`: the database lost more data than the adapter can rewrite.
 * - `STORE_CORRUPT`: a checksum does not match.
 * - `STORE_FAILED`: any other failure. The adapter is unusable.
 */

export type StoreOp =
  | { readonly type: 'put'; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: Uint8Array }

/** The value of an entry whose key is all that matters. classic-level 3.0.0 leaks 32 bytes for each empty value. */
export const PLACEHOLDER_VALUE: Uint8Array = Uint8Array.of(0)

export interface KeyRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
}

export interface CursorOptions extends KeyRange {
  /** Descending order. Default: false. */
  readonly reverse?: boolean
  /** Set to false to read only keys, which is cheaper. Values are then empty. Default: true. */
  readonly values?: boolean
}

export interface StoreCursor {
  /**
   * The next `max` (>= 1) entries, or an empty array at the end. A page is shorter only if the range ends, or if its keys and values already
   * take 256 KiB or more. The readers of the due index rely on this. Must not be called again before it has resolved.
   */
  next(max: number): Promise<Array<[key: Uint8Array, value: Uint8Array]>>
  /** Releases the cursor's resources. Safe to call twice. */
  close(): Promise<void>
}

/** Entries decoded as UTF-8. Invalid bytes become U+FFFD, and every ASCII byte is preserved. */
export interface TextPage {
  readonly entries: ReadonlyArray<readonly [key: string, value: string]>
  /** True if no further entries follow. Always true for an empty page. */
  readonly isLast: boolean
}

/** Storage capacity. The values are Infinity if there is no limit. */
export interface Space {
  readonly freeBytes: number
  readonly totalBytes: number
}

/** The key of one backup file. */
export interface BackupKey {
  readonly secret: string
  /** The ID of the store's key, and the secret encrypted with that key. */
  readonly sealed: string
}

export interface Store {
  /** True if what was written survives a restart of the process. */
  readonly durable: boolean
  open(): Promise<void>
  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void>
  get(key: Uint8Array): Promise<Uint8Array | undefined>
  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  cursor(options: CursorOptions): StoreCursor
  /** Reads up to `max` entries from the start of the range. Implement this only if it is faster than `cursor`. */
  readText?(range: KeyRange, max: number): Promise<TextPage>
  /** Deletes every key of the range; not atomic, not synced (a crash may leave a part). */
  clear(range: KeyRange): Promise<void>
  /** Reopens the store after STORE_FULL or STORE_UNREACHABLE. Rejects with the same code while the problem persists. */
  reopen(): Promise<void>
  /** Returns the free and total space of the store's disk. */
  space(): Promise<Space>
  /** Returns the approximate size of the store. */
  bytes?(): Promise<number>
  /** Purges overwritten and deleted values from the store's files, where possible. */
  compact?(): Promise<void>
  /** Generates the key for a backup. Only an encrypted store has this method. */
  newBackupKey?(): BackupKey
  /** Waits for calls in flight, then closes the store. Safe to call twice. */
  close(): Promise<void>
}
