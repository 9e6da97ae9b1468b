/**
 * Loads tasks from the due-time index shortly before they are due. Tasks for later stay on disk and use no memory.
 *
 * Invariant (trace 22): each range has a position, and every index entry up to it is in memory or in the backlog.
 * The position advances in three steps:
 *
 * 1. Raise it in memory, so that earlier records stay in memory when they are flushed.
 * 2. Wait for the flush batch in flight.
 * 3. Open a cursor and load the entries in between. If memory runs out, lower the position to the last entry read.
 *
 * When memory is full, the loader switches to a short lookahead, and has a reserve for the tasks within it. Tasks that
 * are due later therefore cannot crowd out the next ones. Those later tasks may be evicted, which rewinds the position.
 */

import { InvariantError } from '../../errors.ts'
import { readSortableF64 } from '../../lib/bytes.ts'
import { BEFORE_ALL_TIMES, NEVER, type Run, type TaskRecord } from '../../model/task/record.ts'
import type { Clock } from '../../ports/clock.ts'
import type { StoreCursor } from '../../ports/store.ts'
import type { NextDueBounds } from '../store/indexes/index-bounds.ts'
import { ReadQuota } from '../store/indexes/read-quota.ts'
import { firstDueKey, taskIdOfDueKey } from '../store/keys.ts'
import { memoryOf } from '../store/memtable.ts'

export interface DueLoaderOptions {
  /** How far ahead tasks are loaded. A longer time uses more memory but fewer cursors. */
  readonly aheadMs: number
  /**
   * With this many records in memory, only the tasks within the short lookahead are loaded. A record with a timer counts
   * with its weight.
   */
  readonly loadedMax: number
  readonly pageMax: number
  /**
   * The number of ranges read concurrently, 1 by default. Above 1, the first pages of all ranges are also read
   * together, which saves round trips to a database.
   */
  readonly rangesAtOnce?: number
  /** Limits the records that those concurrent reads hold. */
  readonly readBytesMax?: number
}

/** The part of the task store that the due loader uses. */
export interface DueLoaderStore<R extends Run> {
  readonly size: number
  readonly nextDue: Pick<NextDueBounds, 'of' | 'lowerBound' | 'resetBound'>
  /** Resolves when the flush batch in flight is written. */
  flushBatchWritten(): Promise<void>
  /** Opens a cursor on the range's due-time index. */
  dueCursor(range: number, from: Uint8Array): StoreCursor
  loadDue(keys: readonly Uint8Array[]): Promise<ReadonlyArray<{ readonly record: TaskRecord<R> | undefined }>>
  /** Evicts a record from memory unless it is in use. */
  release(record: TaskRecord<R>): void
}

export interface DueLoaderHost<R extends Run> {
  /** Called for each record that the scan loads or finds in memory. `due` is the time of its index entry. */
  loaded(record: TaskRecord<R>, due: number): void
  /** Returns the number of records that are never evicted. They do not count towards `loadedMax`. */
  residentCount?(): number
  /** Returns how much the weight of the records with a timer exceeds their number (payload-weight.ts). */
  extraWeight?(): number
  weightOf?(record: TaskRecord<R>): number
  /** Returns true if the record need not be loaded, for example because the entry alone put the task in the backlog. */
  tryQueue?(key: Uint8Array, value: Uint8Array, isFirstPage: boolean): boolean
  /** Called when a cursor opens. The returned function checks whether `tryQueue` can still trust a page's values. */
  watchIndex?(): (page: ReadonlyArray<readonly [key: Uint8Array, value: Uint8Array]>) => boolean
  /** Returns a promise if the scan must wait before it reads another page. */
  backpressure?(): Promise<void> | undefined
  /** Called when a read of the range has ended, and its position is final. */
  rangeRead?(range: number): void
  /** Called whenever a scan has advanced all ranges. All entries with `LOAD_FIRST_DUE_TIME` are loaded by then. */
  roundEnded?(): void
}

