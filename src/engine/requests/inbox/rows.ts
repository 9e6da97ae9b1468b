/** Lists the rows of the database's inbox, while other processes keep inserting rows (docs/internals/inbox.md). */

import { InvariantError } from '../../../errors.ts'
import { generatedAt, idTimePrefix } from '../../../lib/id-generator.ts'
import { PLAIN_ROW_SPAN_MS } from '../../../model/wire/inbox-row.ts'
import type { InboxRow, InboxTable } from '../../../ports/inbox.ts'

/** A row can have 300 KiB, and some databases limit the size of a statement. */
export const PAGE_ROWS = 32
/** Some databases end a page at 1 MiB. A page below this size would have had room for the largest row. */
const SMALL_PAGE_BYTES = 512 * 1024

export interface RowRange {
  readonly page: InboxTable['page']
  /** A row's ID is this prefix and a generated ID. */
  readonly prefix: string
  /** The IDs from this one on belong to other kinds of rows. */
  readonly before?: string | undefined
}

/**
 * Yields every row that had committed at `beganAt`, and possibly later rows. Always starts at the first row, because
 * inserts can commit out of order.
 */
export async function* rowsOf({ page, prefix, before }: RowRange, beganAt: number): AsyncGenerator<InboxRow> {
  for (let after = prefix; ; ) {
    const rows = await page(after, PAGE_ROWS)
    if (rows.length === 0) return
    for (const row of rows) {
      if (row.id <= after) throw new InvariantError(`the inbox returned row "${row.id}" after row "${after}"`)
      if (before !== undefined && row.id >= before) return
      after = row.id
      yield row
    }
    // With busy writers, no page is ever empty.
    const isLast =
      rows.length < PAGE_ROWS && rows.reduce((sum, { bytes }) => sum + bytes.length, 0) < SMALL_PAGE_BYTES
    if (isLast && (generatedAt(after.slice(prefix.length)) ?? 0) > beganAt) return
  }
}

/** Like `rowsOf` for plain rows. After the first page, it skips the pages that cannot have one of these tasks. */
export function rowsNear(
  range: RowRange,
  beganAt: number,
  taskIds: Iterable<string>,
): AsyncGenerator<InboxRow> {
  const times = Array.from(taskIds, id => generatedAt(id) || 0).sort((a, b) => b - a)
  const page: RowRange['page'] = async (after, max) => {
    if (after === range.prefix) return range.page(after, max)
    times.length = times.findLastIndex(at => idTimePrefix(at + PLAIN_ROW_SPAN_MS) > after) + 1
    const earliest = times.at(-1)
    if (earliest === undefined) return []
    const from = idTimePrefix(earliest - PLAIN_ROW_SPAN_MS)
    return range.page(from > after ? from : after, max)
  }
  return rowsOf({ ...range, page }, beganAt)
}

/**
 * Like `rowsOf`, but never yields a row before a row that had committed when it was written.
 *
 * One listing can miss a row that commits between two pages, and still find that row's successor. A row is therefore
 * yielded only by a listing that began after the row was first seen.
 */
export async function* orderedRowsOf(range: RowRange, beganAt: number): AsyncGenerator<InboxRow> {
  const seen = new Set<string>()
  const yielded = new Set<string>()
  let last: string | undefined
  for await (const { id } of rowsOf(range, beganAt)) {
    seen.add(id)
    last = id
  }
  if (last === undefined) return
  for (let isComplete = false; !isComplete; ) {
    isComplete = true
    for await (const row of rowsOf(range, Number.POSITIVE_INFINITY)) {
      if (row.id > last) break
      if (!seen.has(row.id)) {
        seen.add(row.id)
        isComplete = false
      } else if (isComplete && !yielded.has(row.id)) {
        yielded.add(row.id)
        yield row
      }
      if (row.id === last) break
    }
  }
}
