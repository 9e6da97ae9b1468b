import { mkdtemp, readdir, rm, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import { LevelStore } from '../../../src/adapters/stores/level-store.ts'

describe('LevelStore', () => {
  let path: string

  beforeEach(async () => {
    path = await mkdtemp(join(tmpdir(), 'carillon-level-'))
    const store = new LevelStore(path)
    await store.open()
    for (let at = 0; at < 20; at++)
      await store.write([{ type: 'put', key: key(at), value: value(at) }], { sync: true })
    await store.close()
  })

  afterEach(() => rm(path, { recursive: true }))

  test('rejects a store without its CURRENT file and deletes nothing', async () => {
    await rm(join(path, 'CURRENT'))
    const before = await readdir(path)
    const opening = new LevelStore(path).open()
    await expect(opening).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
    await expect(opening).rejects.toThrow(/its CURRENT file is missing/)
    expect(await readdir(path)).toEqual(before)
  })

  test.each([
    ['a CURRENT that is empty', 'CURRENT', ''],
    ['a MANIFEST that is garbage', 'MANIFEST', 'garbage'.repeat(20)],
    ['a MANIFEST that is gone', 'MANIFEST', undefined],
  ])('reports STORE_CORRUPT for %s', async (_what, prefix, text) => {
    const file = join(path, await nameOf(prefix))
    if (text === undefined) await rm(file)
    else await writeFile(file, text)
    await expect(new LevelStore(path).open()).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
  })

  test('truncates a torn log after the last complete record', async () => {
    await truncate(join(path, await nameOf('00')), 25_000)
    const store = new LevelStore(path)
    await store.open()
    const read = await store.getMany(Array.from({ length: 20 }, (_, at) => key(at)))
    const kept = read.filter(found => found !== undefined)
    expect(kept.length).toBeGreaterThan(5)
    expect(kept.length).toBeLessThan(15)
    for (const [at, found] of read.entries()) expect(found).toEqual(at < kept.length ? value(at) : undefined)
    await store.close()
  })

  test('keeps synced and unsynced writes across log rotations', async () => {
    const store = new LevelStore(path, { writeBufferSize: 64 * 1024 })
    await store.open()
    for (let at = 100; at < 400; at++) {
      await store.write([{ type: 'put', key: key(at), value: value(at) }], { sync: at % 10 === 9 })
    }
    await store.close()
    const again = new LevelStore(path)
    await again.open()
    for (let at = 100; at < 400; at++) expect(await again.get(key(at))).toEqual(value(at))
    await again.close()
  })

  test('writes that wait together share batches of limited size, and keep their order and their sync', async () => {
    const store = new LevelStore(path)
    await store.open()
    const batches = vi.spyOn(ClassicLevel.prototype, 'batch')
    const put = (at: number, n: number) => [{ type: 'put' as const, key: key(at), value: value(n) }]
    // The first write starts immediately. The values of the others fill several batches.
    const writes = Array.from({ length: 101 }, (_, n) =>
      store.write(put(100 + (n % 2), n), { sync: n === 5 }),
    )
    await Promise.all([...writes, store.write([{ type: 'del', key: key(101) }], { sync: false })])
    const calls = batches.mock.calls as unknown as Array<[unknown[], { sync: boolean }]>
    expect(calls.length).toBeGreaterThan(1)
    expect(calls.length).toBeLessThan(10)
    expect(calls.map(([, { sync }]) => sync)).toEqual(calls.map((_, i) => i === 0))
    expect(await store.getMany([key(100), key(101)])).toEqual([value(100), undefined])
    batches.mockRestore()
    await store.close()
  })

  test('a write does not share a batch with writes before a clear', async () => {
    const store = new LevelStore(path)
    await store.open()
    const put = (at: number) =>
      store.write([{ type: 'put', key: key(at), value: value(at) }], { sync: false })
    await Promise.all([put(100), put(101), store.clear({ gte: key(100), lt: key(200) }), put(102)])
    expect(await store.getMany([key(101), key(102)])).toEqual([undefined, value(102)])
    await store.close()
  })

  test('reads text between binary bounds, and reports whether more entries follow', async () => {
    const store = new LevelStore(path)
    await store.open()
    const keyOf = (n: number) => Uint8Array.of(0xf0, n, 0x61)
    const values = [Buffer.alloc(2 ** 21), Uint8Array.of(0xe2, 0x82, 0x62, 0, 0x63), Uint8Array.of(1)]
    await store.write(
      values.map((value, i) => ({ type: 'put', key: keyOf(0xfd + i), value })),
      { sync: false },
    )
    const lt = keyOf(0xff)
    expect((await store.readText({ gte: keyOf(0xfd), lt }, 10)).isLast).toBe(false)
    expect(await store.readText({ gte: keyOf(0xfe), lt }, 10)).toEqual({
      entries: [['\ufffd\ufffda', '\ufffdb\0c']],
      isLast: true,
    })
    await store.close()
  })

  async function nameOf(prefix: string): Promise<string> {
    const name = (await readdir(path)).find(name => name.startsWith(prefix))
    expect(name).toBeDefined()
    return name as string
  }
})

function key(at: number): Uint8Array {
  return Uint8Array.of(1, at >> 8, at & 255)
}

function value(at: number): Uint8Array {
  return Uint8Array.from({ length: 2000 }, (_, index) => Math.imul(index * 7 + at, 2654435761) >>> 13)
}
