/**
 * Estimates how fast runs enter and leave each handler's queue. Runs become due in many ways, so only the starts are
 * counted. The arrivals follow from the starts and from the change in the queue's length between two samples.
 */

import { LastLookupCachingMap } from '../../lib/collections/fast-maps.ts'

interface Flow {
  arrived: number
  left: number
}

interface Interval {
  readonly ms: number
  readonly flows: ReadonlyMap<string, Flow>
}

/** The number of waiting runs by handler. Undefined while stored tasks are being loaded, which are not arrivals. */
type Lengths = ReadonlyMap<string, number> | undefined

const SAMPLE_INTERVAL_MS = 5000
const WINDOW_MS = 60_000
/** Keeps the first runs after startup from producing a huge rate. */
const WINDOW_MS_MIN = 1000

/** All times are in monotonic ms. */
export class QueueRates {
  readonly #starts = new LastLookupCachingMap<string, { count: number }>()
  /** The completed intervals, oldest first. */
  readonly #intervals: Interval[] = []
  #lengths: Lengths
  #sampledAt: number | undefined

  started(name: string): void {
    const starts = this.#starts.get(name)
    if (starts === undefined) this.#starts.set(name, { count: 1 })
    else starts.count++
  }

  /** Ignores the change in length during the current interval, because tasks have moved between nodes. */
  rangesMoved(): void {
    this.#lengths = undefined
  }

  isSampleDue(now: number): boolean {
    const elapsedMs = now - (this.#sampledAt ?? Number.NEGATIVE_INFINITY)
    return elapsedMs >= (this.#lengths === undefined ? WINDOW_MS_MIN : SAMPLE_INTERVAL_MS)
  }

  sample(now: number, lengths: Lengths): void {
    const intervals = this.#intervals
    intervals.push(this.#currentInterval(now, lengths))
    while (intervals.length > 1 && durationOf(intervals) > WINDOW_MS) intervals.shift()
    this.#starts.clear()
    this.#lengths = lengths
    this.#sampledAt = now
  }

  perSecond(now: number, lengths: Lengths): Map<string, Flow> {
    const intervals = [...this.#intervals, this.#currentInterval(now, lengths)]
    const seconds = Math.max(WINDOW_MS_MIN, durationOf(intervals)) / 1000
    const rates = new Map<string, Flow>()
    for (const { flows } of intervals)
      for (const [name, flow] of flows) {
        const { arrived = 0, left = 0 } = rates.get(name) ?? {}
        rates.set(name, { arrived: arrived + flow.arrived / seconds, left: left + flow.left / seconds })
      }
    return rates
  }

  #currentInterval(now: number, after: Lengths): Interval {
    const before = this.#lengths
    const flows = new Map<string, Flow>()
    for (const name of new Set([
      ...this.#starts.keys(),
      ...(before?.keys() ?? []),
      ...(after?.keys() ?? []),
    ])) {
      const growth = before && after ? (after.get(name) ?? 0) - (before.get(name) ?? 0) : 0
      // Cancellations can shorten a queue by more than its starts.
      const left = Math.max(this.#starts.get(name)?.count ?? 0, -growth)
      if (left > 0 || growth > 0) flows.set(name, { arrived: left + growth, left })
    }
    return { ms: now - (this.#sampledAt ?? now), flows }
  }
}

function durationOf(intervals: readonly Interval[]): number {
  return intervals.reduce((sum, { ms }) => sum + ms, 0)
}
