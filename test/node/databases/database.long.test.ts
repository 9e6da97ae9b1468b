/** Tests a database-backed node through the public API. */

import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, test } from 'vitest'
import { installCommand } from '../../../src/adapters/stores/databases/database-server.ts'
import { createNode } from '../../../src/api/create-node.ts'
import { checkLatencyInSoak } from '../../support/latency.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { NODE_PROGRAM, NodeProcess } from '../../support/node-process.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../support/redis-server.ts'
import { TcpProxy } from '../../support/tcp-proxy.ts'

let server: PostgresServer
let redis: RedisServer

beforeAll(async () => {
  if (hasPostgres) server = await PostgresServer.start()
  if (hasRedis) redis = await RedisServer.start()
})

afterAll(() => Promise.all([server?.stop(), redis?.stop()]))

const SERVERS = [
  ['PostgreSQL', hasPostgres, () => server],
  ['Redis', hasRedis, () => redis],
] as const

describe.concurrent('the store option', () => {
  test.for([
    ['mysql://ann:hidden@host/name', 'store is a URL with the unsupported scheme mysql. Expected'],
    ['ann:hidden@host', 'store is not a URL'],
    [{ password: 'hidden' }, 'store is of type object'],
    [undefined, 'If the value comes from an environment variable'],
  ])('rejects %o without revealing the password', async ([store, message], { expect }) => {
    const refused = createNode({ store: store as string })
    await expect(refused).rejects.toMatchObject({ code: 'INVALID', field: 'store' })
    await expect(refused).rejects.toThrow(message)
    await expect(refused).rejects.not.toThrow('hidden')
  })

  test('cannot be combined with dataDir', async ({ expect }) => {
    const both = createNode({ store: 'postgres://ann@host/name', dataDir: 'data' })
    await expect(both).rejects.toMatchObject({ code: 'INVALID', field: 'store' })
  })

  test('names an unreachable database without revealing the password', async ({ expect }) => {
    const refused = createNode({ store: 'postgres://ann:hidden@127.0.0.1:1/name' })
    await expect(refused).rejects.toMatchObject({
      code: 'STORE_UNREACHABLE',
      message: 'Storage error at postgres://ann@127.0.0.1:1/name: connect ECONNREFUSED 127.0.0.1:1',
    })
  })

  test('says which package is missing', async ({ expect }) => {
    const hook = `import { registerHooks } from 'node:module'
      registerHooks({ resolve(name, context, next) {
        if (name === 'pg') throw new Error('Cannot find package')
        return next(name, context)
      } })`
    const { stdout } = await promisify(execFile)(
      process.execPath,
      [
        '--import',
        `data:text/javascript,${encodeURIComponent(hook)}`,
        NODE_PROGRAM,
        JSON.stringify({ store: 'postgres://ann@127.0.0.1:1/name' }),
      ],
      { encoding: 'utf8', env: { ...process.env, CARILLON_THREAD_PRELOAD: '1' } },
    )
    expect(JSON.parse(stdout.split('\n')[0] as string).error).toMatchObject({
      code: 'UNSUPPORTED',
      message: expect.stringContaining('npm install pg'),
    })
  })
})

test.concurrent('the install command for a missing package is global only if Carillon is installed globally', ({
  expect,
  onTestFinished,
}) => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-install-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const own = join('node_modules', 'carillon', 'dist', 'adapters', 'postgres', 'database.js')
  expect(installCommand('pg', join(folder, 'lib', own))).toBe('npm install --global pg')
  expect(installCommand('pg', join(folder, 'src', 'adapters', 'postgres', 'database.ts'))).toBe(
    'npm install pg',
  )
  // A local project can also be in a folder named lib.
  mkdirSync(join(folder, 'lib'))
  writeFileSync(join(folder, 'lib', 'package.json'), '{}')
  expect(installCommand('pg', join(folder, 'lib', own))).toBe('npm install pg')
})

