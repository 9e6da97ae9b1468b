/**
 * Reads single queues from the lane index while the scan after a restart or a takeover is catching up. The scan reads
 * the tasks of all queues by due time, so it needs time in proportion to the backlog. A queue that needs its next task
 * sooner requests a page here. A skip scan finds the queues (lane-discovery.ts).
 *
 * The work proceeds in rounds. A round reads keys for several cursors concurrently, and then loads their records.
 *
 * The cursors only load and adopt records, as the scan does. The scan later reads the same tasks again, so the cursors
 * can stop at any time without losing one.
 *
 * Invariant: an owned task has been adopted if its key precedes the cursor of its lane or sequence. The cursors end at the
 * time when the catch-up began. The recent loader reads the tasks that are due later (timers/recent-loader.ts).
 */

import { BEFORE_ALL_TIMES, NEVER } from '../../../model/task/record.ts'
import type { Clock } from '../../../ports/clock.ts'
import {
  dueOfLaneKey,
  handlerPrefixOf,
  isSequencePrefix,
  LANE_LENGTH,
  laneKeyAfter,
  laneKeyAt,
  OPEN_RUN_TIME,
  positionOfLaneKey,
  RUNNING_PREFIX,
  taskIdOfLaneKey,
  tenantPrefixOf,
} from '../../store/indexes/lane-index.ts'
import { type ByteString, readStringPage } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { CursorRequests } from './cursor-requests.ts'
import { type KeySpan, LaneDiscovery } from './lane-discovery.ts'
import { timeOfEntry } from './queue-entry.ts'

export interface LaneCursorsParts {
  readonly store: Pick<
    TaskStore<LiveRun>,
    'shared' | 'rangeOf' | 'peek' | 'inMemory' | 'loadForEngine' | 'release' | 'memoryFreed'
  >
  readonly clock: Pick<Clock, 'defer'>
  readonly owns: (range: number) => boolean
  /** Returns true if the scan has read the range up to this due time. */
  readonly isRead: (range: number, due: number) => boolean
  /** Returns true if the task now belongs to a lane or a sequence, which will request its further tasks. */
  readonly adopt: (record: LiveRecord) => boolean
  readonly weightOf: (record: LiveRecord) => number
  /** Returns a promise if the cursors must wait before they read more pages. */
  readonly backpressure: () => Promise<void> | undefined
  /** Called whenever more tasks are known. */
  readonly advanced: () => void
  readonly failed: (error: unknown) => void
}

interface Cursor {
  /** The prefix of a lane, of a sequence or of a whole handler. */
  readonly prefix: ByteString
  /** No unread key is below this one. Undefined once all due tasks have been read. */
  from: ByteString | undefined
  /** The number of keys to read next. It grows while most keys belong to finished tasks or to other owners. */
  keysMax: number
  /** The number of pages that have been requested. */
  pagesLeft: number
  /** True if the cursor continues until one of its tasks has joined a queue. That queue then requests the further pages. */
  isSearching: boolean
}

/** The tasks that a cursor has passed in one page, and its position after them. */
interface Step {
  readonly cursor: Cursor
  readonly ids: readonly string[]
  readonly from: ByteString | undefined
}

type Visit = Parameters<LaneDiscovery['visited']>

/** The number of concurrent reads for requests, and also for the skip scan. */
const CONCURRENCY = 32
const FIRST_KEYS_MAX = 32
/** Keeps a page below the size at which a cursor may shorten it (ports/store.ts). */
const KEYS_MAX = 512
/** Runs wait for at most this many rounds of the skip scan, so that the wait does not grow with the number of tenants. */
const OPENING_ROUNDS_MAX = 16
/** Runs start earlier if all handlers and priorities are known, and this many lanes have been found. */
const OPENING_LANES_MAX = 128
/** The skip scan slows down beyond this number of requests, because the queues that it finds make further requests. */
const SCAN_REQUESTS_MAX = 2 * CONCURRENCY
/** A slowed skip scan looks for further tenants in one of this many rounds. */
const SLOW_SCAN_INTERVAL = 16
/** The number of pages that one call of `readAllOf` requests. Reading stops soon after its callers have an answer. */
const COUNT_PAGES = 32
const CURSORS_MIN = 1024

