/** Tests the outbox in SQLite, and the argument checks of enqueue(). */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { setImmediate } from 'node:timers/promises'
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { createHttpClient } from '../../../src/http/index.ts'
import { CarillonError, createNode, type Node, type Run, type TaskOptions } from '../../../src/index.ts'
import { enqueue, relayOutbox } from '../../../src/integrations/outbox/index.ts'
import { SqliteOutboxTable } from '../../../src/integrations/outbox/sqlite-table.ts'

let folder: string
let app: DatabaseSync
let file: DatabaseSync
let node: Pick<Node, 'schedule' | 'closed' | 'close' | 'runs' | 'task' | 'cancel'>
const ran: unknown[] = []
const lines: string[] = []
const log = (line: string): void => void lines.push(line)

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), 'carillon-outbox-'))
  const path = join(folder, 'app.db')
  app = new DatabaseSync(path)
  app.exec('pragma journal_mode = wal; create table orders (id integer primary key, item text)')
  file = new DatabaseSync(path)
  ran.length = 0
  lines.length = 0
  node = await createNode({ store: 'memory', handlers: { mail: run => void ran.push(run.payload) } })
})

afterEach(async () => {
  await node.close()
  app.close()
  file.close()
  rmSync(folder, { recursive: true })
})

const left = (): unknown[] => app.prepare('select id, refused from carillon_outbox').all()
async function until(isSo: () => boolean): Promise<void> {
  for (let i = 0; i < 1000 && !isSo(); i++) await new Promise(resolve => setTimeout(resolve, 5))
  expect(isSo()).toBe(true)
}

test('a task is scheduled only if its transaction commits', async () => {
  await relayOutbox(node, file, { log })
  app.exec("begin; insert into orders (item) values ('tea')")
  const { id } = await enqueue(app, { name: 'mail', payload: { order: 1 } })
  await new Promise(resolve => setTimeout(resolve, 150))
  expect(ran).toEqual([])
  app.exec('commit')
  await until(() => ran.length === 1)
  expect(ran).toEqual([{ order: 1 }])
  await until(() => left().length === 0)

  app.exec("begin; insert into orders (item) values ('milk')")
  await enqueue(app, [{ name: 'mail', payload: { order: 2 } }, { name: 'mail' }])
  app.exec('rollback')
  await enqueue(app, { name: 'mail', payload: 'last' })
  await until(() => ran.length === 2)
  expect(ran[1]).toBe('last')
  expect((await node.runs(id))[0]).toMatchObject({ state: 'completed' })
  expect(lines).toEqual([])
})

test('cancel() finds a task whose row has committed, and precedes the calls that follow it', async () => {
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  for (let i = 0; i < 250; i++) await enqueue(app, { name: 'mail', after: '1h' })
  const { id } = await enqueue(app, { name: 'mail', after: '1h', key: 'order-1' })
  const calls = [node.cancel(id), node.task(id), node.schedule({ name: 'mail', after: '1h', key: 'order-1' })]
  expect(await Promise.all(calls)).toMatchObject([true, null, { status: 'created' }])
  expect([left(), lines]).toEqual([[], []])
})

test('concurrent cancellations share their queries, and close() waits for them', async () => {
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  const tasks = []
  for (let i = 0; i < 100; i++) tasks.push(await enqueue(app, { name: 'mail', after: '1h' }))
  using queries = vi.spyOn(SqliteOutboxTable.prototype, 'pendingIds')
  const cancelled = Promise.all(tasks.map(({ id }) => node.cancel(id)))
  await node.close()
  expect(await cancelled).toEqual(tasks.map(() => true))
  expect(queries.mock.calls.length).toBeLessThan(tasks.length)
})

test('an inOrder task that waits for a cancellation keeps its place', async () => {
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  const { id } = await enqueue(app, { name: 'mail', after: '1h', key: 'a', tenant: 'acme', inOrder: true })
  const inOrder = (key: string) =>
    node.schedule({ name: 'mail', tenant: 'acme', inOrder: true, key, payload: key })
  await Promise.all([node.cancel(id), inOrder('a'), inOrder('b')])
  await until(() => ran.length === 2)
  expect(ran).toEqual(['a', 'b'])
})

