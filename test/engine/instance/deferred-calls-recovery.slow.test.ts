/** Deferred calls while a scheduler reconnects to the database, or catches up after its start. */

import { beforeAll, describe, expect, test, vi } from 'vitest'
import { DeferredPass } from '../../../src/engine/requests/inbox/deferred-pass.ts'
import { CarillonError } from '../../../src/errors.ts'
import { loadModules, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

const DEFERS = { defers: true }

beforeAll(loadModules)

const later = (id: string, payload?: unknown) => ({ id, name: 'work', after: '1d', payload })

describe('I11: a scheduler that has not reconnected to the database', () => {
  /** Leaves the inbox with the creation of `new` and the cancellation of `old`, which the scheduler has not noticed. */
  async function startOutage(db: SharedDatabase) {
    const first = await db.node()
    await first.schedule({ ...later('old'), after: '20s' })
    await first.host.close(1000)
    const script = await db.client(DEFERS)
    await script.schedule(later('new'))
    await script.cancel('old')
    await script.host.close(1000)
    const rows = new Map(db.server.inbox)
    db.clearRows()
    const node = await db.node()
    const web = await db.client()
    await web.call(api => api.ready())
    const { ports, storage } = node.host.instance.engine
    const reopen = vi.spyOn(ports.store, 'reopen')
    const error = new CarillonError('STORE_UNREACHABLE', 'The database is restarting.')
    reopen.mockRejectedValue(error)
    vi.spyOn(ports.store, 'write').mockRejectedValueOnce(error)
    web.schedule(later('other')).catch(() => undefined)
    await db.sleep(200)
    expect(storage.store.writesBlockedBy).toBe(error)
    for (const [id, bytes] of rows) db.server.inbox.set(id, bytes)
    return { node, web, reconnect: () => reopen.mockRestore() }
  }

  test('answers queries only after it has executed the deferred calls', () =>
    onSharedDatabase(async db => {
      const { node, web, reconnect } = await startOutage(db)
      const answers = Promise.all([web.task('new'), node.task('new'), web.task('old')])
      await db.sleep(500)
      reconnect()
      expect(await answers).toMatchObject([{ id: 'new' }, { id: 'new' }, null])
    }))

  test('rejects queries after 5 seconds, unless its own process reads a task in memory', () =>
    onSharedDatabase(async db => {
      const { node, web } = await startOutage(db)
      const from = db.history.now
      expect(await node.task('old')).toMatchObject({ id: 'old' })
      expect(db.history.now - from).toBeLessThan(100)
      const outcomes = await Promise.allSettled([node.task('new'), web.task('old')])
      for (const outcome of outcomes) expect(outcome).toMatchObject({ reason: { code: 'STORE_UNREACHABLE' } })
      expect(db.history.now - from).toBeLessThan(6000)
    }))
})

describe('I10: a starting scheduler', () => {
  /** Makes each row take 100 ms, like a row with many calls. */
  function slowDownPasses(db: SharedDatabase) {
    const { execute } = DeferredPass.prototype
    return vi.spyOn(DeferredPass.prototype, 'execute').mockImplementation(async function (
      this: DeferredPass,
      rows,
    ) {
      await db.sleep(100 * rows.size)
      return execute.call(this, rows)
    })
  }

  test('executes a cancellation that was deferred during its first pass before it starts the task', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      for (let i = 0; i < 50; i++) await web.schedule({ id: `t${i}`, name: 'work', payload: i })
      using passes = slowDownPasses(db)
      const node = db.node()
      while (passes.mock.calls.length === 0) await db.sleep(100)
      expect(await web.cancel('t0')).toBe('deferred')
      await node
      await db.sleep(20_000)
      expect(db.ran).toHaveLength(49)
      expect(db.ran).not.toContain(0)
    }))

  test('starts runs although calls are deferred as fast as it executes them', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await web.schedule({ name: 'work', payload: 'overdue' })
      for (let i = 0; i < 30; i++) await web.schedule(later(`t${i}`))
      using _ = slowDownPasses(db)
      const node = db.node()
      const from = db.history.now
      for (let i = 0; db.ran.length === 0 && i < 300; i++) {
        web.schedule(later(`u${i}`)).catch(() => undefined)
        await db.sleep(100)
      }
      expect(db.history.now - from).toBeLessThan(10_000)
      await node
    }))
})