/** The cursors of one catch-up. */
export class LaneCursors {
  /** When the catch-up began, in epoch ms. */
  readonly beganAt: number
  readonly #max: number
  readonly #pageMax: number
  readonly #parts: LaneCursorsParts
  readonly #discovery = new LaneDiscovery(CONCURRENCY)
  /** The cursors by prefix, with the least recently advanced first. */
  readonly #cursors = new Map<ByteString, Cursor>()
  readonly #requested = new CursorRequests<Cursor>()
  readonly #opened = Promise.withResolvers<void>()
  #hasDroppedCursors = false
  /** The number of records that one round may load. The sizes of the first records are unknown. */
  #loadsMax: number
  #rounds: number
  #loop: Promise<void> | undefined
  #isStopped = false
  /** The scan has read all owned tasks that are due before this time. */
  scannedUntil = BEFORE_ALL_TIMES

  /**
   * `lanesMax` is the number of lanes in memory. `pageMax` is the weight of the records that are loaded together. The
   * rounds of the `replaced` cursors count towards the opening, so that a series of takeovers cannot stop all runs.
   */
  constructor(
    beganAt: number,
    { lanesMax, pageMax }: { readonly lanesMax: number; readonly pageMax: number },
    parts: LaneCursorsParts,
    replaced: LaneCursors | undefined,
  ) {
    this.beganAt = beganAt
    this.#max = Math.max(CURSORS_MIN, 2 * lanesMax)
    this.#pageMax = pageMax
    this.#loadsMax = Math.min(pageMax, CONCURRENCY)
    this.#parts = parts
    this.#rounds = replaced === undefined ? 0 : replaced.#rounds + 1
    this.#opened.promise.catch(() => undefined)
    this.request(RUNNING_PREFIX, Number.POSITIVE_INFINITY)
  }

  /** Resolves when runs may start. */
  get opened(): Promise<void> {
    return this.#opened.promise
  }

  /** True if further requests are ignored for the handlers and priorities that already have one. */
  get isOverloaded(): boolean {
    return this.#requested.size >= this.#max / 2
  }

  /** Returns true if all due tasks with this prefix have been adopted. */
  isExhausted(prefix: ByteString): boolean {
    return this.readUntil(prefix) === NEVER
  }

  /** Returns the due time before which all tasks with this prefix have been adopted, or NEVER for all due tasks. */
  readUntil(prefix: ByteString): number {
    const cursor = this.#cursors.get(prefix)
    if (cursor === undefined)
      return this.#hasAllLanes && prefix.length === LANE_LENGTH ? NEVER : BEFORE_ALL_TIMES
    return cursor.from === undefined ? NEVER : dueOfLaneKey(cursor.from)
  }

  /** Returns true if runs may start, and no unread task of the lane can precede this entry. */
  mayOffer(prefix: ByteString, entry: ByteString): boolean {
    if (!this.isOpen) return false
    if (timeOfEntry(entry) < this.scannedUntil || this.isExhausted(prefix)) return true
    const from = this.#cursors.get(prefix)?.from
    return from !== undefined && entry < positionOfLaneKey(from)
  }

  /** True once the skip scan has found the first queues. */
  get isOpen(): boolean {
    const { isFinished, hasAllLevels } = this.#discovery
    return (
      isFinished ||
      this.#rounds >= OPENING_ROUNDS_MAX ||
      (hasAllLevels && this.#cursors.size >= OPENING_LANES_MAX)
    )
  }

  get #hasAllLanes(): boolean {
    return this.#discovery.isFinished && !this.#hasDroppedCursors
  }

  /** Requests the next tasks with this prefix. */
  request(prefix: ByteString, pages = 1): void {
    if (this.isExhausted(prefix)) return
    if (this.isOverloaded && this.#requested.hasLevelOf(prefix)) return
    const cursor = this.#cursors.get(prefix) ?? this.#add(prefix, false)
    cursor.pagesLeft = Math.max(cursor.pagesLeft, pages)
    this.#requested.add(cursor)
    this.#loop ??= this.#runRounds().catch(error => {
      this.#opened.reject(error)
      if (!this.#isStopped) this.#parts.failed(error)
    })
  }

