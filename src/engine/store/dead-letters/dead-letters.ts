/**
 * Lists and counts dead tasks in fixed memory. A dead task is an ordinary record that expires through the due-time
 * index. This class reads a stored index of those records.
 *
 * Invariant: a task has an entry exactly if its stored record is dead. A flush writes the record, the entry and the
 * counts in one batch (counts/task-counts.ts). Readers overlay the records in memory, which are newer.
 */

import type { Run } from '../../../model/task/record.ts'
import { deadRunOf } from '../../../model/task/transitions.ts'
import type { TaskCounts } from '../counts/task-counts.ts'
import { deadLetterKey, keysOfRange } from '../keys.ts'
import type { Memtable } from '../memtable.ts'
import { pagesOf } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { type DeadLetter, deadLetterOf, decodeDeadLetter } from './entry.ts'

export class DeadLetters<R extends Run> {
  readonly #store: RetryingStore
  readonly #memory: Memtable<R>
  readonly #counts: TaskCounts<R>

  constructor(store: RetryingStore, memory: Memtable<R>, counts: TaskCounts<R>) {
    this.#store = store
    this.#memory = memory
    this.#counts = counts
  }

  get count(): number {
    return this.#counts.dead
  }

  /**
   * Yields pages of the dead letters that follow the task `after`, ordered by partition and ID. Only a mesh member may
   * pass `range`. A task may have changed by the time the caller sees it.
   */
  async *pages(range?: number, after?: string): AsyncGenerator<readonly DeadLetter[]> {
    const first = range ?? (after === undefined ? 0 : this.#memory.partitionOf(this.#memory.rangeOf(after)))
    const last = range ?? this.#memory.partitionOf(this.#memory.options.ranges - 1)
    for (let each = first; each <= last; each++)
      yield* this.#pagesOf(each, each === first ? after : undefined)
  }

  async *#pagesOf(range: number, after = ''): AsyncGenerator<readonly DeadLetter[]> {
    const memory = this.#memory
    // Read the memory first, so that a concurrent flush cannot hide a task from both reads.
    const inMemory: DeadLetter[] = []
    for (const record of (memory.replicated ? memory.range(range)?.live : memory.live)?.values() ?? []) {
      const letter = deadLetterOf(record)
      if (letter !== undefined && letter.id > after) inMemory.push(letter)
    }
    inMemory.sort(compareIds)
    if (this.#counts.storedDeadIn(range) > 0) {
      const idsInMemory = new Set(inMemory.map(({ id }) => id))
      const isCurrent = ({ id }: DeadLetter): boolean =>
        !idsInMemory.has(id) && !this.#isNoLongerDead(range, id)
      const keys = { ...keysOfRange('f', range), gte: deadLetterKey(range, `${after}\0`) }
      for await (const page of pagesOf(this.#store, keys)) {
        const stored = page.map(decodeDeadLetter)
        const lastId = (stored.at(-1) as DeadLetter).id
        const end = inMemory.findIndex(({ id }) => id > lastId)
        const newer = inMemory.splice(0, end < 0 ? inMemory.length : end)
        yield [...newer, ...stored.filter(isCurrent)].sort(compareIds)
      }
    }
    yield inMemory
  }

  #isNoLongerDead(range: number, id: string): boolean {
    const record = this.#memory.find(range, id)
    return record === undefined ? this.#memory.tombstones.has(id) : deadRunOf(record) === undefined
  }
}

function compareIds(a: DeadLetter, b: DeadLetter): number {
  return a.id < b.id ? -1 : 1
}
