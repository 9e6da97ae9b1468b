/**
 * Reads task records from memory, falling back to the index. A concurrent flush can make a read stale, so the read is
 * repeated in that case. Loaded records stay in memory until they are released.
 */

import { CarillonError } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { hasEnded } from '../../../model/task/merge.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { NEVER, type Run, type TaskRecord } from '../../../model/task/record.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { StoreCursor } from '../../../ports/store.ts'
import type { RecordHead } from '../../../protocols/replication/replica-host.ts'
import { decodeEndedRun, type EndedRun } from '../history/ended-run.ts'
import type { RecentResults } from '../history/recent-results.ts'
import {
  endedRunKey,
  firstDueKey,
  keysOfRange,
  keysWithPrefix,
  rangeOfKey,
  taskIdOf,
  taskIdOfDueKey,
  taskKey,
} from '../keys.ts'
import type { Memtable } from '../memtable.ts'
import { type EntryPage, pagesOf, readEntries } from '../pages.ts'
import { decodeSnapshot, headOf } from '../record-codec.ts'
import type { RetryingStore } from '../retrying-store.ts'
import type { IndexedIdBounds } from './index-bounds.ts'
import type { IndexFlusher, PendingRangeDeletions } from './index-flush.ts'

/** An entry of the due-time index with its record. The entry may be stale, so the record is authoritative. */
export interface DueEntry<R extends Run> {
  readonly id: string
  readonly record: TaskRecord<R> | undefined
}

/** The position of a record in the order of the index. */
export interface RecordKey {
  readonly range: number
  readonly id: string
}

interface ReaderParts<R extends Run> {
  readonly store: RetryingStore
  readonly clock: Clock
  readonly memory: Memtable<R>
  readonly history: RecentResults
  readonly clearing: PendingRangeDeletions
  readonly newest: IndexedIdBounds
  readonly flusher: () => IndexFlusher<R>
  readonly makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  readonly loaded: (record: TaskRecord<R>) => void
  readonly whenUsable: (ids: readonly string[]) => Promise<void> | undefined
  readonly release: (record: TaskRecord<R>) => void
  /** If true, corrupt finished runs are skipped. */
  readonly repair: boolean
}

export class IndexReader<R extends Run> {
  readonly #parts: ReaderParts<R>

  constructor(parts: ReaderParts<R>) {
    this.#parts = parts
  }

  /** Returns the record if it is in memory, 'absent' if it does not exist, or undefined if the index must be read. */
  peek(id: string): TaskRecord<R> | 'absent' | undefined {
    const { memory, clearing, newest } = this.#parts
    const record = memory.live.get(id)
    if (record !== undefined) return record
    if (memory.tombstones.size > 0 && memory.tombstones.has(id)) return 'absent'
    if (!memory.replicated) return undefined
    const range = memory.rangeOf(id)
    return newest.isNewerThanIndex(range, id) ||
      clearing.has(range) ||
      memory.findEndedRecord(id) !== undefined
      ? 'absent'
      : undefined
  }

  /** True if no record has that id, as far as that is known without reading the disk. */
  isKnownAbsent(range: number, id: string): boolean {
    const { memory, newest } = this.#parts
    return memory.find(range, id) === undefined && newest.isNewerThanIndex(range, id)
  }

