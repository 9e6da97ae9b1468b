/** The part of the store that one SQL table mirrors. Keys are the store's keys, as Latin-1 text. */

import type { SqlRow, SqlTableName } from '../../ports/sql-tables.ts'
import type { KeyRange } from '../../ports/store.ts'

export type RowColumns = Pick<SqlRow, 'fields' | 'documents'>

/** A key with the approximate size of its entry, which limits how many entries are read together. */
export type SizedKey = readonly [key: string, bytes: number]

export interface RowSource {
  readonly table: SqlTableName
  readonly keys: KeyRange
  rangeOf(key: string): number
  /** Returns the first key at or after `from` that can belong to one of these ranges, or undefined if there is none. */
  seek(from: string, ranges: readonly number[]): string | undefined
  /** Reports each change of an entry, once reads can see that change. */
  watch(onChanged: (key: string, bytes: number) => void): void
  /** Returns the keys that have changed without a report. */
  silentChanges?(): Iterable<SizedKey>
  /** Returns the entries that the index may not have yet. */
  unflushed(): SizedKey[]
  /** Returns the entry's row, 'absent' if it has none, or undefined if the index must be read. */
  peek(key: string): RowColumns | 'absent' | undefined
  /** Converts an entry of the index. Throws CorruptBytes. */
  decode(key: string, value: Uint8Array): RowColumns | 'absent'
}
