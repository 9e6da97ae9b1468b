/** Tests the upper bound on indexed IDs, which lets newer IDs skip the index lookup. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { IndexedIdBounds } from '../../../../src/engine/store/indexes/index-bounds.ts'
import { taskKey } from '../../../../src/engine/store/keys.ts'
import { idTimePrefix } from '../../../../src/lib/id-generator.ts'
import type { Store, StoreCursor } from '../../../../src/ports/store.ts'

const NOW = Date.UTC(2026, 10, 28)
const made = (ms: number): string => `${idTimePrefix(ms)}000_000abcdef`
const id = fc.oneof(
  fc.integer({ min: -5, max: 5 }).map(s => made(NOW + s * 1000)),
  fc.constantFrom('0', '00', '0zz', '1', 'nightly', 'Z', '0mzzzzzzzzzzzzzzzz', '0mzzzzzzz000_000abcdef'),
)

/** A stub index that contains these task IDs in range 3. */
function indexOf(ids: readonly string[]): Store {
  const keys = ids.map(each => taskKey(3, each)).sort(Buffer.compare)
  const cursor = ({ gte, lt }: { readonly gte: Uint8Array; readonly lt: Uint8Array }): StoreCursor => {
    const found = keys.filter(key => Buffer.compare(key, gte) >= 0 && Buffer.compare(key, lt) < 0)
    return {
      // A store may return fewer entries than requested.
      next: async max => found.splice(0, Math.min(max, 2)).map(key => [key, new Uint8Array(0)]),
      close: async () => undefined,
    }
  }
  return { cursor } as unknown as Store
}

test('an indexed ID is never above the bound, whether written before or after startup', async () => {
  await fc.assert(
    fc.asyncProperty(
      fc.array(id, { maxLength: 6 }),
      fc.array(id, { maxLength: 6 }),
      async (before, since) => {
        const newest = new IndexedIdBounds()
        await newest.read(indexOf(before), before.length > 0 ? [3] : [], idTimePrefix(NOW))
        for (const each of since) newest.raiseBound(3, each)
        for (const each of [...before, ...since]) expect(newest.isNewerThanIndex(3, each)).toBe(false)
      },
    ),
    { numRuns: 300 },
  )
})

test('newly generated IDs are above the bound of their range', async () => {
  const newest = new IndexedIdBounds()
  await newest.read(indexOf([made(NOW - 5000), 'nightly']), [3], idTimePrefix(NOW))
  expect(newest.isNewerThanIndex(3, made(NOW))).toBe(true)
  expect(newest.isNewerThanIndex(3, made(NOW - 1))).toBe(false)
  newest.raiseBound(3, made(NOW + 10))
  expect(newest.isNewerThanIndex(3, made(NOW + 10))).toBe(false)
  expect(newest.isNewerThanIndex(3, made(NOW + 11))).toBe(true)
  expect(newest.isNewerThanIndex(4, made(NOW))).toBe(true)
  expect(newest.isNewerThanIndex(3, 'nightly')).toBe(false)
})

test('the bound is disabled if too many indexed IDs have future timestamps', async () => {
  const newest = new IndexedIdBounds()
  const future = Array.from({ length: 1000 }, (_, i) => made(NOW + i))
  await newest.read(indexOf(future), [3], idTimePrefix(NOW))
  expect(newest.isNewerThanIndex(3, made(NOW + 3_600_000))).toBe(false)
})
