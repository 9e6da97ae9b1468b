/**
 * Tracks the runs of the last hour, from the run history and then from the event stream. A mesh can finish thousands of
 * runs per second, so only a limited number are retained individually. The history and the stream can both be
 * samples, so the nodes supply the counts per minute.
 */

import type { MeshEvent } from '../../src/model/wire/events.ts'
import type { RunsPerMinute } from '../../src/model/wire/runs-per-minute.ts'
import { type DisplayedRun, latenessOf, startDelayOf } from '../parts/outcomes.ts'

/** The state that an unfinished run has after each event type. */
const STATE_AFTER_EVENT = { retry: 'retrying', wait: 'waiting', 'go-on': 'running' } as const
type RunProgressEvent = Extract<
  MeshEvent,
  { readonly type: 'run' | 'start' | keyof typeof STATE_AFTER_EVENT }
>

const MINUTE_MS = 60_000
export const RECENT_WINDOW_MS = 60 * MINUTE_MS
const RETAINED_RUNS_MAX = 4000
/** The number of lateness samples per minute, which is enough for a stable 99th percentile. */
const LATENESS_SAMPLES_MAX = 500

interface MinuteBucket {
  ended: number
  failed: number
  /** A uniform reservoir sample of the `measured` lateness values. */
  readonly lateness: number[]
  measured: number
}

export interface MinuteView {
  readonly at: number
  /** The number of finished runs, or null if the minute predates the loaded data. */
  readonly ended: number | null
  readonly failed: number | null
  readonly p50: number | null
  readonly p99: number | null
}

export interface LastHourStats {
  /** False if the start delays are only a sample, because runs are missing from the history or the event stream. */
  readonly isWhole: boolean
  readonly ended: number
  readonly failed: number
  /** The fraction of runs that started within a second of their scheduled time. Null if no run started. */
  readonly onTime: number | null
  readonly p50: number | null
  readonly p99: number | null
  /** The longest sampled start delay, in milliseconds. */
  readonly latest: number
}

export class RecentRuns {
  readonly #runs = new Map<string, DisplayedRun>()
  readonly #bucketsByMinute = new Map<number, MinuteBucket>()
  /** The earliest time for which data is available. */
  from: number
  /** The last time that the event stream dropped events. */
  #eventsDroppedAt = Number.NEGATIVE_INFINITY

  constructor(from: number) {
    this.from = from
  }