  /** The records of these ids, from memory or the index. */
  async load(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const { memory } = this.#parts
    if (ids.some(id => this.peek(id) === undefined))
      await this.#loadAndPin(
        ids.map(id => ({ range: memory.rangeOf(id), id })),
        () => this.#parts.whenUsable(ids),
      )
    const records = ids.map(id => memory.live.get(id))
    // Pin the records of strict tasks until the caller has used them. Evicting a record would invalidate its working
    // copy (draft).
    const strict = memory.replicated
      ? records.flatMap(each => (each && isStrict(each.definition.policy) ? each : []))
      : []
    if (strict.length > 0) this.#pinForTurn(strict)
    return records
  }

  /** Loads records of a range, including finished and outbox records. Returns undefined if no read is needed. */
  loadIn(range: number, ids: readonly string[]): Promise<void> | undefined {
    if (!ids.some(id => this.needsIndexRead(range, id))) return undefined
    return this.#loadAndPin(ids.map(id => ({ range, id })))
  }

  /** Opens a cursor on a range's due-time index. The cursor may or may not see concurrent writes. */
  dueCursor(range: number, from: Uint8Array): StoreCursor {
    if (this.#parts.clearing.has(range)) return EMPTY_CURSOR
    return this.#parts.store.cursor({ gte: from, lt: firstDueKey(range, NEVER) })
  }

  /** Loads the records for a page of due-time index keys into memory. */
  async loadDue(keys: readonly Uint8Array[]): Promise<DueEntry<R>[]> {
    const { memory } = this.#parts
    const recordKeys = keys.map(key => ({ range: rangeOfKey(key), id: taskIdOfDueKey(key) }))
    if (recordKeys.some(({ range, id }) => this.needsIndexRead(range, id)))
      await this.#loadMissing(recordKeys)
    return recordKeys.map(({ range, id }) => {
      const record = memory.find(range, id)
      return { id, record: record?.gone === true ? undefined : record }
    })
  }

  /** Returns a task's retained finished runs, newest first. */
  async endedRuns(id: string, record: TaskRecord<R> | undefined, limit: number): Promise<EndedRun[]> {
    const { history, memory } = this.#parts
    const { runs, keys } = history.retainedRunsOf(memory.rangeOf(id), id, record)
    runs.push(...(await this.#readEndedRuns(keys)))
    return runs.sort((a, b) => b.run.instant - a.run.instant).slice(0, limit)
  }

  /** Returns the requested finished runs of active tasks in order, omitting runs that are no longer retained. */
  async endedAt(
    wanted: ReadonlyArray<{ readonly id: string; readonly instant: number }>,
  ): Promise<EndedRun[]> {
    const { history, memory } = this.#parts
    const young = wanted.map(({ id, instant }) =>
      history.unflushedRunsOf(id).find(({ run }) => run.instant === instant),
    )
    const stored = wanted.filter((_, i) => young[i] === undefined)
    const keys = stored.map(({ id, instant }) => endedRunKey(true, memory.rangeOf(id), id, instant))
    const read = new Map(
      (await this.#readEndedRuns(keys)).map(ended => [runKeyOf(ended.taskId, ended.run), ended]),
    )
    return wanted
      .map(({ id, instant }, i) => young[i] ?? read.get(runKeyOf(id, { instant })))
      .filter(ended => ended !== undefined)
  }

  /** Returns the last runs of finished tasks, omitting runs that are no longer retained. */
  async lastRuns(ids: readonly string[]): Promise<EndedRun[]> {
    const runs: EndedRun[] = []
    const keys: Uint8Array[] = []
    for (const id of ids) {
      const found = this.#parts.history.find(id)
      if (found === undefined) continue
      if ('stored' in found) keys.push(found.stored)
      else runs.push(found)
    }
    runs.push(...(await this.#readEndedRuns(keys)))
    return runs
  }

  async #readEndedRuns(keys: readonly Uint8Array[]): Promise<EndedRun[]> {
    if (keys.length === 0) return []
    const values = await this.#parts.store.getMany(keys)
    const runs = values.map((value, i) => value && this.#decodeEnded(keys[i] as Uint8Array, value))
    return runs.filter(run => run !== undefined)
  }

  /**
   * Returns a page of tasks sorted by (range, ID), optionally from one range. `end` is the cursor for the next page, or
   * undefined on the last page. A short page does not imply the end, because large and finished tasks shorten it.
   */
  async page(
    after: RecordKey | undefined,
    limit: number,
    range?: number,
  ): Promise<{ records: TaskRecord<R>[]; end: RecordKey | undefined }> {
    const { memory, store } = this.#parts
    const all = range === undefined ? keysWithPrefix('t') : keysOfRange('t', range)
    const gte = after === undefined ? all.gte : taskKey(after.range, `${after.id}\u0000`)
    const flusher = this.#parts.flusher()
    let read: EntryPage
    let flushCount: number
    // Read again if a flush ran meanwhile. It may have changed these tasks and evicted the newer records from memory.
    do {
      flushCount = flusher.count
      read = await readEntries(store, gte, all.lt, limit)
    } while (flushCount !== flusher.count)
    const page = new Map<string, TaskRecord<R>>()
    let last: RecordKey | undefined
    for (const [key, value] of read.entries) {
      last = { range: rangeOfKey(key), id: taskIdOf(key) }
      if (memory.isOutbox(last.range, last.id)) continue
      const known = this.peek(last.id)
      if (known === 'absent') continue
      const record = known ?? this.#decode(last.id, last.range, value)
      if (known !== undefined || !memory.replicated || !hasEnded(record)) page.set(last.id, record)
    }
    const end = read.isLast ? undefined : last
    // A standalone store does not group its records by range.
    const live = range === undefined || !memory.replicated ? memory.live : memory.range(range)?.live
    for (const record of live?.values() ?? []) {
      if (record.outbox || (range !== undefined && record.range !== range)) continue
      if (after !== undefined && !isAfter(record, after)) continue
      if (end !== undefined && isAfter(record, end)) continue
      page.set(record.id, record)
    }
    return { records: [...page.values()].sort((a, b) => (isAfter(a, b) ? 1 : -1)), end }
  }

  /**
   * Returns a page of a range's record heads in ID order, including finished and outbox records. The records are in
   * memory when this resolves, and are soon evicted unless they are in use.
   */
  async pageOf(
    range: number,
    after: string | undefined,
    limit: number,
  ): Promise<{ heads: RecordHead[]; isLast: boolean }> {
    const { memory, clearing, store, newest } = this.#parts
    const all = keysOfRange('t', range)
    const gte = after === undefined ? all.gte : taskKey(range, `${after}\u0000`)
    const flusher = this.#parts.flusher()
    let read: EntryPage = { entries: [], isLast: true }
    const mayBeOnPage = (record: RecordKey): boolean => record.range === range && record.id > (after ?? '')
    // The receiver of a range copy flushes continuously, so only a flush of these records may repeat the read.
    while (!newest.emptyRanges.has(range)) {
      const flushCount = flusher.count
      read = await readEntries(store, gte, all.lt, limit, REPLICATION_PAGE_BYTES_MAX)
      if (!flusher.mayHaveWritten(flushCount, mayBeOnPage)) break
    }
    const isRead = !clearing.has(range)
    const lastKey = read.entries.at(-1)?.[0]
    const end = read.isLast || !isRead || lastKey === undefined ? undefined : taskIdOf(lastKey)
    for (const [key, value] of isRead ? read.entries : []) {
      const id = taskIdOf(key)
      if (this.needsIndexRead(range, id)) this.#addToMemory({ range, id }, value)
    }
    const records = memory.range(range)
    const ids: string[] = []
    for (const kept of [records?.live, records?.ended]) {
      for (const { id } of kept?.values() ?? [])
        if ((after === undefined || id > after) && (end === undefined || id <= end)) ids.push(id)
    }
    ids.sort()
    // All records on this page were dropped, but the next page may have more.
    if (ids.length === 0 && end !== undefined) return this.pageOf(range, end, limit)
    const page = ids.slice(0, limit)
    // Unpinning evicts a record, so include the records that were read but do not fit on the page.
    this.#pinForTurn((read.entries.length > 0 ? ids : page).map(id => ({ range, id })))
    const heads = page.map(id => headOf(memory.find(range, id) as TaskRecord<R>))
    return { heads, isLast: end === undefined && ids.length <= limit }
  }

  async indexPage({ range, id }: RecordKey, limit: number, filter: IndexFilter): Promise<IndexPage<R>> {
    const { store } = this.#parts
    const { gte: prefix, lt } = keysOfRange('t', range)
    const gte = taskKey(range, `${id}\u0000`)
    const { entries, isLast } = await (store.readText({ gte, lt }, limit) ??
      readEntries(store, gte, lt, limit))
    const idStart = Buffer.from(prefix).toString().length
    const candidates: Array<readonly [id: string, value: Uint8Array]> = []
    const unread: string[] = []
    let lastId = id
    for (const entry of entries) {
      const key = entry[0]
      const value = entry[1]
      lastId = typeof key === 'string' ? key.slice(idStart) : taskIdOf(key)
      if (!filter(lastId, value)) continue
      if (typeof value === 'string') unread.push(lastId)
      else candidates.push([lastId, value])
    }
    // A record cannot be decoded from its text, because the text lacks the binary fields.
    const values = unread.length === 0 ? [] : await store.getMany(unread.map(each => taskKey(range, each)))
    for (const [i, value] of values.entries())
      if (value !== undefined) candidates.push([unread[i] as string, value])
    return {
      candidates,
      decode: (each, value) => this.#decode(each, range, value),
      scanned: entries.length,
      end: isLast ? undefined : lastId,
    }
  }

  /** The ranges with records in the index. */
  async rangesWithRecords(count: number, concurrency: number): Promise<Set<number>> {
    const ranges = new Set<number>()
    const rangesPerSearch = Math.ceil(count / concurrency)
    const search = async (first: number): Promise<void> => {
      const { lt } = keysOfRange('t', Math.min(count, first + rangesPerSearch) - 1)
      for (let from = keysOfRange('t', first).gte; ; ) {
        const cursor = this.#parts.store.cursor({ gte: from, lt, values: false })
        const [entry] = await cursor.next(1).finally(() => cursor.close())
        if (entry === undefined) return
        const range = rangeOfKey(entry[0])
        ranges.add(range)
        from = keysOfRange('t', range).lt
      }
    }
    await Promise.all(
      Array.from({ length: Math.ceil(count / rangesPerSearch) }, (_, i) => search(i * rangesPerSearch)),
    )
    return ranges
  }

  /** Loads the recent results from the index at startup. */
  async loadRecentResults(): Promise<void> {
    const { store, history } = this.#parts
    for await (const page of pagesOf(store, keysWithPrefix('r')))
      history.adopt(page.flatMap(([key, value]) => this.#decodeEnded(key, value) ?? []))
    history.finishAdopting()
  }

  needsIndexRead(range: number, id: string): boolean {
    const { memory, clearing, newest } = this.#parts
    if (memory.find(range, id) !== undefined) return false
    if (memory.replicated && newest.isNewerThanIndex(range, id)) return false
    return memory.tombstoneOf(range, id) === undefined && !clearing.has(range)
  }

  /** Loads the missing records, and pins all requested records until the caller has had a turn to use them. */
  async #loadAndPin(
    recordKeys: readonly RecordKey[],
    whenUsable?: () => Promise<void> | undefined,
  ): Promise<void> {
    const { memory } = this.#parts
    const here: TaskRecord<R>[] = []
    // A read skips the records that are in memory, so they must stay there until it ends.
    const pinSkipped = (): void => {
      for (const { range, id } of recordKeys) {
        const record = memory.find(range, id)
        if (record === undefined) continue
        record.pins++
        here.push(record)
      }
    }
    try {
      await this.#loadMissing(recordKeys, pinSkipped)
      const usable = whenUsable?.()
      if (usable === undefined) return
      pinSkipped()
      await usable
      // A task that did not exist may have been created and evicted since.
      await this.#loadMissing(recordKeys, pinSkipped)
    } finally {
      this.#pinForTurn(recordKeys)
      for (const record of here) record.pins--
    }
  }

  async #loadMissing(recordKeys: readonly RecordKey[], beforeRead?: () => void): Promise<void> {
    const { store } = this.#parts
    const flusher = this.#parts.flusher()
    for (;;) {
      beforeRead?.()
      const flushCount = flusher.count
      const missing = recordKeys.filter(({ range, id }) => this.needsIndexRead(range, id))
      if (missing.length === 0) return
      const values = await store.getMany(missing.map(({ range, id }) => taskKey(range, id)))
      // A concurrent flush may have written a newer version of a record.
      if (flusher.mayHaveChanged(flushCount, missing)) {
        if (flusher.busy) await flusher.idle()
        continue
      }
      for (const [i, value] of values.entries()) {
        const recordKey = missing[i] as RecordKey
        if (value !== undefined && this.needsIndexRead(recordKey.range, recordKey.id))
          this.#addToMemory(recordKey, value)
      }
      return
    }
  }

  /** Pins records in memory until the caller has had a turn to use them. */
  #pinForTurn(recordKeys: readonly RecordKey[]): void {
    const { memory, clock, release } = this.#parts
    const held: TaskRecord<R>[] = []
    for (const { range, id } of recordKeys) {
      const record = memory.find(range, id)
      if (record !== undefined) held.push(record)
    }
    for (const record of held) record.pins++
    clock.defer(() => {
      for (const record of held) {
        record.pins--
        release(record)
      }
    })
  }

  #addToMemory({ range, id }: RecordKey, value: Uint8Array): void {
    const record = this.#decode(id, range, value)
    this.#parts.memory.put(record, true)
    if (!record.gone && !record.outbox) this.#parts.loaded(record)
  }

  #decode(id: string, range: number, value: Uint8Array): TaskRecord<R> {
    const { memory, makeRun } = this.#parts
    try {
      const record = decodeSnapshot<R>(value, range, makeRun)
      record.outbox = memory.isOutbox(range, id)
      record.indexedDue = memory.dueOf(record)
      return record
    } catch (cause) {
      if (!(cause instanceof CorruptBytes)) throw cause
      throw new CarillonError('STORE_CORRUPT', `The record of task "${id}" is corrupt: ${cause.message}.`, {
        cause,
      })
    }
  }

  /** Decodes a finished run. In repair mode, returns undefined for a corrupt run instead of throwing. */
  #decodeEnded(key: Uint8Array, value: Uint8Array): EndedRun | undefined {
    try {
      return decodeEndedRun(value, rangeOfKey(key))
    } catch (cause) {
      if (!(cause instanceof CorruptBytes)) throw cause
      if (this.#parts.repair) return undefined
      throw new CarillonError('STORE_CORRUPT', `The record of a finished run is corrupt: ${cause.message}.`, {
        cause,
      })
    }
  }
}

function runKeyOf(id: string, { instant }: { readonly instant: number }): string {
  return `${id}@${instant}`
}

const EMPTY_CURSOR: StoreCursor = { next: async () => [], close: async () => undefined }

function isAfter(a: RecordKey, b: RecordKey): boolean {
  return a.range !== b.range ? a.range > b.range : a.id > b.id
}

/** Selects the records to decode. `encoded` is either bytes or text, as in `TextPage`. */
export type IndexFilter = (id: string, encoded: Uint8Array | string) => boolean

export interface IndexPage<R extends Run> {
  /** The records that passed the filter. */
  readonly candidates: ReadonlyArray<readonly [id: string, value: Uint8Array]>
  readonly decode: (id: string, value: Uint8Array) => TaskRecord<R>
  readonly scanned: number
  /** The last scanned ID, or undefined at the end of the range. */
  readonly end: string | undefined
}

/** Replication reads the pages of many ranges concurrently. */
const REPLICATION_PAGE_BYTES_MAX = 512 * 1024
