import { randomBytes } from 'node:crypto'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { LevelStore } from '../../../src/adapters/stores/level-store.ts'

const VALUE = randomBytes(40_000)
const KEYS = Array.from({ length: 1000 }, (_, i) => Uint8Array.of(0x74, 0, i >> 8, i & 255))

let path: string
let store: LevelStore

beforeEach(async () => {
  path = mkdtempSync(join(tmpdir(), 'carillon-reclaim-'))
  store = new LevelStore(path)
  await store.open()
  await store.write(
    KEYS.map(key => ({ type: 'put', key, value: VALUE })),
    { sync: false },
  )
})

afterEach(async () => {
  await store.close()
  rmSync(path, { recursive: true })
})

const reclaim = (): Promise<void> => store.reclaimer.reclaim(performance.now() + 3_600_000)
const remove = (keys: Uint8Array[]): Promise<void> =>
  store.write(
    keys.map(key => ({ type: 'del', key })),
    { sync: false },
  )

test('the space of deleted values returns, and the values between them stay', async () => {
  await store.compact()
  await remove(KEYS.filter((_, i) => i % 10 !== 0))
  expect(await store.bytes()).toBeGreaterThan(40e6)
  await reclaim()
  expect(await store.bytes()).toBeLessThan(6e6)
  expect((await store.getMany(KEYS)).map(value => value?.length)).toEqual(
    KEYS.map((_, i) => (i % 10 === 0 ? VALUE.length : undefined)),
  )
})

test('the space returns after a restart, even if an open cursor kept the values through a compaction', async () => {
  const cursor = store.cursor({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) })
  await remove(KEYS)
  await store.compact()
  await cursor.close()
  await store.close()
  store = new LevelStore(path)
  await store.open()
  expect(await store.bytes()).toBeGreaterThan(40e6)
  await reclaim()
  expect(await store.bytes()).toBeLessThan(2e6)
})

test('files with mostly live values are not rewritten', async () => {
  await store.compact()
  await remove(KEYS.filter((_, i) => i % 10 === 0))
  const tables = (): string[] => readdirSync(path).filter(name => name.endsWith('.ldb'))
  const before = tables()
  await reclaim()
  expect(tables()).toEqual(expect.arrayContaining(before))
})
