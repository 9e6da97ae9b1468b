/**
 * Lists and counts dead tasks in fixed memory. A dead task is an ordinary record that expires through the due-time
 * index. This class adds a stored index of those records.
 *
 * Invariant: a task has an entry exactly if its stored record is dead. A flush writes the record, the entry and the
 * counts in one batch. Readers overlay the records in memory, which are newer.
 *
 * Earlier releases do not maintain the entries. The counts therefore name the boot that wrote them, and the index is
 * rebuilt if a boot is missing. A store that never had a dead task has no keys of this index.
 */

import { tryDecode, utf8Of } from '../../../lib/bytes.ts'
import { toChecksummedJson, verifyChecksum } from '../../../lib/checksum.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import { deadRunOf } from '../../../model/task/transitions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { DEAD_LETTER_COUNTS_KEY, deadLetterKey, keysOfRange } from '../keys.ts'
import type { Memtable, Tombstone } from '../memtable.ts'
import { pagesOf } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { type DeadLetter, deadLetterOf, decodeDeadLetter, putDeadLetter } from './entry.ts'
import { rebuildIndex } from './rebuild.ts'

interface Partition {
  readonly number: number
  storedCount: number
  /** The IDs that have an entry, among those with a record or tombstone in memory. Evicted IDs are removed lazily. */
  readonly loadedIds: Set<string>
}

interface StoredCounts {
  readonly boot: number
  readonly replicated: boolean
  readonly counts: ReadonlyArray<readonly [partition: number, count: number]>
}

/** An entry that a flush writes, or deletes if `letter` is undefined. */
export interface DeadLetterChange {
  readonly partition: Partition
  readonly id: string
  readonly letter: DeadLetter | undefined
}

export class DeadLetters<R extends Run> {
  readonly #store: RetryingStore
  readonly #memory: Memtable<R>
  readonly #boot: number
  readonly #partitions = new Map<number, Partition>()
  /** True if the stored counts include a deleted range. */
  #areCountsStale = false

  constructor(store: RetryingStore, memory: Memtable<R>, boot: number) {
    this.#store = store
    this.#memory = memory
    this.#boot = boot
  }

