/**
 * Counts of all runs that ended, for each handler and hour, by range: also of those that are not kept one by one. Each store of a
 * range counts for itself, the ends that it applies. A count is written with the next spill, which also says how far the journal is
 * counted, so that a replay counts the rest only.
 */

import { openJson, sealJson } from '../../../lib/checksum.ts'
import { RecentMap } from '../../../lib/fast-maps.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { KeyRange, StoreOp } from '../../../ports/store.ts'
import type { SharedStore } from '../retrying-store.ts'
import { countsBetween, countsKey, countsPlace, hourOf } from './past-run.ts'

/** In this order on disk: new ones come last. */
export const COUNTED: readonly RunEnd[] = ['completed', 'failed', 'cancelled', 'missed', 'skipped', 'unknown']

/** By handler: how many runs ended in each state of COUNTED. */
type HourCounts = Map<string, number[]>

interface Place {
  readonly hour: number
  readonly range: number
}

/** Written hours whose counts stay in memory: a present hour of all ranges. More: fewer reads, more memory. */
const KNOWN_MAX = 2048

export class RunCounts {
  readonly #store: Pick<SharedStore, 'getMany' | 'cursor'>
  /** By hour and range: what has come since the last spill. */
  #fresh = new RecentMap<number, HourCounts>()
  /** The same as on the disk. */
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

  /** Reads the written counts of the hours that have changed: to be called before takeOps. */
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

  /** Counts that another store has of an hour: the greater of both hold, as each may have begun later. Returns what to write. */
  async merge(place: Place, theirs: HourCounts): Promise<StoreOp> {
    const number = numberOf(place.hour, place.range)
    const [value] = await this.#store.getMany([keyOf(number)])
    const known = this.#known.get(number) ?? (value === undefined ? new Map() : decodeCounts(value))
    const fresh = this.#fresh.get(number)
    for (const [name, states] of theirs) {
      const [written = [], unwritten = []] = [known.get(name), fresh?.get(name)]
      // What is not written yet comes on top, and they have counted it as well.
      const rest = (state: number): number => (states[state] ?? 0) - (unwritten[state] ?? 0)
      known.set(
        name,
        COUNTED.map((_, state) => Math.max(written[state] ?? 0, rest(state))),
      )
    }
    this.#known.set(number, known)
    return { type: 'put', key: keyOf(number), value: encodeCounts(known) }
  }

  /** Hours from one up to, not including, another; in no order. */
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

  /** Forgets the hours that were over before an instant; returns their keys, which are to be deleted. */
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

/** Throws an Error for anything else. */
export function countsFrom(value: unknown): HourCounts {
  const counts: HourCounts = new Map()
  for (const [name, states] of Object.entries(value as object)) {
    if (!Array.isArray(states) || !states.every(count => Number.isSafeInteger(count) && count >= 0))
      throw new Error(`no counts of "${name}"`)
    counts.set(name, states as number[])
  }
  return counts
}
