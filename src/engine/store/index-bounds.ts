/**
 * Bounds that avoid index reads. Generated IDs sort by time, so a new ID is usually above every generated ID in the
 * index and needs no lookup. Each range has such an upper bound. A user-chosen ID with the same prefix merely raises
 * the bound.
 */

import { RecentMap } from '../../lib/fast-maps.ts'
import { GENERATED_ID_FIRST } from '../../lib/id-generator.ts'
import { NEVER, NOT_YET } from '../../model/task/record.ts'
import type { Store } from '../../ports/store.ts'
import { taskIdOf, taskKey } from './keys.ts'

/** Sorts above every ID that has the prefix of generated IDs. */
const ABOVE_GENERATED_IDS = '1'
/** Sorts above every ID. It is used when a range's bound is unknown. */
const UNKNOWN = '\uffff'
/** If a range has this many IDs with future timestamps, its bound is treated as unknown. */
const FUTURE_IDS_MAX = 1000

export class NewestIds {
  /** For each range, an upper bound on the generated task IDs on disk. A range without an entry has none. */
  readonly #bounds = new RecentMap<number, string>()

  /** Raises the bound for an ID that is about to be written to the index. */
  raiseBound(range: number, id: string): void {
    if (id.startsWith(GENERATED_ID_FIRST) && id > (this.#bounds.get(range) ?? '')) this.#bounds.set(range, id)
  }

  /** True if the id is certainly not in the index. */
  isAbove(range: number, id: string): boolean {
    return id.startsWith(GENERATED_ID_FIRST) && id > (this.#bounds.get(range) ?? '')
  }

  /** Reads the bounds of the given ranges. Every ID that was generated in the past sorts below `nowId`. */
  async read(store: Store, ranges: Iterable<number>, nowId: string, concurrency = 1): Promise<void> {
    const read = async (range: number): Promise<void> => {
      this.#bounds.set(range, await boundOf(store, range, nowId))
    }
    for (const rest = [...ranges]; rest.length > 0; ) await Promise.all(rest.splice(0, concurrency).map(read))
  }

  /** Reads the highest generated ID of every range concurrently. */
  async readExactly(store: Store, ranges: number): Promise<void> {
    const read = async (range: number): Promise<void> => {
      const ids = { gte: taskKey(range, GENERATED_ID_FIRST), lt: taskKey(range, ABOVE_GENERATED_IDS) }
      const cursor = store.cursor({ ...ids, reverse: true, values: false })
      const [last] = await cursor.next(1).finally(() => cursor.close())
      if (last !== undefined) this.raiseBound(range, taskIdOf(last[0]))
    }
    await Promise.all(Array.from({ length: ranges }, (_, range) => read(range)))
  }
}

async function boundOf(store: Store, range: number, nowId: string): Promise<string> {
  const cursor = store.cursor({
    gte: taskKey(range, nowId),
    lt: taskKey(range, ABOVE_GENERATED_IDS),
    values: false,
  })
  try {
    let bound = nowId
    for (let count = 0; ; ) {
      // A page may be shorter than asked for: only an empty one is the last.
      const page = await cursor.next(FUTURE_IDS_MAX)
      const last = page.at(-1)
      if (last === undefined) return bound
      bound = taskIdOf(last[0])
      count += page.length
      if (count >= FUTURE_IDS_MAX) return UNKNOWN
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

export class NextDue {
  /** For each range, a lower bound on the next due time on disk. A missing entry means that the bound is unknown. */
  readonly #bounds = new Map<number, number>()

  /** Resets the bound before a scan of the range. Entries lower it as they are found or written. */
  resetBound(range: number): void {
    this.#bounds.set(range, NEVER)
  }

  /** Lowers the bound for an entry that was found or is about to be written. Pass NOT_YET if a scan was incomplete. */
  lowerBound(range: number, due: number): void {
    if (due < this.of(range)) this.#bounds.set(range, due)
  }

  /** Returns the earliest possible due time in epoch ms, NEVER if nothing is due, or NOT_YET if it is unknown. */
  of(range: number): number {
    return this.#bounds.get(range) ?? NOT_YET
  }
}
