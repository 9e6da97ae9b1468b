import { setImmediate as nextTurn } from 'node:timers/promises'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { DatabaseStore } from '../../src/adapters/stores/databases/database-store.ts'
import { recordDatabase } from '../../src/adapters/stores/databases/records/database.ts'
import { taskKey } from '../../src/engine/store/keys.ts'
import { KeyFilter } from '../../src/lib/key-filter.ts'
import { NEVER_MS } from '../conformance/database.ts'
import { MemoryDatabase } from '../support/memory-driver.ts'

const keyOf = (n: number) => Uint8Array.of(1, n)

/** A database that applies writes and answers page requests only when the test says so. */
function slowDatabase(initial: number[], bytes: number) {
  const stored = new Set(initial)
  const writes: Array<() => void> = []
  const pages: Array<(fails: boolean) => void> = []
  const filter = new KeyFilter(
    {
      prefix: [1],
      writesApplied: () => new Promise(resolve => writes.push(resolve)),
      cursor: () => {
        let after = -1
        const read = (max: number) => {
          const page = [...stored]
            .filter(n => n > after)
            .sort((a, b) => a - b)
            .slice(0, max)
          after = page.at(-1) ?? after
          return page.map(n => [keyOf(n), new Uint8Array(0)])
        }
        const next = max =>
          new Promise((resolve, reject) =>
            pages.push(fails => (fails ? reject(new Error('no answer')) : resolve(read(max)))),
          )
        return { next, close: async () => undefined }
      },
    },
    { bytes, missesBeforeScan: 2, keysPerPage: 3 },
  )
  return {
    stored,
    filter,
    put(n: number) {
      filter.addWrite([{ type: 'put', key: keyOf(n), value: keyOf(n) }])
      writes.push(() => stored.add(n))
    },
    delete(n: number) {
      filter.addWrite([{ type: 'del', key: keyOf(n) }])
      writes.push(() => stored.delete(n))
    },
    miss: () => filter.recordMiss(keyOf(255)),
    applyWrite: () => writes.shift()?.(),
    answerPage: () => pages.shift()?.(false),
    failPage: () => pages.shift()?.(true),
  }
}

test('never reports a stored key as absent, however writes and the scan interleave', async () => {
  const actions = ['put', 'delete', 'failPage', ...Array(3).fill(['miss', 'applyWrite', 'answerPage']).flat()]
  const step = fc.tuple(fc.constantFrom(...actions), fc.nat(40))
  let completeFilters = 0
  await fc.assert(
    fc.asyncProperty(
      fc.array(fc.nat(40), { maxLength: 6 }),
      fc.array(step, { minLength: 60, maxLength: 120 }),
      fc.constantFrom(8, 64),
      async (initial, steps, bytes) => {
        const database = slowDatabase(initial, bytes)
        for (const [action, n] of steps) {
          database[action](n)
          await nextTurn()
          expect([...database.stored].filter(each => database.filter.isAbsent(keyOf(each)))).toEqual([])
        }
        if (database.filter.isAbsent(keyOf(200))) completeFilters++
      },
    ),
    { seed: 60, numRuns: 200 },
  )
  expect(completeFilters).toBeGreaterThan(50)
})

test('is rebuilt after deleted keys have filled it', async () => {
  const database = slowDatabase([], 16)
  const build = async () => {
    for (let i = 0; i < 100; i++)
      for (const action of ['miss', 'applyWrite', 'answerPage']) await nextTurn(database[action]())
  }
  await build()
  expect(database.filter.isAbsent(keyOf(200))).toBe(true)
  for (let n = 0; n < 30; n++) {
    database.put(n)
    database.delete(n)
  }
  expect(database.filter.isAbsent(keyOf(200))).toBe(false)
  await build()
  expect([0, 29, 200].map(n => database.filter.isAbsent(keyOf(n)))).toEqual([true, true, true])
})

test('a database store stops querying for absent tasks, and still finds all others', async () => {
  let calls = 0
  const database = new MemoryDatabase({ valueBytes: 1000, parts: 100, bytes: 10_000 })
  const open = async () => {
    const driver = database.driver(async (_call, carryOut) => {
      calls++
      return carryOut()
    })
    const store = new DatabaseStore(
      recordDatabase(async () => driver),
      { renewMs: NEVER_MS },
    )
    await store.open()
    return store
  }
  const put = (store, key, n) => store.write([{ type: 'put', key, value: Uint8Array.of(n) }], { sync: true })
  const [old, recent, other] = [taskKey(1, 'old'), taskKey(200, 'recent'), Buffer.from('other')]
  const previous = await open()
  await put(previous, old, 1)
  await put(previous, other, 3)
  await previous.close()

  const store = await open()
  for (let n = 0; n < 100; n++) await store.get(taskKey(1, `missing-${n}`))
  await put(store, recent, 2)
  calls = 0
  for (let n = 0; n < 100; n++) expect(await store.get(taskKey(1, `new-${n}`))).toBeUndefined()
  expect(calls).toBe(0)
  const values = await store.getMany([taskKey(1, 'a'), old, taskKey(1, 'b'), recent, other])
  expect(values.map(value => value?.[0])).toEqual([undefined, 1, undefined, 2, 3])
  await store.close()
})
