/**
 * Counts finished runs by range, handler and hour, including runs that the history does not store. Each replica counts
 * the outcomes that it applies. A flush writes the counts together with the journal position that they cover, so replay
 * counts only later runs.
 */

import { openJson, sealJson } from '../../../lib/checksum.ts'
import { RecentMap } from '../../../lib/fast-maps.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { KeyRange, StoreOp } from '../../../ports/store.ts'
import type { SharedStore } from '../retrying-store.ts'
import { countsBetween, countsKey, countsPlace, hourOf } from './past-run.ts'

/** This order is part of the storage format. Add new states at the end. */
export const COUNTED: readonly RunEnd[] = ['completed', 'failed', 'cancelled', 'missed', 'skipped', 'unknown']

/** For each handler, the number of runs that ended in each state of COUNTED. */
type HourCounts = Map<string, number[]>

interface Place {
  readonly hour: number
  readonly range: number
}

/** The maximum number of cached (hour, range) entries. This is enough for the current hour of all ranges. */
const KNOWN_MAX = 2048

export class RunCounts {
  readonly #store: Pick<SharedStore, 'getMany' | 'cursor'>
  /** The counts since the last flush, by hour and range. */
  #fresh = new RecentMap<number, HourCounts>()
  /** A cache of the counts on disk. */
  readonly #known = new Map<number, HourCounts>()

  constructor(store: Pick<SharedStore, 'getMany' | 'cursor'>) {
    this.#store = store
  }

  add(range: number, name: string, state: RunEnd, endedAt: number, count = 1): void {
    const number = numberOf(hourOf(endedAt), range)
    let counts = this.#fresh.get(number)
    if (counts === undefined) {
      counts = new RecentMap()
      this.#fresh.set(number, counts)
    }
    addTo(counts, name, COUNTED.indexOf(state), count)
  }

  /** Reads the stored counts of the hours that have changed. Call this before `takeOps`. */
  async load(): Promise<void> {
    for (;;) {
      const missing = [...this.#fresh.keys()].filter(number => !this.#known.has(number))
      if (missing.length === 0) return
      if (this.#known.size > KNOWN_MAX) this.#known.clear()
      const values = await this.#store.getMany(missing.map(keyOf))
      for (const [i, number] of missing.entries()) {
        const value = values[i]
        this.#known.set(number, value === undefined ? new Map() : decodeCounts(value))
      }
    }
  }

  takeOps(): StoreOp[] {
    const ops: StoreOp[] = []
    for (const [number, counts] of this.#fresh) {
      const known = this.#known.get(number)
      if (known === undefined) continue
      for (const [name, states] of counts)
        for (const [state, count] of states.entries()) addTo(known, name, state, count)
      ops.push({ type: 'put', key: keyOf(number), value: encodeCounts(known) })
      this.#fresh.delete(number)
    }
    return ops
  }

  /**
   * Merges another replica's counts for an hour, and returns the write. The higher count wins, because either replica
   * may have started counting late.
   */
  async merge(place: Place, theirs: HourCounts): Promise<StoreOp> {
    const number = numberOf(place.hour, place.range)
    const [value] = await this.#store.getMany([keyOf(number)])
    const known = this.#known.get(number) ?? (value === undefined ? new Map() : decodeCounts(value))
    const fresh = this.#fresh.get(number)
    for (const [name, states] of theirs) {
      const [written = [], unwritten = []] = [known.get(name), fresh?.get(name)]
      // Subtract the unflushed counts. The other replica has included those runs, and the next flush adds them here.
      const rest = (state: number): number => (states[state] ?? 0) - (unwritten[state] ?? 0)
      known.set(
        name,
        COUNTED.map((_, state) => Math.max(written[state] ?? 0, rest(state))),
      )
    }
    this.#known.set(number, known)
    return { type: 'put', key: keyOf(number), value: encodeCounts(known) }
  }

  /** Yields the counts from hour `from` (inclusive) to hour `to` (exclusive), in no particular order. */
  async *between(from: number, to: number): AsyncGenerator<Place & { readonly counts: HourCounts }> {
    const seen = new Set<number>()
    const cursor = this.#store.cursor(countsBetween(from, to))
    try {
      for (;;) {
        const page = await cursor.next(500)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const place = countsPlace(key)
          const number = numberOf(place.hour, place.range)
          seen.add(number)
          yield { ...place, counts: this.#withFresh(number, this.#known.get(number) ?? decodeCounts(value)) }
        }
      }
    } finally {
      await cursor.close()
    }
    for (const number of [...this.#fresh.keys()]) {
      const hour = Math.floor(number / RANGES)
      if (hour >= from && hour < to && !seen.has(number))
        yield { hour, range: number % RANGES, counts: this.#withFresh(number, new Map()) }
    }
  }

  /** Discards the hours that ended before `at`, and returns the key range that the caller must delete. */
  forget(at: number): KeyRange {
    const first = hourOf(at)
    for (const counts of [this.#fresh, this.#known])
      for (const number of counts.keys()) if (Math.floor(number / RANGES) < first) counts.delete(number)
    return countsBetween(0, first)
  }

  #withFresh(number: number, written: HourCounts): HourCounts {
    const fresh = this.#fresh.get(number)
    if (fresh === undefined) return written
    const both: HourCounts = new Map([...written].map(([name, states]) => [name, [...states]]))
    for (const [name, states] of fresh)
      for (const [state, count] of states.entries()) addTo(both, name, state, count)
    return both
  }
}

const RANGES = 65_536

function numberOf(hour: number, range: number): number {
  return hour * RANGES + range
}

function keyOf(number: number): Uint8Array {
  return countsKey(Math.floor(number / RANGES), number % RANGES)
}

function addTo(counts: HourCounts, name: string, state: number, count: number): void {
  let states = counts.get(name)
  if (states === undefined) {
    states = COUNTED.map(() => 0)
    counts.set(name, states)
  }
  states[state] = (states[state] ?? 0) + count
}

function encodeCounts(counts: HourCounts): Uint8Array {
  return sealJson(Object.fromEntries(counts))
}

function decodeCounts(value: Uint8Array): HourCounts {
  return openJson(value, 'a run history counter', read => countsFrom(read))
}

/** Validates decoded counts. Throws if they are malformed. */
export function countsFrom(value: unknown): HourCounts {
  const counts: HourCounts = new Map()
  for (const [name, states] of Object.entries(value as object)) {
    if (!Array.isArray(states) || !states.every(count => Number.isSafeInteger(count) && count >= 0))
      throw new Error(`no counts of "${name}"`)
    counts.set(name, states as number[])
  }
  return counts
}
