/** The live records in memory, by task ID. */

import { IdMap } from '../../lib/collections/id-map.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { isFailed } from '../../model/task/states.ts'

export class LiveRecords<R extends Run> {
  readonly #all = new IdMap<TaskRecord<R>>()
  readonly #recurringOrFailed = new Map<string, TaskRecord<R>>()

  get size(): number {
    return this.#all.size
  }

  has(id: string): boolean {
    return this.#all.has(id)
  }

  get(id: string): TaskRecord<R> | undefined {
    return this.#all.get(id)
  }

  set(id: string, record: TaskRecord<R>): void {
    this.#all.set(id, record)
    if (isRecurringOrFailed(record)) this.#recurringOrFailed.set(id, record)
    else if (this.#recurringOrFailed.size > 0) this.#recurringOrFailed.delete(id)
  }

  /** Call this after a record has changed in place. */
  changed(record: TaskRecord<R>): void {
    if (isRecurringOrFailed(record) && this.#all.get(record.id) === record)
      this.#recurringOrFailed.set(record.id, record)
  }

  delete(id: string): void {
    this.#all.delete(id)
    if (this.#recurringOrFailed.size > 0) this.#recurringOrFailed.delete(id)
  }

  values(): IterableIterator<TaskRecord<R>> {
    return this.#all.values()
  }

  /**
   * Includes every record that is recurring or has a failed run, and may include others. `status()` reads only these
   * records, so its cost does not grow with a backlog of one-off tasks.
   */
  recurringOrFailed(): Iterable<TaskRecord<R>> {
    return this.#recurringOrFailed.values()
  }
}

function isRecurringOrFailed({ definition, runs }: TaskRecord): boolean {
  return definition.recurring || runs.some(isFailed)
}
