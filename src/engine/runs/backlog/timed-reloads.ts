/** Loads evicted tasks again at given times, such as a `startWithin` deadline or the end of a sleep. */

import { NEVER } from '../../../model/task/record.ts'
import { SortedList, type SortedLists } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { idOfEntry, queueEntry, timeOfEntry, weightOfEntry } from './queue-entry.ts'

interface TimedReloadsParts {
  readonly lists: SortedLists
  readonly store: Pick<TaskStore<LiveRun>, 'loadForEngine' | 'release' | 'isOverloaded'>
  /** Returns the current time in epoch ms. */
  readonly now: () => number
  readonly adopt: (record: LiveRecord) => void
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

const BATCH_WEIGHT_MAX = 1024

export class TimedReloads {
  readonly #parts: TimedReloadsParts
  /** An entry remains if its task no longer needs it, and then costs one read. */
  readonly #list = new SortedList(() => undefined)
  #read: Promise<void> | undefined
  #isStopped = false

  constructor(parts: TimedReloadsParts) {
    this.#parts = parts
  }

  /** The time of the next reload in epoch ms. */
  get nextAt(): number {
    const first = this.#list.at(0)
    return first === undefined ? NEVER : timeOfEntry(first)
  }

  add(id: string, at: number, weight: number): void {
    if (at !== NEVER) this.#parts.lists.add(this.#list, queueEntry(at, 0, weight, id))
  }

  /** Called at the end of each turn. A turn ends at least once a second. */
  check(): void {
    const { lists, store, now, failed } = this.#parts
    if (this.#list.size === 0 || this.#read !== undefined || this.#isStopped || store.isOverloaded) return
    let count = 0
    for (let weight = 0; weight < BATCH_WEIGHT_MAX; count++) {
      const entry = this.#list.at(count)
      if (entry === undefined || timeOfEntry(entry) > now()) break
      weight += weightOfEntry(entry)
    }
    const ids = lists.shift(this.#list, count).map(idOfEntry)
    lists.readHead(this.#list)
    if (count > 0) this.#read = this.#load(ids).catch(error => void (this.#isStopped || failed(error)))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#read
  }

  async #load(ids: readonly string[]): Promise<void> {
    const { store, adopt, requestTurnEnd } = this.#parts
    for (const record of await store.loadForEngine(ids)) {
      if (record === undefined || record.gone || this.#isStopped) continue
      adopt(record)
      store.release(record)
    }
    this.#read = undefined
    requestTurnEnd()
  }
}
