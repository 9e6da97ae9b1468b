/**
 * Runs the scans of the due-time index. After a restart or a takeover, the main loader needs time in proportion to the
 * backlog. A recent loader finds the tasks that become due in that time (timers/recent-loader.ts).
 */

import { readSortableF64 } from '../../lib/bytes.ts'
import { type PayloadWeigher, weightOf } from '../../model/task/payload-weight.ts'
import { NEVER } from '../../model/task/record.ts'
import { decodeDueSummary, hasDueSummary } from '../store/due-summary.ts'
import { rangeOfKey, taskIdOfDueKey } from '../store/keys.ts'
import {
  DUE_TIME_OFFSET,
  DueLoader,
  type DueLoaderHost,
  type DueLoaderOptions,
} from '../timers/due-loader.ts'
import { RecentLoader } from '../timers/recent-loader.ts'
import type { RecordTimers } from '../timers/record-timers.ts'
import type { Backlog } from './backlog.ts'
import type { BacklogCheckpoint } from './backlog-checkpoint.ts'
import type { EngineContext } from './context.ts'
import type { Lifecycle } from './lifecycle.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

interface DueScansParts extends EngineContext {
  readonly recordTimers: RecordTimers<LiveRun>
  readonly lifecycle: Lifecycle
  readonly backlog: Backlog
  readonly weigh: PayloadWeigher
  readonly backpressure: () => Promise<void> | undefined
  readonly markersLoaded: () => void
}

/** A task that became due this long before a takeover may have waited only because its owner had failed. */
const FAILURE_DETECTION_MS = 30_000

export class DueScans {
  readonly main: DueLoader<LiveRun>
  readonly #options: DueLoaderOptions
  readonly #parts: DueScansParts
  readonly #host: DueLoaderHost<LiveRun>
  #recent: RecentLoader<LiveRun> | undefined
  /** Resolves when the earlier recent loaders have stopped. */
  #recentStopped: Promise<unknown> | undefined
  /** For each range, the earliest due time of a record that was evicted after the main loader had read past it. */
  readonly #earliestEvictedDue = new Map<number, number>()
  #hasMainStarted = false
  #isStopped = false

