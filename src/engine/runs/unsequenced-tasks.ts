/**
 * Holds the `inOrder` tasks whose tenants have no sequence yet, once the number of sequences has reached its limit.
 * Applications often use one tenant for each order or user, so a backlog can have as many tenants as tasks.
 *
 * Each range and handler has one sorted list. Its tasks move to sequences oldest first, when other sequences have ended
 * or the handler has nothing else to run.
 *
 * Invariant: a sequence that was created while the list had tasks activates only tasks that are older than the whole
 * list. The list may hold a predecessor of any other task.
 */

import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { ByteString, SortedLists } from '../store/sorted-lists.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import { idOfEntry, timeOfEntry } from './queue-entry.ts'
import { QueuedList, requeueTagOf, requeueTimeOf } from './queued-list.ts'

interface UnsequencedParts {
  readonly lists: SortedLists
  readonly store: Pick<TaskStore<LiveRun>, 'loadForEngine'>
  readonly dispatcher: () => Pick<RunDispatcher<LiveRun>, 'isServing' | 'waiting'>
  /** Returns how many more sequences fit. */
  readonly freeSequences: () => number
  /** Returns true if all of the range's tasks up to this time are known. */
  readonly isComplete: (range: number, at: number) => boolean
  readonly count: (queue: string, by: number) => void
  /** Adds the task to its sequence. */
  readonly admit: (record: LiveRecord) => void
  /** Called when the list no longer delays some of the range's sequences. */
  readonly advanced: (range: number) => void
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

export interface UnsequencedList {
  readonly range: number
  readonly name: string
  readonly list: QueuedList
  isLoading: boolean
  /** True if the list delays a task with a label. That task has other workers, and must not wait for this queue. */
  delaysOtherQueue: boolean
}

const BATCH_MAX = 64

export class UnsequencedTasks {
  readonly #parts: UnsequencedParts
  /** The lists by range and handler, in round-robin order. */
  readonly #lists = new Map<string, UnsequencedList>()
  /** The entries of the records in memory. A record that was only read from the index may have none. */
  readonly #places = new Map<string, { of: UnsequencedList; entry: ByteString; wasAdded: boolean }>()
  #isLoading = false
  #isStopped = false

  constructor(parts: UnsequencedParts) {
    this.#parts = parts
  }

  get lists(): Iterable<UnsequencedList> {
    return this.#lists.values()
  }

  listOf({ range, definition }: LiveRecord): UnsequencedList | undefined {
    return this.#lists.size === 0 ? undefined : this.#lists.get(`${range} ${definition.name}`)
  }

  hasTasksOf(queue: string): boolean {
    return [...this.#lists.values()].some(({ name }) => name === queue)
  }

  /** Returns true if the record may leave memory, because its task will be loaded at its turn. */
  has({ id, range }: LiveRecord): boolean {
    const place = this.#places.get(id)
    return place !== undefined && (place.wasAdded || this.#parts.isComplete(range, timeOfEntry(place.entry)))
  }

  /** Returns false if the task can have a sequence at once. */
  tryAdd(record: LiveRecord, entry: () => ByteString): boolean {
    const { lists, freeSequences } = this.#parts
    const of = this.listOf(record) ?? (freeSequences() > 0 ? undefined : this.#createList(record))
    if (of === undefined) return false
    const place = { of, entry: entry(), wasAdded: true }
    this.#places.set(record.id, place)
    lists.add(of.list, place.entry, false, requeueTagOf(place.entry, requeueTimeOf(record)))
    return true
  }

  remove({ id }: LiveRecord): void {
    const place = this.#places.get(id)
    if (this.#places.delete(id) && place !== undefined) this.#parts.lists.delete(place.of.list, place.entry)
  }

  loaded(record: LiveRecord, entry: () => ByteString): void {
    const of = this.listOf(record)
    if (of !== undefined) this.#places.set(record.id, { of, entry: entry(), wasAdded: false })
  }

  evicted({ id }: LiveRecord): void {
    this.#places.delete(id)
  }

  released(range: number): void {
    for (const [key, each] of this.#lists) {
      if (each.range !== range) continue
      this.#lists.delete(key)
      this.#parts.lists.discard(each.list)
    }
    for (const [id, { of }] of this.#places) if (of.range === range) this.#places.delete(id)
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Starts moving the first tasks of one list to their sequences. Called at the end of each turn. */
  next(): void {
    if (this.#lists.size === 0 || this.#isLoading || this.#isStopped) return
    const { lists, dispatcher, freeSequences, isComplete, failed } = this.#parts
    for (const [key, each] of this.#lists) {
      const { name, range, list } = each
      const isWanted =
        dispatcher().isServing(name) && (freeSequences() > 0 || dispatcher().waiting(name) === 0)
      if (!isWanted && !each.delaysOtherQueue) continue
      lists.readHead(list)
      const first = list.at(0)
      if (first === undefined ? list.size > 0 : !isComplete(range, timeOfEntry(first))) continue
      this.#lists.delete(key)
      this.#lists.set(key, each)
      this.#load(key, each).catch(error => this.#isStopped || failed(error))
      return
    }
  }

  #createList({ range, definition: { name } }: LiveRecord): UnsequencedList {
    const created = {
      range,
      name,
      list: new QueuedList(by => this.#parts.count(name, by)),
      isLoading: false,
      delaysOtherQueue: false,
    }
    this.#lists.set(`${range} ${name}`, created)
    return created
  }

  async #load(key: string, of: UnsequencedList): Promise<void> {
    const { lists, store, admit, advanced, requestTurnEnd } = this.#parts
    let count = 0
    while (count < BATCH_MAX && of.list.at(count) !== undefined) count++
    this.#isLoading = true
    of.isLoading = true
    const records = await store.loadForEngine(lists.shift(of.list, count).map(idOfEntry))
    this.#isLoading = false
    of.isLoading = false
    of.delaysOtherQueue = false
    if (this.#isStopped) return
    requestTurnEnd()
    if (this.#lists.get(key) !== of) return
    for (const record of records) if (record !== undefined && !record.gone) admit(record)
    if (of.list.size === 0) this.#lists.delete(key)
    advanced(of.range)
  }
}

/** Returns true if the list may hold a task that is older than this entry. */
export function mayPrecede({ list, isLoading }: UnsequencedList, entry: ByteString): boolean {
  return isLoading || (list.size > 0 && list.lowerBound < entry)
}
