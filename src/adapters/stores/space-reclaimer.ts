/**
 * Returns the disk space of deleted values to the file system. LevelDB compacts only when a level outgrows its size, so
 * a store that has drained a backlog would keep the backlog's space.
 *
 * A pass visits the key prefixes that had deletions, in slices. It compacts a slice if a sample of the live entries is
 * much smaller than the files that hold it. Live data is therefore rarely rewritten, and no step delays a shutdown
 * for long.
 */

import type { KeyRange, StoreCursor, StoreOp } from '../../ports/store.ts'
import { keyOfNumber, numberOfKey } from './key-numbers.ts'

export interface Compactable {
  /** The size of the range in the table files, including deleted values. */
  sizeOf(range: KeyRange): Promise<number>
  cursor(range: KeyRange): StoreCursor
  compact(range: KeyRange): Promise<void>
}

const MIB = 1024 * 1024
const SLICE_BYTES = 16 * MIB
/** A smaller slice is not worth a compaction. */
const SLICE_BYTES_MIN = MIB
const SAMPLE_BYTES = MIB / 2
const SAMPLE_PAGE_ENTRIES = 500
/** The bytes that LevelDB adds to each entry. */
const ENTRY_OVERHEAD_BYTES = 12
/** A slice is compacted if its files are this many times as large as its live entries. */
const WASTE_FACTOR = 2
const CHECK_INTERVAL_MS = 3000
/** A pass is postponed while more than this is written per interval, but for no longer than `POSTPONE_MS_MAX`. */
const BUSY_BYTES = 4 * MIB
const POSTPONE_MS_MAX = 60_000
/** Each slice that was sampled in vain delays the next pass, which limits the CPU share of a large store. */
const PAUSE_MS_PER_LIVE_SLICE = 1000

export class SpaceReclaimer {
  readonly #store: Compactable
  /** Whether keys with this first byte were deleted since the last pass. An earlier process may have deleted any. */
  readonly #hasDeletions = new Uint8Array(255).fill(1)
  #writtenBytes = 0
  #checkAt: number
  #passedAt: number
  #isRunning = false

  /** All times are in monotonic ms. */
  constructor(store: Compactable, now: number) {
    this.#store = store
    this.#checkAt = now + CHECK_INTERVAL_MS
    this.#passedAt = now
  }

  written(ops: readonly StoreOp[]): void {
    for (const op of ops) {
      this.#writtenBytes += op.key.length
      if (op.type === 'put') this.#writtenBytes += op.value.length
      else this.#hasDeletions[op.key[0] ?? 0] = 1
    }
  }

  cleared({ gte, lt }: KeyRange): void {
    this.#hasDeletions.fill(1, gte[0], (lt[0] ?? 0) + 1)
  }

  /** Runs a pass if one is due. Call this periodically. After a rejection, the next pass does the remaining work. */
  async reclaim(now: number): Promise<void> {
    if (this.#isRunning || now < this.#checkAt) return
    const isBusy = this.#writtenBytes > BUSY_BYTES
    this.#writtenBytes = 0
    this.#checkAt = now + CHECK_INTERVAL_MS
    if (isBusy && now - this.#passedAt < POSTPONE_MS_MAX) return
    this.#passedAt = now
    if (!this.#hasDeletions.includes(1)) return
    const prefixes = [...this.#hasDeletions.keys()].filter(prefix => this.#hasDeletions[prefix] === 1)
    this.#hasDeletions.fill(0)
    this.#isRunning = true
    try {
      if ((await this.#store.sizeOf({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) })) < SLICE_BYTES_MIN)
        return
      for (const prefix of prefixes) await this.#reclaimPrefix(prefix)
    } catch (error) {
      for (const prefix of prefixes) this.#hasDeletions[prefix] = 1
      throw error
    } finally {
      this.#isRunning = false
    }
  }

  async #reclaimPrefix(prefix: number): Promise<void> {
    let rest: KeyRange = { gte: Uint8Array.of(prefix), lt: Uint8Array.of(prefix + 1) }
    for (;;) {
      const bytes = await this.#store.sizeOf(rest)
      if (bytes < SLICE_BYTES_MIN) return
      const slice = bytes <= SLICE_BYTES ? rest : await this.#firstSliceOf(rest)
      if (await this.#isMostlyDeleted(slice)) await this.#store.compact(slice)
      else this.#checkAt += PAUSE_MS_PER_LIVE_SLICE
      rest = { gte: slice.lt, lt: rest.lt }
    }
  }

  /** Bisects the key space, because a cursor cannot see deleted keys. */
  async #firstSliceOf({ gte, lt }: KeyRange): Promise<KeyRange> {
    let [low, high] = [numberOfKey(gte), numberOfKey(lt)]
    while (high - low > 1n) {
      const middle = (low + high) / 2n
      const slice = { gte, lt: keyOfNumber(middle) }
      const bytes = await this.#store.sizeOf(slice)
      if (bytes > SLICE_BYTES) high = middle
      else if (bytes < SLICE_BYTES / 2) low = middle
      else return slice
    }
    return { gte, lt: keyOfNumber(high) }
  }

  async #isMostlyDeleted(slice: KeyRange): Promise<boolean> {
    const cursor = this.#store.cursor(slice)
    let sampled = slice
    let liveBytes = 0
    try {
      while (sampled === slice) {
        const page = await cursor.next(SAMPLE_PAGE_ENTRIES)
        const last = page.at(-1)
        if (last === undefined) break
        for (const [key, value] of page) liveBytes += ENTRY_OVERHEAD_BYTES + key.length + value.length
        if (liveBytes >= SAMPLE_BYTES) sampled = { gte: slice.gte, lt: last[0] }
      }
    } finally {
      await cursor.close()
    }
    return (await this.#store.sizeOf(sampled)) > WASTE_FACTOR * liveBytes
  }
}
