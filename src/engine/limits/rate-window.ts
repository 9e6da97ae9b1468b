/**
 * A sliding-window counter of handler starts. At high rates, nearby starts share one entry, which expires a full period
 * after its latest start. The count is therefore never too low, and memory does not grow with the rate.
 */

import type { Rate } from '../../model/task/controls/limits.ts'

interface Entry {
  readonly from: number
  at: number
  count: number
}

/**
 * The target number of entries per period. There can be twice as many. More entries make expiry more precise but use
 * more memory.
 */
const ENTRIES_PER_PERIOD = 50

type Ages = ReadonlyArray<readonly [ageMs: number, count: number]>

/**
 * Merges two reports of one process's starts, oldest first. At every later time, the result counts as many starts as the
 * higher report. Comparing the totals would lose a new start whenever an old start has just expired.
 */
export function mergeAges(a: Ages, b: Ages): Ages {
  const totals = [a, b].flatMap(ages => {
    let total = 0
    return ages.toReversed().map(([age, count]) => {
      total += count
      return { age, total }
    })
  })
  const merged: Array<[number, number]> = []
  let counted = 0
  for (const { age, total } of totals.sort((x, y) => x.age - y.age)) {
    if (total <= counted) continue
    merged.push([age, total - counted])
    counted = total
  }
  return merged.reverse()
}

export class RateWindow {
  #entries: Entry[] = []
  #count = 0

  /** Returns the number of starts within the last period. */
  count(now: number, { periodMs }: Rate): number {
    let expiredCount = 0
    for (const { at, count } of this.#entries) {
      if (at + periodMs > now) break
      this.#count -= count
      expiredCount++
    }
    if (expiredCount > 0) this.#entries.splice(0, expiredCount)
    return this.#count
  }

  add(now: number, count: number, { periodMs }: Rate): void {
    if (count <= 0) return
    this.#count += count
    const last = this.#entries.at(-1)
    const isClose = last !== undefined && now < last.from + periodMs / ENTRIES_PER_PERIOD
    if (isClose && this.#entries.length >= ENTRIES_PER_PERIOD) {
      last.at = Math.max(last.at, now)
      last.count += count
    } else this.#entries.push({ from: now, at: now, count })
  }

  /** Removes the latest `count` starts, which were granted but not used. */
  remove(count: number): void {
    for (let left = count; left > 0; ) {
      const last = this.#entries.at(-1)
      if (last === undefined) return
      const taken = Math.min(left, last.count)
      last.count -= taken
      this.#count -= taken
      left -= taken
      if (last.count === 0) this.#entries.pop()
    }
  }

  /** Returns when the oldest entry expires, or Infinity if the window is empty. */
  nextFreeAt({ periodMs }: Rate): number {
    return (this.#entries[0]?.at ?? Number.POSITIVE_INFINITY) + periodMs
  }

  /** Returns the entries as [age in ms, count] pairs, for another node. */
  ages(now: number): Array<[number, number]> {
    return this.#entries.map(({ at, count }) => [Math.max(0, now - at), count])
  }

  /** Adds the starts that another node has reported. */
  addReported(now: number, ages: ReadonlyArray<readonly [number, number]>, rate: Rate): void {
    // Entries stay in arrival order. At worst, an out-of-order start counts for too long.
    for (const [age, count] of ages)
      if (age >= 0)
        this.add(Math.max(now - age, this.#entries.at(-1)?.at ?? Number.NEGATIVE_INFINITY), count, rate)
  }
}
