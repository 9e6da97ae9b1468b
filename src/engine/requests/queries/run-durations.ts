/** Looks up how long a handler's runs usually take, for forecasts and for detecting hanging runs. */

import { isCarillonError } from '../../../errors.ts'
import { HANDLERS_MAX, RECENT_DURATIONS_MAX, type RunTotals } from '../../events/events.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { HistoryReader } from '../../store/history/history-reader.ts'
import type { TaskStore } from '../../store/task-store.ts'

/** The minimum number of durations that describes a handler. */
export const SAMPLES_MIN = 3
/** Searching the history is expensive, so its result is reused for this long. */
const CACHE_MS = 300_000

export class RunDurations {
  readonly #store: TaskStore<LiveRun>
  readonly #totals: RunTotals
  readonly #stored = new Map<string, { readonly at: number; readonly durations: Promise<number[]> }>()

  constructor(store: TaskStore<LiveRun>, totals: RunTotals) {
    this.#store = store
    this.#totals = totals
  }

  /** Returns the durations of recent attempts in ms. Uses the run history if this process has seen too few. */
  ofHandler(name: string, now: number): Promise<readonly number[]> {
    return this.#recentOrStored(this.#totals.find(name)?.recentMs ?? [], name, now)
  }

  /** Omits failed attempts, because the quick failures of an outage would make a normal run look slow. */
  ofSuccesses(name: string, now: number): Promise<readonly number[]> {
    return this.#recentOrStored(this.#totals.find(name)?.recentSuccessMs ?? [], name, now)
  }

  async #recentOrStored(recent: readonly number[], name: string, now: number): Promise<readonly number[]> {
    if (recent.length >= SAMPLES_MIN) return recent
    let stored = this.#stored.get(name)
    if (stored === undefined || Math.abs(now - stored.at) > CACHE_MS) {
      if (this.#stored.size >= HANDLERS_MAX) this.#stored.clear()
      stored = { at: now, durations: this.#read(history => storedDurations(history, name)) }
      this.#stored.set(name, stored)
    }
    const durations = await stored.durations
    return durations.length > recent.length ? durations : recent
  }

  /** A recurring task uses its own history, because one handler can serve very different tasks. */
  ofTask(record: LiveRecord, now: number): Promise<readonly number[]> {
    if (!record.definition.recurring) return this.ofSuccesses(record.definition.name, now)
    return this.#read(async () => {
      const [success] = (await this.#store.history.runHistory?.successes.of([record])) ?? []
      return [...(success?.took ?? [])]
    })
  }

  /** Returns no durations while the store is unavailable, so that a status call never blocks. */
  async #read(read: (history: HistoryReader) => Promise<number[]>): Promise<number[]> {
    if (this.#store.writesBlockedBy !== undefined) return []
    return this.#store
      .readHistory(read, [])
      .catch(error => (isCarillonError(error) ? [] : Promise.reject(error)))
  }
}

async function storedDurations(history: HistoryReader, name: string): Promise<number[]> {
  const { runs } = await history.page({
    since: 0,
    until: Number.MAX_VALUE,
    state: 'completed',
    ranges: undefined,
    after: undefined,
    limit: RECENT_DURATIONS_MAX,
    fits: ({ ended }) => ended.task?.definition.name === name && ended.run.startedAt > 0,
  })
  return runs.map(({ ended: { run } }) => Math.max(0, run.endedAt - run.startedAt))
}

/** Estimates the rest of an attempt from the `sorted` durations that exceed `elapsedMs`. Undefined if none does. */
export function remainingMs(
  sorted: readonly number[],
  elapsedMs: number,
  quantile = 0.5,
): number | undefined {
  const first = sorted.findIndex(ms => ms >= elapsedMs)
  if (first < 0) return undefined
  return (sorted[first + Math.floor((sorted.length - first) * quantile)] as number) - elapsedMs
}
