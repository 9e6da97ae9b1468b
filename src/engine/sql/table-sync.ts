/**
 * Keeps one SQL table equal to its source. It remembers which keys have changed, never their values. A key is unmarked
 * before its entry is read, so a change during a read or write marks the key again.
 */

import { fromLatin1, toLatin1, tryDecode } from '../../lib/bytes.ts'
import { hash64Hex } from '../../lib/hash.ts'
import type { SqlRow, SqlRowKey, SqlTables } from '../../ports/sql-tables.ts'
import { readEntries } from '../store/pages.ts'
import type { SharedStore } from '../store/retrying-store.ts'
import type { RowColumns, RowSource, SizedKey } from './source.ts'

const BATCH_ROWS_MAX = 1000
const BATCH_BYTES_MAX = 1024 * 1024

interface SyncParts {
  readonly store: SharedStore
  readonly digests: SqlTables['digests']
  /** Returns the last key of the batch, or undefined after the last row. */
  readonly clearDocuments: (from: string) => Promise<string | undefined>
  readonly isEncrypted: boolean
  readonly changedKeysMax: number
  readonly holds: (range: number) => boolean
  readonly write: (rows: readonly SqlRow[], deleted: readonly SqlRowKey[]) => Promise<void>
}

interface Scan {
  readonly ranges: ReadonlySet<number>
  /** The entries that were only in the journal when the scan began. */
  readonly unflushed: Map<string, number>
  /** The first key that has not been compared. */
  from: string
}

export class TableSync {
  readonly #source: RowSource
  readonly #parts: SyncParts
  readonly #changed = new Map<string, number>()
  /** The ranges for the next scan. */
  #staleRanges = new Set<number>()
  #scan: Scan | undefined
  /** With encryption, the first key whose row may still have application data. */
  #clearFrom: string | undefined