  /**
   * Merges a contiguous part of the run history. The event stream may have reported the same runs or dropped some, so
   * each minute uses the source with the higher count.
   */
  add(runs: readonly DisplayedRun[]): void {
    const minutes = new Map<number, MinuteBucket>()
    for (const run of runs) {
      if (run.endedAt !== null) countRun(minutes, run, run.endedAt)
      const known = this.#runs.get(run.id)
      if (known === undefined || known.endedAt === null) this.#storeRun(run)
    }
    for (const [at, minute] of minutes)
      if (minute.ended > (this.#bucketsByMinute.get(at)?.ended ?? 0)) this.#bucketsByMinute.set(at, minute)
  }

  applyEvents(events: readonly MeshEvent[]): void {
    for (const event of events) {
      if (event.type === 'gap' && event.count > 0) this.#eventsDroppedAt = event.at
      if (!isRunEvent(event)) continue
      const { run: id, task, name, scheduledAt, attempt, at } = event
      const before = this.#runs.get(id)
      const first = before === undefined ? undefined : latenessOf(before)
      const latenessMs =
        first ?? (event.type === 'start' && attempt === 1 ? startDelayOf(id, scheduledAt, at) : undefined)
      const base = { id, task, name, scheduledAt, attempt, latenessMs }
      if (event.type === 'start') this.#storeRun({ ...base, state: 'running', startedAt: at, endedAt: null })
      else if (event.type !== 'run')
        this.#storeRun({
          ...base,
          state: STATE_AFTER_EVENT[event.type],
          startedAt: before?.startedAt ?? null,
          endedAt: null,
        })
      else if (before?.endedAt === null || before === undefined) {
        const { state, startedAt, error } = event
        const ended = { ...base, state, startedAt, endedAt: at, error }
        this.#storeRun(ended)
        countRun(this.#bucketsByMinute, ended, at)
      }
    }
  }

  all(): IterableIterator<DisplayedRun> {
    return this.#runs.values()
  }

  /**
   * Returns the statistics for each minute of the last hour. A minute takes the higher count, because `counted` lags
   * behind the event stream, and can be incomplete.
   */
  minutes(now: number, counted?: RunsPerMinute): MinuteView[] {
    const countsByMinute = new Map(counted?.minutes.map(each => [each.at, each]))
    const views: MinuteView[] = []
    for (let at = minuteOf(now - RECENT_WINDOW_MS) + MINUTE_MS; at <= now; at += MINUTE_MS) {
      const [seen, count] = [this.#bucketsByMinute.get(at), countsByMinute.get(at)]
      const isKnown = (seen ?? count) !== undefined || counted?.isWhole === true || at >= minuteOf(this.from)
      const ended = isKnown ? Math.max(seen?.ended ?? 0, count?.finished ?? 0) : null
      const failed = isKnown ? Math.max(seen?.failed ?? 0, count?.failed ?? 0) : null
      const sorted = (seen?.lateness ?? []).toSorted((a, b) => a - b)
      views.push({ at, ended, failed, p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99) })
    }
    return views
  }

  /** Returns the statistics for the last hour as a whole. */
  total(now: number, counted?: RunsPerMinute): LastHourStats {
    const minutes = this.minutes(now, counted)
    const known = minutes.flatMap(({ at }) => this.#bucketsByMinute.get(at) ?? [])
    const ended = minutes.reduce((sum, minute) => sum + (minute.ended ?? 0), 0)
    const sorted = known.flatMap(({ lateness }) => lateness).sort((a, b) => a - b)
    const onTime = sorted.findLastIndex(ms => ms <= 1000) + 1
    return {
      isWhole:
        this.#eventsDroppedAt < now - RECENT_WINDOW_MS &&
        known.reduce((sum, minute) => sum + minute.ended, 0) === ended,
      ended,
      failed: minutes.reduce((sum, { failed }) => sum + (failed ?? 0), 0),
      onTime: sorted.length === 0 ? null : onTime / sorted.length,
      p50: percentile(sorted, 0.5),
      p99: percentile(sorted, 0.99),
      latest: sorted.at(-1) ?? 0,
    }
  }

  #storeRun(run: DisplayedRun): void {
    this.#runs.delete(run.id)
    this.#runs.set(run.id, run)
    if (this.#runs.size <= RETAINED_RUNS_MAX) return
    this.#downsample()
  }

  /** Drops every second successful run of the busiest handler, so that its timeline row still covers the whole hour. */
  #downsample(): void {
    const byName = Map.groupBy(this.#runs.values(), ({ name }) => name)
    const busiest = [...byName.values()].reduce((most, each) => (each.length > most.length ? each : most))
    const succeeded = busiest.filter(({ state }) => state === 'completed')
    // If at most half of the runs succeeded, drop the oldest half instead.
    const dropped =
      succeeded.length > busiest.length / 2
        ? succeeded.filter((_, i) => i % 2 === 0)
        : busiest.slice(0, busiest.length / 2)
    for (const { id } of dropped) this.#runs.delete(id)
  }
}

function countRun(minutes: Map<number, MinuteBucket>, run: DisplayedRun, endedAt: number): void {
  const at = minuteOf(endedAt)
  let minute = minutes.get(at)
  if (minute === undefined) {
    minute = { ended: 0, failed: 0, lateness: [], measured: 0 }
    minutes.set(at, minute)
    for (const old of minutes.keys()) if (old < at - RECENT_WINDOW_MS - MINUTE_MS) minutes.delete(old)
  }
  minute.ended++
  if (run.state === 'failed' || run.state === 'unknown' || run.state === 'missed') minute.failed++
  const lateness = latenessOf(run)
  if (lateness === undefined) return
  minute.measured++
  if (minute.lateness.length < LATENESS_SAMPLES_MAX) minute.lateness.push(lateness)
  else {
    const place = Math.floor(Math.random() * minute.measured)
    if (place < LATENESS_SAMPLES_MAX) minute.lateness[place] = lateness
  }
}

function isRunEvent(event: MeshEvent): event is RunProgressEvent {
  return event.type === 'run' || event.type === 'start' || event.type in STATE_AFTER_EVENT
}

function minuteOf(at: number): number {
  return Math.floor(at / MINUTE_MS) * MINUTE_MS
}

function percentile(sorted: readonly number[], share: number): number | null {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? null
}
