/**
 * Reads and writes a slot's entries through a RecordDriver. Every write updates the slot's head record (head.ts).
 *
 * A read must never see a partial batch. Only the holder reads its slot, so reads and batches exclude each other in
 * memory. Each read then verifies that the head is still this holder's, because a new holder could be in the middle of
 * a batch.
 *
 * A value is stored with the prefix byte 0. An oversized value is stored as the byte 1, its u32 length and its u32
 * chunk count. The chunks are in the `pieces` area, keyed by a big-endian u32 index followed by the value's key.
 */

import { CarillonError, isCarillonError } from '../../../../errors.ts'
import { fromLatin1, plainBytes, toLatin1 } from '../../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, StoreOp } from '../../../../ports/store.ts'
import {
  type Entry,
  PAGE_BYTES,
  type SlotContext,
  type SlotEntries,
  type StatementOutcome,
} from '../database-store.ts'
import { ReadBatcher } from '../read-batcher.ts'
import type { SequencedWrite, Statement } from '../recent-writes.ts'
import type { EntryOp, RecordDriver } from './driver.ts'
import { bytesOf, listKeys, readValues, splitIntoChunks } from './entry-ops.ts'
import { SlotHead } from './head.ts'

/**
 * Maximum values or pages per batch of reads. Each batch checks only once that this node still holds the slot. Larger
 * batches would delay other work.
 */
const BATCH_VALUES_MAX = 2000
const BATCH_PAGES_MAX = 64
/**
 * A mark is the ID of a slot's last write. This value matches no write, so the caller assumes that its state is stale
 * and recovers under a new epoch.
 */
const UNKNOWN_WRITE_MARK = '?'
const INLINE_VALUE_TAG = 0
const CHUNKED_VALUE_TAG = 1

type WriteOrClear = Statement & ({ readonly parts: readonly EntryOp[] } | { readonly range: KeyRange })

interface PageQuery {
  readonly range: Required<CursorOptions>
  readonly max: number
}

