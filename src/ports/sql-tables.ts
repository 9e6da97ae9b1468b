/**
 * The tables behind the SQL views, as one engine sees them (docs/internals/sql-mirror.md).
 *
 * Calls must not overlap. A call that rejects may be applied later, but never after a later call. Each call that
 * changes data returns the ranges that this engine still holds, and changes no rows of other ranges.
 */

export type SqlTableName = 'tasks' | 'runs'

export interface SqlRowKey {
  /** The key of the row's entry in the store, as Latin-1 text. */
  readonly key: string
  readonly range: number
}

export interface SqlRow extends SqlRowKey {
  /** A hash of the row's columns. */
  readonly digest: string
  /** The columns that every database accepts: printable ASCII, integers, booleans and times in epoch ms. */
  readonly fields: Readonly<Record<string, string | number | boolean | null>>
  /** The columns with application data, as JSON in UTF-8. A missing, empty or unacceptable value becomes null. */
  readonly documents: Readonly<Record<string, Uint8Array | undefined>>
}

export interface SqlTables {
  /** Takes these ranges from their previous writers. `count` is the number of all ranges. */
  claim(ranges: readonly number[], count: number): Promise<readonly number[]>
  write(
    table: SqlTableName,
    rows: readonly SqlRow[],
    deleted: readonly SqlRowKey[],
  ): Promise<readonly number[]>
  /** Records that the rows of `ranges` have all changes older than `lagMs`, and gives up all other ranges. */
  confirm(ranges: readonly number[], lagMs: number): Promise<readonly number[]>
  /** Removes the application data from one batch of rows, starting at `from`. `last` is undefined after the last row. */
  clearDocuments(table: SqlTableName, from: string): Promise<ClearedBatch>
  /** Returns the first `max` rows with keys from `from` up to but excluding `to`, in order. */
  digests(
    table: SqlTableName,
    from: string,
    to: string,
    max: number,
  ): Promise<Array<[key: string, digest: string]>>
}

export interface ClearedBatch {
  readonly held: readonly number[]
  /** The last key of the batch. */
  readonly last: string | undefined
}

/** Deletes one batch of the rows of these ranges and of ranges without a live writer. Returns true if rows may remain. */
export type EraseSqlRows = (ownedRanges: readonly number[]) => Promise<boolean>