  constructor(source: RowSource, parts: SyncParts) {
    this.#source = source
    this.#parts = parts
    source.watch((key, bytes) => this.#markChanged(key, bytes))
  }

  get needsScan(): boolean {
    return this.#scan !== undefined || this.#staleRanges.size > 0
  }

  get isClearing(): boolean {
    return this.#clearFrom !== undefined
  }

  /** Schedules the scan that follows a claim. */
  claimed(ranges: readonly number[]): void {
    if (this.#parts.isEncrypted && ranges.length > 0) this.#clearFrom = ''
    for (const range of ranges) this.#staleRanges.add(range)
  }

  /** Writes the rows that have changed so far. */
  async writeChanges(): Promise<void> {
    for (const [key, bytes] of this.#source.silentChanges?.() ?? []) this.#markChanged(key, bytes)
    for (let left = this.#changed.size; left > 0; ) {
      const batch = takeBatch(this.#changed)
      left -= batch.length
      await this.#sync(batch)
    }
  }

  /** Continues the scan by one batch. */
  async scanBatch(): Promise<void> {
    if (this.#clearFrom !== undefined) {
      const last = await this.#parts.clearDocuments(this.#clearFrom)
      this.#clearFrom = last === undefined ? undefined : `${last}\0`
      return
    }
    this.#scan ??= this.#beginScan()
    const scan = this.#scan
    if (scan.unflushed.size > 0) return this.#sync(takeBatch(scan.unflushed))
    const { store, digests, holds } = this.#parts
    const { table, keys } = this.#source
    const from = this.#source.seek(scan.from, [...scan.ranges].filter(holds))
    if (from === undefined) {
      this.#scan = undefined
      return
    }
    const { entries, isLast } = await readEntries(
      store,
      fromLatin1(from),
      keys.lt,
      BATCH_ROWS_MAX,
      BATCH_BYTES_MAX,
    )
    // Only the sizes are used. A flush during the read may have evicted a newer version of an entry.
    const stored = entries.map(([key, value]): SizedKey => [toLatin1(key), value.length])
    const pageEnd = isLast ? undefined : stored.at(-1)?.[0]
    const to = pageEnd === undefined ? toLatin1(keys.lt) : `${pageEnd}\0`
    const rows = await digests(table, from, to, BATCH_ROWS_MAX)
    const end = rows[BATCH_ROWS_MAX - 1]?.[0] ?? pageEnd
    const sizes = new Map([...rows.map(([key]): SizedKey => [key, 0]), ...stored])
    const batch = [...sizes].filter(
      ([key]) => (end === undefined || key <= end) && scan.ranges.has(this.#source.rangeOf(key)),
    )
    await this.#sync(batch, new Map(rows))
    if (end === undefined) this.#scan = undefined
    else scan.from = `${end}\0`
  }

  #beginScan(): Scan {
    const source = this.#source
    const ranges = this.#staleRanges
    this.#staleRanges = new Set()
    const unflushed = new Map(source.unflushed().filter(([key]) => ranges.has(source.rangeOf(key))))
    return { ranges, unflushed, from: toLatin1(source.keys.gte) }
  }

  #markChanged(key: string, bytes: number): void {
    const range = this.#source.rangeOf(key)
    if (!this.#parts.holds(range)) return
    if (this.#changed.size < this.#parts.changedKeysMax || this.#changed.has(key))
      this.#changed.set(key, bytes)
    else this.#staleRanges.add(range)
  }

  /** Writes the current rows of these keys. With the table's `digests`, it writes only the differences. */
  async #sync(batch: readonly SizedKey[], digests?: ReadonlyMap<string, string>): Promise<void> {
    const { holds, isEncrypted, write } = this.#parts
    let [rows, deleted, bytes] = [[] as SqlRow[], [] as SqlRowKey[], 0]
    try {
      for (const [key, columns] of await this.#read(batch)) {
        const range = this.#source.rangeOf(key)
        if (!holds(range)) continue
        if (columns === 'absent') {
          if (digests?.has(key) !== false) deleted.push({ key, range })
          continue
        }
        const row = rowOf({ key, range }, isEncrypted ? { ...columns, documents: {} } : columns)
        if (digests?.get(key) === row.digest) continue
        rows.push(row)
        for (const document of Object.values(row.documents)) bytes += document?.length ?? 0
        if (bytes < BATCH_BYTES_MAX) continue
        await write(rows, deleted)
        ;[rows, deleted, bytes] = [[], [], 0]
      }
      if (rows.length + deleted.length > 0) await write(rows, deleted)
    } catch (error) {
      for (const [key, size] of batch) this.#markChanged(key, this.#changed.get(key) ?? size)
      throw error
    }
  }

  async #read(batch: readonly SizedKey[]): Promise<Array<[key: string, columns: RowColumns | 'absent']>> {
    const source = this.#source
    const found: Array<[string, RowColumns | 'absent']> = []
    const indexed: string[] = []
    for (const [key] of batch) {
      const columns = source.peek(key)
      if (columns === undefined) indexed.push(key)
      else found.push([key, columns])
    }
    const values = indexed.length === 0 ? [] : await this.#parts.store.getMany(indexed.map(fromLatin1))
    for (const [i, key] of indexed.entries()) {
      const value = values[i]
      found.push([key, (value && tryDecode(() => source.decode(key, value))) ?? 'absent'])
    }
    return found
  }
}

/** Removes and returns the oldest keys. */
function takeBatch(keys: Map<string, number>): SizedKey[] {
  const batch: SizedKey[] = []
  let bytes = 0
  for (const entry of keys) {
    keys.delete(entry[0])
    bytes += entry[1]
    if (batch.push(entry) >= BATCH_ROWS_MAX || bytes >= BATCH_BYTES_MAX) break
  }
  return batch
}

function rowOf({ key, range }: SqlRowKey, { fields, documents }: RowColumns): SqlRow {
  const hashes = Object.values(documents).map(document => document && hash64Hex(document))
  return { key, range, fields, documents, digest: hash64Hex(`${Object.values(fields)} ${hashes}`) }
}