describe.runIf(hasPostgres).concurrent('a PostgreSQL-backed node', () => {
  test('keeps what is scheduled, and runs it after the next start', async ({ expect }) => {
    const store = server.database()
    const first = await createNode({ store })
    await first.schedule({ id: 'later', name: 'work', payload: 21 })
    await first.close()
    const second = await createNode({ store, log: false })
    expect(await second.task('later')).toMatchObject({ name: 'work' })
    const done = new Promise(resolve => second.handle('work', run => resolve(run.payload)))
    expect(await done).toBe(21)
    await second.close()
  })

  test('stops without writing if another node took its slot while it was suspended', async ({
    expect,
    onTestFinished,
  }) => {
    const store = server.database()
    const database = new URL(store).pathname.slice(1)
    const epochs = (): string => server.sql('select epoch from carillon.places', database)
    const start = (options: object): NodeProcess => {
      const node = new NodeProcess(options)
      onTestFinished(() => node.kill())
      return node
    }
    const sleeper = start({ store })
    await eventually(() => sleeper.said.store !== undefined, 'it runs')
    sleeper.child.kill('SIGSTOP')
    server.sql(`update carillon.places set held_until = now() - interval '1 hour'`, database)
    const next = start({ store })
    await eventually(() => next.said.store !== undefined, 'another has its place')
    expect(next.said.store).toBe(sleeper.said.store)
    const epoch = epochs()
    sleeper.child.kill('SIGCONT')
    await eventually(() => sleeper.said.error !== undefined, 'it has stopped')
    expect(sleeper.said.error).toMatchObject({
      code: 'ENGINE_STOPPED',
      message: expect.stringContaining(`was taken by process ${next.child.pid}`),
    })
    expect(epochs()).toBe(epoch)
  })

  test('reports a database outage and resumes afterwards', async ({ expect }) => {
    const proxy = await TcpProxy.to(server.port)
    const told: string[] = []
    const node = await createNode({
      store: server.database().replace(`:${server.port}`, `:${proxy.port}`),
      handlers: { work: () => 'done' },
      log: line => told.push(line),
    })
    await (await node.schedule({ name: 'work' })).result()
    proxy.isClosed = true
    proxy.cut()
    const waiting = node.schedule({ name: 'work', tags: ['kept'], after: '1h' })
    await expect(waiting).rejects.toMatchObject({
      code: 'STORE_UNREACHABLE',
      message: expect.stringContaining('The change is buffered in memory'),
    })
    await expect(node.schedule({ name: 'work' })).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
    expect(told[0]).toMatch(/^This node is temporarily rejecting new tasks: Storage error at postgres:/)
    proxy.isClosed = false
    const again = (): Promise<string> =>
      node.schedule({ name: 'work' }).then(
        ({ status }) => status,
        ({ code }) => code,
      )
    await expect.poll(again).toBe('created')
    const kept: string[] = []
    for await (const { name } of node.tasks({ tag: 'kept' })) kept.push(name)
    expect(kept).toEqual(['work'])
    await node.close()
    await proxy.stop()
  })
})

describe.concurrent.each(SERVERS)('calls that have to read from %s', (_, isInstalled, serverOf) => {
  test.runIf(isInstalled)(
    'fail with a retryable error during an outage',
    async ({ expect, onTestFinished }) => {
      const server = serverOf()
      const proxy = await TcpProxy.to(server.port)
      onTestFinished(() => proxy.stop())
      const node = await createNode({
        store: server.database().replace(`:${server.port}`, `:${proxy.port}`),
        log: false,
      })
      onTestFinished(() => node.close())
      proxy.isClosed = true
      proxy.cut()
      const from = performance.now()
      const schedule = (): Promise<{ status: string }> =>
        node.schedule({ id: 'mine', name: 'work', after: '1h' })
      const calls = {
        schedule: schedule(),
        task: node.task('other'),
        runs: node.runs('other'),
        tasks: node.tasks()[Symbol.asyncIterator]().next(),
        cancel: node.cancel('other'),
      }
      const told = await Promise.allSettled(Object.values(calls))
      expect(told.map(call => call.status === 'rejected' && call.reason)).toEqual(
        Object.keys(calls).map(() =>
          expect.objectContaining({
            code: 'STORE_UNREACHABLE',
            // If a write detects the outage first, new tasks are rejected immediately.
            message: expect.stringMatching(
              /^Storage error at .*127\.0\.0\.1.*Retrying is safe\.$|^New tasks are rejected until .*127\.0\.0\.1/,
            ),
          }),
        ),
      )
      expect(performance.now() - from).toBeGreaterThan(4900)
      checkLatencyInSoak(performance.now() - from, 12_000)
      proxy.isClosed = false
      const again = (): Promise<string> =>
        schedule().then(
          ({ status }) => status,
          ({ code }) => code,
        )
      await expect.poll(again).toBe('created')
      expect(await node.task('mine')).toMatchObject({ name: 'work' })
      expect(await node.task('other')).toBeNull()
    },
  )
})

