/**
 * Reads records from memory, and from the index for those that memory does not know. A spill meanwhile may have changed what was
 * read, and memory may have dropped the records that would show it: then the index is read again. Loaded records stay in memory
 * until they are released.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { hasEnded } from '../../model/task/merge.ts'
import { isStrict } from '../../model/task/policy.ts'
import { NEVER, type Run, type TaskRecord } from '../../model/task/record.ts'
import type { Clock } from '../../ports/clock.ts'
import type { CursorOptions, StoreCursor } from '../../ports/store.ts'
import type { RecordHead } from '../../protocols/replication/replica-host.ts'
import { decodeEnded, type EndedRun } from './history/ended-run.ts'
import type { History } from './history/ended-runs.ts'
import type { NewestIds } from './index-bounds.ts'
import { allOf, allOfRange, dueFrom, dueIdOf, endedKey, rangeOfKey, taskIdOf, taskKey } from './keys.ts'
import type { Memtable } from './memtable.ts'
import { decodeSnapshot, headOf } from './record-codec.ts'
import type { RetryingStore } from './retrying-store.ts'
import type { RangeClearing, Spiller } from './spill.ts'

/** A due entry's id, and its record, which decides: the entry may be out of date. */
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
  readonly history: History
  readonly clearing: RangeClearing
  readonly newest: NewestIds
  readonly spiller: () => Spiller<R>
  readonly makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  readonly release: (record: TaskRecord<R>) => void
  /** Leave out ended runs that can't be read. */
  readonly repair: boolean
}

export class IndexReader<R extends Run> {
  readonly #parts: ReaderParts<R>

  constructor(parts: ReaderParts<R>) {
    this.#parts = parts
  }

  /** The record if it is in memory; 'absent' if it does not exist; undefined if only the index can tell. */
  peek(id: string): TaskRecord<R> | 'absent' | undefined {
    const { memory, clearing, newest } = this.#parts
    const record = memory.live.get(id)
    if (record !== undefined) return record
    if (memory.tombstones.size > 0 && memory.tombstones.has(id)) return 'absent'
    if (!memory.replicated) return undefined
    const range = memory.rangeOf(id)
    return newest.isAbove(range, id) || clearing.has(range) || memory.endedOf(id) !== undefined
      ? 'absent'
      : undefined
  }

  /** True if no record has that id, as far as that is known without reading the disk. */
  isNowhere(range: number, id: string): boolean {
    const { memory, newest } = this.#parts
    return memory.find(range, id) === undefined && newest.isAbove(range, id)
  }

  /** The records of these ids, from memory or the index. */
  async load(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const { memory } = this.#parts
    if (ids.some(id => this.peek(id) === undefined))
      await this.#loadHeld(ids.map(id => ({ range: memory.rangeOf(id), id })))
    const records = ids.map(id => memory.live.get(id))
    // A draft is valid only while its record is in memory, so the record must stay until the caller has used it.
    const strict = memory.replicated
      ? records.flatMap(each => (each && isStrict(each.definition.policy) ? each : []))
      : []
    if (strict.length > 0) this.#hold(strict)
    return records
  }