test('a signal ends the wait for the outbox relay', async () => {
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  const { id } = await enqueue(app, { name: 'mail', after: '1h' })
  const query = Promise.withResolvers()
  using _ = vi.spyOn(SqliteOutboxTable.prototype, 'pendingIds').mockReturnValue(query.promise)
  const controller = new AbortController()
  const cancelled = node.cancel(id, { signal: controller.signal }).catch(error => error.code)
  controller.abort()
  expect(await Promise.race([cancelled, setImmediate('waiting')])).toBe('ABORTED')
  query.resolve([])
})

test('cancel() works while the outbox table cannot be read', async () => {
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  const { id } = await node.schedule({ name: 'mail', after: '1h', key: 'order-1' })
  app.exec('drop table carillon_outbox')
  expect(await node.cancel(id)).toBe(true)
})

test('cancel() finds a committed task while the relay pauses after an outage', async () => {
  using batches = vi.spyOn(SqliteOutboxTable.prototype, 'processBatch')
  batches.mockRejectedValueOnce(new Error('The database is restarting.'))
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  await until(() => lines.length === 1)
  const { id } = await enqueue(app, { name: 'mail', after: '1h' })
  expect(await node.cancel(id)).toBe(true)
})

test('cancel() waits for the relay while the node reconnects to its database', async () => {
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  await setImmediate()
  using batches = vi.spyOn(SqliteOutboxTable.prototype, 'processBatch')
  const error = new CarillonError('STORE_UNREACHABLE', 'The database is restarting.')
  batches.mockRejectedValueOnce(error).mockRejectedValueOnce(error)
  const { id } = await enqueue(app, { name: 'mail', after: '1h' })
  expect(await node.cancel(id)).toBe(true)
})

test('cancel() makes a failing relay poll only once', async () => {
  using batches = vi.spyOn(SqliteOutboxTable.prototype, 'processBatch')
  batches.mockRejectedValue(new Error('The database is read-only.'))
  await relayOutbox(node, file, { log, pollMs: 60_000 })
  await until(() => lines.length === 1)
  await enqueue(app, { name: 'mail' })
  const { id } = await node.schedule({ name: 'mail', after: '1h', key: 'order-1' })
  expect(await node.cancel(id)).toBe(true)
  expect(batches).toHaveBeenCalledTimes(2)
})

test.each(['debounce', 'throttle'])('%s without a key is rejected before the row is written', option => {
  expect(() => enqueue(app, { name: 'mail', [option]: '1s' })).toThrow(
    expect.objectContaining({ code: 'INVALID', field: 'key' }),
  )
})

test('relaying a row twice creates only one task', async () => {
  const relay = await relayOutbox(node, file, { log })
  await relay.close()
  await enqueue(app, { name: 'mail', payload: 1 })
  const [row] = app.prepare('select * from carillon_outbox').all()
  const again = await relayOutbox(node, file, { log })
  await until(() => ran.length === 1 && left().length === 0)
  const { id, tasks } = row as { id: string; tasks: string }
  app.prepare('insert into carillon_outbox (id, tasks) values (?, ?)').run(id, tasks)
  await until(() => left().length === 0)
  await again.close()
  expect(ran).toEqual([1])
})

test('`after` counts from the call, though the row is relayed later', async () => {
  const relay = await relayOutbox(node, file, { log })
  await relay.close()
  const from = Date.now()
  const { id } = await enqueue(app, { name: 'mail', after: '1h' })
  const to = Date.now()
  await new Promise(resolve => setTimeout(resolve, 30))
  await relayOutbox(node, file, { log })
  await until(() => left().length === 0)
  const { nextAt } = (await node.task(id)) as { nextAt: number }
  expect(nextAt).toBeGreaterThanOrEqual(from + 3_600_000)
  expect(nextAt).toBeLessThanOrEqual(to + 3_600_000)
})

