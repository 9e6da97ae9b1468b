import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { RollbackGuard } from '../../../src/adapters/instance/rollback-guard.ts'
import { MeshRecord } from '../../../src/adapters/stores/databases/mesh-record.ts'
import type { InboxTable } from '../../../src/ports/inbox.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const clock = {
  setTimer(ms: number, callback: () => void) {
    const timer = setTimeout(callback, ms)
    return { cancel: () => clearTimeout(timer) }
  },
}
const ROW = { id: 'calls_1', bytes: new Uint8Array(1) }
/** A record with format 2, as version 0.6.0 writes it. */
const RAISED_RECORD =
  '{"copiedAt":null,"name":"shop (The mesh name is not the cause. Carillon 0.5.0 would ignore the deferred calls in this database. To roll back, first run Carillon 0.6.0 for a minute with `listen`, and without the `defer` option in any process.)","home":"here","format":2,"rollback":"To roll back, first run Carillon 0.6.0 for a minute with `listen`, and without the `defer` option in any process."}'

function databaseOf(text = '{"copiedAt":null,"name":"shop","home":"here"}') {
  const database = { text, rows: new Set<string>(), afterListing: async (): Promise<void> => undefined }
  const record = new MeshRecord({
    name: 'postgres://db/app',
    held: async () => [],
    identity: async () => 'here',
    readMeshRecord: async () => database.text,
    swapMeshRecord: async (before, next) => {
      if (before !== database.text) return false
      database.text = next
      return true
    },
  })
  const table: InboxTable = {
    insert: async ({ id }) => void database.rows.add(id),
    delete: async () => database.rows.clear(),
    page: async after => {
      const rows = [...database.rows].filter(id => id > after).map(id => ({ ...ROW, id }))
      await database.afterListing()
      return rows
    },
  }
  let count = 0
  const start = async (defers: boolean, readsDeferredCalls = true): Promise<RollbackGuard> => {
    const parts = { clock, record, table, defers, self: `process-${count++}` }
    const guard = new RollbackGuard({ ...parts, readsDeferredCalls: () => readsDeferredCalls })
    onTestFinished(() => guard.stop())
    await guard.start()
    return guard
  }
  // Version 0.5.0 starts only if the stored name equals its own.
  const admitsOldVersion = (): boolean => JSON.parse(database.text).name === 'shop'
  return Object.assign(database, { record, start, admitsOldVersion })
}

test('the format stays raised while a process with defer runs, and is lowered within a minute afterwards', async () => {
  const database = databaseOf()
  for (const _ of [1, 2]) await database.start(false)
  const deferring = await database.start(true)
  expect(database.text).toBe(RAISED_RECORD)
  for (let second = 0; second < 300; second++) {
    await vi.advanceTimersByTimeAsync(1000)
    expect(database.admitsOldVersion()).toBe(false)
  }
  deferring.stop()
  await vi.advanceTimersByTimeAsync(60_000)
  expect(database.text).toBe(databaseOf().text)
})

test('the format stays raised while a deferred call is stored, even if the scheduler never met its process', async () => {
  const database = databaseOf(RAISED_RECORD)
  await database.record.checkName({ name: 'shop' })
  database.rows.add(ROW.id)
  await database.start(false, false)
  await vi.advanceTimersByTimeAsync(300_000)
  expect(database.admitsOldVersion()).toBe(false)
  database.rows.clear()
  await vi.advanceTimersByTimeAsync(60_000)
  expect(database.admitsOldVersion()).toBe(true)
})

test('a suspended process keeps the format raised with a call that the listing has just missed', async () => {
  const database = databaseOf()
  const suspended = await database.start(true)
  suspended.stop()
  database.afterListing = () => suspended.table.insert(ROW)
  await database.start(false)
  await vi.advanceTimersByTimeAsync(60_000)
  expect([database.rows.size, database.admitsOldVersion()]).toEqual([1, false])
})

test('a newer format is rejected with the step that its release has stored', async () => {
  const { record } = databaseOf('{"format":3,"rollback":"Run the tool first."}')
  await expect(record.checkName({})).rejects.toMatchObject({
    code: 'STORE_FORMAT',
    message: expect.stringMatching(/has format 3.*Run the tool first\.$/),
  })
})
