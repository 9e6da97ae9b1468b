import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { promisify } from 'node:util'
import pg from 'pg'
import { afterAll, afterEach, beforeAll, describe, expect, expectTypeOf, test } from 'vitest'
import { SYSTEM_NODES } from '../../src/cli/machine.ts'
import type { CreateClientOptions, CreateNodeOptions, Handlers, Run } from '../../src/index.ts'
import { createClient, createNode } from '../../src/index.ts'
import { CarillonModule, Handler } from '../../src/integrations/frameworks/nest.ts'
import { carillon } from '../cli/fake-node.ts'
import { allBlocksOf } from '../readme/blocks.ts'
import { textOf } from '../readme/pages.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'

const [OLD_KEY, NEW_KEY] = ['o'.repeat(32), 'n'.repeat(32)]
const echo = (run: Run): unknown => run.payload
const opened: Array<{ close(): Promise<void> }> = []
let server: PostgresServer

async function startNode(store: string, options: CreateNodeOptions<Handlers> = {}) {
  const node = await createNode({
    store,
    listen: 'database',
    log: false,
    ...options,
    mesh: { schedulers: 1, ...options.mesh },
  })
  opened.push(node)
  return node
}

async function startClient(store: string, options: CreateClientOptions<Handlers> = {}) {
  const client = await createClient({ store, log: false, ...options })
  opened.push(client)
  return client
}

async function query(store: string, text: string): Promise<unknown[]> {
  const connection = new pg.Client(store)
  await connection.connect()
  return (await connection.query(text).finally(() => connection.end())).rows
}