  /** Call this before the journal is replayed. */
  async open(hasDeadResults: boolean): Promise<void> {
    const [value] = await this.#store.getMany([DEAD_LETTER_COUNTS_KEY])
    if (value === undefined && !hasDeadResults) return
    const stored = value && tryDecode(() => JSON.parse(utf8Of(verifyChecksum(value), 0)) as StoredCounts)
    const isCurrent = stored?.boot === this.#boot - 1 && stored.replicated === this.#memory.replicated
    for (const [number, count] of isCurrent ? stored.counts : await rebuildIndex(this.#store, this.#memory))
      this.#partitionOf(number).storedCount = count
    await this.#store.write([this.#countsOp(new Map())], false)
  }

  // --- reading

  get count(): number {
    this.forgetEvicted()
    let count = 0
    for (const { storedCount, loadedIds } of this.#partitions.values())
      count += Math.max(0, storedCount - loadedIds.size)
    for (const record of this.#memory.live.values()) if (deadRunOf(record) !== undefined) count++
    return count
  }

  /**
   * Yields pages of the dead letters that follow the task `after`, ordered by partition and ID. Only a mesh member may
   * pass `range`. A task may have changed by the time the caller sees it.
   */
  async *pages(range?: number, after?: string): AsyncGenerator<readonly DeadLetter[]> {
    const first = range ?? (after === undefined ? 0 : this.#numberOf(this.#memory.rangeOf(after)))
    const last = range ?? this.#numberOf(this.#memory.options.ranges - 1)
    for (let each = first; each <= last; each++)
      yield* this.#pagesOf(each, each === first ? after : undefined)
  }

  async *#pagesOf(range: number, after = ''): AsyncGenerator<readonly DeadLetter[]> {
    const memory = this.#memory
    const partition = this.#partitions.get(range)
    // Read the memory first, so that a concurrent flush cannot hide a task from both reads.
    const inMemory: DeadLetter[] = []
    for (const record of (memory.replicated ? memory.range(range)?.live : memory.live)?.values() ?? []) {
      const letter = deadLetterOf(record)
      if (letter !== undefined && letter.id > after) inMemory.push(letter)
    }
    inMemory.sort(compareIds)
    if (partition !== undefined && partition.storedCount > 0) {
      this.#forgetEvictedIn(partition)
      const superseded = new Set([...partition.loadedIds, ...inMemory.map(({ id }) => id)])
      const keys = {
        ...keysOfRange('f', partition.number),
        gte: deadLetterKey(partition.number, `${after}\0`),
      }
      for await (const page of pagesOf(this.#store, keys)) {
        const stored = page.map(decodeDeadLetter)
        const lastId = (stored.at(-1) as DeadLetter).id
        const end = inMemory.findIndex(({ id }) => id > lastId)
        const newer = inMemory.splice(0, end < 0 ? inMemory.length : end)
        yield [...newer, ...stored.filter(({ id }) => !superseded.has(id))].sort(compareIds)
      }
    }
    yield inMemory
  }

  // --- tracking the records in memory

  /** Call this for each record that is read from the index into memory. */
  loaded(record: TaskRecord<R>): void {
    if (deadRunOf(record) !== undefined) this.#partitionOf(record.range).loadedIds.add(record.id)
  }

  /** Call this every second. */
  forgetEvicted(): void {
    for (const partition of this.#partitions.values()) this.#forgetEvictedIn(partition)
  }

  #forgetEvictedIn({ number, loadedIds }: Partition): void {
    const memory = this.#memory
    for (const id of loadedIds)
      if (memory.find(number, id) === undefined && !memory.tombstones.has(id)) loadedIds.delete(id)
  }

  /** The caller deletes the range's entries from the store. */
  rangeDeleted(range: number): void {
    if (this.#partitions.delete(range)) this.#areCountsStale = true
  }

  // --- flushing

  /** Call this in the turn that encodes the records, and pass the result to `write`. */
  changesOf(written: readonly TaskRecord<R>[], deleted: readonly Tombstone[] = []): DeadLetterChange[] {
    const changes: DeadLetterChange[] = []
    const add = ({ range, id }: Tombstone, letter?: DeadLetter): void => {
      if (letter !== undefined || this.#partitions.get(this.#numberOf(range))?.loadedIds.has(id) === true)
        changes.push({ partition: this.#partitionOf(range), id, letter })
    }
    for (const record of written) add(record, deadLetterOf(record))
    for (const tombstone of deleted) add(tombstone)
    return changes
  }

  /** `writeBatch` must write the given operations in one batch with the records. Calls must not overlap. */
  async write(
    changes: readonly DeadLetterChange[],
    writeBatch: (ops: readonly StoreOp[]) => Promise<void>,
  ): Promise<void> {
    if (changes.length === 0 && !this.#areCountsStale) return writeBatch([])
    const keys = changes.map(({ partition, id }) => deadLetterKey(partition.number, id))
    // `loadedIds` is not enough for exact counts: an interrupted flush of an earlier release leaves no entries.
    const existing = await this.#store.getMany(keys)
    const counts = new Map<Partition, number>()
    const ops = changes.map(({ partition, letter }, i): StoreOp => {
      const added = Number(letter !== undefined) - Number(existing[i] !== undefined)
      counts.set(partition, (counts.get(partition) ?? partition.storedCount) + added)
      return letter === undefined
        ? { type: 'del', key: keys[i] as Uint8Array }
        : putDeadLetter(partition.number, letter)
    })
    this.#areCountsStale = false
    await writeBatch([...ops, this.#countsOp(counts)])
    for (const [partition, count] of counts) partition.storedCount = count
    for (const { partition, id, letter } of changes) {
      if (letter === undefined) partition.loadedIds.delete(id)
      else partition.loadedIds.add(id)
    }
  }

  #countsOp(changed: ReadonlyMap<Partition, number>): StoreOp {
    const counts = [...this.#partitions.values()]
      .map(partition => [partition.number, changed.get(partition) ?? partition.storedCount] as const)
      .filter(([, count]) => count > 0)
    const stored: StoredCounts = { boot: this.#boot, replicated: this.#memory.replicated, counts }
    return { type: 'put', key: DEAD_LETTER_COUNTS_KEY, value: toChecksummedJson(stored) }
  }

  #numberOf(range: number): number {
    return this.#memory.replicated ? range : 0
  }

  #partitionOf(range: number): Partition {
    const number = this.#numberOf(range)
    const partition = this.#partitions.get(number) ?? { number, storedCount: 0, loadedIds: new Set<string>() }
    this.#partitions.set(number, partition)
    return partition
  }
}

function compareIds(a: DeadLetter, b: DeadLetter): number {
  return a.id < b.id ? -1 : 1
}
