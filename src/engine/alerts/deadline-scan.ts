/**
 * Finds the stored tasks that have a `doneBy` deadline, after a restart or a membership change. No index lists those
 * tasks, so the search reads every task. A shared setting limits that cost to meshes that have used the option.
 */

import { entriesOf, readSetting } from '../../model/wire/settings.ts'
import type { DeadlineTasks } from '../events/deadline-tasks.ts'
import type { LiveRun } from '../runs/live-run.ts'
import type { RecordKey } from '../store/indexes/index-reader.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { AlertsParts } from './notifier.ts'

export interface DeadlineScanParts extends Pick<AlertsParts, 'read' | 'change'> {
  readonly store: TaskStore<LiveRun>
  readonly tasks: DeadlineTasks
  readonly owns: (range: number) => boolean
}

const FEATURE = 'doneBy'
const PAGE_SIZE = 500
const TASKS_PER_STEP = 20_000

export class DeadlineScan {
  readonly #parts: DeadlineScanParts
  /** The owned ranges that have been searched completely. */
  readonly #scanned = new Set<number>()
  #cursor: RecordKey | undefined
  #isInUse = false

  constructor(parts: DeadlineScanParts) {
    this.#parts = parts
  }

  /** Makes the next step search the range again, if this node owns it then. */
  forget(range: number): void {
    this.#scanned.delete(range)
  }

  /** Continues the search for a bounded number of tasks. */
  async step(): Promise<void> {
    const { store, tasks, owns } = this.#parts
    const ranges = Array.from({ length: store.identity.meta.ranges }, (_, range) => range)
    for (const range of ranges) if (!owns(range)) this.#scanned.delete(range)
    const pending = ranges.filter(range => owns(range) && !this.#scanned.has(range))
    if (!this.#isInUse && pending.length + tasks.checkAt.size > 0 && (await this.#syncSetting())) {
      this.#isInUse = true
      this.#scanned.clear()
    }
    let budget = TASKS_PER_STEP
    for (const range of pending) {
      while (this.#isInUse) {
        if (budget <= 0) return
        const { records, end } = await store.page(
          this.#cursor?.range === range ? this.#cursor : undefined,
          PAGE_SIZE,
          range,
        )
        for (const record of records) tasks.observe(record)
        budget -= records.length
        this.#cursor = end
        if (end === undefined) break
      }
      this.#scanned.add(range)
    }
  }

  /** Returns whether any node has seen a task with a deadline. */
  async #syncSetting(): Promise<boolean> {
    const { read, change, tasks } = this.#parts
    const { setting } = await read('features')
    if (entriesOf(readSetting(setting ?? '[]')).has(FEATURE)) return true
    if (tasks.checkAt.size === 0) return false
    await change('features', { entry: FEATURE, value: true, version: null })
    return true
  }
}