  constructor(options: DueLoaderOptions, parts: DueScansParts) {
    const { store, lifecycle, backlog, recordTimers, weigh, backpressure } = parts
    this.#options = options
    this.#parts = parts
    this.#host = {
      loaded: record => lifecycle.adopt(record),
      residentCount: () => lifecycle.when.marks,
      extraWeight: () => recordTimers.extraWeight,
      weightOf: record => weightOf(record.definition, weigh),
      backpressure,
    }
    this.main = new DueLoader<LiveRun>(parts, options, {
      ...this.#host,
      loaded: (record, due) => {
        lifecycle.adopt(record)
        // A task that has changed can get another entry, which the scan may still pass.
        if (due === record.dueAt) backlog.scanned(record)
      },
      tryQueue: (key, value, isFirstPage) => this.#tryQueueStored(key, value, isFirstPage),
      watchIndex: () => {
        const mayHaveChanged = store.watchFlushes()
        return page =>
          !mayHaveChanged(() =>
            page.flatMap(([key, value]) => (hasDueSummary(value) ? { id: taskIdOfDueKey(key) } : [])),
          )
      },
      rangeRead: range => store.counts.overdue.rangeRead(range),
      roundEnded: () => {
        backlog.scanAdvanced(this.main.readUntil)
        parts.markersLoaded()
      },
    })
  }

  /** True while the main loader is behind because of a checkpoint or a takeover. */
  get isCatchingUp(): boolean {
    return this.#recent !== undefined && this.main.loadedUntil < this.#parts.clock.now()
  }

  /** Returns true if a loader has passed the record, and expects it to stay in memory. */
  covers({ range, dueAt, id }: LiveRecord): boolean {
    return this.main.covers(range, dueAt, id) || this.#recent?.covers(range, dueAt, id) === true
  }

  /** Loads the tasks that the checkpoint lists, and those that became due after it. Returns false if they do not fit. */
  async loadCheckpoint({ ids, at }: BacklogCheckpoint): Promise<boolean> {
    const { store, clock, lifecycle } = this.#parts
    const { pageMax } = this.#options
    for (let from = 0; from < ids.length && !this.#isStopped; from += pageMax)
      for (const record of await store.loadForEngine(ids.slice(from, from + pageMax)))
        if (record !== undefined && !this.#isStopped) lifecycle.adopt(record)
    if (this.#isStopped) return false
    const now = clock.now()
    const recent = this.#startRecent(Math.min(at, now), this.#host)
    await recent.advance(now)
    return recent.loadedUntil > now
  }

  /** Resolves when the tasks that are due soon have been read, or when memory is full. */
  async startMain(): Promise<void> {
    this.#hasMainStarted = true
    const { clock } = this.#parts
    const from = clock.now()
    for (let scan = this.main.advance(from); scan !== undefined; scan = this.main.advance(clock.now())) {
      await scan
      // Running tasks can fill the memory. The next scan then continues with the loader's reserve.
      if (this.#recent === undefined || this.main.readUntil > from) return
    }
  }

  advance(now: number): void {
    if (!this.#hasMainStarted) return
    const { backlog, requestTurnEnd, failed } = this.#parts
    const scan = this.main.advance(now)
    if (scan !== undefined) backlog.rescanning()
    scan?.then(requestTurnEnd, failed)
    if (this.#recent === undefined) return
    if (this.main.readUntil > now) this.#stopRecent()
    else this.#recent.advance(now)?.then(requestTurnEnd, failed)
  }

  /** Returns true if memory is too full for a record that is due later. A loader then reads it again in time. */
  tryPostpone({ range, dueAt }: LiveRecord, now: number): boolean {
    if (!this.main.tryPostpone(range, dueAt, now)) return false
    this.#recent?.rewind(range, dueAt)
    return true
  }

  /** Returns true if due records of the range have left memory. */
  hasEvicted(range: number): boolean {
    return this.#earliestEvictedDue.has(range)
  }

  evicted({ range, indexedDue, id }: LiveRecord): void {
    if (this.main.covers(range, indexedDue, id)) this.#notePassed(range, indexedDue)
  }

  /** Reads the evicted due records of newly owned ranges again. */
  acquired(ranges: readonly number[]): void {
    const { backlog, recordTimers } = this.#parts
    const behind = ranges.filter(range => this.hasEvicted(range))
    if (behind.length === 0 || this.#isStopped) return
    for (const range of behind) {
      this.main.rewindNow(range, this.#earliestEvictedDue.get(range) as number)
      this.#earliestEvictedDue.delete(range)
    }
    backlog.rescanning()
    const now = recordTimers.wall.now()
    // A task with a summary belongs to the backlog, and would overtake the older tasks of its lane.
    const tryQueue = (_: Uint8Array, value: Uint8Array): boolean => hasDueSummary(value)
    this.#startRecent(now - FAILURE_DETECTION_MS, { ...this.#host, tryQueue })
    this.advance(now)
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#stopRecent()
    await Promise.all([this.main.stop(), this.#recentStopped])
  }

  #startRecent(from: number, host: DueLoaderHost<LiveRun>): RecentLoader<LiveRun> {
    this.#stopRecent()
    const { ranges } = this.#parts.store.identity.meta
    this.#recent = new RecentLoader(this.#parts, this.#options, host, { ranges, from })
    return this.#recent
  }

  #stopRecent(): void {
    this.#recentStopped = Promise.all([this.#recentStopped, this.#recent?.stop()]).then(() => undefined)
    this.#recent = undefined
  }

  #notePassed(range: number, due: number): void {
    if (due < (this.#earliestEvictedDue.get(range) ?? NEVER)) this.#earliestEvictedDue.set(range, due)
  }

  /** Has the same effect as loading and evicting a task that only waits. Returns false if the record is needed. */
  #tryQueueStored(key: Uint8Array, value: Uint8Array, isFirstPage: boolean): boolean {
    const { store, ownership, recordTimers, backlog } = this.#parts
    const summary = decodeDueSummary(value, store.identity.meta)
    if (summary === undefined) return false
    const [range, due, id] = [rangeOfKey(key), readSortableF64(key, DUE_TIME_OFFSET), taskIdOfDueKey(key)]
    if (due > recordTimers.wall.now() || store.peek(id) !== undefined) return false
    const isOwned = ownership().owns(range)
    // A replica needs a record to notice that the range is overdue. The records of a small backlog are needed immediately.
    if (isFirstPage && !(isOwned && this.#recent !== undefined)) return false
    this.#notePassed(range, due)
    if (isOwned) backlog.addStored(id, due, summary)
    return true
  }
}
