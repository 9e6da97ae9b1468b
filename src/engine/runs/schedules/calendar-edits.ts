/**
 * Wakes the tasks that an edited calendar allows to run earlier. Such a task may be in storage, with its next check hours
 * away, so the owner searches its ranges.
 *
 * A record's `next` can only increase within one version. An earlier time therefore needs a new version of the task.
 * The periodic checks (schedule-exceptions.ts, quiet-hours.ts) cover the edits that are older than the longest check interval.
 */

import { isTransientStoreError } from '../../../errors.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import { calendarsOfTask } from '../../../model/task/schedule/calendars/task-calendars.ts'
import { replaceDefinition } from '../../../model/task/transitions.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRecord } from '../live-run.ts'
import { waitsForCalendar } from './postponed-retries.ts'
import { lastProcessedAt, MOVED_RECHECK_MS } from './schedule-exceptions.ts'

interface CalendarEditsParts extends EngineContext {
  readonly lifecycle: Lifecycle
}

/** The pause after a search. Edits during the pause share the next search. */
const SEARCH_PAUSE_MS = 2000
const PAGE_SIZE = 250
/** The encoded record of a task with calendars contains one of these strings. */
const CALENDAR_FIELDS = ['"only":', '"except":']

export class CalendarEdits {
  readonly #parts: CalendarEditsParts
  readonly #timer: EarliestTimer
  readonly #pendingRanges = new Set<number>()
  #editedAt = Number.NEGATIVE_INFINITY
  #search: Promise<void> | undefined
  #pausedUntil = 0
  #isStopped = false

  constructor(parts: CalendarEditsParts) {
    this.#parts = parts
    this.#timer = new EarliestTimer(parts.clock, () => this.#startSearch())
  }

  /** Called when this node learns that a calendar was edited at `at`. */
  edited(at: number): void {
    this.#editedAt = at
    this.check(Array(this.#parts.store.identity.meta.ranges).keys())
  }

  /** Schedules a search of the ranges, unless every task has had a periodic check since the last edit. */
  check(ranges: Iterable<number>): void {
    if (this.#parts.clock.now() - this.#editedAt > MOVED_RECHECK_MS.most) return
    for (const range of ranges) this.#pendingRanges.add(range)
    this.#scheduleSearch()
  }

  /** Time until the next search, ms. Zero during a search, and Infinity if none is planned. */
  get waitMs(): number {
    return this.#search === undefined ? this.#timer.at - this.#parts.clock.monotonic() : 0
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer.stop()
    await this.#search
  }

  #scheduleSearch(): void {
    if (this.#search === undefined && this.#pendingRanges.size > 0)
      this.#timer.fireBy(Math.max(this.#parts.clock.monotonic(), this.#pausedUntil))
  }

  #startSearch(): void {
    const { ownership, clock, failed } = this.#parts
    const ranges = new Set([...this.#pendingRanges].filter(range => ownership().owns(range)))
    this.#pendingRanges.clear()
    this.#search = this.#searchRanges(ranges)
      .catch(error => (isTransientStoreError(error) ? this.check(ranges) : failed(error)))
      .finally(() => {
        this.#search = undefined
        this.#pausedUntil = clock.monotonic() + SEARCH_PAUSE_MS
        this.#scheduleSearch()
      })
  }

  async #searchRanges(ranges: ReadonlySet<number>): Promise<void> {
    const { store } = this.#parts
    // List the records in memory first, because a flush can move them to a page that was already read.
    const inMemory: string[] = []
    for (const { id, range, definition } of store.records())
      if (ranges.has(range) && (definition.hasExtendedSchedule || definition.policy.calendars !== undefined))
        inMemory.push(id)
    for (let at = 0; at < inMemory.length; at += PAGE_SIZE)
      await this.#wakeAll(inMemory.slice(at, at + PAGE_SIZE))
    for (const range of ranges) {
      for (let id: string | undefined = ''; id !== undefined && !this.#isStopped; )
        id = await this.#searchPage(range, id)
    }
  }

  /** Returns the last ID of the page, or undefined at the end of the range. */
  async #searchPage(range: number, after: string): Promise<string | undefined> {
    const { candidates, decode, end } = await this.#parts.store.indexPage(
      { range, id: after },
      PAGE_SIZE,
      mayUseCalendars,
    )
    await this.#wakeAll(
      candidates.filter(([id, value]) => this.#mayRunEarlier(decode(id, value))).map(([id]) => id),
    )
    return end
  }

  #mayRunEarlier(record: LiveRecord): boolean {
    const { exceptions } = this.#parts.lifecycle
    if (exceptions.earlierCheckAt(record) !== undefined) return true
    const calendars = record.runs.some(waitsForCalendar) ? calendarsOfTask(record.definition) : undefined
    const opensAt = calendars && exceptions.opensAt(calendars, Math.floor(this.#parts.now()))
    return opensAt !== undefined && record.runs.some(run => waitsForCalendar(run) && opensAt < run.retryAt)
  }

  async #wakeAll(ids: readonly string[]): Promise<void> {
    const { store, requestTurnEnd } = this.#parts
    if (ids.length === 0 || this.#isStopped) return
    for (const record of await store.loadForEngine(ids)) {
      if (record === undefined || this.#isStopped) continue
      if (!record.gone && this.#mayRunEarlier(record)) this.#wake(record)
      store.release(record)
    }
    requestTurnEnd()
  }

  #wake(record: LiveRecord): void {
    const { store, lifecycle, ownership } = this.#parts
    // Try again if the record was evicted meanwhile, or if this node may not change the task yet.
    const mayChange = ownership().ownsTask(record) && ownership().mayDecide(record.range)
    if (store.peek(record.id) !== record || !mayChange) return this.check([record.range])
    const next = lifecycle.exceptions.earlierCheckAt(record)
    if (next !== undefined) {
      const processedUpTo = lastProcessedAt(record)
      // Journal unwritten runs first, because the new version marks their occurrences as reached.
      if (record.runs.some(run => run.n === 0 && record.isOpen(run))) store.updated(record, { times: true })
      // Keeping the old timestamp lets a concurrent cancellation or replacement win.
      replaceDefinition(record, record.definition, next, record.fired, record.hlc, store.actorOf(record))
      lifecycle.exceptions.startVersion(record, processedUpTo)
      store.created(record)
    }
    lifecycle.settle(record)
  }
}

function mayUseCalendars(_id: string, encoded: Uint8Array | string): boolean {
  const contents =
    typeof encoded === 'string' ? encoded : Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length)
  return CALENDAR_FIELDS.some(field => contents.includes(field))
}
