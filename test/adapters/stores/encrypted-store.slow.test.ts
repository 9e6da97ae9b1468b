import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { Cipher } from '../../../src/adapters/stores/cipher.ts'
import { openDataDir } from '../../../src/adapters/stores/data-dir.ts'
import { EncryptedStore, withEncryption } from '../../../src/adapters/stores/encrypted-store.ts'
import { MemoryStore } from '../../../src/adapters/stores/memory-store.ts'
import { SystemClock } from '../../../src/adapters/system/system-clock.ts'
import { keysWithPrefix, META_KEY } from '../../../src/engine/store/keys.ts'
import { encodeMeta } from '../../../src/engine/store/meta.ts'
import { createNode } from '../../../src/index.ts'
import type { Store } from '../../../src/ports/store.ts'
import { storeConformance } from '../../conformance/store.ts'

const [A, B, C] = ['a', 'b', 'c'].map(letter => letter.repeat(32)) as [string, string, string]
const QUIET = { tell: () => undefined }
/** Without repetitions, so LevelDB's compression leaves it as it is. */
const SECRET = 'q7Zk2xWv9Lr4'

storeConformance(
  'EncryptedStore',
  async () => ({
    store: new EncryptedStore(new MemoryStore(), new Cipher(A)),
    settle: promise => promise,
    dispose: async () => {},
  }),
  { runs: 100 },
)

async function entriesOf(store: Store): Promise<string[]> {
  const cursor = store.cursor({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) })
  const entries: string[] = []
  for (let page = await cursor.next(1000); page.length > 0; page = await cursor.next(1000))
    for (const entry of page)
      entries.push(entry.map(bytes => Buffer.from(bytes).toString('latin1')).join('='))
  await cursor.close()
  return entries
}

describe('a value', () => {
  const [place, value] = [Buffer.from('t1'), Buffer.from(SECRET)]

  test('encrypts differently each time and decrypts with a new Cipher', () => {
    const cipher = new Cipher(A)
    const stored = [cipher, cipher, new Cipher(A)].map(each => Buffer.from(each.encrypt(place, value)))
    expect(new Set(stored.map(bytes => bytes.subarray(16).toString('hex'))).size).toBe(3)
    for (const bytes of stored) expect(Buffer.from(new Cipher(A).decrypt(place, bytes))).toEqual(value)
  })

  test('is not decrypted if modified, truncated or moved to another key', () => {
    const cipher = new Cipher(A)
    const stored = Uint8Array.from(cipher.encrypt(place, value))
    const broken = [...stored.keys()].flatMap(i => [stored.with(i, stored[i]! ^ 1), stored.slice(0, i || 1)])
    for (const bytes of broken)
      expect([...cipher.decrypt(place, bytes)]).toEqual([...Array(8).fill(0), ...bytes])
    expect(cipher.decrypt(Buffer.from('t2'), stored).slice(8)).toEqual(stored)
  })

  test('that was stored by the first version with encryption is read', () => {
    const cipher = new Cipher(A)
    const stored = Buffer.from(
      '9ed861f47e65304a37d4830000000000f59f78befe6bc65e4fe034bb82fb16c85e362bb1c1e92eb7cf6de8f7',
      'hex',
    )
    expect([cipher.id, Buffer.from(cipher.decrypt(place, stored)).toString()]).toEqual([
      'dfa650493609c5a0',
      SECRET,
    ])
  })
})

describe('re-encrypting a store', () => {
  async function plainStore(): Promise<Store> {
    const store = new MemoryStore()
    await store.open()
    const meta = encodeMeta({ format: 2, store: '0'.repeat(32), boot: 1, ranges: 256, journalFrom: 1 })
    const values = Array.from({ length: 4500 }, (_, i) => ({
      type: 'put' as const,
      key: Buffer.from(`${'ajt'[i % 3]}${i}`),
      value: Buffer.from(i % 10 === 0 ? '' : `${SECRET} ${i}`),
    }))
    await store.write([{ type: 'put', key: META_KEY, value: meta }, ...values], { sync: true })
    return store
  }

  /** Simulates a crash after the given number of writes. */
  async function cutAt(writes: number, store: Store, keys: string[]): Promise<void> {
    const { write } = store
    let left = writes
    store.write = (...args) => (left-- > 0 ? write.apply(store, args) : Promise.reject(new Error('killed')))
    await expect(withEncryption(store, keys, QUIET)).rejects.toThrow('killed')
    store.write = write
  }

  test.each([0, 1, 2, 3])(
    'resumes after a crash that follows %i writes, even with a newer key',
    async writes => {
      const store = await plainStore()
      const before = await entriesOf(store)
      await cutAt(writes, store, [A])
      expect(await entriesOf(await withEncryption(store, [A], QUIET))).toEqual(before)
      await cutAt(writes, store, [B, A])
      await withEncryption(store, [C, B, A], QUIET)
      expect(await entriesOf(await withEncryption(store, [C], QUIET))).toEqual(before)
      expect((await entriesOf(store)).join()).not.toContain(SECRET)
    },
  )

  test('requires both keys until it completes and changes nothing if one is missing', async () => {
    const store = await plainStore()
    await withEncryption(store, [A], QUIET)
    await cutAt(1, store, [B, A])
    const before = await entriesOf(store)
    for (const keys of [[A], [B], [C, B], [C, A]])
      await expect(withEncryption(store, keys, QUIET)).rejects.toMatchObject({ code: 'STORE_ENCRYPTED' })
    expect(await entriesOf(store)).toEqual(before)
  })
})

