/** Reads a key range of any size in bounded memory. */

import type { CursorOptions, Store } from '../../ports/store.ts'

export type StoreEntry = readonly [key: Uint8Array, value: Uint8Array]

/** Yields non-empty pages of at most `pageSize` entries, and closes the cursor when the loop ends. */
export async function* pagesOf(
  store: Pick<Store, 'cursor'>,
  keys: CursorOptions,
  pageSize = 1000,
): AsyncGenerator<readonly StoreEntry[]> {
  const cursor = store.cursor(keys)
  try {
    for (let page = await cursor.next(pageSize); page.length > 0; page = await cursor.next(pageSize))
      yield page
  } finally {
    await cursor.close()
  }
}

export interface EntryPage {
  readonly entries: readonly StoreEntry[]
  readonly isLast: boolean
}

/** The size limit of a page. A larger limit means fewer reads but more memory. */
const PAGE_BYTES_MAX = 4 * 1024 * 1024

/**
 * Reads up to `limit` entries with keys from `gte` (inclusive) to `lt` (exclusive). A cursor may return fewer entries than
 * requested, so only an empty result marks the end.
 */
export async function readEntries(
  store: Pick<Store, 'cursor'>,
  gte: Uint8Array,
  lt: Uint8Array,
  limit: number,
  bytesMax: number = PAGE_BYTES_MAX,
): Promise<EntryPage> {
  const entries: Array<[Uint8Array, Uint8Array]> = []
  let bytes = 0
  const cursor = store.cursor({ gte, lt })
  try {
    while (entries.length < limit && bytes < bytesMax) {
      const more = await cursor.next(limit - entries.length)
      if (more.length === 0) return { entries, isLast: true }
      for (const entry of more) {
        entries.push(entry)
        bytes += entry[1].length
      }
    }
    return { entries, isLast: false }
  } finally {
    await cursor.close()
  }
}