  /** Requests tasks with this prefix until one has joined a lane. A page may have only other owners' tasks. */
  requestUntilQueued(prefix: ByteString): void {
    this.request(prefix)
    const cursor = this.#cursors.get(prefix)
    if (cursor !== undefined) cursor.isSearching = true
  }

  /** Requests the due tasks of the handler, or of one of its tenants. Returns true once all of them have been adopted. */
  readAllOf(handler: string, tenant: string | undefined): boolean {
    const handlerPrefix = handlerPrefixOf(handler)
    const levels = tenant === undefined ? [] : this.#discovery.levelsOf(handlerPrefix)
    if (levels === undefined) return false
    const prefixes =
      tenant === undefined ? [handlerPrefix] : Array.from(levels, level => tenantPrefixOf(level, tenant))
    for (const prefix of prefixes) this.request(prefix, COUNT_PAGES)
    return prefixes.every(prefix => this.isExhausted(prefix))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#opened.resolve()
    await this.#loop
  }

  #add(prefix: ByteString, isSearching: boolean): Cursor {
    const from = laneKeyAt(prefix.padEnd(LANE_LENGTH, '\0'), BEFORE_ALL_TIMES)
    const cursor: Cursor = { prefix, from, keysMax: FIRST_KEYS_MAX, pagesLeft: 0, isSearching }
    this.#touch(cursor)
    return cursor
  }

  #touch(cursor: Cursor): void {
    this.#cursors.delete(cursor.prefix)
    this.#cursors.set(cursor.prefix, cursor)
    if (this.#cursors.size <= this.#max) return
    // Finding a map's first key after many deletions is slow, so several cursors are dropped together.
    for (const prefix of this.#cursors.keys().take(Math.ceil(this.#max / 8))) this.#cursors.delete(prefix)
    this.#hasDroppedCursors = true
  }

  async #runRounds(): Promise<void> {
    const { store, clock, backpressure, advanced } = this.#parts
    do {
      // A store in memory would never yield to the event loop. The wait also lets further requests join the round.
      await new Promise<void>(resolve => clock.defer(resolve))
      if (this.isOpen) await (store.memoryFreed() ?? backpressure())
      if (this.#isStopped) return
      await this.#runRound()
      if (this.#isStopped) return
      this.#rounds++
      if (this.isOpen) this.#opened.resolve()
      advanced()
    } while (this.#requested.size > 0 || !this.#discovery.isFinished)
    this.#loop = undefined
  }

  async #runRound(): Promise<void> {
    const cursors = this.#requested.next(Math.min(CONCURRENCY, this.#loadsMax))
    const spans = this.#discovery.nextSpans(
      this.#requested.size <= SCAN_REQUESTS_MAX || this.#rounds % SLOW_SCAN_INTERVAL === 0,
    )
    const share = Math.ceil(this.#loadsMax / cursors.length)
    const [steps, pages] = await Promise.all([
      Promise.all(cursors.map(cursor => this.#readPage(cursor, share))),
      Promise.all(spans.map(({ from, to }) => this.#readKeys(from, to, FIRST_KEYS_MAX))),
    ])
    const visits = this.#visit(spans, pages, steps)
    const queued = await this.#adopt(steps.flatMap(({ ids }) => ids))
    for (const cursor of cursors) {
      this.#requested.delete(cursor)
      cursor.pagesLeft = Math.max(0, cursor.pagesLeft - 1)
    }
    for (const { cursor, ids, from } of steps) {
      cursor.from = from
      cursor.isSearching &&= !ids.some(id => queued.has(id))
      this.#touch(cursor)
      if (from !== undefined && (cursor.isSearching || cursor.pagesLeft > 0)) this.#requested.add(cursor)
    }
    for (const visit of visits) this.#discovery.visited(...visit)
  }

  async #readPage(cursor: Cursor, loadsMax: number): Promise<Step> {
    const { prefix, keysMax } = cursor
    const isHandler = prefix.length < LANE_LENGTH
    const end = isHandler ? laneKeyAfter(prefix) : laneKeyAt(prefix, this.beganAt + 1)
    const { from = end } = cursor
    // The scan reads the tasks with open runs by their due times, so it may not have found them.
    const maySkip = !isHandler && !(isSequencePrefix(prefix) && dueOfLaneKey(from) <= OPEN_RUN_TIME)
    const scanned = laneKeyAt(prefix, this.scannedUntil)
    const start = maySkip && scanned > from ? scanned : from
    const keys = start < end ? await this.#readKeys(start, end, keysMax) : []
    const { store, isRead } = this.#parts
    const isUnread = (key: ByteString): boolean => {
      const due = dueOfLaneKey(key)
      if (due >= this.beganAt + 1) return false
      return due === OPEN_RUN_TIME || !isRead(store.rangeOf(taskIdOfLaneKey(key)), due)
    }
    const step = this.#stepOver(cursor, keys, keys.length === keysMax, loadsMax, isUnread)
    if (step.ids.length < loadsMax) cursor.keysMax = Math.min(KEYS_MAX, 2 * keysMax)
    // A handler's cursor skips the rest of a lane that has no further due task.
    const isPastLane = step.from !== undefined && dueOfLaneKey(step.from) >= this.beganAt + 1
    return isPastLane
      ? { ...step, from: laneKeyAfter((step.from as ByteString).slice(0, LANE_LENGTH)) }
      : step
  }

  /** Adds a step for the first task of each new lane in the skip scan's pages. It adds at most `#loadsMax` steps. */
  #visit(spans: readonly KeySpan[], pages: ReadonlyArray<readonly ByteString[]>, steps: Step[]): Visit[] {
    const stepsMax = steps.length + this.#loadsMax
    const visits: Visit[] = []
    for (const [i, keys] of pages.entries()) {
      const isFull = keys.length === FIRST_KEYS_MAX
      let visited = 0
      for (const [prefix, own] of Map.groupBy(keys, key => key.slice(0, LANE_LENGTH))) {
        const due = own.filter(key => dueOfLaneKey(key) <= this.beganAt)
        if (due.length > 0 && !this.#cursors.has(prefix)) {
          if (steps.length === stepsMax) break
          steps.push(this.#stepOver(this.#add(prefix, true), due, isFull && due.at(-1) === keys.at(-1), 1))
        }
        visited += own.length
      }
      if (visited > 0 || keys.length === 0)
        visits.push([spans[i] as KeySpan, keys.slice(0, visited), isFull || visited < keys.length])
    }
    return visits
  }

  /** Passes keys until `loadsMax` tasks are to be loaded. With `hasMore`, the lane may have due keys after these. */
  #stepOver(
    cursor: Cursor,
    keys: readonly ByteString[],
    hasMore: boolean,
    loadsMax: number,
    isWanted: (key: ByteString) => boolean = () => true,
  ): Step {
    const { store, owns } = this.#parts
    const ids: string[] = []
    for (const key of keys) {
      const id = taskIdOfLaneKey(key)
      if (!owns(store.rangeOf(id)) || !isWanted(key) || store.peek(id) === 'absent') continue
      if (ids.length === loadsMax) return { cursor, ids, from: key }
      ids.push(id)
    }
    return { cursor, ids, from: hasMore ? `${keys.at(-1)}\0` : undefined }
  }

  async #readKeys(from: ByteString, to: ByteString, max: number): Promise<ByteString[]> {
    return (await readStringPage(this.#parts.store.shared, from, to, max, false)).map(([key]) => key)
  }

  /** Returns the tasks that belong to a lane or a sequence. */
  async #adopt(ids: string[]): Promise<Set<string>> {
    const { store, adopt, weightOf } = this.#parts
    const queued = new Set<string>()
    while (ids.length > 0 && !this.#isStopped) {
      const some = ids.splice(0, this.#loadsMax)
      await store.loadForEngine(some)
      let heaviest = 1
      for (const id of this.#isStopped ? [] : some) {
        const record = store.inMemory(id)
        if (record === undefined) continue
        heaviest = Math.max(heaviest, weightOf(record))
        if (adopt(record)) queued.add(id)
        store.release(record)
      }
      this.#loadsMax = Math.ceil(this.#pageMax / heaviest)
    }
    return queued
  }
}
