import { expect, onTestFinished, test, vi } from 'vitest'
import { DatabaseStore } from '../../../../src/adapters/stores/databases/database-store.ts'
import { recordDatabase } from '../../../../src/adapters/stores/databases/records/database.ts'
import { MemoryDatabase } from '../../../support/memory-driver.ts'

test('a changed address is published, even if the first update fails', async () => {
  const database = new MemoryDatabase({ valueBytes: 10_000, parts: 100, bytes: 100_000 })
  const open = async () => {
    const connect = recordDatabase(async () => database.driver())
    const store = new DatabaseStore(connect, { slots: 2, waitMs: 0, renewMs: 10 })
    onTestFinished(() => store.close())
    await store.open()
    return store.shared
  }
  const [moving, other] = [await open(), await open()]
  let addresses = ['10.0.0.1:7400']
  await moving.publishAddresses(() => addresses)
  expect(await other.addresses()).toEqual(addresses)
  vi.spyOn(moving, 'announce').mockRejectedValueOnce(new Error('the database is unreachable'))
  addresses = ['10.0.0.2:7400']
  await expect.poll(() => other.addresses()).toEqual(addresses)
})
