/**
 * Rebuilds the lane index (lane-index.ts) while the node runs, after an earlier release has changed the store. It first
 * deletes the old entries, and then writes the entry of each stored task.
 *
 * Invariant: no flush overlaps a step. A flush could otherwise move a task's entry between the step's read and its write,
 * and the step would restore the outdated entry. The flushes between the steps maintain the index as usual.
 */

import type { Run } from '../../../model/task/record.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { keysWithPrefix } from '../keys.ts'
import type { Memtable } from '../memtable.ts'
import { readEntries } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { laneEntryOf, moveLaneEntry, tryDecodeStored } from './lane-index.ts'

const STEP_ENTRIES = 500

export class LaneIndexBuilder {
  readonly #memory: Pick<Memtable<Run>, 'isOutbox'>
  #phase: 'deleting' | 'writing' = 'deleting'
  /** The keys that the current phase has yet to read. */
  #keys = keysWithPrefix('l')

  constructor(memory: Pick<Memtable<Run>, 'isOutbox'>) {
    this.#memory = memory
  }

  /** Processes one page. Returns true once the index is complete. */
  async step(store: Pick<RetryingStore, 'cursor' | 'write'>): Promise<boolean> {
    const { gte, lt } = this.#keys
    const { entries, isLast } = await readEntries(store, gte, lt, STEP_ENTRIES)
    const ops: StoreOp[] = []
    for (const [key, value] of entries) {
      if (this.#phase === 'deleting') ops.push({ type: 'del', key })
      else {
        // A corrupt record is reported when the engine loads its task.
        const record = tryDecodeStored(key, value, this.#memory)
        if (record !== undefined) moveLaneEntry(record, laneEntryOf(record), ops)
      }
    }
    if (ops.length > 0) await store.write(ops, false)
    const [lastKey] = entries.at(-1) ?? []
    if (lastKey !== undefined) this.#keys = { gte: Uint8Array.of(...lastKey, 0), lt }
    if (!isLast || this.#phase === 'writing') return isLast
    this.#phase = 'writing'
    this.#keys = keysWithPrefix('t')
    return false
  }
}
