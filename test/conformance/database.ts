/**
 * Conformance tests for database backends (src/adapters/stores/databases/database-store.ts). They cover the Store
 * contract and exclusive slot ownership.
 */

import { afterEach, describe, expect, onTestFinished, test } from 'vitest'
import {
  type ConnectDatabase,
  DatabaseStore,
  type DatabaseStoreOptions,
} from '../../src/adapters/stores/databases/database-store.ts'
import type { StoreOp } from '../../src/ports/store.ts'
import { type ConformanceOptions, type StoreUnderTest, storeConformance } from './store.ts'

export interface DatabaseUnderTest {
  /** Each call connects as if from a separate process. */
  readonly connect: ConnectDatabase
  readonly server?: StoreUnderTest['server']
}

/** A lease renewal interval so long that the slot holder appears suspended. */
export const NEVER_MS = 2 ** 30

/** `make` must return an empty database. */
export function databaseConformance(
  name: string,
  make: () => Promise<ConnectDatabase | DatabaseUnderTest>,
  options: ConformanceOptions = { runs: 10 },
): void {
  const made = async (): Promise<DatabaseUnderTest> => {
    const database = await make()
    return typeof database === 'function' ? { connect: database } : database
  }

  storeConformance(
    name,
    async () => {
      const { connect, server } = await made()
      const again = () => new DatabaseStore(connect)
      return { store: again(), again, server, settle: promise => promise, dispose: async () => {} }
    },
    options,
  )

  inboxConformance(name, async () => (await made()).connect)

  describe(`${name} slots`, () => {
    const stores: DatabaseStore[] = []
    afterEach(() => Promise.all(stores.splice(0).map(store => store.close())))

    async function opened(
      connect: ConnectDatabase,
      given: Partial<DatabaseStoreOptions> = {},
    ): Promise<DatabaseStore> {
      const store = new DatabaseStore(connect, given)
      stores.push(store)
      await store.open()
      return store
    }

    test('rejects a slot that a live node holds, and isolates the data of each slot', async () => {
      const { connect } = await made()
      const first = await opened(connect, { renewMs: 50 })
      await first.write([put('a', 'first')], { sync: true })
      await expect(opened(connect, { waitMs: 0 })).rejects.toThrow(`in use by process ${process.pid} on host`)
      const second = await opened(connect, { slots: 2, waitMs: 0 })
      expect(second.slot).toBe(2)
      expect(await second.get(Buffer.from('a'))).toBeUndefined()
      await first.close()
      const third = await opened(connect, { slots: 2, waitMs: 0 })
      expect(await textAt(third, 'a')).toBe('first')
    })

    test('a holder that lost its slot can neither write nor read', async () => {
      const { connect } = await made()
      const first = await opened(connect, { renewMs: NEVER_MS })
      await first.write([put('a', 'first'), put('b', 'first')], { sync: true })
      const [deadSlot] = await first.shared.slots()
      const second = await opened(connect, { deadSlot })
      await second.write([put('b', 'second')], { sync: true })
      await expect(first.write([put('a', 'late')], { sync: true })).rejects.toMatchObject({
        code: 'STORE_LOCKED',
      })
      await expect(first.get(Buffer.from('b'))).rejects.toMatchObject({ code: 'STORE_LOCKED' })
      await expect(first.reopen()).rejects.toMatchObject({ code: 'STORE_LOCKED' })
      await first.close()
      await second.write([put('c', 'second')], { sync: true })
      expect([await textAt(second, 'a'), await textAt(second, 'b')]).toEqual(['first', 'second'])
    })

    test("all slots share the first stored secret and the holders' addresses", async () => {
      const { connect } = await made()
      const options = { slots: 2, waitMs: 0, renewMs: 50 }
      const [first, second] = [
        (await opened(connect, options)).shared,
        (await opened(connect, options)).shared,
      ]
      expect(await first.access()).toBeUndefined()
      const kept = await Promise.all([
        first.keep({ name: 'one', secrets: ['a'.repeat(32)] }),
        second.keep({ name: 'two', secrets: ['b'.repeat(32)] }),
      ])
      expect(kept[0]).toEqual(kept[1])
      expect(await second.isCopy()).toBe(false)
      await first.announce(['10.0.0.1:7400'])
      expect([await first.addresses(), await second.addresses()]).toEqual([[], ['10.0.0.1:7400']])
    })
  })
}

export function inboxConformance(name: string, make: () => Promise<ConnectDatabase>): void {
  test(`${name} shares an ordered task inbox between processes`, async () => {
    const connect = await make()
    const [writer, reader] = [await connect(), new DatabaseStore(connect)]
    onTestFinished(async () => void (await Promise.all([writer.close(), reader.close()])))
    await reader.open()
    const readAfter = async (after: string): Promise<string[]> => {
      const [row] = await reader.inbox.page(after, 1)
      return row === undefined ? [] : [`${row.id} ${row.bytes.length}`, ...(await readAfter(row.id))]
    }
    for (const id of ['0b', '0_', '09', '0b'])
      await writer.inbox.insert({ id, bytes: new Uint8Array(id === '0_' ? 300 * 1024 : 1) })
    expect(await readAfter('')).toEqual(['09 1', '0_ 307200', '0b 1'])
    await reader.inbox.delete(['09', '0b', 'absent'])
    expect(await readAfter('')).toEqual(['0_ 307200'])
  })
}

export function put(key: string, value: string): StoreOp {
  return { type: 'put', key: Buffer.from(key), value: Buffer.from(value) }
}

export async function textAt(store: DatabaseStore, key: string): Promise<string | undefined> {
  const value = await store.get(Buffer.from(key))
  return value && Buffer.from(value).toString()
}