test('an invalid row is kept with the reason and does not block later rows', async () => {
  const relay = await relayOutbox(node, file, { log })
  const insert = app.prepare('insert into carillon_outbox (id, tasks) values (?, ?)')
  insert.run('1', 'no json')
  insert.run('2', JSON.stringify([{ name: 'mail', key: 'a', every: '1ms' }]))
  insert.run('3', JSON.stringify([{ name: 'mail', key: 'b', payload: 'fine' }]))
  await until(() => ran.length === 1)
  await relay.close()
  expect(left()).toMatchObject([
    { id: '1', refused: expect.stringMatching(/JSON/) },
    { id: '2', refused: expect.stringMatching(/every/) },
  ])
  expect(lines).toHaveLength(2)
})

test('enqueue throws synchronously for an invalid task and writes nothing', () => {
  app.exec('create table carillon_outbox (id text, tasks text, refused text)')
  const refused = (task: unknown): string => {
    try {
      enqueue(app, task as { name: string })
      return ''
    } catch (error) {
      return (error as Error).message
    }
  }
  expect(refused({ name: 'mail', id: 'order-17' })).toMatch(/^id .*key/)
  expect(refused({ name: 'mail', payload: 1n })).toMatch(/payload/)
  expect(refused({ name: 'mail', delay: 5 })).toMatch(/after/)
  expect(refused('mail')).toMatch(/object/)
  expect(refused([{ name: 'mail' }, { name: 'no name' }])).toMatch(/^\[1\]\.name/)
  expect(refused(undefined)).toMatch(/task/)
  expect(left()).toEqual([])
})

test('enqueue rejects its promise instead of throwing if the transaction is asynchronous', async () => {
  const client = { query: () => Promise.reject(new Error('never asked')) }
  const tag = (): never => {
    throw new Error('never asked')
  }
  for (const transaction of [client, tag]) {
    const refused = enqueue(transaction, { name: 'no name' })
    await expect(refused).rejects.toMatchObject({ code: 'INVALID', field: 'name' })
  }
  await expect(enqueue(undefined as never, { name: 'mail' })).rejects.toThrow(/transaction/)
})

test('a SQL tag function receives the template strings and values', async () => {
  const seen: unknown[][] = []
  await enqueue((strings, ...values) => seen.push([strings.join('?'), strings.raw.length, ...values]), {
    name: 'mail',
    key: 'order-17',
  })
  expect(seen).toEqual([
    [
      'insert into carillon_outbox (id, tasks) values (?, ?)',
      3,
      expect.stringMatching(/^[0-9a-z]{9}-[0-9a-f]{24}$/),
      expect.stringMatching(/^\[\{"name":"mail","key":"order-17","at":\d+\}\]$/),
    ],
  ])
})

test('relayOutbox rejects a single connection in place of a pool', async () => {
  await expect(relayOutbox(node, { query: () => undefined } as never)).rejects.toThrow(/pool/)
})

test('relayOutbox works with an HTTP client', async () => {
  const handlers = { mail: (run: Run): void => void ran.push(run.payload) }
  await using far = await createNode({
    store: 'memory',
    http: { listen: '127.0.0.1:0', token: 'a-secret-of-my-own' },
    handlers,
  })
  const client = createHttpClient({ url: far.http?.url as string, token: 'a-secret-of-my-own' })
  const relay = await relayOutbox(client, file, { log })
  await enqueue(app, { name: 'mail', payload: 'over HTTP' })
  await until(() => ran.length === 1 && left().length === 0)
  expect([ran, lines]).toEqual([['over HTTP'], []])
  await relay.close()
})

test('relayOutbox rejects a target without schedule()', async () => {
  for (const wrong of [undefined, {}, file])
    await expect(relayOutbox(wrong as never, file)).rejects.toMatchObject({ code: 'INVALID', field: 'node' })
})

