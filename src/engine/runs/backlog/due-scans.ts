/**
 * Runs the scans of the due-time index. After a restart or a takeover, the main loader needs time in proportion to the
 * backlog. Until it has caught up, the lane cursors read the next tasks of each queue (lane-cursors.ts), and a recent
 * loader finds the tasks that become due (timers/recent-loader.ts).
 */

import { readSortableF64 } from '../../../lib/bytes.ts'
import { type PayloadWeigher, weightOf } from '../../../model/task/payload-weight.ts'
import { NEVER } from '../../../model/task/record.ts'
import { decodeDueSummary, hasDueSummary } from '../../store/indexes/due-summary.ts'
import { OPEN_RUN_TIME } from '../../store/indexes/lane-index.ts'
import { rangeOfKey, taskIdOfDueKey } from '../../store/keys.ts'
import {
  DUE_TIME_OFFSET,
  DueLoader,
  type DueLoaderHost,
  type DueLoaderOptions,
} from '../../timers/due-loader.ts'
import { RecentLoader } from '../../timers/recent-loader.ts'
import type { RecordTimers } from '../../timers/record-timers.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { Backlog } from './backlog.ts'
import { type FifoSequence, indexPrefixOf, type SequenceScans } from './fifo-sequence.ts'
import { LaneCursors, type LaneCursorsParts } from './lane-cursors.ts'

interface DueScansParts extends EngineContext {
  readonly recordTimers: RecordTimers<LiveRun>
  readonly lifecycle: Lifecycle
  readonly backlog: Backlog
  readonly weigh: PayloadWeigher
  readonly backpressure: () => Promise<void> | undefined
  readonly markersLoaded: () => void
  /** Called when the cursors have ended a round or have stopped. */
  readonly cursorsAdvanced: () => void
  /** Returns true if FIFO sequences wait for admission to the cursors, and no handler or priority needs only a few reads. */
  readonly areCursorsCrowded: () => boolean
  /** Returns true if the task belongs to a lane or a FIFO sequence. */
  readonly hasQueue: (record: LiveRecord) => boolean
}

/**
 * The scan reads this many entries for each round of crowded cursors. A cursor pays for a seek in each queue, so the scan
 * finds the tasks of many queues about ten times as cheaply. Once it has ended, no queue needs a cursor.
 */
const SCANNED_ENTRIES_PER_CROWDED_ROUND = 1024

export class DueScans implements SequenceScans {
  readonly main: DueLoader<LiveRun>
  /** Defined while the main loader has yet to read owned tasks that were due at the restart or the takeover. */
  cursors: LaneCursors | undefined
  readonly #options: DueLoaderOptions
  readonly #lanesMax: number
  readonly #parts: DueScansParts
  readonly #host: DueLoaderHost<LiveRun>
  #recent: RecentLoader<LiveRun> | undefined
  /** The scan in flight of the recent loader, or of one that it has replaced. */
  #recentScan: Promise<void> | undefined
  /** When the latest catch-up began, in epoch ms. */
  #beganAt = NEVER
  /** Resolves when the earlier recent loaders and cursors have stopped. */
  #earlierStopped: Promise<unknown> | undefined
  /** For each range, the earliest due time of a record that was evicted after the main loader had read past it. */
  readonly #earliestEvictedDue = new Map<number, number>()
  readonly #acquiredRanges = new Set<number>()
  readonly #firstRound = Promise.withResolvers<void>()
  #hasMainStarted = false
  #hasReadFirstRound = false
  #isStopped = false

