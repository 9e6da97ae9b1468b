/**
 * Counts the finished runs of the latest hours by range and minute, for the dashboard's chart. The counts are only in
 * memory. A reader compares their sum with the stored counts per hour to find out whether runs are missing.
 */

import { LastLookupCachingMap } from '../../../lib/fast-maps.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { MinuteCount } from '../../../model/wire/history.ts'
import { hourOf } from './history-format.ts'

const MINUTE_MS = 60_000
const MINUTES_PER_HOUR = 60
/** The chart needs two hours. The others absorb runs that are replicated late, or that ended by a wrong clock. */
const HOURS_MAX = 4

export class MinuteCounts {
  /** By hour and range: the finished runs of each minute, followed by the failed runs of each minute. */
  readonly #hours = new LastLookupCachingMap<number, Map<number, Uint32Array>>()

  add(range: number, state: RunEnd, endedAt: number, count: number): void {
    const hour = hourOf(endedAt)
    let ranges = this.#hours.get(hour)
    if (ranges === undefined) {
      ranges = new Map()
      this.#hours.set(hour, ranges)
      if (this.#hours.size > HOURS_MAX) this.#hours.delete(this.#hours.keys().next().value as number)
    }
    let counts = ranges.get(range)
    if (counts === undefined) {
      counts = new Uint32Array(2 * MINUTES_PER_HOUR)
      ranges.set(range, counts)
    }
    const minute = Math.floor(endedAt / MINUTE_MS) % MINUTES_PER_HOUR
    counts[minute]! += count
    if (state === 'failed' || state === 'unknown' || state === 'missed')
      counts[MINUTES_PER_HOUR + minute]! += count
  }

  /** Returns the minutes with runs, from the start of the hour that contains `since`. */
  since(since: number, wanted: ReadonlySet<number> | undefined): MinuteCount[] {
    const minutes: MinuteCount[] = []
    for (const [hour, ranges] of this.#hours) {
      if (hour < hourOf(since)) continue
      const parts = [...ranges].flatMap(([range, counts]) => (wanted?.has(range) === false ? [] : [counts]))
      const sumAt = (i: number): number => parts.reduce((sum, counts) => sum + (counts[i] ?? 0), 0)
      for (let minute = 0; minute < MINUTES_PER_HOUR; minute++) {
        const [finished, failed] = [sumAt(minute), sumAt(MINUTES_PER_HOUR + minute)]
        if (finished > 0)
          minutes.push({ at: (hour * MINUTES_PER_HOUR + minute) * MINUTE_MS, finished, failed })
      }
    }
    return minutes
  }
}