describe.runIf(hasPostgres)('a client on a database', () => {
  beforeAll(async () => {
    server = await PostgresServer.start()
  })
  afterEach(() => Promise.all(opened.splice(0).map(each => each.close())))
  afterAll(() => server.stop())

  test('runs handlers, and lets its script exit', async () => {
    const store = await server.database()
    await startNode(store, { mesh: { name: 'shop' } })
    const script = `import { createClient } from '${new URL('../../src/index.ts', import.meta.url)}'
      const client = await createClient({ store: '${store}', handlers: { double: run => 2 * run.payload } })
      console.log(await (await client.schedule({ name: 'double', payload: 21 })).result())
      await client.close()
      setTimeout(() => process.exit(1), 1000).unref()`
    const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script])
    expect(stdout).toContain('42')
    await expect(startClient(store, { mesh: { name: 'blog' } })).rejects.toMatchObject({ field: 'mesh.name' })
  })

  test("the manual's script stores its task and exits without a node", async () => {
    const store = await server.database()
    const [block] = allBlocksOf(textOf('docs/databases/clients.md'))
    const script = block!.code.replace("'carillon'", `'${new URL('../../src/index.ts', import.meta.url)}'`)
    await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], {
      env: { ...process.env, DATABASE_URL: store },
    })
    expect(await query(store, 'select from carillon.entries where place = 0')).toHaveLength(1)
  })

  test('logs a limit that matches none of its handlers', async () => {
    const lines: string[] = []
    await startClient(await server.database(), {
      limits: { mial: { rate: '1/s' } },
      log: line => lines.push(line),
    })
    await expect.poll(() => lines.join()).toContain('`limits` has an entry for handler "mial"')
  })

  test('rejects the calls that need a node while none is running', async () => {
    const client = await startClient(await server.database(), { waitMs: 300 })
    const calls = [
      client.ready(),
      client.status(),
      client.cancel('a'),
      client.broadcast({ name: 'a' }),
      client.schedule({ name: 'a', key: 'k' }),
    ]
    const reason = { code: 'NOT_CONNECTED', message: expect.stringContaining('a node is running') }
    expect(await Promise.allSettled(calls)).toMatchObject(calls.map(() => ({ reason })))
  })

  test('stores encrypted tasks while no node is running, and a later node runs each once', async () => {
    const store = await server.database()
    const [lines, runs]: [string[], unknown[]] = [[], []]
    const encryption = { keys: [OLD_KEY] }
    const client = await startClient(store, { encryption, waitMs: 300, log: line => lines.push(line) })
    const payloads = Array.from({ length: 2000 }, (_, i) => `top secret ${i}`)
    const [later, strict] = await Promise.all([
      client.schedule({ name: 'note', after: '1h' }),
      client.schedule({ name: 'echo', payload: 7, guarantee: 'exactly-once' }),
      expect(client.schedule({ name: 'note', id: 'own' })).rejects.toMatchObject({ code: 'NOT_CONNECTED' }),
      client.schedule(payloads.map(payload => ({ name: 'note', payload }))),
    ])
    await expect.poll(() => lines).toEqual([expect.stringContaining('No node is running')])
    await query(store, 'create table copy as select * from carillon.entries where place = 0')
    expect(await query(store, `select from copy where value like '%top secret%'`)).toEqual([])

    const options = { encryption, handlers: { echo, note: (run: Run) => void runs.push(run.payload) } }
    const first = await startNode(store, options)
    expect(await first.cancel(later.id)).toBeTruthy()
    expect(await strict.result()).toBe(7)
    await expect.poll(() => runs.length).toBe(payloads.length)
    await first.close()
    // The rows return, as if the scheduler had died before deleting them.
    await query(store, 'insert into carillon.entries select * from copy')
    const last = await client.schedule({ name: 'note', payload: 'last' })
    const second = await startNode(store, options)
    await last.result()
    await expect.poll(() => query(store, 'select from carillon.entries where place = 0')).toEqual([])
    expect(runs.sort()).toEqual([...payloads, 'last'].sort())
    expect(await second.runs(strict.id)).toHaveLength(1)
  })

  test('defers encrypted calls while no node is running, and gets exact answers afterwards', async () => {
    const store = await server.database()
    const encryption = { keys: [OLD_KEY] }
    const client = await createClient({ store, encryption, log: false, defer: true })
    opened.push(client)
    const payloads = Array.from({ length: 3000 }, (_, i) => `top secret ${i}`)
    const tasks = await client.schedule(
      payloads.map(payload => ({ name: 'note', tenant: 'acme', inOrder: true, payload })),
    )
    const cancelled = await client.cancel(tasks[0]!.id)
    expectTypeOf(cancelled).toEqualTypeOf<boolean | 'deferred'>()
    expect([tasks[0]!.status, cancelled]).toEqual(['deferred', 'deferred'])
    await client.schedule({ id: 'odd', name: 'note', cron: '0 9 * * *', except: 'missing' })
    expect(await query(store, `select from carillon.entries where value like '%top secret%'`)).toEqual([])

    const [lines, runs]: [string[], unknown[]] = [[], []]
    const note = (run: Run) => void runs.push(run.payload)
    await startNode(store, { encryption, defer: true, handlers: { note }, log: line => lines.push(line) })
    await tasks.at(-1)!.result()
    expect(runs).toEqual(payloads.slice(1))
    expect(lines).toContainEqual(
      expect.stringContaining('The deferred schedule() call for task "odd" was rejected'),
    )
    expect(await client.cancel(tasks.at(-1)!.id)).toBe(false)
  })

  test('rejects defer without a shared database', async () => {
    const store = await server.database()
    const starts = [
      createNode({ store: 'memory', defer: true }),
      createNode({ store, defer: true }),
      createClient({ join: ['127.0.0.1:1'], defer: true }),
    ]
    const reason = { code: 'INVALID', field: 'defer' }
    expect(await Promise.allSettled(starts)).toMatchObject(starts.map(() => ({ reason })))
  })

  test('a NestJS application that only schedules can declare its cron task without a node', async () => {
    const options = {
      store: await server.database(),
      listen: 'database',
      log: false,
      scheduleOnly: true,
      defer: true,
    }
    const client = await CarillonModule.forRoot(options).providers[0].useFactory()
    opened.push(client)
    expect(await client.schedule({ id: 'daily', name: 'echo', cron: '0 9 * * *' })).toMatchObject({
      status: 'deferred',
    })
  })

  test('stores a task that it has sent to a killed scheduler', async () => {
    const store = await server.database()
    const [[thread], node] = await Promise.all([once(process, 'worker'), startNode(store)])
    const { closed } = node
    const client = await startClient(store, { waitMs: 3_600_000 })
    await client.ready()
    await Promise.allSettled([thread.terminate(), closed])
    await client.schedule({ name: 'echo' })
    expect(await query(store, 'select from carillon.entries where place = 0')).toHaveLength(1)
  })

  test('serves commands and a NestJS application that only schedules', async () => {
    const store = await server.database()
    const options = { store, listen: 'database', handlers: { echo }, log: false, scheduleOnly: true } as const
    const [start, shutdown, providers, startup] = CarillonModule.forRoot(options).providers
    const client = await start.useFactory()
    opened.push(client)
    const decorated = providers.useFactory()
    const prototype = { echo }
    Handler('echo')(prototype, 'echo', { value: echo })
    decorated.add(prototype)
    await startup.useFactory(client, decorated).onApplicationBootstrap()
    const { id } = await client.schedule({ name: 'echo' })
    expect(
      await carillon(['schedule', 'report', '--force', '--store', store], { nodes: SYSTEM_NODES }),
    ).toMatchObject({
      code: 0,
      err: '',
    })

    const node = await startNode(store)
    await node.task(id)
    const { out } = await carillon(['ls'], { nodes: SYSTEM_NODES, env: { CARILLON_STORE: store } })
    expect(out).toMatch(/echo.*report|report.*echo/s)
    expect((await client.status()).handlers).toEqual([])
    expect((await carillon(['ls', '--store', store, '--data', 'x'])).code).toBe(2)
    shutdown.useFactory(client).beforeApplicationShutdown()
  })

  test('does not start beside a standalone node or nodes of an earlier release', async () => {
    const store = await server.database()
    opened.push(await createNode({ store }))
    await expect(startClient(store)).rejects.toThrow(/a standalone node/)
    await query(store, `update carillon.places set addresses = '["database:1"]'`)
    await expect(startClient(store)).rejects.toMatchObject({ code: 'OTHER_VERSION' })
  })

  test('needs the encryption key, and keeps working while a deploy introduces and rotates the key', async () => {
    const store = await server.database()
    const withKeys = (...keys: string[]) => ({ encryption: { keys }, handlers: { echo } })
    const roundTrip = async (client: Awaited<ReturnType<typeof startClient>>, key: string): Promise<void> =>
      expect(await (await client.schedule({ name: 'echo', key, payload: 'top secret' })).result()).toBe(
        'top secret',
      )
    const first = await startNode(store)
    const keyless = await startClient(store, { waitMs: 60_000 })
    const second = await startNode(store, withKeys(OLD_KEY))
    await first.close()
    await roundTrip(keyless, 'a')
    await keyless.close()
    for (const start of [startClient, startNode])
      for (const options of [{}, withKeys(NEW_KEY)])
        await expect(start(store, options)).rejects.toMatchObject({ code: 'STORE_ENCRYPTED' })

    await query(
      store,
      `create table seen (body bytea);
      create function keep() returns trigger language plpgsql as 'begin insert into seen values (new.body); return null; end';
      create trigger keep after insert on carillon.messages for each row execute function keep()`,
    )
    const client = await startClient(store, { ...withKeys(OLD_KEY), waitMs: 60_000 })
    await startNode(store, withKeys(NEW_KEY, OLD_KEY))
    await roundTrip(client, 'b')
    await second.close()
    await roundTrip(client, 'c')
    await roundTrip(await startClient(store, withKeys(NEW_KEY)), 'd')
    expect(await query(store, `select bool_or(body like '%top secret%') as leaks from seen`)).toEqual([
      { leaks: false },
    ])
  })
})