// These tests run sequentially, because concurrent tests would delay the proxy and distort the timing.
describe.each(SERVERS)('an unresponsive %s server with open connections', (_, isInstalled, serverOf) => {
  test.runIf(isInstalled)(
    'is noticed before callers have waited for 5 s',
    async ({ expect, onTestFinished }) => {
      const server = serverOf()
      const proxy = await TcpProxy.to(server.port)
      onTestFinished(() => proxy.stop())
      const store = server.database().replace(`:${server.port}`, `:${proxy.port}`)
      const node = await createNode({ store, log: false })
      onTestFinished(() => node.close())
      proxy.isMute = true
      const from = performance.now()
      const calls = [node.schedule({ name: 'work', after: '1h' }), node.task('other')]
      for (const call of await Promise.allSettled(calls))
        expect(call).toMatchObject({ status: 'rejected', reason: { code: 'STORE_UNREACHABLE' } })
      expect(performance.now() - from).toBeGreaterThan(4900)
      checkLatencyInSoak(performance.now() - from, 7000)
      proxy.isMute = false
      const again = (): Promise<string> =>
        node.schedule({ name: 'work' }).then(
          ({ status }) => status,
          ({ code }) => code,
        )
      await expect.poll(again).toBe('created')
    },
  )
})

describe.each(SERVERS)('connections to %s', (_, isInstalled, serverOf) => {
  test.runIf(isInstalled)(
    'that a router silently dropped are replaced before calls time out',
    async ({ expect, onTestFinished }) => {
      const server = serverOf()
      const proxy = await TcpProxy.to(server.port)
      onTestFinished(() => proxy.stop())
      const told: string[] = []
      const node = await createNode({
        store: server.database().replace(`:${server.port}`, `:${proxy.port}`),
        log: line => told.push(line),
      })
      onTestFinished(() => node.close())
      await node.schedule({ name: 'work', after: '1h' })
      proxy.forget()
      const calls = [node.schedule({ name: 'work', after: '1h' }), node.task('other')]
      expect(await Promise.all(calls)).toMatchObject([{ name: 'work' }, null])
      expect(told).toEqual([])
    },
  )
})

describe.runIf(hasPostgres).concurrent('an unrecognised database error', () => {
  test('is retried at startup and later, and the server message is logged once', async ({
    expect,
    onTestFinished,
  }) => {
    const store = server.database()
    const sql = (text: string): string => server.sql(text, new URL(store).pathname.slice(1))
    await (await createNode({ store })).close()
    const fail = (): void => {
      sql(`create function busy() returns trigger language plpgsql as
        $$ begin raise exception 'no room in the pool' using errcode = 'XX000'; end $$`)
      sql('create trigger busy before insert on carillon.entries for each row execute function busy()')
    }
    const goOn = (): string => sql('drop function busy cascade')
    const told: string[] = []
    fail()
    const starting = createNode({ store, log: line => told.push(line) })
    await expect
      .poll(() => told)
      .toEqual([expect.stringMatching(/^Startup is delayed and will be retried: .*no room in the pool/)])
    goOn()
    const node = await starting
    onTestFinished(() => node.close())
    told.length = 0
    fail()
    const waiting = node.schedule({ name: 'work', after: '1h' })
    await expect(waiting).rejects.toMatchObject({
      code: 'STORE_UNREACHABLE',
      message: expect.stringContaining('no room in the pool'),
    })
    goOn()
    await expect.poll(() => told.length).toBe(2)
    expect(told).toEqual([
      expect.stringMatching(
        /^This node is temporarily rejecting new tasks: Storage error at postgres:.*: no room in the pool/,
      ),
      'This node is accepting new tasks again.',
    ])
    expect(await node.schedule({ name: 'work', after: '1h' })).toMatchObject({ name: 'work' })
  })
})

describe.concurrent('a wrong database URL is rejected immediately', () => {
  test.runIf(hasPostgres)('by PostgreSQL', async ({ expect }) => {
    const told: string[] = []
    for (const [url, why] of [
      [server.url('missing'), 'database "missing" does not exist'],
      [server.url('postgres', 'nobody'), 'role "nobody" does not exist'],
    ] as const)
      await expect(createNode({ store: url, log: line => told.push(line) })).rejects.toThrow(why)
    expect(told).toEqual([])
  })

  test.runIf(hasRedis)('by Redis', async ({ expect, onTestFinished }) => {
    const server = await RedisServer.start({ requirepass: 'secret' })
    onTestFinished(() => server.stop())
    const told: string[] = []
    for (const [url, why] of [
      [server.url, 'NOAUTH'],
      [server.url.replace('//', '//:wrong@'), 'WRONGPASS'],
      [`${server.url.replace('//', '//:secret@')}/999`, 'DB index is out of range'],
    ] as const)
      await expect(createNode({ store: url, log: line => told.push(line) })).rejects.toThrow(why)
    expect(told).toEqual([])
  })
})
