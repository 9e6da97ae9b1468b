/**
 * Counts starts within a period that ends now. Where there are many, what came close together is kept as one entry, which counts until the
 * period after its latest start is over: so a bound holds for any stretch of that length, and the memory does not grow with the rate.
 */

import type { Rate } from '../../model/task/limits.ts'

interface Entry {
  readonly from: number
  at: number
  count: number
}

/** Entries that a period has, about; twice as many at most. More: starts are forgotten more exactly when their time has come; each costs memory for each limit. */
const ENTRIES = 50

export class RateWindow {
  #entries: Entry[] = []
  #count = 0

  /** Starts that still count. */
  count(now: number, { periodMs }: Rate): number {
    let over = 0
    for (const { at, count } of this.#entries) {
      if (at + periodMs > now) break
      this.#count -= count
      over++
    }
    if (over > 0) this.#entries.splice(0, over)
    return this.#count
  }

  add(now: number, count: number, { periodMs }: Rate): void {
    if (count <= 0) return
    this.#count += count
    const last = this.#entries.at(-1)
    const isClose = last !== undefined && now < last.from + periodMs / ENTRIES
    if (isClose && this.#entries.length >= ENTRIES) {
      last.at = Math.max(last.at, now)
      last.count += count
    } else this.#entries.push({ from: now, at: now, count })
  }

  /** So many of the latest were no starts after all. */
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

  /** When the oldest stop counting; Infinity: there are none. */
  nextFreeAt({ periodMs }: Rate): number {
    return (this.#entries[0]?.at ?? Number.POSITIVE_INFINITY) + periodMs
  }

  /** Its entries as ages and counts, for another node. */
  ages(now: number): Array<[number, number]> {
    return this.#entries.map(({ at, count }) => [Math.max(0, now - at), count])
  }

  /** Adds what another node has counted since. */
  join(now: number, ages: ReadonlyArray<readonly [number, number]>, rate: Rate): void {
    // In the order in which they are told: at worst one counts for longer.
    for (const [age, count] of ages)
      if (age >= 0)
        this.add(Math.max(now - age, this.#entries.at(-1)?.at ?? Number.NEGATIVE_INFINITY), count, rate)
  }
}
