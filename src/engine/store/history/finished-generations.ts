/**
 * Remembers the generations of tasks that finished before their range moved. A range copy omits the recent results, so
 * the new owner would otherwise give a recreated task the run IDs of the finished task.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import { NAME_PATTERN } from '../../../model/task/ids.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { FinishedGeneration, RecentResults } from './recent-results.ts'

/** Keeps the list small enough for one message and one stored value. */
const GENERATIONS_MAX = 4000

export class FinishedGenerations {
  readonly #results: RecentResults
  readonly #clock: Pick<Clock, 'now'>
  readonly #retentionMs: number
  #byId = new Map<string, FinishedGeneration>()

  constructor(results: RecentResults, clock: Pick<Clock, 'now'>, retentionMs: number) {
    this.#results = results
    this.#clock = clock
    this.#retentionMs = retentionMs
  }

  get all(): FinishedGeneration[] {
    return [...this.#byId.values()]
  }

  of(id: string): number | undefined {
    const entry = this.#byId.size === 0 ? undefined : this.#byId.get(id)
    return entry !== undefined && this.#isRetained(entry) ? entry.life : undefined
  }

  /** Returns the generations that a new replica of these ranges needs. */
  exportRanges(ranges: ReadonlySet<number>): FinishedGeneration[] {
    const copied = this.all.filter(({ range }) => ranges.has(range))
    return this.#newest([...copied, ...this.#results.generationsIn(ranges)])
  }

  /** Call this before a range's recent results are deleted, because its new replicas may not have asked yet. */
  retainRange(range: number): void {
    this.merge([...this.#results.generationsIn(new Set([range]))])
  }

  /** Returns true if any of the generations was new. */
  merge(entries: readonly FinishedGeneration[]): boolean {
    let hasChanged = false
    for (const entry of entries) {
      if (entry.life <= (this.of(entry.id) ?? Number.NEGATIVE_INFINITY)) continue
      this.#byId.set(entry.id, entry)
      hasChanged = true
    }
    if (hasChanged) this.#byId = new Map(this.#newest(this.all).map(entry => [entry.id, entry]))
    return hasChanged
  }

  #newest(entries: readonly FinishedGeneration[]): FinishedGeneration[] {
    // Derived IDs are excluded, because a redelivered follow-up must get the same generation again.
    const retained = entries.filter(entry => this.#isRetained(entry) && NAME_PATTERN.test(entry.id))
    return retained.sort((a, b) => b.endedAt - a.endedAt).slice(0, GENERATIONS_MAX)
  }

  #isRetained({ endedAt }: FinishedGeneration): boolean {
    return endedAt >= this.#clock.now() - this.#retentionMs
  }
}

/** Validates a stored or received list. Throws CorruptBytes. */
export function parseGenerations(value: unknown): FinishedGeneration[] {
  if (Array.isArray(value) && value.every(isGeneration)) return value
  throw new CorruptBytes('the list of finished task generations is malformed')
}

function isGeneration(value: Partial<FinishedGeneration> | null): boolean {
  return typeof value?.id === 'string' && [value.range, value.life, value.endedAt].every(Number.isFinite)
}
