import fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import {
  PRELOADED_KEYS_MAX,
  PreloadedStore,
} from '../../../../src/adapters/stores/databases/preloaded-store.ts'
import { MemoryStore } from '../../../../src/adapters/stores/memory-store.ts'
import { fromLatin1 } from '../../../../src/lib/bytes.ts'
import type { CursorOptions, Store, StoreOp } from '../../../../src/ports/store.ts'

const put = (key: string, value = key): StoreOp => ({
  type: 'put',
  key: fromLatin1(key),
  value: fromLatin1(value),
})
const rangeOf = (gte: string, lt: string): CursorOptions => ({ gte: fromLatin1(gte), lt: fromLatin1(lt) })

async function storeWith(ops: readonly StoreOp[]): Promise<MemoryStore> {
  const store = new MemoryStore()
  await store.open()
  await store.write(ops, { sync: true })
  return store
}

async function pagesOf(store: Store, options: CursorOptions, max: number): Promise<unknown[][]> {
  const cursor = store.cursor(options)
  const pages: unknown[][] = []
  for (let page = await cursor.next(max); page.length > 0; page = await cursor.next(max)) pages.push(page)
  await cursor.close()
  return pages
}

test('every read returns the same result as the underlying store', async () => {
  const prefix = fc.constantFrom('a', 'b', 'hm', 'hn', 'j', 'k', 'm', 'n')
  const key = fc.tuple(prefix, fc.constantFrom('', '1', '2', '\xff')).map(parts => parts.join(''))
  const range = fc.tuple(key, key).map(keys => rangeOf(...(keys.sort() as [string, string])))
  const section = fc.constantFrom(
    rangeOf('a', 'b'),
    rangeOf('hm', 'hn'),
    rangeOf('j', 'k'),
    rangeOf('j1', 'k'),
  )
  const op = fc.oneof(
    fc.tuple(key, fc.string()).map(([name, value]) => put(name, value)),
    key.map((name): StoreOp => ({ type: 'del', key: fromLatin1(name) })),
  )
  const step = fc.oneof(
    op.map(each => (store: Store) => store.write([each], { sync: false })),
    range.map(each => (store: Store) => store.clear(each)),
    fc.array(key, { maxLength: 3 }).map(keys => (store: Store) => store.getMany(keys.map(fromLatin1))),
    fc.tuple(fc.oneof(range, section), fc.boolean(), fc.boolean(), fc.integer({ min: 1, max: 3 })).map(
      ([each, reverse, values, max]) =>
        (store: Store) =>
          pagesOf(store, { ...each, reverse, values }, max),
    ),
  )
  await fc.assert(
    fc.asyncProperty(fc.array(op, { maxLength: 60, size: 'max' }), fc.array(step), async (initial, steps) => {
      const [plain, preloaded] = [await storeWith(initial), new PreloadedStore(await storeWith(initial))]
      for (const each of steps) expect(await each(preloaded)).toEqual(await each(plain))
      await preloaded.close()
    }),
    { numRuns: 500 },
  )
})

test('reads of small records do not reach the underlying store', async () => {
  const inner = await storeWith([put('a1'), put('m'), put('j1'), put('j2')])
  const store = new PreloadedStore(inner)
  expect(await store.get(fromLatin1('m'))).toEqual(fromLatin1('m'))
  const spies = [vi.spyOn(inner, 'getMany'), vi.spyOn(inner, 'cursor')]
  await store.write([put('m', 'changed')], { sync: true })
  expect(await store.get(fromLatin1('mr'))).toBeUndefined()
  expect((await pagesOf(store, rangeOf('a', 'b'), 10)).flat()).toHaveLength(1)
  expect((await pagesOf(store, { ...rangeOf('j', 'k'), values: false }, 10)).flat()).toHaveLength(2)
  expect(spies.map(spy => spy.mock.calls.length)).toEqual([0, 0])
})

test('a prefix with too many keys is read from the underlying store', async () => {
  const store = new PreloadedStore(
    await storeWith(Array.from({ length: PRELOADED_KEYS_MAX + 5 }, (_, i) => put(`a${i}`))),
  )
  expect((await pagesOf(store, rangeOf('a', 'b'), 1000)).flat()).toHaveLength(PRELOADED_KEYS_MAX + 5)
})

test('a write during a scan hides no earlier entry', async () => {
  const store = new PreloadedStore(await storeWith([put('j1'), put('j3')]))
  const cursor = store.cursor(rangeOf('j', 'k'))
  await cursor.next(1)
  await store.write([put('j2')], { sync: true })
  expect((await cursor.next(10)).at(-1)?.[0]).toEqual(fromLatin1('j3'))
})

test('reads reach the underlying store if preloading fails', async () => {
  const inner = await storeWith([put('m')])
  vi.spyOn(inner, 'getMany').mockRejectedValueOnce(new Error('the connection was lost'))
  expect(await new PreloadedStore(inner).get(fromLatin1('m'))).toEqual(fromLatin1('m'))
})
