/**
 * Keeps the records that replay needs next in memory. A small change can belong to a large record, so the journal's size
 * says nothing about the memory that its records need. When they reach the limit, they are written to the index and
 * evicted.
 *
 * Invariant: an eviction leaves the journal and the index's version vector unchanged. A crash then finds the index ahead
 * of its vector, as after an interrupted flush (index-flush.ts).
 */

import { CarillonError } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { PAYLOAD_BYTES_MAX } from '../../../model/task/json-value.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import { IndexedIdBounds } from '../indexes/index-bounds.ts'
import { taskKey } from '../keys.ts'
import { RECORD_OVERHEAD_BYTES } from '../memtable.ts'
import { decodeSnapshot } from '../record-codec.ts'
import { type ReplayInput, recoveryAdvice } from './replay.ts'

/** The record that a journal entry applies to. */
export interface RecordUse {
  readonly range: number
  readonly id: string
  /** True if the entry contains the task's definition. A stored record is then usually absent, or of a similar size. */
  readonly isDefined: boolean
}

/**
 * With at least this many records to look up in a database, replay first reads each range's highest stored ID. That
 * avoids most lookups, because most tasks in the journal are too new to be in the index.
 */
const ID_BOUNDS_THRESHOLD = 500

export class ReplayRecords<R extends Run, Step> {
  readonly #input: ReplayInput<R>
  readonly #useOf: (step: Step) => RecordUse | undefined
  /** Keys that the index does not have. */
  readonly #absentKeys = new Set<string>()
  /** The highest generated ID in each range of the index. */
  #idBounds: IndexedIdBounds | undefined
  #steps: readonly Step[] = []
  /** The size of the blobs and records that were read since the last eviction. */
  #readBytes = 0

  constructor(input: ReplayInput<R>, useOf: (step: Step) => RecordUse | undefined) {
    this.#input = input
    this.#useOf = useOf
  }

  /** Announces the entries of the next blobs, so that their records can share index reads. `bytes` is their size. */
  async expect(steps: readonly Step[], bytes: number): Promise<void> {
    const { store, identity, isInDatabase } = this.#input
    this.#steps = steps
    this.#absentKeys.clear()
    await this.#evictIfFull()
    this.#readBytes += bytes
    if (isInDatabase && this.#idBounds === undefined && steps.length >= ID_BOUNDS_THRESHOLD) {
      this.#idBounds = new IndexedIdBounds()
      await this.#idBounds.readExactBounds(store, identity.meta.ranges)
    }
  }

  /** True if `load` must be called before the entry is applied. */
  needsLoad(step: Step): boolean {
    const use = this.#useOf(step)
    return use !== undefined && this.#mayBeOnlyInIndex(use)
  }

  /** Loads the entry's record if it exists, together with the records of the following entries. */
  async load(step: Step): Promise<void> {
    const { store, memory } = this.#input
    await this.#evictIfFull()
    const wanted = this.#usesFrom(step)
    const values = await store.getMany(wanted.map(({ range, id }) => taskKey(range, id)))
    for (const [i, use] of wanted.entries()) {
      const value = values[i]
      const record = value && this.#decode(use.id, use.range, value)
      if (record === undefined) this.#absentKeys.add(keyOf(use))
      else memory.put(record, true)
      this.#readBytes += value?.length ?? 0
    }
  }

  /** Tasks created in this journal are looked up too, because an interrupted flush may have written them. */
  #mayBeOnlyInIndex(use: RecordUse): boolean {
    const { memory } = this.#input
    const { range, id } = use
    if (this.#idBounds?.isNewerThanIndex(range, id) === true) return false
    if (memory.find(range, id) !== undefined || memory.tombstoneOf(range, id) !== undefined) return false
    return !this.#absentKeys.has(keyOf(use))
  }

  /** Selects the records of one read. They fill at most half of the limit, even with the largest payloads. */
  #usesFrom(first: Step): RecordUse[] {
    const at = this.#steps.indexOf(first)
    this.#steps = at < 0 ? [first] : this.#steps.slice(at)
    const wanted = new Map<string, RecordUse>()
    let freeBytes = this.#input.bytesMax / 2
    for (const step of this.#steps) {
      const use = this.#useOf(step)
      if (use === undefined || !this.#mayBeOnlyInIndex(use) || wanted.has(keyOf(use))) continue
      wanted.set(keyOf(use), use)
      freeBytes -= use.isDefined ? RECORD_OVERHEAD_BYTES : PAYLOAD_BYTES_MAX
      if (freeBytes <= 0) break
    }
    return [...wanted.values()]
  }

  async #evictIfFull(): Promise<void> {
    const { memory, bytesMax, writeToIndex } = this.#input
    if (this.#readBytes + memory.size * RECORD_OVERHEAD_BYTES + memory.endedBytes <= bytesMax) return
    // On a standalone store, such a record lacks its definition. In the index, it would hide that from the next replay.
    const records = memory.records().filter(record => memory.replicated || record.timesVersion === undefined)
    if (records.length > 0) await writeToIndex(records)
    for (const record of records) {
      memory.remove(record)
      this.#idBounds?.raiseBound(record.range, record.id)
    }
    this.#absentKeys.clear()
    this.#readBytes = 0
  }

  /** Decodes an index record. It never throws CorruptBytes, which the caller would attribute to the journal blob. */
  #decode(id: string, range: number, value: Uint8Array): TaskRecord<R> | undefined {
    const { makeRun, memory, repair, isInDatabase } = this.#input
    try {
      const record = decodeSnapshot<R>(value, range, makeRun)
      record.outbox = memory.isOutbox(range, id)
      record.indexedDue = memory.dueOf(record)
      return record
    } catch (cause) {
      if (!(cause instanceof CorruptBytes)) throw cause
      if (repair) return undefined
      throw new CarillonError(
        'STORE_CORRUPT',
        `The stored data of task "${id}" is corrupt (${cause.message}). ${recoveryAdvice(isInDatabase)}`,
        { cause },
      )
    }
  }
}

function keyOf({ range, id }: RecordUse): string {
  return `${range} ${id}`
}