interface Position {
  due: number
  id: string
}

/** The position at which a scan stopped, and the due time of the next entry if it is known. */
interface ScanResult {
  readonly position: Position
  readonly next: number
}

/** Entries with this due time are loaded by the first scan, even beyond the memory limit. */
export const LOAD_FIRST_DUE_TIME = -8_640_000_000_000_000

/** The byte offset of the timestamp in a due-time key. */
export const DUE_TIME_OFFSET = 3
const PAGES_PER_ROUND_MAX = 8
/** Each round reads this many times more entries than the last. Short first rounds find the oldest tasks of all ranges early. */
const ROUND_GROWTH = 3
/** The first page is small, because most ranges have few entries that are due soon. */
const FIRST_PAGE_MAX = 32
/** A scan that hit the memory limit resumes when this fraction of `loadedMax` is free. */
const RESUME_FREE_FRACTION = 1 / 8
/** The short lookahead, as a fraction of `aheadMs`. */
export const SHORT_LOOKAHEAD_FRACTION = 1 / 6
/**
 * The extra capacity for tasks within the short lookahead, as a fraction of `loadedMax`. Those tasks are evicted only
 * beyond twice this reserve, so that a scan does not evict the page that it has just loaded.
 */
export const RESERVE_FRACTION = 1 / 4

export class DueLoader<R extends Run> {
  readonly #store: DueLoaderStore<R>
  readonly #nextDue: DueLoaderStore<R>['nextDue']
  readonly #clock: Clock
  readonly #options: DueLoaderOptions
  readonly #host: DueLoaderHost<R>
  readonly #readQuota: ReadQuota | undefined
  #positions: Position[] = []
  #scanInFlight: Promise<void> | undefined
  /** The ranges whose position has been raised, but whose entries are still loading, each with the last loaded position. */
  readonly #rangesBeingRead = new Map<number, Position>()
  /** For each rewound range, the due time from which it must be read again. */
  readonly #rewindTimeByRange = new Map<number, number>()
  #mustRestartScan = false
  #isWaitingForRoom = false
  /** Set when `loadedMax` is reached, and cleared when RESUME_FREE_FRACTION of it is free again. */
  #isFull = false
  /** Whether the latest scan uses the short lookahead. */
  #isShortScan = false
  /** The caller of `afterEntries`. */
  #waiter: { left: number; readonly done: PromiseWithResolvers<void> } | undefined
  #stopped = false
  #nextRange = 0
  /** Every task due before this time is in memory, in the backlog or covered by a pending rewind. */
  loadedUntil = BEFORE_ALL_TIMES

  constructor(
    ports: { store: DueLoaderStore<R>; clock: Clock; nextDue?: DueLoaderStore<R>['nextDue'] },
    options: DueLoaderOptions,
    host: DueLoaderHost<R>,
  ) {
    this.#store = ports.store
    this.#nextDue = ports.nextDue ?? ports.store.nextDue
    this.#clock = ports.clock
    this.#options = options
    this.#host = host
    this.#readQuota =
      options.readBytesMax === undefined
        ? undefined
        : new ReadQuota(options.readBytesMax, Number.POSITIVE_INFINITY)
  }

  start(ranges: number, from: number = BEFORE_ALL_TIMES): void {
    this.#positions = Array.from({ length: ranges }, () => ({ due: from, id: '' }))
  }

