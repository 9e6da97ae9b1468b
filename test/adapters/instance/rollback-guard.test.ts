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
  const start = (readsDeferredCalls = true): RollbackGuard => {
    const parts = { clock, record, table, self: `process-${count++}` }
    const guard = new RollbackGuard({ ...parts, readsDeferredCalls: () => readsDeferredCalls })
    onTestFinished(() => guard.stop())
    guard.start()
    return guard
  }
  // Version 0.5.0 starts only if the stored name equals its own.
  const admitsOldVersion = (): boolean => JSON.parse(database.text).name === 'shop'
  return Object.assign(database, { record, start, admitsOldVersion })
}

test('only a deferred call raises the format, and the format is lowered within a minute of its execution', async () => {
  const database = databaseOf()
  database.start()
  const { table } = database.start()
  await table.insert({ ...ROW, id: '1' })
  await vi.advanceTimersByTimeAsync(300_000)
  expect(database.text).toBe(databaseOf().text)
  await table.insert(ROW)
  expect(database.text).toBe(RAISED_RECORD)
  await table.delete([ROW.id])
  await vi.advanceTimersByTimeAsync(60_000)
  expect(database.text).toBe(databaseOf().text)
})

test('a raised record gets its suffix back after version 0.5.0 has renamed the mesh', async () => {
  const database = databaseOf(JSON.stringify({ ...JSON.parse(RAISED_RECORD), name: 'shop' }))
  await database.record.raiseFormat()
  expect(database.admitsOldVersion()).toBe(false)
})

test('the format stays raised while a deferred call is stored, even if the scheduler never met its process', async () => {
  const database = databaseOf(RAISED_RECORD)
  await database.record.checkName({ name: 'shop' })
  database.rows.add(ROW.id)
  database.start(false)
  await vi.advanceTimersByTimeAsync(300_000)
  expect(database.admitsOldVersion()).toBe(false)
  database.rows.clear()
  await vi.advanceTimersByTimeAsync(60_000)
  expect(database.admitsOldVersion()).toBe(true)
})

test('a suspended process keeps the format raised with a call that the listing has just missed', async () => {
  const database = databaseOf()
  const suspended = database.start()
  await suspended.table.insert(ROW)
  database.rows.clear()
  suspended.stop()
  database.afterListing = () => suspended.table.insert(ROW)
  database.start()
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
