/** Standbys on a real database: their TCP port, their startup checks, and the slots that earlier deployments left. */

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import type { CreateNodeOptions } from '../../../src/api/options/options.ts'
import type { Handlers } from '../../../src/api/types.ts'
import { createClient, createNode, type Node } from '../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

const TCP = { listen: '127.0.0.1:0', mesh: { secret: 'the secret of all instances' } }
const TASKS = Array.from({ length: 20 }, (_, i) => ({ id: `task-${i}`, name: 'later', after: '1h' as const }))
const PATIENT = { timeout: 60_000, interval: 200 }

describe.runIf(hasPostgres)('instances on PostgreSQL', { timeout: 240_000 }, () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })

  afterAll(() => server?.stop())

  async function start(store: string, options: CreateNodeOptions<Handlers> = {}): Promise<Node> {
    const node = await createNode({ store, listen: 'database', log: false, ...options })
    onTestFinished(() => node.close({ graceMs: 0 }))
    return node
  }

  async function connect(options: Parameters<typeof createClient>[0]) {
    const client = await createClient(options)
    onTestFinished(() => client.close({ graceMs: 0 }))
    return client
  }

  const sql = (store: string, text: string): string => server.sql(text, new URL(store).pathname.slice(1))
  const heldSlots = (store: string): string =>
    sql(
      store,
      `select string_agg(place::text, ' ' order by place) from carillon.places where token is not null`,
    )
  const taskCount = async (node: Node): Promise<number> => (await Array.fromAsync(node.tasks())).length

  test('serve TCP clients and join tokens at the same address before and after a handover', async () => {
    const store = server.database()
    const scheduler = await start(store, TCP)
    const standby = await start(store, TCP)
    const { mesh } = TCP
    expect(heldSlots(store)).toBe('1')
    const worker = await connect({ join: [standby.address as string], mesh })
    worker.handle('echo', run => run.payload)
    const caller = await connect({ join: [scheduler.address as string], mesh })
    const echo = async (payload: number) => (await caller.schedule({ name: 'echo', payload })).result()
    expect(await echo(1)).toBe(1)
    const token = await standby.token()

    await scheduler.close()
    expect(await echo(2)).toBe(2)
    expect(sql(store, 'select addresses from carillon.places')).toBe(JSON.stringify([standby.address]))
    await connect({ join: [token] })
    await expect(connect({ join: [token] })).rejects.toMatchObject({ code: 'TOKEN_REFUSED' })
  })

  test("reject a node that joins at a standby's address", async () => {
    const store = server.database()
    await start(store, TCP)
    const standby = await start(store, TCP)
    const stranger = await createNode({
      ...TCP,
      store: 'memory',
      join: [standby.address as string],
      log: false,
    })
    onTestFinished(() => stranger.close({ graceMs: 0 }))
    const refusals = async () => (await stranger.status()).mesh?.refusals
    const line = expect.stringContaining('is a standby')
    await expect
      .poll(refusals, { ...PATIENT, timeout: 20_000 })
      .toContainEqual({ code: 'NOT_ADMITTED', line })
  })

  test("keep a standby's queue pause and handler defaults through a handover", async () => {
    const store = server.database()
    const scheduler = await start(store)
    const standby = await start(store)
    standby.handle('mail', () => Promise.reject(new Error('down')), { retry: { kind: 'immediate', max: 2 } })
    await standby.pauseQueue('mail', { tenant: 'a' })
    const paused = await standby.schedule({ name: 'mail', tenant: 'a' })
    await scheduler.close()
    const other = await standby.schedule({ name: 'mail', tenant: 'b' })
    await expect(other.result()).rejects.toThrow('after 2 attempts')
    expect(await standby.task(paused.id)).toMatchObject({ state: 'scheduled' })
    expect(await standby.resumeQueue('mail', { tenant: 'a' })).toMatchObject({
      resumed: true,
      unconfirmed: [],
    })
    await expect(paused.result()).rejects.toThrow('after 2 attempts')
  })

  test('fail at startup with an occupied port, another secret or another ownership mode', async () => {
    const store = server.database()
    const { address = '' } = await start(store, TCP)
    for (const [code, options] of [
      ['LISTEN_FAILED', { listen: address }],
      ['SECRET_DIFFERS', { mesh: { secret: 'the secret of another mesh' } }],
      ['STORE_FORMAT', { mesh: { ...TCP.mesh, ownership: 'single' } }],
    ] as const)
      await expect(start(store, { ...TCP, ...options })).rejects.toMatchObject({ code })
  })

  test('move no task when they scale up and back', async () => {
    const store = server.database()
    const first = await start(store)
    await first.schedule(TASKS)
    const slots = (): string => sql(store, 'select place, epoch from carillon.places')
    const before = slots()
    const others = await Promise.all([start(store), start(store), start(store)])
    expect(await Promise.all(others.map(taskCount))).toEqual([20, 20, 20])
    await Promise.all(others.map(node => node.close()))
    expect(slots()).toBe(before)
  })

  test('find the only member after the first slot was drained', async () => {
    const store = server.database()
    const mesh = { schedulers: 2 }
    const [first, second] = [await start(store, { mesh }), await start(store, { mesh })]
    await second.schedule(TASKS)
    await first.drain()
    await first.closed
    await second.close()
    expect(await taskCount(await start(store))).toBe(20)
    expect(heldSlots(store)).toBe('2')
  })

  test('all take a slot if the stored mesh has replicas, even without the option', async () => {
    const store = server.database()
    await (await start(store, { mesh: { replicas: 3 } })).ready()
    const second = await start(store)
    await expect.poll(() => heldSlots(store), PATIENT).toBe('1 2')
    await second.schedule(TASKS)
  })

  test('all take a slot with the slots option', async () => {
    const store = server.database()
    const nodes = [await start(store, { slots: 2 }), await start(store, { slots: 2 })]
    expect(nodes.map(({ slot }) => slot)).toEqual([1, 2])
  })
})
