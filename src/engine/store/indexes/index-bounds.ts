/**
 * Bounds that avoid index reads. Generated IDs sort by time, so a new ID is usually above every generated ID in the
 * index and needs no lookup. Each range has such an upper bound. A user-chosen ID with the same prefix merely raises
 * the bound.
 */

import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { GENERATED_ID_FIRST_CHAR } from '../../../lib/id-generator.ts'
import { BEFORE_ALL_TIMES, NEVER } from '../../../model/task/record.ts'
import type { Store } from '../../../ports/store.ts'
import { taskIdOf, taskKey } from '../keys.ts'

/** Sorts above every ID that has the prefix of generated IDs. */
const ABOVE_GENERATED_IDS = '1'
/** Sorts above every ID. It is used when a range's bound is unknown. */
const UNKNOWN_ID_BOUND = '\uffff'
/** If a range has this many IDs with future timestamps, its bound is treated as unknown. */
const FUTURE_IDS_MAX = 1000
/** Most ranges have no such ID, and a database reads the small pages of all ranges in one statement. */
const FIRST_PAGE_MAX = 16

export class IndexedIdBounds {
  /** For each range, an upper bound on the generated task IDs on disk. A range without an entry has none. */
  readonly #highestIdByRange = new LastLookupCachingMap<number, string>()
  /** The ranges that are known to have no records on disk. */
  readonly emptyRanges = new Set<number>()

  /** Raises the bound for an ID that is about to be written to the index. */
  raiseBound(range: number, id: string): void {
    this.emptyRanges.delete(range)
    if (id.startsWith(GENERATED_ID_FIRST_CHAR) && id > (this.#highestIdByRange.get(range) ?? ''))
      this.#highestIdByRange.set(range, id)
  }

  /** True if the id is certainly not in the index. */
  isNewerThanIndex(range: number, id: string): boolean {
    return id.startsWith(GENERATED_ID_FIRST_CHAR) && id > (this.#highestIdByRange.get(range) ?? '')
  }

  /** Reads the bounds of the given ranges. Every ID that was generated in the past sorts below `nowId`. */
  async read(store: Store, ranges: Iterable<number>, nowId: string, concurrency = 1): Promise<void> {
    const read = async (range: number): Promise<void> => {
      this.#highestIdByRange.set(range, await readIdBound(store, range, nowId))
    }
    for (const rest = [...ranges]; rest.length > 0; ) await Promise.all(rest.splice(0, concurrency).map(read))
  }

  /** Reads the highest generated ID of every range concurrently. */
  async readExactBounds(store: Store, ranges: number): Promise<void> {
    const read = async (range: number): Promise<void> => {
      const ids = { gte: taskKey(range, GENERATED_ID_FIRST_CHAR), lt: taskKey(range, ABOVE_GENERATED_IDS) }
      const cursor = store.cursor({ ...ids, reverse: true, values: false })
      const [last] = await cursor.next(1).finally(() => cursor.close())
      if (last !== undefined) this.raiseBound(range, taskIdOf(last[0]))
    }
    await Promise.all(Array.from({ length: ranges }, (_, range) => read(range)))
  }
}

async function readIdBound(store: Store, range: number, nowId: string): Promise<string> {
  const cursor = store.cursor({
    gte: taskKey(range, nowId),
    lt: taskKey(range, ABOVE_GENERATED_IDS),
    values: false,
  })
  try {
    let bound = nowId
    for (let count = 0; ; ) {
      // A page may be shorter than asked for: only an empty one is the last.
      const page = await cursor.next(count === 0 ? FIRST_PAGE_MAX : FUTURE_IDS_MAX)
      const last = page.at(-1)
      if (last === undefined) return bound
      bound = taskIdOf(last[0])
      count += page.length
      if (count >= FUTURE_IDS_MAX) return UNKNOWN_ID_BOUND
    }
  } finally {
    await cursor.close()
  }
}

// --- A lower bound on each range's next due time. The due loader uses it to skip ranges, so that an idle node does not
// keep opening cursors.
//
// Invariant: no entry after a range's last read position is due before the bound. A write lowers the bound before it
// reaches the disk. A deletion leaves the bound too low, which only costs a read.

export class NextDueBounds {
  /** For each range, a lower bound on the next due time on disk. A missing entry means that the bound is unknown. */
  readonly #earliestDueByRange = new Map<number, number>()

  /** Resets the bound before a scan of the range. Entries lower it as they are found or written. */
  resetBound(range: number): void {
    this.#earliestDueByRange.set(range, NEVER)
  }

  /** Lowers the bound for an entry that was found or is about to be written. Pass BEFORE_ALL_TIMES if a scan was incomplete. */
  lowerBound(range: number, due: number): void {
    if (due < this.of(range)) this.#earliestDueByRange.set(range, due)
  }

  /** Returns the earliest possible due time in epoch ms, NEVER if nothing is due, or BEFORE_ALL_TIMES if it is unknown. */
  of(range: number): number {
    return this.#earliestDueByRange.get(range) ?? BEFORE_ALL_TIMES
  }
}
