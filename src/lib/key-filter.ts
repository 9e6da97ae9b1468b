/**
 * A Bloom filter of the stored keys in one key range. It answers most lookups of absent keys without a read, such as the
 * lookup of a new task before its creation.
 *
 * Invariant: once the filter is complete, it contains every stored key in the range. The range has one writer,
 * which adds each key before the write is sent. The scan of existing keys starts after all earlier writes have been
 * applied, so each key is either scanned or added.
 *
 * The filter is built only after many lookups have missed. Each further miss scans one page of keys, so the scan never
 * costs more than a fixed multiple of those lookups.
 */

import type { KeyRange, StoreCursor, StoreOp } from '../ports/store.ts'
import { hash128 } from './hash.ts'

export interface KeyFilterOptions {
  /** The filter's size. It must be a power of two. */
  readonly bytes: number
  /** How many lookups must miss before the first scan starts. */
  readonly missesBeforeScan: number
  readonly keysPerPage: number
}

interface KeyFilterParts {
  /** The first bytes of all keys in the range. The last of them must be below 255. */
  readonly prefix: readonly number[]
  /** Returns the part of a stored key that lookups ask for. Default: the whole key. */
  readonly lookupKeyOf?: (key: Uint8Array) => Uint8Array
  /** Resolves once all earlier writes have been applied. Rejects if the outcome of one is unknown. */
  readonly writesApplied: () => Promise<void>
  readonly cursor: (range: KeyRange) => StoreCursor
}

const KEY_FILTER_OPTIONS: KeyFilterOptions = { bytes: 1024 * 1024, missesBeforeScan: 64, keysPerPage: 1000 }
/** With 8 bits per key and 4 hashes, a full filter reports 2.4% of absent keys as possibly stored. */
const BITS_PER_KEY = 8

/** A filter that is complete or still being built. */
interface Filter {
  readonly bits: Uint8Array
  keyCount: number
  /** The scan of existing keys. It is undefined once the filter is complete. */
  scan: { readonly cursor: Promise<StoreCursor>; isReading: boolean } | undefined
}

export class KeyFilter {
  readonly #parts: KeyFilterParts
  readonly #options: KeyFilterOptions
  readonly #capacity: number
  #filter: Filter | undefined
  #missesUntilScan: number

  constructor(parts: KeyFilterParts, options: KeyFilterOptions = KEY_FILTER_OPTIONS) {
    this.#parts = parts
    this.#options = options
    this.#capacity = (8 * options.bytes) / BITS_PER_KEY
    this.#missesUntilScan = options.missesBeforeScan
  }

  /** Returns true only if the key is certainly not stored. */
  isAbsent(key: Uint8Array): boolean {
    const filter = this.#filter
    if (filter === undefined || filter.scan !== undefined || !this.#covers(key)) return false
    const { bits } = filter
    return hash128(key).some(hash => ((bits[byteOf(hash, bits)] as number) & bitOf(hash)) === 0)
  }

  /** Call this before the write is queued. */
  addWrite(ops: readonly StoreOp[]): void {
    const filter = this.#filter
    if (filter === undefined) return
    for (const { type, key } of ops) if (type === 'put' && this.#covers(key)) this.#add(filter, key)
  }

  /** Records that the store did not have this key. Call this at most once per lookup. */
  recordMiss(key: Uint8Array): void {
    if (!this.#covers(key)) return
    if (this.#filter === undefined && --this.#missesUntilScan > 0) return
    this.#filter ??= this.#newFilter()
    void this.#scanPage(this.#filter)
  }

  #covers(key: Uint8Array): boolean {
    return this.#parts.prefix.every((byte, i) => key[i] === byte)
  }

  #newFilter(): Filter {
    const { prefix, writesApplied, cursor } = this.#parts
    const range = {
      gte: Uint8Array.from(prefix),
      lt: Uint8Array.from(prefix.with(-1, (prefix.at(-1) as number) + 1)),
    }
    const scan = { cursor: writesApplied().then(() => cursor(range)), isReading: false }
    return { bits: new Uint8Array(this.#options.bytes), keyCount: 0, scan }
  }

  async #scanPage(filter: Filter): Promise<void> {
    const { scan } = filter
    if (scan === undefined || scan.isReading) return
    scan.isReading = true
    try {
      const cursor = await scan.cursor
      const page = await cursor.next(this.#options.keysPerPage)
      for (const [key] of page) this.#add(filter, key)
      if (page.length === 0) filter.scan = undefined
      if (page.length === 0) await cursor.close()
      scan.isReading = false
    } catch {
      // Lookups still go to the store, and they report its errors.
      this.#discard(filter, this.#options.missesBeforeScan)
    }
  }

  #add(filter: Filter, key: Uint8Array): void {
    const { bits } = filter
    let isNew = false
    for (const hash of hash128(this.#parts.lookupKeyOf?.(key) ?? key)) {
      const at = byteOf(hash, bits)
      isNew ||= ((bits[at] as number) & bitOf(hash)) === 0
      bits[at] = (bits[at] as number) | bitOf(hash)
    }
    if (!isNew || ++filter.keyCount <= this.#capacity) return
    // A complete filter fills up with deleted keys, so a new scan helps. If the scan itself fills the filter, the range
    // has too many keys, and an early retry would fail too.
    this.#discard(filter, filter.scan === undefined ? this.#options.missesBeforeScan : this.#capacity)
  }

  #discard(filter: Filter, missesUntilScan: number): void {
    if (this.#filter !== filter) return
    this.#filter = undefined
    this.#missesUntilScan = missesUntilScan
  }
}

function byteOf(hash: number, bits: Uint8Array): number {
  return (hash >>> 3) & (bits.length - 1)
}

function bitOf(hash: number): number {
  return 1 << (hash & 7)
}
