/**
 * Resumes recurring tasks after a fast clock was corrected. A fast clock makes a task miss the occurrences that the clock jumped over, and
 * moves its next occurrence into the future. Without this class the task would stall until real time had caught up.
 *
 * The run history records which occurrences were missed. If the present falls among them, the owner writes a new version of the task that
 * continues from the present. That version skips the occurrences which were reached under the fast clock.
 *
 * Invariant: no occurrence runs twice. A clock that is set back to occurrences which have run finds no such history entry.
 */

import { isTransientStoreError } from '../../../errors.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import { withSchedule } from '../../../model/task/definition.ts'
import { BEFORE_ALL_TIMES, NEVER } from '../../../model/task/record.ts'
import type { RecurringSchedule, Skip } from '../../../model/task/schedule/schedule.ts'
import { mergeOldestSkips } from '../../../model/task/schedule/skip-spans.ts'
import { dependencyIdsOf } from '../../../model/task/schedule/when.ts'
import { INSTANT_MAX } from '../../../model/task/schedule/zone.ts'
import { replaceDefinition } from '../../../model/task/transitions.ts'
import { encodePosition, type HistoryRun, historyPositionOf } from '../../store/history/history-format.ts'
import type { HistoryScanPage } from '../../store/history/history-reader.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRecord } from '../live-run.ts'
import { REWIND_MS_MIN } from './occurrences.ts'
import { isFromCompletion } from './schedule-exceptions.ts'

interface ClockRewindParts extends EngineContext {
  readonly lifecycle: Lifecycle
}

/** Minimum time between two searches of the history, ms. */
const SEARCH_INTERVAL_MS_MIN = 1000
const PAGE_MAX = 200
const NO_PAGE: HistoryScanPage = { runs: [], after: undefined }

export class ClockRewind {
  readonly #parts: ClockRewindParts
  readonly #timer: EarliestTimer
  #search: Promise<void> | undefined
  #searchedAt = BEFORE_ALL_TIMES
  #isStopped = false

  constructor(parts: ClockRewindParts) {
    this.#parts = parts
    this.#timer = new EarliestTimer(parts.clock, () => this.#startSearch())
    const { runHistory } = parts.store.history
    if (runHistory !== undefined) runHistory.onRunsImported = () => this.check()
  }

  /**
   * Schedules a search for stalled tasks. Called at startup, after the clock moves back, and when ranges or history
   * arrive.
   */
  check(): void {
    if (!this.#isStopped)
      this.#timer.fireBy(Math.max(this.#parts.clock.monotonic(), this.#searchedAt + SEARCH_INTERVAL_MS_MIN))
  }

  /** Time until the next search, ms. Infinity if none is planned. */
  get waitMs(): number {
    return this.#timer.at - this.#parts.clock.monotonic()
  }

  /** Called after another node's change to the record has been merged. */
  merged(record: LiveRecord | undefined): void {
    if (
      record?.definition.recurring === true &&
      record.lastAt > this.#parts.now() + REWIND_MS_MIN &&
      this.#parts.ownership().owns(record.range)
    )
      this.check()
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer.cancel()
    await this.#search
  }

  #startSearch(): void {
    this.#searchedAt = this.#parts.clock.monotonic()
    if (this.#search !== undefined) return this.check()
    this.#search = this.#searchHistory()
      .catch(error => (isTransientStoreError(error) ? this.check() : this.#parts.failed(error)))
      .finally(() => {
        this.#search = undefined
      })
  }

  /** Reads the misses that were recorded at a time which is now in the future. Normally there are none. */
  async #searchHistory(): Promise<void> {
    const { store, now } = this.#parts
    const query = {
      since: now() + REWIND_MS_MIN,
      until: INSTANT_MAX,
      state: 'missed',
      limit: PAGE_MAX,
    } as const
    let page = NO_PAGE
    do {
      const { after } = page
      page = await store.readHistory(
        past =>
          past.page({
            ...query,
            after,
            ranges: undefined,
            fits: () => true,
          }),
        NO_PAGE,
      )
      if (this.#isStopped) return
      const records = await store.loadForEngine(page.runs.map(({ ended }) => ended.taskId))
      for (const [i, missed] of page.runs.entries()) {
        const record = records[i]
        if (record !== undefined && !this.#isStopped) this.#rewind(record, missed)
      }
      for (const record of records) if (record !== undefined) store.release(record)
    } while (page.after !== undefined)
  }

  #rewind(record: LiveRecord, { ended: missed, kind, value }: HistoryRun): void {
    const { store, lifecycle, ownership } = this.#parts
    const now = Math.floor(this.#parts.now())
    const { schedule } = record.definition
    if (record.gone || record.life !== missed.life || record.nextAt === NEVER) return
    if (schedule.kind === 'at' || isFromCompletion(schedule) || dependencyIdsOf(schedule) !== undefined)
      return
    const { from = NEVER, until = BEFORE_ALL_TIMES } = JSON.parse(
      Buffer.from(missed.run.body).toString() || '{}',
    ) as {
      from?: number
      until?: number
    }
    const next = lifecycle.occurrences.recurrence(record)?.next(now) ?? NEVER
    if (next < from || next >= until || record.lastAt < until) return
    // Do not rewind the task twice. This skip shows that it was already rewound, and some of the missed occurrences may
    // have run since.
    if (schedule.skips?.some(skip => skip.from <= until && until <= skip.to) === true) return
    // Only the owner can rewind the task. Send it the history entry, which it lacks if it was unreachable when the
    // occurrences were missed.
    if (!ownership().owns(record.range)) {
      const run = { kind, value, place: encodePosition(historyPositionOf(missed)) }
      return store.history.runHistory?.onNotesWritten([], [{ range: record.range, run }])
    }
    // Postpone the rewind while a run is queued, because the skip added below would discard that run.
    const hasQueuedRun = record.runs.some(
      run => run.state === 'queued' && run.attempt === 0 && run.steps === undefined && record.isOpen(run),
    )
    if (hasQueuedRun || !ownership().ownsTask(record)) return this.check()

    if (record.runs.some(run => run.n === 0 && record.isOpen(run))) store.updated(record, { times: true })
    const skips = withSkip(schedule, { from: until, to: record.lastAt }, now)
    const before = record.definition
    const definition = withSchedule(before, { ...schedule, skips })
    // Keeping the old timestamp lets a concurrent cancellation or replacement win.
    replaceDefinition(record, definition, next, record.fired, record.hlc, store.actorOf(record))
    record.lastAt = record.kept.findLast(instant => instant <= now) ?? BEFORE_ALL_TIMES
    lifecycle.exceptions.startVersion(record, now)
    store.created(record)
    lifecycle.actions.replaced(record, before)
    lifecycle.adopt(record)
  }
}

/** Returns the schedule's skips plus `added`, sorted and with overlaps merged. */
function withSkip({ skips = [] }: RecurringSchedule, added: Skip, now: number): Skip[] {
  const merged: Skip[] = []
  for (const skip of [...skips, added].sort((a, b) => a.from - b.from)) {
    const last = merged.at(-1)
    if (last === undefined || last.to < skip.from) merged.push(skip)
    else merged[merged.length - 1] = { ...last, to: Math.max(last.to, skip.to) }
  }
  return mergeOldestSkips(merged, now)
}
