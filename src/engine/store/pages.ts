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
