/**
 * Counts finished runs by range, handler and hour, including runs that the history does not store. Each replica counts
 * the outcomes that it applies. A flush writes the counts together with the journal position that they cover, so replay
 * counts only later runs.
 *
 * A replica that has copied a range lacks the earlier runs, and fetches the counts of other replicas. Runs keep ending
 * meanwhile, so the replica remembers which change ended each run, and adds the runs that the sender had not seen.
 * A merged count never includes a run twice, so the highest count is the best one (test/engine/mesh/queries/run-counts.slow.test.ts).
 */

import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import type { Deque } from '../../../lib/collections/deque.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { Dot } from '../../../model/task/versions.ts'
import type { KeyRange, StoreOp } from '../../../ports/store.ts'
import type { SharedStore } from '../retrying-store.ts'
import { countKeysBetween, countsKey, decodeCountsKey, hourOf } from './history-format.ts'
import { MinuteCounts } from './minute-counts.ts'

/** The final run states that are counted. Their order is part of the storage format, so add new states at the end. */
export const COUNTED_STATES: readonly RunEnd[] = [
  'completed',
  'failed',
  'cancelled',
  'missed',
  'skipped',
  'unknown',
]

/** For each handler, the number of runs that ended in each of the COUNTED_STATES. */
type HourCounts = Map<string, number[]>

interface HourBucket {
  readonly hour: number
  readonly range: number
}

/** A counted run, with the change that ended it. */
export interface CountedRun extends Dot {
  readonly name: string
  readonly state: RunEnd
  readonly endedAt: number
}

/** The maximum number of remembered runs per range. The other replicas have normally seen the older ones. */
const SINCE_COPY_RUNS_MAX = 1000
/** The maximum number of cached (hour, range) entries. This is enough for the current hour of all ranges. */
const CACHE_SIZE_MAX = 2048

export class RunCounts {
  readonly minutes = new MinuteCounts()
  /** For each copied range whose history has not followed yet, the latest runs that this replica has counted. */
  readonly sinceCopy = new Map<number, Deque<CountedRun>>()
  /** Called for each counted run. */
  onAdded: ((range: number, name: string) => void) | undefined
  readonly #store: Pick<SharedStore, 'getMany' | 'cursor'>
  /** The counts since the last flush, by hour and range. */
  #unflushed = new LastLookupCachingMap<number, HourCounts>()
  /** A cache of the counts on disk. */
  readonly #cache = new Map<number, HourCounts>()

  constructor(store: Pick<SharedStore, 'getMany' | 'cursor'>) {
    this.#store = store
  }

  add(range: number, name: string, state: RunEnd, endedAt: number, count = 1): void {
    this.onAdded?.(range, name)
    this.minutes.add(range, state, endedAt, count)
    const bucketId = bucketIdOf(hourOf(endedAt), range)
    let counts = this.#unflushed.get(bucketId)
    if (counts === undefined) {
      counts = new LastLookupCachingMap()
      this.#unflushed.set(bucketId, counts)
    }
    addStateCount(counts, name, COUNTED_STATES.indexOf(state), count)
  }

  /** Remembers a run that was just counted, if its range is in `sinceCopy`. */
  remember(range: number, run: CountedRun): void {
    const runs = this.sinceCopy.get(range)
    runs?.push(run)
    if (runs !== undefined && runs.length > SINCE_COPY_RUNS_MAX) runs.shift()
  }

