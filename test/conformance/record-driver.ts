/** Conformance tests for RecordDriver (src/adapters/stores/databases/records/driver.ts) and the store built on it. */

import { randomBytes } from 'node:crypto'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import type { Message } from '../../src/adapters/network/database/messages.ts'
import { DatabaseStore } from '../../src/adapters/stores/databases/database-store.ts'
import { recordDatabase } from '../../src/adapters/stores/databases/records/database.ts'
import type {
  EntryOp,
  RecordDriver,
  VersionedRecord,
} from '../../src/adapters/stores/databases/records/driver.ts'
import { isTransientStoreError } from '../../src/errors.ts'
import { type DatabaseUnderTest, databaseConformance } from './database.ts'
import type { ConformanceOptions } from './store.ts'

interface DriverUnderTest extends Pick<DatabaseUnderTest, 'server'> {
  readonly connect: () => Promise<RecordDriver>
}

const HEAD = { kind: 'head', id: 1 } as const
const ALL = { gte: new Uint8Array(0), lt: Uint8Array.of(255, 255), reverse: false, values: true }

/** `make` must return an empty database. */
export function recordDriverConformance(
  name: string,
  make: () => Promise<DriverUnderTest>,
  options: ConformanceOptions = { runs: 10 },
): void {
  databaseConformance(
    name,
    async () => {
      const { connect, server } = await make()
      return { connect: recordDatabase(connect), server }
    },
    options,
  )

  describe(`${name} conforms to RecordDriver`, () => {
    let connect: DriverUnderTest['connect']
    let driver: RecordDriver
    const stores: DatabaseStore[] = []

    beforeEach(async () => {
      ;({ connect } = await make())
      driver = await connect()
    })

    afterEach(async () => {
      await Promise.all(stores.splice(0).map(store => store.close()))
      await driver.close()
    })

    async function opened(): Promise<DatabaseStore> {
      const store = new DatabaseStore(recordDatabase(connect), { slots: 2, waitMs: 0, renewMs: 100 })
      stores.push(store)
      await store.open()
      return store
    }

    test('exactly one concurrent swap succeeds, and only its writes are applied', async () => {
      let before: string | undefined
      for (const round of ['first', 'second']) {
        const names = ['a', 'b', 'c', 'd'].map(name => `${round} ${name}`)
        // A blocked swap may abort another swap's transaction. Read the record to learn the outcome.
        const swap = (name: string): Promise<boolean> =>
          driver.swap(HEAD, before, recordOf(name), [putOf(name)]).catch(async (error: unknown) => {
            if (!isTransientStoreError(error)) throw error
            return (await driver.record(HEAD))?.version === name || swap(name)
          })
        const set = await Promise.all(names.map(swap))
        expect(set.filter(Boolean)).toHaveLength(1)
        before = names[set.indexOf(true)]
        expect((await driver.record(HEAD))?.version).toBe(before)
        const values = await driver.get(
          1,
          'data',
          names.map(name => Buffer.from(name)),
        )
        expect(values.map(value => value !== undefined)).toEqual(set)
      }
    })

    test('a swap from an unknown version fails and writes nothing', async () => {
      expect(await driver.swap(HEAD, 'never', recordOf('a'), [putOf('a')])).toBe(false)
      expect(await driver.swap(HEAD, 'never', recordOf('a'))).toBe(false)
      expect(await driver.record(HEAD)).toBeUndefined()
      expect(await driver.page(1, 'data', ALL, 10)).toEqual([])
    })

    test('isolates record kinds, slots and areas', async () => {
      for (const id of [1, 2, 10, 256]) {
        await driver.swap({ kind: 'lease', id }, undefined, recordOf(`lease ${id}`))
        await driver.swap({ kind: 'mesh', id }, undefined, recordOf('mesh'))
        const parts = [putOf(`data ${id}`), { ...putOf('piece'), area: 'pieces' } as const]
        await driver.swap({ kind: 'head', id }, undefined, recordOf('head'), parts)
      }
      const leases = [...(await driver.leases())].map(([id, { body }]) => `${id}: ${Buffer.from(body)}`)
      expect(leases.sort()).toEqual(['10: lease 10', '1: lease 1', '256: lease 256', '2: lease 2'])
      for (const reverse of [false, true]) {
        const page = await driver.page(1, 'data', { ...ALL, reverse }, 10)
        expect(page.map(([key]) => String(Buffer.from(key)))).toEqual(['data 1'])
      }
    })

    test('stores a value above the request size limit, and deletes its chunks on overwrite', async () => {
      const store = await opened()
      const key = Buffer.from('large')
      for (const size of [driver.limits.bytes + driver.limits.valueBytes, driver.limits.valueBytes, 1]) {
        const value = randomBytes(size)
        await store.write([{ type: 'put', key, value }], { sync: true })
        expect(value.equals((await store.get(key)) as Uint8Array)).toBe(true)
      }
      for (const area of ['pieces', 'intent'] as const)
        expect(await driver.page(1, area, ALL, 1)).toHaveLength(0)
    })

    test('delivers messages of any size in order', async () => {
      const [from, to] = [await (await opened()).shared.messages(), await (await opened()).shared.messages()]
      const sent = [10, 2 * driver.limits.valueBytes, 1, 300, 20].map(size => randomBytes(size))
      const received: Message[] = []
      const receiving = (async () => {
        while (received.length < sent.length) received.push(...(await to.receive()))
      })()
      for (const some of [sent.slice(0, 3), sent.slice(3, 4), sent.slice(4)])
        await from.send(some.map(bytes => ({ to: to.box, bytes })))
      await receiving
      expect(received.map((each, at) => each.from === from.box && sent[at]?.equals(each.bytes))).toEqual(
        sent.map(() => true),
      )
      await Promise.all([from.close(), to.close()])
      expect(await driver.page(2, 'messages', ALL, 1)).toHaveLength(0)
    })
  })
}

function recordOf(text: string): VersionedRecord {
  return { version: text, body: Buffer.from(text) }
}

function putOf(text: string): EntryOp {
  return { type: 'put', area: 'data', key: Buffer.from(text), value: Buffer.from(text) }
}
