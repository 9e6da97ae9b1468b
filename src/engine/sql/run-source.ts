/** Reads the run history for `carillon.runs`. The view therefore has the history's retention and sampling. */

import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import type { KeyRange } from '../../ports/store.ts'
import {
  decodeHistoryRun,
  decodePosition,
  HISTORY_KEY_PREFIX_BYTES,
  HISTORY_RUN_KEYS,
  historyKey,
  isRun,
  type UnflushedRun,
} from '../store/history/history-format.ts'
import type { RunHistoryStore } from '../store/history/run-history.ts'
import { runColumns } from './columns.ts'
import type { RowColumns, RowSource, SizedKey } from './source.ts'

export class RunSource implements RowSource {
  readonly table = 'runs'
  readonly keys: KeyRange = HISTORY_RUN_KEYS
  readonly #history: RunHistoryStore
  /** The history only appends to its list of unflushed runs, or replaces the list. */
  readonly #indexes = new WeakMap<
    readonly UnflushedRun[],
    { count: number; values: Map<string, Uint8Array> }
  >()

  constructor(history: RunHistoryStore) {
    this.#history = history
  }

  rangeOf(key: string): number {
    return decodePosition(fromLatin1(key), HISTORY_KEY_PREFIX_BYTES).range
  }

  /** The history is not ordered by range. */
  seek(from: string, ranges: readonly number[]): string | undefined {
    return ranges.length === 0 ? undefined : from
  }

  watch(onChanged: (key: string, bytes: number) => void): void {
    this.#history.onRunChanged = (key, bytes) => onChanged(toLatin1(key), bytes)
  }

  unflushed(): SizedKey[] {
    return Array.from(this.#unflushedValues(), ([key, value]) => [key, value.length])
  }

  peek(key: string): RowColumns | 'absent' | undefined {
    const value = this.#unflushedValues().get(key)
    return value && this.decode(key, value)
  }

  decode(key: string, value: Uint8Array): RowColumns | 'absent' {
    return runColumns(decodeHistoryRun(value, this.rangeOf(key)).ended)
  }

  #unflushedValues(): ReadonlyMap<string, Uint8Array> {
    const runs = this.#history.unflushed
    const index = this.#indexes.get(runs) ?? { count: 0, values: new Map() }
    this.#indexes.set(runs, index)
    for (const { kind, place, value } of runs.slice(index.count).filter(isRun))
      index.values.set(toLatin1(historyKey(kind, place)), value)
    index.count = runs.length
    return index.values
  }
}
