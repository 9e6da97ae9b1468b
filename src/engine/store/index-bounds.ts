/**
 * Generated ids sort by time, so most new ids are above all that the index has, and need not be looked up there. For each
 * range there is an upper bound of the index's ids that begin like generated ones. Ids that users chose in that form only raise the
 * bound.
 */

import { RecentMap } from '../../lib/fast-maps.ts'
import { GENERATED_ID_FIRST } from '../../lib/id-generator.ts'
import { NEVER, NOT_YET } from '../../model/task/record.ts'
import type { Store } from '../../ports/store.ts'
import { taskIdOf, taskKey } from './keys.ts'

/** Above all ids that begin like generated ones. */
const BEHIND = '1'
/** Above every id: what the index has is not known. */
const UNKNOWN = '\uffff'
/** With so many ids of the future the range's bound is given up. */
const FUTURE_MAX = 1000

export class NewestIds {
  /** By range; missing ones have no such id. */
  readonly #bounds = new RecentMap<number, string>()

  /** The id is about to be in the index. */
  note(range: number, id: string): void {
    if (id.startsWith(GENERATED_ID_FIRST) && id > (this.#bounds.get(range) ?? '')) this.#bounds.set(range, id)
  }

  /** True if the id is certainly not in the index. */
  isAbove(range: number, id: string): boolean {
    return id.startsWith(GENERATED_ID_FIRST) && id > (this.#bounds.get(range) ?? '')
  }

  /** Reads the bounds of ranges with records in the index. Ids that are not of the future lie below `nowId`. */
  async read(store: Store, ranges: Iterable<number>, nowId: string, atOnce = 1): Promise<void> {
    const read = async (range: number): Promise<void> => {
      this.#bounds.set(range, await boundOf(store, range, nowId))
    }
    for (const rest = [...ranges]; rest.length > 0; ) await Promise.all(rest.splice(0, atOnce).map(read))
  }

  /** Reads the greatest such id of each range, all at once. */
  async readExactly(store: Store, ranges: number): Promise<void> {
    const read = async (range: number): Promise<void> => {
      const ids = { gte: taskKey(range, GENERATED_ID_FIRST), lt: taskKey(range, BEHIND) }
      const cursor = store.cursor({ ...ids, reverse: true, values: false })
      const [last] = await cursor.next(1).finally(() => cursor.close())
      if (last !== undefined) this.note(range, taskIdOf(last[0]))
    }
    await Promise.all(Array.from({ length: ranges }, (_, range) => read(range)))
  }
}

async function boundOf(store: Store, range: number, nowId: string): Promise<string> {
  const cursor = store.cursor({ gte: taskKey(range, nowId), lt: taskKey(range, BEHIND), values: false })
  try {
    let bound = nowId
    for (let count = 0; ; ) {
      // A page may be shorter than asked for: only an empty one is the last.
      const page = await cursor.next(FUTURE_MAX)
      const last = page.at(-1)
      if (last === undefined) return bound
      bound = taskIdOf(last[0])
      count += page.length
      if (count >= FUTURE_MAX) return UNKNOWN
    }
  } finally {
    await cursor.close()
  }
}

// --- When the next entry of a range's due index is due, as far as known: the due loader skips ranges without one soon. An idle node
// would otherwise open a cursor on every range, over and over.
//
// Invariant: no entry behind the last read position of a range is due before its bound. A write lowers the bound before it is on
// disk; a delete leaves it too low, which costs a read.

export class NextDue {
  /** By range; missing ones are not known. */
  readonly #bounds = new Map<number, number>()

  /** The range is about to be read: entries are noted as they are found or written. */
  lookFor(range: number): void {
    this.#bounds.set(range, NEVER)
  }

  /** An entry is about to be in the index, or was found there; NOT_YET: the range was not read to its end. */
  note(range: number, due: number): void {
    if (due < this.of(range)) this.#bounds.set(range, due)
  }

  /** Nothing is due before this: epoch ms, NEVER, or NOT_YET if not known. */
  of(range: number): number {
    return this.#bounds.get(range) ?? NOT_YET
  }
}