  /** Whether the loader has passed this index entry. If so, the record must stay in memory. */
  covers(range: number, due: number, id: string): boolean {
    // NaN is the due time of a record that was never indexed.
    if (due === NEVER || Number.isNaN(due)) return false
    return !isBefore(this.#positions[range] as Position, { due, id })
  }

  /** Like `covers`, but false if a pending rewind will read the entry again. */
  hasPassed(range: number, due: number, id: string): boolean {
    return this.covers(range, due, id) && due < (this.#rewindTimeByRange.get(range) ?? NEVER)
  }

  isReading(range: number): boolean {
    return this.#rangesBeingRead.has(range)
  }

  /** Whether all of the range's entries up to `due` have been loaded. */
  isRead(range: number, due: number): boolean {
    return this.#readUntilOf(range) > due
  }

  /** All entries that are due before this time have been loaded. Unlike `loadedUntil`, it advances during a scan. */
  get readUntil(): number {
    return this.readUntilIn(() => true)
  }

  /** Like `loadedUntil`, but not later than a pending rewind. A scan in flight can delay a rewind beyond its time. */
  get completeUntil(): number {
    return Math.min(this.loadedUntil, ...this.#rewindTimeByRange.values())
  }

  /** Like `readUntil`, for the selected ranges. */
  readUntilIn(isSelected: (range: number) => boolean): number {
    return this.#positions.reduce(
      (until, _, range) => (isSelected(range) ? Math.min(until, this.#readUntilOf(range)) : until),
      NEVER,
    )
  }

  #readUntilOf(range: number): number {
    const { due } = this.#rangesBeingRead.get(range) ?? (this.#positions[range] as Position)
    return Math.min(due, this.#rewindTimeByRange.get(range) ?? NEVER)
  }

  /** Makes the loader read the range again from `due`, because those records were evicted. */
  rewind(range: number, due: number): void {
    if (Number.isNaN(due))
      throw new InvariantError(`a record of range ${range} was evicted without a due time in the index`)
    this.#rewindTimeByRange.set(range, Math.min(due, this.#rewindTimeByRange.get(range) ?? due))
  }

  /** Like `rewind`, but does not wait for the end of the current scan. */
  rewindNow(range: number, due: number): void {
    this.rewind(range, due)
    this.#mustRestartScan = true
  }

  /** Returns true if memory is too full for a record that is due later. The loader then reads its entry again in time. */
  tryPostpone(range: number, due: number, now: number): boolean {
    const { aheadMs, loadedMax } = this.#options
    const isDueSoon = due <= now + aheadMs * SHORT_LOOKAHEAD_FRACTION
    const weightMax = isDueSoon ? loadedMax * (1 + 2 * RESERVE_FRACTION) : loadedMax
    if (due <= now || this.#weight <= weightMax) return false
    this.#isFull = true
    this.rewind(range, due)
    return true
  }

  /** Starts a scan if one is needed and none is running. The caller must handle errors from the returned promise. */
  advance(now: number): Promise<void> | undefined {
    if (this.#scanInFlight !== undefined || this.#stopped) return undefined
    const { loadedMax } = this.#options
    const free = loadedMax - this.#weight
    this.#isFull = free <= (this.#isFull ? loadedMax * RESUME_FREE_FRACTION : 0)
    this.#isShortScan = this.#isFull
    const aheadMs = this.#options.aheadMs * (this.#isShortScan ? SHORT_LOOKAHEAD_FRACTION : 1)
    this.#applyRewinds()
    const isNeeded = this.#isWaitingForRoom
      ? this.#freeRecordCapacity > loadedMax * RESUME_FREE_FRACTION
      : this.loadedUntil < now + aheadMs / 2
    if (!isNeeded) return undefined
    this.#scanInFlight = this.#advanceAll(now + aheadMs).finally(() => {
      this.#scanInFlight = undefined
      this.#countEntries(Number.POSITIVE_INFINITY)
    })
    return this.#scanInFlight
  }

  /** Resolves when the running scan has read this many further entries, or has ended. */
  afterEntries(count: number): Promise<void> | undefined {
    if (this.#scanInFlight === undefined) return undefined
    this.#waiter ??= { left: count, done: Promise.withResolvers() }
    return this.#waiter.done.promise
  }

  #countEntries(count: number): void {
    if (this.#waiter === undefined) return
    this.#waiter.left -= count
    if (this.#waiter.left > 0) return
    this.#waiter.done.resolve()
    this.#waiter = undefined
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#scanInFlight?.catch(() => undefined)
  }

  get #weight(): number {
    return this.#store.size + (this.#host.extraWeight?.() ?? 0) - (this.#host.residentCount?.() ?? 0)
  }

  get #freeRecordCapacity(): number {
    const { loadedMax } = this.#options
    if (this.#isShortScan) return Math.ceil(loadedMax * (1 + RESERVE_FRACTION)) - this.#weight
    // A long scan must stop at the first eviction. Otherwise it would load and evict every remaining entry.
    return this.#isFull ? 0 : loadedMax - this.#weight
  }

  /** Must not be called while a range is being read. */
  #applyRewinds(): void {
    for (const [range, due] of this.#rewindTimeByRange) {
      this.loadedUntil = Math.min(this.loadedUntil, due)
      this.#nextDue.lowerBound(range, due)
      if ((this.#positions[range] as Position).due >= due) this.#positions[range] = { due, id: '' }
    }
    this.#rewindTimeByRange.clear()
    this.#mustRestartScan = false
  }

  /** Advances all ranges to `target` round-robin, so that one range's backlog does not delay the others. */
  async #advanceAll(target: number): Promise<void> {
    const { rangesAtOnce = 1 } = this.#options
    let behind = this.#positions.map((_, range) => range)
    // Start with the range at which the last scan hit the memory limit.
    behind = [...behind.slice(this.#nextRange), ...behind.slice(0, this.#nextRange)]
    const readsAllFirstPages = rangesAtOnce > 1 && this.#freeRecordCapacity >= behind.length * FIRST_PAGE_MAX
    for (let round = 0; behind.length > 0; round++) {
      const atOnce = round === 0 && readsAllFirstPages ? behind.length : rangesAtOnce
      const rest: number[] = []
      for (let i = 0; i < behind.length; i += atOnce) {
        if (this.#stopped) return
        const range = behind[i] as number
        if (this.#freeRecordCapacity <= 0 && (this.#positions[range] as Position).due > LOAD_FIRST_DUE_TIME) {
          this.#isWaitingForRoom = true
          this.#isFull = true
          this.#nextRange = range
          return
        }
        const some = behind.slice(i, i + atOnce)
        const reachedTarget = await Promise.all(some.map(each => this.#advanceRange(each, target, round)))
        rest.push(...some.filter((_, k) => reachedTarget[k] === false))
        // The first round must be completed, because it loads the entries with LOAD_FIRST_DUE_TIME.
        if (this.#mustRestartScan && round > 0) break
      }
      this.#host.roundEnded?.()
      if (this.#mustRestartScan) {
        this.#applyRewinds()
        return this.#advanceAll(target)
      }
      behind = rest
    }
    this.#isWaitingForRoom = false
    this.#nextRange = 0
    this.loadedUntil = target
  }

  /** Reads a range towards `target`. Returns false if it stopped early at the page or memory limit. */
  async #advanceRange(range: number, target: number, round: number): Promise<boolean> {
    const from = this.#positions[range] as Position
    if (from.due >= target) return true
    this.#positions[range] = { due: target, id: '' }
    const nextDue = this.#nextDue
    // Skip the read if nothing on disk is due before the target. Records that are flushed later and due before it stay
    // in memory.
    if (nextDue.of(range) >= target) return true
    nextDue.resetBound(range)
    this.#rangesBeingRead.set(range, from)
    let reached: ScanResult = { position: from, next: BEFORE_ALL_TIMES }
    try {
      reached = await this.#read(range, from, target, round)
    } finally {
      this.#rangesBeingRead.delete(range)
      this.#positions[range] = reached.position
      nextDue.lowerBound(range, reached.next)
      this.#host.rangeRead?.(range)
    }
    return reached.position.due >= target
  }

  /** Loads the entries after `from` and before `target`, as long as memory is free. */
  async #read(range: number, from: Position, target: number, round: number): Promise<ScanResult> {
    await this.#store.flushBatchWritten()
    const isCurrent = this.#host.watchIndex?.()
    const cursor = this.#store.dueCursor(range, keyAfter(range, from))
    let position = from
    let pageMax = Math.min(FIRST_PAGE_MAX, this.#options.pageMax)
    let left = pageMax * ROUND_GROWTH ** round
    try {
      for (
        let page = 0;
        (left > 0 && page < PAGES_PER_ROUND_MAX) || position.due <= LOAD_FIRST_DUE_TIME;
        page++
      ) {
        const max = Math.min(pageMax, Math.max(FIRST_PAGE_MAX, left), Math.max(1, this.#freeRecordCapacity))
        left -= max
        const entries = await cursor.next(max)
        this.#countEntries(entries.length)
        const isOutdated = isCurrent?.(entries) === false
        // The next round reads the page again. The records of a small first page are loaded, so that the scan advances.
        if (isOutdated && page > 0 && position.due > LOAD_FIRST_DUE_TIME) break
        const keys = entries.map(([key]) => key)
        const later = keys.findIndex(key => readSortableF64(key, DUE_TIME_OFFSET) >= target)
        const toLoad = (later < 0 ? entries : entries.slice(0, later))
          .filter(
            ([key, value]) => isOutdated || this.#host.tryQueue?.(key, value, round + page === 0) !== true,
          )
          .map(([key]) => key)
        let heaviest = 1
        const adopt = (loaded: ReadonlyArray<{ readonly record: TaskRecord<R> | undefined }>): number => {
          let bytes = 0
          for (const [i, { record }] of loaded.entries()) {
            if (record === undefined) continue
            bytes += memoryOf(record)
            heaviest = Math.max(heaviest, this.#host.weightOf?.(record) ?? 1)
            this.#host.loaded(record, readSortableF64(toLoad[i] as Uint8Array, DUE_TIME_OFFSET))
            this.#store.release(record)
          }
          return bytes
        }
        if (this.#readQuota === undefined || toLoad.length === 0) adopt(await this.#store.loadDue(toLoad))
        else await this.#readQuota.run(toLoad.length, () => this.#store.loadDue(toLoad).then(adopt))
        const last = later < 0 && keys.length === max ? keys.at(-1) : undefined
        position =
          last === undefined
            ? { due: target, id: '' }
            : { due: readSortableF64(last, DUE_TIME_OFFSET), id: taskIdOfDueKey(last) }
        this.#rangesBeingRead.set(range, position)
        const pressure = this.#host.backpressure?.()
        if (pressure !== undefined) await pressure
        if (last === undefined)
          return {
            position,
            next: later < 0 ? NEVER : readSortableF64(keys[later] as Uint8Array, DUE_TIME_OFFSET),
          }
        // The sizes of the next records are unknown, so assume that they resemble this page.
        pageMax = Math.ceil(this.#options.pageMax / heaviest)
        if (this.#freeRecordCapacity <= 0 && position.due > LOAD_FIRST_DUE_TIME) break
        await new Promise<void>(resolve => this.#clock.defer(resolve))
      }
      return { position, next: BEFORE_ALL_TIMES }
    } finally {
      await cursor.close()
    }
  }
}

function isBefore(a: Position, b: Position): boolean {
  return a.due < b.due || (a.due === b.due && a.id < b.id)
}

/** The first key after a position. */
function keyAfter(range: number, position: Position): Uint8Array {
  if (position.due === BEFORE_ALL_TIMES) return firstDueKey(range)
  const from = firstDueKey(range, position.due)
  const key = new Uint8Array(from.length + position.id.length + 1)
  key.set(from)
  for (let i = 0; i < position.id.length; i++) key[from.length + i] = position.id.charCodeAt(i)
  return position.id === '' ? from : key
}
