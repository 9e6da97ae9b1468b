/**
 * Marks the stored runs of a task once a later task with the same ID has finished. The history may omit the later run,
 * or delete it first, and `result(id)` must not report the earlier task then.
 *
 * Invariant, tested by test/testing/retained-results.slow.test.ts: if a later task with a run's ID has finished, the run
 * has the mark, or the later task is pending here. A pending task is still in the journal, so a crash loses no mark.
 */

import { tryDecode } from '../../../lib/bytes.ts'
import { KeyFilter } from '../../../lib/key-filter.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { pagesOf } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import {
  decodeHistoryRun,
  decodePosition,
  encodeHistoryRun,
  HISTORY_TASK_KEY_PREFIX,
  type HistoryRun,
  historyKey,
  historyKeyOfTaskEntry,
  historyKeysOfTask,
  isReusableId,
  SUPERSEDED,
  taskOfHistoryTaskKey,
  type UnflushedRun,
} from './history-format.ts'

interface SupersededRunsParts {
  readonly store: RetryingStore
  /** Resolves once the history's earlier writes are applied. */
  readonly writesApplied: () => Promise<void>
  readonly rewrite: (runs: readonly RewrittenRun[]) => Promise<void>
}

export interface RewrittenRun {
  readonly kind: number
  readonly key: Uint8Array
  readonly before: Uint8Array
  readonly value: Uint8Array
}

interface FinishedTask {
  readonly range: number
  readonly life: number
}

/** Most IDs have one earlier run, whose predecessors already have the mark. */
const PAGE_SIZE = 16
const CONCURRENT_LOOKUPS = 32

export class SupersededRuns {
  readonly #parts: SupersededRunsParts
  /** The tasks that have finished since the last flush, by ID. */
  readonly #pending = new Map<string, FinishedTask>()
  /** The pending tasks whose predecessors on disk have the mark. */
  #marked: Array<readonly [string, FinishedTask]> = []
  /** Spares a lookup for most IDs that have no stored run. */
  readonly #storedIds: KeyFilter

  constructor(parts: SupersededRunsParts) {
    this.#parts = parts
    this.#storedIds = new KeyFilter({
      prefix: HISTORY_TASK_KEY_PREFIX,
      lookupKeyOf: taskOfHistoryTaskKey,
      writesApplied: parts.writesApplied,
      cursor: range => parts.store.cursor({ ...range, values: false }),
    })
  }

  taskFinished(range: number, id: string, life: number): void {
    if (isReusableId(id) && life > this.pendingLifeOf(id)) this.#pending.set(id, { range, life })
  }

  /** The latest generation of this ID that has finished since the last flush. */
  pendingLifeOf(id: string): number {
    return this.#pending.get(id)?.life ?? Number.NEGATIVE_INFINITY
  }

  /** Call this before the history's operations are queued. */
  addWrite(ops: readonly StoreOp[]): void {
    this.#storedIds.addWrite(ops)
  }

  /** Returns the value to write for a run, which has the mark if a pending task supersedes the run. */
  valueOf(place: Uint8Array, value: Uint8Array, life = Number.NEGATIVE_INFINITY): Uint8Array {
    if (this.#pending.size === 0) return value
    const { range, id } = decodePosition(place)
    const later = this.pendingLifeOf(id)
    return later > life ? withMark(value, range, later) : value
  }

  /** Copies the marks of another replica's runs. `stored` has the value of each run that was here before. */
  async adopt(
    runs: ReadonlyArray<Pick<UnflushedRun, 'kind' | 'place' | 'value'>>,
    stored: ReadonlyArray<Uint8Array | undefined>,
  ): Promise<void> {
    const changed = runs.flatMap(({ kind, place, value: given }, i) => {
      const before = stored[i]
      if (before === undefined || given.length <= before.length) return []
      const { range } = decodePosition(place)
      const value = hasMark(given, range) ? withMark(before, range, Number.POSITIVE_INFINITY) : before
      return value === before ? [] : [{ kind, key: historyKey(kind, place), before, value }]
    })
    if (changed.length > 0) await this.#parts.rewrite(changed)
  }

  /** Marks the runs on disk that the pending tasks supersede. Call `flushed` once the other runs are written. */
  async markStored(): Promise<void> {
    const tasks = [...this.#pending]
    for (let at = 0; at < tasks.length; ) {
      const lookups: Array<Promise<void>> = []
      while (at < tasks.length && lookups.length < CONCURRENT_LOOKUPS) {
        const [id, task] = tasks[at++] as [string, FinishedTask]
        if (!this.#storedIds.isAbsent(historyKeysOfTask(task.range, id).gte))
          lookups.push(this.#mark(id, task))
      }
      await Promise.all(lookups)
    }
    this.#marked = tasks
  }

  flushed(): void {
    for (const [id, task] of this.#marked.splice(0))
      if (this.#pending.get(id) === task) this.#pending.delete(id)
  }

  async #mark(id: string, { range, life }: FinishedTask): Promise<void> {
    const { store, rewrite } = this.#parts
    const taskKeys = historyKeysOfTask(range, id)
    let isStored = false
    for await (const page of pagesOf(store, taskKeys, PAGE_SIZE)) {
      isStored = true
      const entries = page.map(historyKeyOfTaskEntry)
      const values = await store.getMany(entries.map(({ key }) => key))
      const runs = entries.flatMap((entry, i) => {
        const before = values[i]
        return before === undefined ? [] : [{ ...entry, before, value: withMark(before, range, life) }]
      })
      const changed = runs.filter(({ before, value }) => value !== before)
      if (changed.length > 0) await rewrite(changed)
      if (runs.some(({ before }) => hasMark(before, range))) break
    }
    if (!isStored) this.#storedIds.recordMiss(taskKeys.gte)
  }
}

/** Returns true if the generation `life` has replaced the run's task. A restored task keeps the runs of its backup. */
export function isSupersededBy(
  { ended, restoredInto }: Pick<HistoryRun, 'ended' | 'restoredInto'>,
  life: number,
): boolean {
  return restoredInto === SUPERSEDED || (restoredInto ?? ended.life) < life
}

function hasMark(value: Uint8Array, range: number): boolean {
  return tryDecode(() => decodeHistoryRun(value, range))?.restoredInto === SUPERSEDED
}

/** Returns `value` itself if it needs no change. A corrupt run stays as it is, so that its readers report it. */
function withMark(value: Uint8Array, range: number, life: number): Uint8Array {
  const run = tryDecode(() => decodeHistoryRun(value, range))
  if (run === undefined || run.restoredInto === SUPERSEDED || !isSupersededBy(run, life)) return value
  return encodeHistoryRun({ ...run, restoredInto: SUPERSEDED })
}
