/**
 * Pairs the completions of a `when` task's dependencies by period (`when.per`). Each period gets one run. The list of
 * periods that have run also deduplicates completions, so they may arrive repeatedly and in any order.
 */

import { type Period, periodStart } from './period.ts'
import type { ZoneRules } from './zone.ts'

/** Maximum completions that one task stores for periods that have not run. The least recent ones are dropped. */
export const PENDING_COMPLETIONS_MAX = 1000
/** The number of most recently run periods that a task remembers. Each takes 14 bytes. */
export const REMEMBERED_PERIODS_MAX = 400

/** A completed run of the dependency `from`, or the dependent task's own list of `periods`. */
export interface Completion {
  readonly from: string
  /** When the reported event happened, in epoch ms. */
  readonly at: number
  /** The run's scheduled time without jitter. Absent if the dependent task did not use `per` when the run ended. */
  readonly scheduledAt?: number | undefined
  /** The periods for which the dependent task has run, most recently run first. */
  readonly periods?: readonly number[] | undefined
}

export class PeriodPairing<C extends Completion> {
  /** The entries that list periods. There can be several after a network partition. */
  readonly lists: readonly C[]
  /** The periods that have run. */
  readonly finished: ReadonlySet<number>
  /** The completions of each period that has not run, with at most one per dependency. */
  readonly pending = new Map<number, C[]>()
  /** Completions that are duplicates, belong to a finished period, or exceed the storage limit. */
  readonly surplus: C[] = []
  readonly periodOf: (completion: Completion) => number

  constructor(entries: readonly C[], per: Period, zone: ZoneRules) {
    this.periodOf = ({ at, scheduledAt = at }) => periodStart(scheduledAt, per, zone)
    const newestFirst = entries.toSorted((a, b) => b.at - a.at)
    this.lists = newestFirst.filter(({ periods }) => periods !== undefined)
    // Interleave the lists, so that truncation retains the recent periods of each one.
    const ranked = this.lists.flatMap(({ periods = [] }) => [...periods.entries()])
    this.finished = new Set(ranked.sort(([a], [b]) => a - b).map(([, period]) => period))
    let count = 0
    for (const entry of newestFirst.filter(({ periods }) => periods === undefined)) {
      const period = this.periodOf(entry)
      if (!this.awaits(entry) || ++count > PENDING_COMPLETIONS_MAX) this.surplus.push(entry)
      else this.pending.set(period, [...(this.pending.get(period) ?? []), entry])
    }
  }

  /** Returns true if the run's period still lacks a completion of the run's task. */
  awaits(run: Completion): boolean {
    const period = this.periodOf(run)
    return !this.finished.has(period) && !this.pending.get(period)?.some(({ from }) => from === run.from)
  }

  /** Returns the earliest period in which at least `required` dependencies have completed. */
  firstReady(required: number): readonly [period: number, completions: readonly C[]] | undefined {
    return [...this.pending].filter(([, { length }]) => length >= required).sort(([a], [b]) => a - b)[0]
  }
}