  /** Reads the stored counts of the hours that have changed. Call this before `takeOps`. */
  async load(): Promise<void> {
    for (;;) {
      const missing = [...this.#unflushed.keys()].filter(bucketId => !this.#cache.has(bucketId))
      if (missing.length === 0) return
      // Changed buckets stay cached. Evicting them could make this loop endless.
      if (this.#cache.size > CACHE_SIZE_MAX)
        for (const bucketId of this.#cache.keys())
          if (this.#unflushed.get(bucketId) === undefined) this.#cache.delete(bucketId)
      const values = await this.#store.getMany(missing.map(keyOf))
      for (const [i, bucketId] of missing.entries()) {
        const value = values[i]
        this.#cache.set(bucketId, value === undefined ? new Map() : decodeCounts(value))
      }
    }
  }

  takeOps(): StoreOp[] {
    const ops = this.minutes.takeOps()
    for (const [bucketId, counts] of this.#unflushed) {
      const known = this.#cache.get(bucketId)
      if (known === undefined) continue
      for (const [name, states] of counts)
        for (const [state, count] of states.entries()) addStateCount(known, name, state, count)
      ops.push({ type: 'put', key: keyOf(bucketId), value: encodeCounts(known) })
      this.#unflushed.delete(bucketId)
    }
    return ops
  }

  /**
   * Merges another replica's counts for an hour, and returns the write. The higher count wins, because either replica
   * may have started counting late. `unseen` returns the range's runs that the other replica had not counted.
   */
  async merge(
    place: HourBucket,
    theirs: HourCounts,
    unseen?: (range: number) => CountedRun[],
  ): Promise<StoreOp> {
    const bucketId = bucketIdOf(place.hour, place.range)
    const [value] = await this.#store.getMany([keyOf(bucketId)])
    const known = this.#cache.get(bucketId) ?? (value === undefined ? new Map() : decodeCounts(value))
    const unflushed = this.#unflushed.get(bucketId)
    for (const { name, state, endedAt } of unseen?.(place.range) ?? [])
      if (hourOf(endedAt) === place.hour) addStateCount(theirs, name, COUNTED_STATES.indexOf(state), 1)
    for (const [name, states] of theirs) {
      const [written = [], unwritten = []] = [known.get(name), unflushed?.get(name)]
      // Subtract the unflushed counts. The other replica has included those runs, and the next flush adds them here.
      const rest = (state: number): number => (states[state] ?? 0) - (unwritten[state] ?? 0)
      known.set(
        name,
        COUNTED_STATES.map((_, state) => Math.max(written[state] ?? 0, rest(state))),
      )
    }
    this.#cache.set(bucketId, known)
    return { type: 'put', key: keyOf(bucketId), value: encodeCounts(known) }
  }

  /**
   * Yields the counts from hour `from` (inclusive) to hour `to` (exclusive), in no particular order. Reading `counts`
   * returns the current counts.
   */
  async *between(from: number, to: number): AsyncGenerator<HourBucket & { readonly counts: HourCounts }> {
    const seen = new Set<number>()
    const cursor = this.#store.cursor(countKeysBetween(from, to))
    try {
      for (;;) {
        const page = await cursor.next(500)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const place = decodeCountsKey(key)
          const bucketId = bucketIdOf(place.hour, place.range)
          seen.add(bucketId)
          yield this.#bucket(place, value)
        }
      }
    } finally {
      await cursor.close()
    }
    // The cursor misses a bucket whose first write is in progress. Its counts are already in the cache.
    for (const bucketId of new Set([...this.#unflushed.keys(), ...this.#cache.keys()])) {
      const hour = Math.floor(bucketId / BUCKETS_PER_HOUR)
      if (hour < from || hour >= to || seen.has(bucketId)) continue
      yield this.#bucket({ hour, range: bucketId % BUCKETS_PER_HOUR }, undefined)
    }
  }

  #bucket(
    { hour, range }: HourBucket,
    stored: Uint8Array | undefined,
  ): HourBucket & { readonly counts: HourCounts } {
    const bucketId = bucketIdOf(hour, range)
    const read = (): HourCounts =>
      this.#withUnflushed(
        bucketId,
        this.#cache.get(bucketId) ?? (stored === undefined ? new Map() : decodeCounts(stored)),
      )
    return {
      hour,
      range,
      get counts() {
        return read()
      },
    }
  }

  /** Discards the hours that ended before `at`, and returns the key range that the caller must delete. */
  expireBefore(at: number): KeyRange {
    const first = hourOf(at)
    for (const counts of [this.#unflushed, this.#cache])
      for (const bucketId of counts.keys())
        if (Math.floor(bucketId / BUCKETS_PER_HOUR) < first) counts.delete(bucketId)
    return countKeysBetween(0, first)
  }

  #withUnflushed(bucketId: number, written: HourCounts): HourCounts {
    const unflushed = this.#unflushed.get(bucketId)
    if (unflushed === undefined) return written
    const both: HourCounts = new Map([...written].map(([name, states]) => [name, [...states]]))
    for (const [name, states] of unflushed)
      for (const [state, count] of states.entries()) addStateCount(both, name, state, count)
    return both
  }
}

const BUCKETS_PER_HOUR = 65_536

function bucketIdOf(hour: number, range: number): number {
  return hour * BUCKETS_PER_HOUR + range
}

function keyOf(bucketId: number): Uint8Array {
  return countsKey(Math.floor(bucketId / BUCKETS_PER_HOUR), bucketId % BUCKETS_PER_HOUR)
}

function addStateCount(counts: HourCounts, name: string, state: number, count: number): void {
  let states = counts.get(name)
  if (states === undefined) {
    states = COUNTED_STATES.map(() => 0)
    counts.set(name, states)
  }
  states[state] = (states[state] ?? 0) + count
}

function encodeCounts(counts: HourCounts): Uint8Array {
  return toChecksummedJson(Object.fromEntries(counts))
}

function decodeCounts(value: Uint8Array): HourCounts {
  return parseChecksummedJson(value, 'a run history counter', read => parseCounts(read))
}

/** Validates decoded counts. Throws if they are malformed. */
export function parseCounts(value: unknown): HourCounts {
  const counts: HourCounts = new Map()
  for (const [name, states] of Object.entries(value as object)) {
    if (!Array.isArray(states) || !states.every(count => Number.isSafeInteger(count) && count >= 0))
      throw new Error(`no counts of "${name}"`)
    counts.set(name, states as number[])
  }
  return counts
}