export class RecordEntries implements SlotEntries<WriteOrClear> {
  base = ''
  readonly #driver: RecordDriver
  readonly #context: SlotContext
  readonly #slot: number
  readonly #head: SlotHead
  /** The chunk count of each chunked value, by key. */
  readonly #chunkCounts = new Map<string, number>()
  /** False while a batch may be partly applied or still in flight. */
  #isConsistent = false
  #exclusiveOperation: Promise<unknown> | undefined
  readonly #reads = new Set<Promise<unknown>>()
  readonly #valueBatcher = new ReadBatcher<readonly Uint8Array[], Array<Uint8Array | undefined>>({
    read: lists => this.#read(() => this.#valuesOf(lists)),
    sizeOf: keys => keys.length,
    sizeMax: BATCH_VALUES_MAX,
  })
  readonly #pageBatcher = new ReadBatcher<PageQuery, Entry[]>({
    read: pages => this.#read(() => Promise.all(pages.map(page => this.#pageOf(page)))),
    sizeOf: () => 1,
    sizeMax: BATCH_PAGES_MAX,
  })

  private constructor(driver: RecordDriver, context: SlotContext) {
    this.#driver = driver
    this.#context = context
    this.#slot = context.lease.slot
    this.#head = new SlotHead(driver, context.lease)
  }

  static async open(driver: RecordDriver, context: SlotContext): Promise<RecordEntries> {
    const entries = new RecordEntries(driver, context)
    entries.base = await entries.fence()
    return entries
  }

  /** Builds a write statement. This backend syncs every write. */
  prepareWrite(ops: readonly StoreOp[]): WriteOrClear {
    const last = ops.length === 1 ? ops : new Map(ops.map(op => [toLatin1(op.key), op])).values()
    const parts: EntryOp[] = []
    for (const op of last) {
      const key = new Uint8Array(op.key)
      if (op.type === 'del') parts.push({ type: 'del', area: 'data', key })
      else parts.push(...buildPutOps(key, op.value, this.#driver.limits.valueBytes))
    }
    return { parts, sync: true, bytes: parts.reduce((sum, part) => sum + bytesOf(part), 0) }
  }

  prepareClear({ gte, lt }: KeyRange): WriteOrClear {
    return {
      range: { gte: new Uint8Array(gte), lt: new Uint8Array(lt) },
      sync: true,
      bytes: gte.length + lt.length,
    }
  }

  async execute({
    statement,
    before,
    mark,
  }: SequencedWrite<WriteOrClear>): Promise<StatementOutcome | undefined> {
    if (!this.#isConsistent || this.#head.mark !== before) return undefined
    const given = 'parts' in statement ? statement.parts : await this.#opsToClearRange(statement.range)
    const parts = this.#withChunkCleanup(given)
    const write = (): Promise<boolean> => this.#head.write(mark, parts)
    // A single operation, such as a journal commit, is atomic and need not block reads.
    const isDone = await (parts.length <= 1 ? write() : this.#runExclusive(write))
    if (!isDone) return undefined
    return 'range' in statement && given[0]?.type === 'del' ? 'more' : 'done'
  }

  async executeAll(steps: readonly SequencedWrite<WriteOrClear>[]): Promise<boolean> {
    for (const step of steps) if ((await this.execute(step)) === undefined) return false
    return true
  }

  async mark(): Promise<string> {
    return (await this.#head.storedMark()) ?? UNKNOWN_WRITE_MARK
  }

  async fence(): Promise<string> {
    await this.#runExclusive(async () => {
      await this.#head.take()
      const keys = await listKeys(this.#driver, this.#slot, 'pieces')
      this.#chunkCounts.clear()
      for (const key of keys) this.#countChunk(key)
      return true
    })
    return this.#head.mark
  }

  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#valueBatcher.load(keys)
  }

  page(range: Required<CursorOptions>, max: number): Promise<Entry[]> {
    return this.#pageBatcher.load({ range, max })
  }

  /**
   * Runs `work` while no read is in flight. If it fails or returns false, a batch may be partly applied, so reads are
   * invalid until `fence` has recovered the slot.
   */
  #runExclusive(work: () => Promise<boolean>): Promise<boolean> {
    const done = Promise.allSettled(this.#reads)
      .then(async () => {
        this.#isConsistent = false
        this.#isConsistent = await work()
        return this.#isConsistent
      })
      .finally(() => {
        this.#exclusiveOperation = undefined
      })
    this.#exclusiveOperation = done.catch(() => undefined)
    return done
  }

  async #opsToClearRange(range: KeyRange): Promise<EntryOp[]> {
    const area = 'data'
    if (isEmpty(range)) return []
    if (this.#driver.clearsRanges) return [{ type: 'clear', area, ...range }]
    const keys = { ...range, reverse: false, values: false }
    const page = await this.#driver.page(this.#slot, area, keys, this.#driver.limits.parts)
    return page.map(([key]) => ({ type: 'del', area, key }))
  }

  /** Adds deletions for the chunks that the operations would orphan. */
  #withChunkCleanup(parts: readonly EntryOp[]): readonly EntryOp[] {
    const before = new Map<string, number>()
    for (const part of this.#chunkCounts.size === 0 ? [] : parts) {
      if (part.area !== 'data') continue
      const names = part.type === 'clear' ? keysInRange(part, this.#chunkCounts.keys()) : [toLatin1(part.key)]
      for (const name of names) {
        before.set(name, this.#chunkCounts.get(name) ?? 0)
        this.#chunkCounts.delete(name)
      }
    }
    // If the write fails, `fence` rebuilds these counts.
    for (const part of parts) if (part.type === 'put' && part.area === 'pieces') this.#countChunk(part.key)
    const old: EntryOp[] = []
    for (const [name, count] of before)
      for (let at = this.#chunkCounts.get(name) ?? 0; at < count; at++)
        old.push({ type: 'del', area: 'pieces', key: chunkKey(fromLatin1(name), at) })
    return old.length === 0 ? parts : [...parts, ...old]
  }

  #countChunk(chunk: Uint8Array): void {
    const name = toLatin1(chunk.subarray(4))
    this.#chunkCounts.set(name, (this.#chunkCounts.get(name) ?? 0) + 1)
  }

  #read<T>(read: () => Promise<T[]>): Promise<T[]> {
    return this.#context.read(async () => {
      while (this.#exclusiveOperation !== undefined) await this.#exclusiveOperation
      if (!this.#isConsistent) return { mark: UNKNOWN_WRITE_MARK, found: [] }
      const reading = read()
      this.#reads.add(reading)
      try {
        const found = await reading.finally(() => this.#reads.delete(reading))
        return { mark: await this.mark(), found }
      } catch (error) {
        if (!isCarillonError(error, 'STORE_CORRUPT') || (await this.mark()) !== UNKNOWN_WRITE_MARK)
          throw error
        return { mark: UNKNOWN_WRITE_MARK, found: [] }
      }
    })
  }

  async #valuesOf(
    lists: ReadonlyArray<readonly Uint8Array[]>,
  ): Promise<Array<Array<Uint8Array | undefined>>> {
    const keys = lists.flat()
    const values = await readValues(this.#driver, this.#slot, 'data', keys)
    for (const [at, stored] of values.entries())
      if (stored !== undefined)
        values[at] = inlineValue(stored) ?? (await this.#readChunkedValue(keys[at] as Uint8Array, stored))
    return lists.map(({ length }) => values.splice(0, length))
  }

  async #pageOf({ range, max }: PageQuery): Promise<Entry[]> {
    if (isEmpty(range)) return []
    const page = await this.#driver.page(this.#slot, 'data', range, max)
    if (!range.values) return page.map(([key]) => [plainBytes(key), new Uint8Array(0)])
    const entries: Entry[] = []
    for (const [key, stored] of page) {
      const value = inlineValue(stored) ?? (await this.#readChunkedValue(key, stored))
      entries.push([plainBytes(key), value])
      if (stored[0] === CHUNKED_VALUE_TAG && value.length >= PAGE_BYTES) break
    }
    return entries
  }

  async #readChunkedValue(key: Uint8Array, stored: Uint8Array): Promise<Uint8Array> {
    if (stored[0] === CHUNKED_VALUE_TAG && stored.length === 9) {
      const head = Buffer.from(stored)
      const keys = Array.from({ length: head.readUInt32LE(5) }, (_, at) => chunkKey(key, at))
      const chunks = await readValues(this.#driver, this.#slot, 'pieces', keys)
      const value = Buffer.concat(chunks.filter(chunk => chunk !== undefined))
      if (value.length === head.readUInt32LE(1)) return plainBytes(value)
    }
    throw new CarillonError(
      'STORE_CORRUPT',
      `Storage error at ${this.#driver.name}: a stored value is incomplete. Restore the database from a backup.`,
    )
  }
}

/** Returns the inline value, or undefined if the value is stored in chunks. */
export function inlineValue(stored: Uint8Array): Uint8Array | undefined {
  return stored[0] === INLINE_VALUE_TAG ? plainBytes(stored).subarray(1) : undefined
}

function buildPutOps(key: Uint8Array, value: Uint8Array, valueBytes: number): EntryOp[] {
  const stored = new Uint8Array(1 + value.length)
  stored.set(value, 1)
  if (stored.length <= valueBytes) return [{ type: 'put', area: 'data', key, value: stored }]
  const chunks = splitIntoChunks(stored.subarray(1), valueBytes)
  const head = Buffer.alloc(9, CHUNKED_VALUE_TAG)
  head.writeUInt32LE(value.length, 1)
  head.writeUInt32LE(chunks.length, 5)
  return [
    { type: 'put', area: 'data', key, value: head },
    ...chunks.map((value, at): EntryOp => ({ type: 'put', area: 'pieces', key: chunkKey(key, at), value })),
  ]
}

function chunkKey(key: Uint8Array, index: number): Uint8Array {
  const chunk = Buffer.alloc(4 + key.length)
  chunk.writeUInt32BE(index)
  chunk.set(key, 4)
  return chunk
}

function isEmpty({ gte, lt }: KeyRange): boolean {
  return Buffer.compare(gte, lt) >= 0
}

function keysInRange(range: KeyRange, names: Iterable<string>): string[] {
  const [gte, lt] = [toLatin1(range.gte), toLatin1(range.lt)]
  return [...names].filter(name => name >= gte && name < lt)
}