  /** Loads records of a range, ended ones and those of the outbox too; undefined: they are in memory. */
  loadIn(range: number, ids: readonly string[]): Promise<void> | undefined {
    if (!ids.some(id => this.#isUnknown(range, id))) return undefined
    return this.#loadHeld(ids.map(id => ({ range, id })))
  }

  /** The due index of a range from a key on. What is written meanwhile may show or not. */
  dueCursor(range: number, from: Uint8Array): StoreCursor {
    if (this.#parts.clearing.has(range)) return NOTHING_DUE
    return this.#parts.store.cursor({ gte: from, lt: dueFrom(range, NEVER), values: false })
  }

  /** The records of a page of due keys, in memory from now on. */
  async loadDue(keys: readonly Uint8Array[]): Promise<DueEntry<R>[]> {
    const { memory } = this.#parts
    const places = keys.map(key => ({ range: rangeOfKey(key), id: dueIdOf(key) }))
    if (places.some(({ range, id }) => this.#isUnknown(range, id))) await this.#loadPlaces(places)
    return places.map(({ range, id }) => {
      const record = memory.find(range, id)
      return { id, record: record?.gone === true ? undefined : record }
    })
  }

  /** Ended runs kept of a task, newest first. */
  async endedRuns(id: string, record: TaskRecord<R> | undefined, limit: number): Promise<EndedRun[]> {
    const { history, memory } = this.#parts
    const { runs, keys } = history.keptOf(memory.rangeOf(id), id, record?.kept ?? [])
    runs.push(...(await this.#readEnded(keys)))
    return runs.sort((a, b) => b.run.instant - a.run.instant).slice(0, limit)
  }

  /** Ended runs of tasks that go on, in this order, as far as they are kept. */
  async endedAt(
    wanted: ReadonlyArray<{ readonly id: string; readonly instant: number }>,
  ): Promise<EndedRun[]> {
    const { history, memory } = this.#parts
    const young = wanted.map(({ id, instant }) =>
      history.youngOf(id).find(({ run }) => run.instant === instant),
    )
    const stored = wanted.filter((_, i) => young[i] === undefined)
    const keys = stored.map(({ id, instant }) => endedKey(true, memory.rangeOf(id), id, instant))
    const read = new Map(
      (await this.#readEnded(keys)).map(ended => [placeOf(ended.taskId, ended.run), ended]),
    )
    return wanted
      .map(({ id, instant }, i) => young[i] ?? read.get(placeOf(id, { instant })))
      .filter(ended => ended !== undefined)
  }

  /** The last runs of ended tasks, as far as they are kept. */
  async lastRuns(ids: readonly string[]): Promise<EndedRun[]> {
    const runs: EndedRun[] = []
    const keys: Uint8Array[] = []
    for (const id of ids) {
      const found = this.#parts.history.find(id)
      if (found === undefined) continue
      if ('stored' in found) keys.push(found.stored)
      else runs.push(found)
    }
    runs.push(...(await this.#readEnded(keys)))
    return runs
  }

  async #readEnded(keys: readonly Uint8Array[]): Promise<EndedRun[]> {
    if (keys.length === 0) return []
    const values = await this.#parts.store.getMany(keys)
    const runs = values.map((value, i) => value && this.#decodeEnded(keys[i] as Uint8Array, value))
    return runs.filter(run => run !== undefined)
  }

  /**
   * A page of all tasks in the order of (range, id), or of those of one range, after the given one; `end` is where the next page
   * begins, undefined after the last. Large tasks and ended ones shorten a page, so only `end` tells whether it is the last.
   */
  async page(
    after: RecordKey | undefined,
    limit: number,
    range?: number,
  ): Promise<{ records: TaskRecord<R>[]; end: RecordKey | undefined }> {
    const { memory, store } = this.#parts
    const all = range === undefined ? allOf('t') : allOfRange('t', range)
    const gte = after === undefined ? all.gte : taskKey(after.range, `${after.id}\u0000`)
    const spiller = this.#parts.spiller()
    let read: TaskEntries
    let spills: number
    // A spill meanwhile may have ended or changed these tasks, and memory may have dropped what would show it.
    do {
      spills = spiller.count
      read = await readEntries(store, gte, all.lt, limit)
    } while (spills !== spiller.count)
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
    // A store that is alone does not keep its records by range.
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
   * Heads of all records of a range in the order of their ids, ended ones and the outbox included. The records are in memory when
   * this resolves, and leave it soon unless they are held.
   */
  async pageOf(
    range: number,
    after: string | undefined,
    limit: number,
  ): Promise<{ heads: RecordHead[]; isLast: boolean }> {
    const { memory, clearing, store } = this.#parts
    const all = allOfRange('t', range)
    const gte = after === undefined ? all.gte : taskKey(range, `${after}\u0000`)
    const spiller = this.#parts.spiller()
    let read: TaskEntries
    let spills: number
    do {
      spills = spiller.count
      read = await readEntries(store, gte, all.lt, limit)
    } while (spills !== spiller.count)
    const isRead = !clearing.has(range)
    const lastKey = read.entries.at(-1)?.[0]
    const end = read.isLast || !isRead || lastKey === undefined ? undefined : taskIdOf(lastKey)
    for (const [key, value] of isRead ? read.entries : []) {
      const id = taskIdOf(key)
      if (this.#isUnknown(range, id)) this.#take({ range, id }, value)
    }
    const records = memory.range(range)
    const ids: string[] = []
    for (const kept of [records?.live, records?.ended]) {
      for (const { id } of kept?.values() ?? [])
        if ((after === undefined || id > after) && (end === undefined || id <= end)) ids.push(id)
    }
    ids.sort()
    // All records of this page have ended and gone: the next one may have others.
    if (ids.length === 0 && end !== undefined) return this.pageOf(range, end, limit)
    const page = ids.slice(0, limit)
    this.#hold(page.map(id => ({ range, id })))
    const heads = page.map(id => headOf(memory.find(range, id) as TaskRecord<R>))
    return { heads, isLast: end === undefined && ids.length <= limit }
  }

  /** The ranges with records in the index. */
  async rangesWithRecords(count: number, atOnce: number): Promise<Set<number>> {
    const ranges = new Set<number>()
    const partOf = Math.ceil(count / atOnce)
    const search = async (first: number): Promise<void> => {
      const { lt } = allOfRange('t', Math.min(count, first + partOf) - 1)
      for (let from = allOfRange('t', first).gte; ; ) {
        const cursor = this.#parts.store.cursor({ gte: from, lt, values: false })
        const [entry] = await cursor.next(1).finally(() => cursor.close())
        if (entry === undefined) return
        const range = rangeOfKey(entry[0])
        ranges.add(range)
        from = allOfRange('t', range).lt
      }
    }
    await Promise.all(Array.from({ length: Math.ceil(count / partOf) }, (_, i) => search(i * partOf)))
    return ranges
  }

  /** At the start: reads the ended tasks of the index. */
  async adoptHistory(): Promise<void> {
    const runs: EndedRun[] = []
    const cursor = this.#parts.store.cursor(allOf('r'))
    try {
      for (;;) {
        const page = await cursor.next(1000)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const ended = this.#decodeEnded(key, value)
          if (ended !== undefined) runs.push(ended)
        }
      }
    } finally {
      await cursor.close()
    }
    this.#parts.history.adopt(runs)
  }

  #isUnknown(range: number, id: string): boolean {
    const { memory, clearing, newest } = this.#parts
    if (memory.find(range, id) !== undefined) return false
    if (memory.replicated && newest.isAbove(range, id)) return false
    return memory.tombstoneOf(range, id) === undefined && !clearing.has(range)
  }

  /** Records in memory stay there while the others are read, and all of them until the caller has had a turn. */
  async #loadHeld(places: readonly RecordKey[]): Promise<void> {
    const { memory } = this.#parts
    const here: TaskRecord<R>[] = []
    for (const { range, id } of places) {
      const record = memory.find(range, id)
      if (record !== undefined) here.push(record)
    }
    for (const record of here) record.pins++
    try {
      await this.#loadPlaces(places)
    } finally {
      this.#hold(places)
      for (const record of here) record.pins--
    }
  }

  async #loadPlaces(places: readonly RecordKey[]): Promise<void> {
    const { store } = this.#parts
    const spiller = this.#parts.spiller()
    for (;;) {
      const spills = spiller.count
      const missing = places.filter(({ range, id }) => this.#isUnknown(range, id))
      if (missing.length === 0) return
      const values = await store.getMany(missing.map(({ range, id }) => taskKey(range, id)))
      // A spill meanwhile may have written a newer record than the one that was read.
      if (spiller.mayHaveChanged(spills, missing)) {
        if (spiller.busy) await spiller.idle()
        continue
      }
      for (const [i, value] of values.entries()) {
        const place = missing[i] as RecordKey
        if (value !== undefined && this.#isUnknown(place.range, place.id)) this.#take(place, value)
      }
      return
    }
  }

  /** Keeps records in memory until the caller has had a turn. */
  #hold(places: readonly RecordKey[]): void {
    const { memory, clock, release } = this.#parts
    const held: TaskRecord<R>[] = []
    for (const { range, id } of places) {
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

  #take({ range, id }: RecordKey, value: Uint8Array): void {
    this.#parts.memory.put(this.#decode(id, range, value), true)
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

  /** Undefined if it is broken and a repair goes on without it. */
  #decodeEnded(key: Uint8Array, value: Uint8Array): EndedRun | undefined {
    try {
      return decodeEnded(value, rangeOfKey(key))
    } catch (cause) {
      if (!(cause instanceof CorruptBytes)) throw cause
      if (this.#parts.repair) return undefined
      throw new CarillonError('STORE_CORRUPT', `The record of a finished run is corrupt: ${cause.message}.`, {
        cause,
      })
    }
  }
}

function placeOf(id: string, { instant }: { readonly instant: number }): string {
  return `${id}@${instant}`
}

const NOTHING_DUE: StoreCursor = { next: async () => [], close: async () => undefined }

function isAfter(a: RecordKey, b: RecordKey): boolean {
  return a.range !== b.range ? a.range > b.range : a.id > b.id
}

// --- Reads the task index page by page. A cursor may return fewer entries than asked for, as large values fill its buffer: only an
// empty answer is the end. A page of large tasks is cut short, to limit its memory.

interface TaskEntries {
  readonly entries: ReadonlyArray<readonly [key: Uint8Array, value: Uint8Array]>
  readonly isLast: boolean
}

/** A page is read up to this size. More: fewer reads for a long list, more memory for each. */
const PAGE_BYTES_MAX = 4 * 1024 * 1024

/** At most `limit` tasks from the first key on, below the second. */
export async function readEntries(
  store: { cursor(options: CursorOptions): StoreCursor },
  gte: Uint8Array,
  lt: Uint8Array,
  limit: number,
): Promise<TaskEntries> {
  const entries: Array<[Uint8Array, Uint8Array]> = []
  let bytes = 0
  const cursor = store.cursor({ gte, lt })
  try {
    while (entries.length < limit && bytes < PAGE_BYTES_MAX) {
      const more = await cursor.next(limit - entries.length)
      if (more.length === 0) return { entries, isLast: true }
      for (const entry of more) {
        entries.push(entry)
        bytes += entry[1].length
      }
    }
    return { entries, isLast: false }
  } finally {
    await cursor.close()
  }
}