  constructor(options: DueLoaderOptions, lanesMax: number, parts: DueScansParts) {
    const { store, lifecycle, backlog, recordTimers, weigh, backpressure } = parts
    this.#options = options
    this.#lanesMax = lanesMax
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
        parts.markersLoaded()
        this.#roundEnded()
      },
    })
  }

  /** True while the main loader is behind because of a restart or a takeover. */
  get isCatchingUp(): boolean {
    return this.#recent !== undefined && this.main.loadedUntil < this.#parts.clock.now()
  }

  get hasUnreadTasks(): boolean {
    return !this.#hasReadFirstRound || this.cursors !== undefined
  }

  isWithinReach(range: number, at: number): boolean {
    if (!this.#hasReadFirstRound) return true
    const cursors = this.#cursorsFor(range)
    return cursors === undefined
      ? this.#isRangeRead(range, at)
      : !cursors.isOverloaded && this.#isRecentRead(range, at)
  }

  isSequenceRead(sequence: FifoSequence, at: number): boolean {
    const { range } = sequence
    // A timer can advance a sequence between a takeover and the end of its turn.
    if (this.#parts.ownership().isShared && !this.#acquiredRanges.has(range)) return false
    const until = this.#cursorsFor(range)?.readUntil(indexPrefixOf(sequence))
    if (until === undefined) return this.#isRangeRead(range, at)
    return (
      until > OPEN_RUN_TIME && (this.main.isRead(range, at) || (until > at && this.#isRecentRead(range, at)))
    )
  }

  cursorHasMore(sequence: FifoSequence): boolean {
    return this.#cursorsFor(sequence.range)?.isExhausted(indexPrefixOf(sequence)) === false
  }

  requestSequence(sequence: FifoSequence): void {
    this.cursors?.request(indexPrefixOf(sequence))
  }

  /** Returns the cursors unless the main loader has caught up in this range. */
  #cursorsFor(range: number): LaneCursors | undefined {
    return this.cursors === undefined || this.main.isRead(range, this.#beganAt) ? undefined : this.cursors
  }

  #isRangeRead(range: number, at: number): boolean {
    const { main } = this
    return main.isRead(range, at) || (main.isRead(range, this.#beganAt) && this.#isRecentRead(range, at))
  }

  /** Returns true if the range's tasks that are due between the start of the catch-up and this time have been read. */
  #isRecentRead(range: number, at: number): boolean {
    return this.#recent?.isRead(range, at) === true
  }

  /** Returns true if a loader has passed the record, and expects it to stay in memory. */
  covers({ range, dueAt, id }: LiveRecord): boolean {
    return this.main.covers(range, dueAt, id) || this.#recent?.covers(range, dueAt, id) === true
  }

  /** `opened` resolves when runs may start. `loaded` resolves when the tasks that are due soon have been read, or when memory is full. */
  start(): { readonly opened: Promise<void>; readonly loaded: Promise<void> } {
    const loaded = this.#scanFirstTime()
    const opened = this.#firstRound.promise.then(() =>
      this.#recent === undefined ? loaded : this.cursors?.opened,
    )
    return { opened: Promise.race([opened, loaded.then(() => opened)]), loaded }
  }

  async #scanFirstTime(): Promise<void> {
    this.#hasMainStarted = true
    const { clock } = this.#parts
    const from = clock.now()
    for (let scan = this.main.advance(from); scan !== undefined; scan = this.main.advance(clock.now())) {
      await scan
      // Running tasks can fill the memory. The next scan then continues with the loader's reserve.
      if (this.main.readUntil > from) break
    }
    this.#roundEnded()
  }

  #roundEnded(): void {
    if (this.#hasReadFirstRound) return this.#updateCursors()
    this.#hasReadFirstRound = true
    if (this.main.readUntil <= this.#parts.recordTimers.wall.now()) this.#catchUp()
    this.#firstRound.resolve()
  }

  /** Tells the cursors how far the main loader has come, and stops them once it has caught up. */
  #updateCursors(): void {
    const { cursors } = this
    if (cursors === undefined) return
    const { ownership, backlog, requestTurnEnd } = this.#parts
    cursors.scannedUntil = this.main.readUntilIn(range => ownership().owns(range))
    if (cursors.scannedUntil > cursors.beganAt) this.#stopCursors()
    backlog.removeExhaustedLanes()
    requestTurnEnd()
  }

  advance(now: number): void {
    if (!this.#hasMainStarted) return
    const { backlog, requestTurnEnd, failed } = this.#parts
    const scan = this.main.advance(now)
    if (scan !== undefined) backlog.rescanning()
    scan?.then(requestTurnEnd, failed)
    if (this.#recent === undefined) return
    this.#updateCursors()
    if (this.cursors === undefined && this.main.readUntil > now) this.#stopRecent()
    else this.#advanceRecent(now)
  }

  /**
   * Invariant: at most one recent scan is in flight. A scan opens a cursor in every range, and a takeover can replace the
   * loader once for each range. Concurrent scans would then stall the node until it loses those ranges again.
   */
  #advanceRecent(now: number): void {
    if (this.#recentScan !== undefined) return
    const { recordTimers, requestTurnEnd, failed } = this.#parts
    const loader = this.#recent
    this.#recentScan = loader
      ?.advance(now)
      ?.finally(() => {
        this.#recentScan = undefined
        if (loader !== this.#recent) this.#advanceRecent(recordTimers.wall.now())
      })
      .then(requestTurnEnd, failed)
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
    // After the clock was set back, a task that the cursors have read may no longer be due.
    else if (indexedDue <= this.#beganAt && indexedDue > this.#parts.recordTimers.wall.now())
      this.#recent?.extendBack(range, indexedDue)
  }

  /** Reads the evicted due records of newly owned ranges again. Call this before their records in memory are adopted. */
  acquired(ranges: readonly number[]): void {
    const { backlog, recordTimers } = this.#parts
    const now = recordTimers.wall.now()
    for (const range of ranges) this.#acquiredRanges.add(range)
    const behind = ranges.filter(range => this.hasEvicted(range))
    for (const range of behind) {
      this.main.rewindNow(range, this.#earliestEvictedDue.get(range) as number)
      this.#earliestEvictedDue.delete(range)
    }
    if (this.#hasReadFirstRound && ranges.some(range => !this.main.isRead(range, now))) this.#catchUp()
    if (behind.length === 0 || this.#isStopped) return
    backlog.rescanning()
    this.advance(now)
  }

  released(range: number): void {
    this.#acquiredRanges.delete(range)
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#stopRecent()
    this.#stopCursors()
    await Promise.all([this.main.stop(), this.#earlierStopped])
  }

  /** Starts the recent loader and the cursors, or starts them over. */
  #catchUp(): void {
    if (this.#isStopped) return
    const { store, recordTimers, ownership, lifecycle, backlog, weigh, hasQueue, requestTurnEnd } =
      this.#parts
    const replaced = this.cursors
    this.#stopRecent()
    this.#stopCursors()
    const now = recordTimers.wall.now()
    this.#beganAt = now
    const span = { ranges: store.identity.meta.ranges, from: now }
    this.#recent = new RecentLoader(this.#parts, this.#options, this.#host, span)
    this.#advanceRecent(now)
    const cursorParts: LaneCursorsParts = {
      ...this.#parts,
      owns: range => ownership().owns(range),
      isRead: (range, due) => this.main.isRead(range, due),
      adopt: record => {
        lifecycle.adopt(record)
        return hasQueue(record)
      },
      weightOf: record => weightOf(record.definition, weigh),
      backpressure: async () => {
        if (this.#parts.areCursorsCrowded()) await this.main.afterEntries(SCANNED_ENTRIES_PER_CROWDED_ROUND)
        await this.#parts.backpressure()
      },
      advanced: () => {
        backlog.removeExhaustedLanes()
        this.#parts.cursorsAdvanced()
        requestTurnEnd()
      },
    }
    const limits = { lanesMax: this.#lanesMax, pageMax: this.#options.pageMax }
    this.cursors = new LaneCursors(now, limits, cursorParts, replaced)
    this.#updateCursors()
  }

  #stopRecent(): void {
    this.#awaitAtStop(this.#recent?.stop())
    this.#recent = undefined
  }

  #stopCursors(): void {
    this.#awaitAtStop(this.cursors?.stop())
    this.cursors = undefined
    this.#parts.cursorsAdvanced()
  }

  #awaitAtStop(stopped: Promise<void> | undefined): void {
    if (stopped !== undefined)
      this.#earlierStopped = Promise.all([this.#earlierStopped, stopped]).then(() => undefined)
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
    if (isFirstPage && !(isOwned && backlog.isLarge)) return false
    this.#notePassed(range, due)
    if (isOwned) backlog.addStored(id, due, summary)
    return true
  }
}