test('ordered tasks run in the order of their calls, across several batches', async () => {
  await relayOutbox(node, file, { log })
  const all = Array.from({ length: 450 }, (_, i) => i)
  app.exec('begin')
  for (const payload of all) await enqueue(app, { name: 'mail', tenant: 'a', inOrder: true, payload })
  app.exec('commit')
  await expect.poll(() => ran.length).toBe(all.length)
  expect(ran).toEqual(all)
})

test('a debounced task gets the payload of the last call in its transaction', async () => {
  await relayOutbox(node, file, { log })
  const calls = Array.from({ length: 30 }, (_, payload) =>
    enqueue(app, { name: 'mail', key: 'a', debounce: '1h', payload }),
  )
  await expect.poll(left).toEqual([])
  expect(await node.task((await calls[0]!).id)).toMatchObject({ payload: 29 })
})

test('a conflict that rejects a whole batch loses none of the other rows', async () => {
  const schedule = (tasks: readonly TaskOptions[]) =>
    tasks.some(({ payload }) => payload === 2)
      ? Promise.reject(new CarillonError('CONFLICT', 'Upgrade first.'))
      : node.schedule(tasks)
  await relayOutbox({ schedule, closed: node.closed }, file, { log })
  await Promise.all([1, 2, 3].map(payload => enqueue(app, { name: 'mail', payload })))
  await expect.poll(left).toMatchObject([{ refused: 'Upgrade first.' }])
  await expect.poll(() => ran.toSorted()).toEqual([1, 3])
})

test('enqueue accepts and rejects the same times as schedule', async () => {
  await relayOutbox(node, file, { log })
  expect(() => enqueue(app, { name: 'mail', cron: '@daily', end: new Date(2020, 0) })).toThrow('occurrence')
  await enqueue(app, { name: 'mail', at: '1970-01-24T00:00:00Z' })
  await expect.poll(left).toEqual([])
})

test.each(['debounce', 'throttle'])(
  'a row with %s that is relayed twice counts as one call',
  async option => {
    await relayOutbox(node, file, { log })
    const task = { name: 'mail', key: 'a', [option]: 20 }
    app.exec('begin')
    const { id } = await enqueue(app, { ...task, payload: 'first' })
    app.exec('create table saved as select * from carillon_outbox; commit')
    await until(() => ran.length === 1 && left().length === 0)
    app.exec('insert into carillon_outbox select * from saved')
    await until(() => left().length === 0)
    await node.result(id)
    await enqueue(app, { ...task, payload: 'second' })
    await until(() => ran.includes('second'))
    expect([ran, lines]).toEqual([['first', 'second'], []])
  },
)

test('a plain SQL row without a key creates one task, although it is relayed twice', async () => {
  let calls = 0
  const schedule = async (tasks: readonly TaskOptions[]): Promise<void> => {
    await node.schedule(tasks)
    if (++calls === 1) throw new Error('The response was lost')
  }
  const relay = await relayOutbox({ schedule }, file, { log })
  app.exec(`insert into carillon_outbox (id, tasks) values ('a', '[{"name":"mail","payload":"once"}]')`)
  await until(() => left().length === 0)
  await relay.close()
  await (await node.schedule({ name: 'mail', payload: 'last' })).result()
  expect([calls, ran]).toEqual([2, ['once', 'last']])
})

test('plain SQL can reuse the ID of a debounced row for a new call', async () => {
  await relayOutbox(node, file, { log })
  const insert = app.prepare("insert into carillon_outbox (id, tasks) values ('mail-17', ?)")
  for (const count of [1, 2]) {
    insert.run(JSON.stringify([{ name: 'mail', key: 'a', debounce: 20 }]))
    await until(() => ran.length === count && left().length === 0)
  }
})

test('enqueue() rejects a pool, and a function that does not return its query', async () => {
  const pool = { totalCount: 0, query: () => expect.unreachable() }
  await expect(enqueue(pool, { name: 'mail' })).rejects.toThrow('A pool would store the task')
  for (const tag of [() => undefined, async () => undefined])
    await expect(enqueue(tag, { name: 'mail' })).rejects.toThrow('returned nothing')
})
