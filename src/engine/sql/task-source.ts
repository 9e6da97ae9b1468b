/** Reads tasks for `carillon.tasks`. It sees only committed strict changes, and loads no record into the memtable. */

import { Run, type TaskRecord } from '../../model/task/record.ts'
import type { KeyRange } from '../../ports/store.ts'
import type { LiveRun } from '../runs/live-run.ts'
import { keysWithPrefix, TASK_PREFIX } from '../store/keys.ts'
import { memoryOf } from '../store/memtable.ts'
import { decodeSnapshot } from '../store/record-codec.ts'
import type { TaskStore } from '../store/task-store.ts'
import { taskColumns } from './columns.ts'
import type { RowColumns, RowSource, SizedKey } from './source.ts'

const ID_START = 3

export class TaskSource implements RowSource {
  readonly table = 'tasks'
  readonly keys: KeyRange = keysWithPrefix('t')
  readonly #store: TaskStore<LiveRun>
  /** The tasks whose rows say `running`, with their sizes. A run can return to its queue without a journaled change. */
  readonly #running = new Map<string, number>()

  constructor(store: TaskStore<LiveRun>) {
    this.#store = store
  }

  rangeOf(key: string): number {
    return (key.charCodeAt(1) << 8) | key.charCodeAt(2)
  }

  seek(from: string, ranges: readonly number[]): string | undefined {
    const prefixes = ranges.map(range => keyOf({ range, id: '' })).sort()
    return prefixes.includes(from.slice(0, ID_START)) ? from : prefixes.find(prefix => prefix > from)
  }

  watch(onChanged: (key: string, bytes: number) => void): void {
    this.#store.onChanged = record => onChanged(keyOf(record), record.gone ? 0 : memoryOf(record))
  }

  *silentChanges(): Iterable<SizedKey> {
    for (const [key, bytes] of this.#running) {
      const record = this.#store.peekStored(key.slice(ID_START))
      if (typeof record === 'object' && record.runs.some(({ state }) => state === 'running')) continue
      this.#running.delete(key)
      yield [key, bytes]
    }
  }

  unflushed(): SizedKey[] {
    const records = [...this.#store.records()].filter(({ segment }) => segment !== 0)
    return records.map(record => [keyOf(record), memoryOf(record)])
  }

  peek(key: string): RowColumns | 'absent' | undefined {
    const id = key.slice(ID_START)
    // A follow-up waits in its creator's range until it is delivered.
    if (this.#store.rangeOf(id) !== this.rangeOf(key)) return 'absent'
    const record = this.#store.peekStored(id)
    if (typeof record !== 'object') return record
    const columns = taskColumns(record)
    if (columns !== 'absent' && columns.fields.state === 'running') this.#running.set(key, memoryOf(record))
    return columns
  }

  decode(key: string, value: Uint8Array): RowColumns | 'absent' {
    return taskColumns(
      decodeSnapshot<Run>(value, this.rangeOf(key), (_, instant, manual) => new Run(instant, manual)),
    )
  }
}

/** Equals `taskKey()` as text. */
function keyOf({ range, id }: Pick<TaskRecord, 'range' | 'id'>): string {
  return String.fromCharCode(TASK_PREFIX, range >> 8, range & 255) + id
}
