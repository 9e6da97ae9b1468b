/**
 * Keeps lower priorities behind the `inOrder` tasks that wait for the scan at startup. The dispatcher cannot do that
 * alone, because a task reaches the dispatcher only after its sequence has activated it.
 *
 * Each handler gets a priority floor: the highest priority that may still have such a task. The checkpoint names the
 * priorities of the tasks that the scan has yet to find.
 */

import { BEFORE_ALL_TIMES, NEVER } from '../../model/task/record.ts'
import type { FifoLevel } from './backlog-checkpoint.ts'

export class FifoPriorities {
  /** For each queue name and priority, an upper bound of the sort times of the waiting tasks. */
  readonly #lastAt = new Map<string, Map<number, number>>()
  readonly #setFloors: (floors: ReadonlyMap<string, number>) => void
  /** The sequences have activated all that they can up to this time. */
  #activatedUntil = BEFORE_ALL_TIMES
  /** The pending reads of activated tasks, each with the value of `#activatedUntil` at its start. */
  readonly #reads = new Map<object, number>()
  /** True once no task waits for the scan at startup. */
  isFinished = false

  constructor(setFloors: (floors: ReadonlyMap<string, number>) => void) {
    this.#setFloors = setFloors
  }

  add(queue: string, priority: number, at: number): void {
    const levels = this.#lastAt.get(queue)
    if (levels === undefined) this.#lastAt.set(queue, new Map([[priority, at]]))
    else levels.set(priority, Math.max(at, levels.get(priority) ?? at))
  }

  /** Keeps the floors while the records of activated tasks are being read. */
  readStarted(read: object): void {
    if (!this.isFinished) this.#reads.set(read, this.#activatedUntil)
  }

  readEnded(read: object): void {
    this.#reads.delete(read)
  }

  /** Updates the floors. The sequences must have activated all that they can before `activatedUntil`. */
  advance(activatedUntil: number): void {
    this.#activatedUntil = activatedUntil
    const until = Math.min(activatedUntil, ...this.#reads.values())
    const floors = new Map<string, number>()
    for (const [queue, levels] of this.#lastAt)
      for (const [priority, lastAt] of levels)
        if (lastAt >= until) floors.set(queue, Math.max(priority, floors.get(queue) ?? priority))
    this.#setFloors(floors)
    this.isFinished = until === NEVER
  }

  /** Call this when no task is waiting. */
  clear(): void {
    if (this.isFinished && this.#lastAt.size > 0) this.#lastAt.clear()
  }

  levelsOf(queue: string): FifoLevel[] {
    return Array.from(this.#lastAt.get(queue) ?? [], ([priority, lastAt]) => ({ queue, priority, lastAt }))
  }
}