describe('a node with keys', () => {
  function folder(): string {
    const path = mkdtempSync(join(tmpdir(), 'carillon-encrypted-'))
    onTestFinished(() => rmSync(path, { recursive: true }))
    return path
  }

  async function inStore<T>(path: string, act: (store: Store) => Promise<T>): Promise<T> {
    const { store, close } = await openDataDir(path, { clock: new SystemClock() })
    return act(store).finally(close)
  }

  const isInFiles = (path: string): boolean =>
    readdirSync(join(path, 'db')).some(name => readFileSync(join(path, 'db', name)).includes(SECRET))

  const start = (dataDir: string, keys?: string[], more: object = {}) =>
    createNode({
      ...{ dataDir, log: false, encryption: keys && { keys }, ...more },
      handlers: {
        echo: async run => {
          run.log(`line ${SECRET}`)
          return run.step('first', () => run.payload)
        },
      },
    })

  async function fill(dataDir: string, keys?: string[]): Promise<void> {
    await using node = await start(dataDir, keys)
    await (await node.schedule({ id: 'ran', name: 'echo', payload: SECRET })).result()
    await node.schedule({ id: 'waits', name: 'echo', payload: SECRET, after: '1h' })
  }

  async function expectWhole(dataDir: string, keys: string[], more?: object): Promise<void> {
    await using node = await start(dataDir, keys, more)
    expect((await node.task('waits'))?.payload).toBe(SECRET)
    expect((await node.result('ran')).result).toBe(SECRET)
    expect((await node.logs('ran')).map(({ line }) => line)).toEqual([`line ${SECRET}`])
  }

  test('stores no plaintext payloads, results or logs, and cannot start or repair without its key', async () => {
    const dataDir = folder()
    await fill(dataDir, [A])
    expect(isInFiles(dataDir)).toBe(false)
    const before = await inStore(dataDir, entriesOf)
    for (const keys of [undefined, [B]])
      await expect(start(dataDir, keys, { repair: true })).rejects.toMatchObject({ code: 'STORE_ENCRYPTED' })
    expect(await inStore(dataDir, entriesOf)).toEqual(before)
    await expectWhole(dataDir, [A])
  })

  test('encrypts an existing directory, leaves no plaintext and rotates its key', async () => {
    const dataDir = folder()
    await fill(dataDir)
    expect(isInFiles(dataDir)).toBe(true)
    await expectWhole(dataDir, [A])
    expect(isInFiles(dataDir)).toBe(false)
    const lines: string[] = []
    await expectWhole(dataDir, [B, A], { log: (line: string) => lines.push(line) })
    expect(lines).toContain(
      `The stored data is now encrypted with key ${new Cipher(B).id}. This node no longer needs key ${new Cipher(A).id}.`,
    )
    await expectWhole(dataDir, [`${B}\n`])
  })

  test('distinguishes corruption from a wrong key and can be repaired', async () => {
    const dataDir = folder()
    await fill(dataDir, [A])
    await inStore(dataDir, async store => {
      const cursor = store.cursor(keysWithPrefix('j'))
      const [[key, value]] = (await cursor.next(1)) as [[Uint8Array, Uint8Array]]
      await cursor.close()
      await store.write([{ type: 'put', key, value: value.with(20, value[20]! ^ 1) }], { sync: true })
    })
    await expect(start(dataDir, [A])).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
    await using node = await start(dataDir, [A], { repair: true })
    expect((await node.task('waits'))?.payload).toBe(SECRET)
  })

  test.each([
    [A, 'encryption'],
    [null, 'encryption'],
    [{ key: A }, 'encryption'],
    [{ keys: A }, 'encryption'],
    [{ keys: [] }, 'encryption'],
    [{ keys: [A, undefined] }, 'encryption.keys[1]'],
    [{ keys: [A.slice(1)] }, 'encryption.keys[0]'],
  ])('rejects %j without revealing a key', async (encryption, field) => {
    await expect(createNode({ store: 'memory', encryption: encryption as never })).rejects.toMatchObject({
      ...{ code: 'INVALID', field },
      message: expect.not.stringContaining('aaaa'),
    })
  })
})
