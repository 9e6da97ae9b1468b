/**
 * Finds the handlers whose history is only a sample in the period that a scan covered. The history counts every run by
 * hour. If the scan covered a whole hour, it must have seen that many runs. For part of an hour, the count is compared
 * with the sampling threshold instead.
 */

import type { RunFilter } from '../../../model/wire/history.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import { hourOf, isFailure } from '../../store/history/history-format.ts'
import { COUNTED_STATES } from '../../store/history/run-counts.ts'
import type { RunHistoryStore } from '../../store/history/run-history.ts'

interface HourTotal {
  readonly hour: number
  readonly name: string
  /** The runs that count towards this node's sampling threshold. */
  all: number
  /** The runs that the scan would see without sampling. */
  expected: number
  seen: number
}

export class SampleDetector {
  readonly #history: RunHistoryStore
  readonly #filter: RunFilter
  readonly #ranges: ReadonlySet<number> | undefined
  readonly #now: number
  readonly #totals = new Map<string, HourTotal>()

  constructor(
    history: RunHistoryStore,
    filter: RunFilter,
    ranges: ReadonlySet<number> | undefined,
    now: number,
  ) {
    this.#history = history
    this.#filter = filter
    this.#ranges = ranges
    this.#now = now
  }

  /** Reads the current hour's counts before the scan, because the scan does not see runs that finish later. */
  begin(): Promise<void> {
    return this.#readCounts(hourOf(this.#now), hourOf(this.#now) + 1)
  }

  add({ name, run }: EndedRun): void {
    if (!isFailure(run.state)) this.#totalOf(hourOf(run.endedAt), name).seen++
  }

  /** `oldest` and `newest` are the times at which cursors limited the scan. */
  async handlers(oldest: number | null, newest: number | null): Promise<string[]> {
    const { othersMs, hourMax } = this.#history.options
    const { since = 0, until = Number.POSITIVE_INFINITY } = this.#filter
    const first = hourOf(Math.max(oldest ?? since, this.#now - othersMs))
    const last = hourOf(Math.min(newest ?? until, until - 1))
    const end = Math.min(last + 1, hourOf(this.#now))
    if (first < end) await this.#readCounts(first, end)
    const sampled = [...this.#totals.values()].filter(({ hour, all, expected, seen }) => {
      if (hour < first || hour > last || seen >= expected) return false
      return (hour > first && hour < last) || all > hourMax
    })
    return [...new Set(sampled.map(({ name }) => name))].sort()
  }

  async #readCounts(from: number, to: number): Promise<void> {
    const filter = this.#filter
    for await (const { hour, range, counts } of this.#history.counts.between(from, to))
      for (const [name, states] of counts) {
        if ((filter.name ?? name) !== name) continue
        const total = this.#totalOf(hour, name)
        for (const [i, state] of COUNTED_STATES.entries()) {
          const count = isFailure(state) ? 0 : (states[i] ?? 0)
          total.all += count
          if ((filter.state ?? state) === state && this.#ranges?.has(range) !== false) total.expected += count
        }
      }
  }

  #totalOf(hour: number, name: string): HourTotal {
    const key = `${hour} ${name}`
    const total = this.#totals.get(key) ?? { hour, name, all: 0, expected: 0, seen: 0 }
    this.#totals.set(key, total)
    return total
  }
}
