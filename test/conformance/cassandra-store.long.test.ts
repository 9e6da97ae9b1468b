/**
 * Tests stores, nodes and meshes against one real Cassandra server. To crash three servers under load, run `npm run
 * soak -- crash --store cassandra --servers 3`.
 */

import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import cassandra, { type QueryOptions } from 'cassandra-driver'
import {
  afterAll,
  afterEach,
  beforeAll,
  beforeEach,
  describe,
  expect,
  onTestFinished,
  test,
  vi,
} from 'vitest'
import type { Message } from '../../src/adapters/network/database/messages.ts'
import { cassandraDatabase } from '../../src/adapters/stores/databases/cassandra/database.ts'
import {
  DatabaseStore,
  type DatabaseStoreOptions,
} from '../../src/adapters/stores/databases/database-store.ts'
import { createNode } from '../../src/api/create-node.ts'
import type { StoreOp } from '../../src/ports/store.ts'
import { CassandraServer, hasCassandra } from '../support/cassandra-server.ts'
import { eventually } from '../support/loopback-nodes.ts'
import { NodeProcess } from '../support/node-process.ts'
import { TcpProxy } from '../support/tcp-proxy.ts'
import { databaseConformance, NEVER_MS, put, textAt } from './database.ts'
import { fullStoreConformance } from './full-store.ts'

const START_MS = 300_000
const SYNC = { sync: true }
const stores: DatabaseStore[] = []

async function opened(url: string, options: Partial<DatabaseStoreOptions> = {}): Promise<DatabaseStore> {
  const store = new DatabaseStore(cassandraDatabase(url), options)
  stores.push(store)
  await store.open()
  return store
}

afterEach(() => Promise.all(stores.splice(0).map(store => store.close())))

describe.runIf(hasCassandra)('on a server that syncs each write', () => {
  let server: CassandraServer

  beforeAll(async () => {
    // Fail reads at the tombstone count that normally only triggers a warning.
    server = await CassandraServer.start({ settings: { tombstone_failure_threshold: 1000 } })
  }, START_MS)

  afterAll(() => server?.stop())

  databaseConformance('Cassandra', async () => cassandraDatabase(await server.empty()), { runs: 10 })

  describe('with short pages', () => {
    beforeEach(() => {
      const { prototype } = cassandra.Client
      const execute: (query: string, params: unknown[], options: QueryOptions) => unknown = prototype.execute
      // Every page must have the same size: Cassandra ignores the paging state once the page size reaches the query's limit.
      const spy = vi.spyOn(prototype, 'execute').mockImplementation(function (
        this: unknown,
        query: string,
        params: unknown[],
        options?: QueryOptions,
      ) {
        return execute.call(this, query, params, { ...options, fetchSize: 2 })
      } as never)
      return () => spy.mockRestore()
    })

    // The suite needs its own keyspace, because a conditional write of the suite above can reappear after a truncate.
    databaseConformance('Cassandra', async () => cassandraDatabase(await server.empty('paged')), { runs: 2 })
  })

  test('stores a value and a batch that exceed the mutation size limit', async () => {
    const url = await server.empty()
    const large = randomBytes(20 * 1024 * 1024)
    const many = Array.from({ length: 200 }, (_, at) => put(`many ${at}`, String(at).repeat(40_000)))
    const first = await opened(url)
    await first.write([{ type: 'put', key: Buffer.from('large'), value: large }, ...many], SYNC)
    await first.close()
    const second = await opened(url)
    expect(large.equals((await second.get(Buffer.from('large'))) as Uint8Array)).toBe(true)
    expect(await textAt(second, 'many 199')).toBe('199'.repeat(40_000))
    await second.write([put('large', 'small')], SYNC)
    expect(await textAt(second, 'large')).toBe('small')
  })

  test('reads the head of a queue after deleting far more keys than the tombstone threshold', async () => {
    const store = await opened(await server.empty())
    const key = (n: number): Buffer => Buffer.from(`d${String(n).padStart(9, '0')}`)
    for (let n = 0; n < 20_000; n += 500) {
      const ops = Array.from({ length: 500 }, (_, at): StoreOp[] => [
        { type: 'put', key: key(n + at + 3000), value: new Uint8Array(0) },
        { type: 'del', key: key(n + at) },
      ])
      await store.write(ops.flat(), { sync: false })
      const [head] = await store.cursor({ gte: key(0), lt: Buffer.from('e') }).next(1)
      expect(head?.[0]).toEqual(new Uint8Array(key(Math.max(3000, n + 500))))
    }
    expect(server.warnings.filter(line => /tombstone|batch for/i.test(line))).toEqual([])
  })

  test('a deleted row of deferred calls stays deleted although a lagging replica restores it', async () => {
    const { inbox } = await opened(await server.empty())
    const ids = ['calls_1', 'calls_2', 'calls_3']
    for (const id of ids) await inbox.insert({ id, bytes: new Uint8Array(1) })
    await inbox.delete(['calls_1'])
    // A newer timestamp has the same effect as a purged tombstone. It also outlasts the repeated deletion.
    await server.cql(
      "update emptied.carillon_messages using ttl 0 and timestamp 3 set body = 0x00 where box = 'inbox' and page = '' and key = 'calls_1'",
    )
    expect((await inbox.page('', 2)).map(({ id }) => id)).toEqual(['calls_2', 'calls_3'])
    expect((await inbox.page('', 1)).map(({ id }) => id)).toEqual(['calls_2'])
  })

  test('a write that is in flight when its lease is lost has no effect on later slot holders', async () => {
    const url = await server.empty()
    const proxy = await TcpProxy.to(server.port)
    onTestFinished(() => proxy.stop())
    const first = await opened(url.replace(`:${server.port}`, `:${proxy.port}`), { renewMs: NEVER_MS })
    await first.write([put('a', 'first'), put('b', 'first')], SYNC)
    await first.get(Buffer.from('a'))
    const [deadSlot] = await first.shared.slots()
    const arrive = proxy.hold()
    const late = first
      .write([put('a', 'late'), { type: 'del', key: Buffer.from('b') }], SYNC)
      .catch(error => error)
    const second = await opened(url, { deadSlot })
    arrive()
    expect((await late).code).toMatch(/^STORE_(?:LOCKED|UNREACHABLE)$/)
    await expect.poll(() => first.reopen().catch(error => error.code)).toBe('STORE_LOCKED')
    expect([await textAt(second, 'a'), await textAt(second, 'b')]).toEqual(['first', 'first'])
    await second.close()
    const third = await opened(url)
    expect([await textAt(third, 'a'), await textAt(third, 'b')]).toEqual(['first', 'first'])
  })

  test('delivers messages of any size in order', async () => {
    const url = await server.empty()
    const options = { slots: 2, waitMs: 0, renewMs: 100 }
    const from = await (await opened(url, options)).shared.messages()
    const to = await (await opened(url, options)).shared.messages()
    const sent = [10, 20_000_000, 1, 300, ...Array(70).fill(20)].map(size => randomBytes(size))
    const received: Message[] = []
    const receiving = (async () => {
      while (received.length < sent.length) received.push(...(await to.receive()))
    })()
    const calls = [sent.slice(0, 3), ...sent.slice(3).map(bytes => [bytes])]
    await Promise.all(calls.map(some => from.send(some.map(bytes => ({ to: to.box, bytes })))))
    await receiving
    expect(received.map((each, at) => each.from === from.box && sent[at]?.equals(each.bytes))).toEqual(
      sent.map(() => true),
    )
    await Promise.all([from.close(), to.close()])
  })

  test('rejects a keyspace that is missing, not durable, or set up with another consistency level', async () => {
    await expect(opened(server.urlOf('none'))).rejects.toThrow(
      "does not have this keyspace. Create it with: create keyspace none with replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 3}",
    )
    await server.cql(
      "create keyspace unlogged_one with replication = {'class': 'SimpleStrategy', 'replication_factor': 1} and durable_writes = false",
    )
    await expect(opened(server.urlOf('unlogged_one'))).rejects.toThrow('Set durable_writes to true')
    const url = await server.empty()
    await expect(opened(`${url}?datacenter=elsewhere`)).rejects.toThrow('Add ?datacenter=datacenter1')
    await (await opened(`${url}?datacenter=datacenter1`)).close()
    await expect(opened(`${url}?consistency=quorum`)).rejects.toThrow(
      'was set up with datacenter=datacenter1, but this node uses consistency=quorum',
    )
  })

  test('a node runs a scheduled task after a restart', async () => {
    const store = `${await server.empty()}?consistency=quorum`
    const first = await createNode({ store, log: false })
    await first.schedule({ id: 'later', name: 'work', payload: 21 })
    await first.close()
    const second = await createNode({ store, log: false })
    onTestFinished(() => second.close())
    expect(await new Promise(resolve => second.handle('work', run => resolve(run.payload)))).toBe(21)
  })

  test.each([
    ['127.0.0.1:0', 3],
    ['database', 2],
  ])(
    "nodes that start concurrently form one mesh and take over a killed node's tasks (listen: %s, schedulers: %i)",
    async (listen, schedulers) => {
      const store = await server.database()
      const others = [1, 2].map(() => new NodeProcess({ store, listen, mesh: { schedulers }, log: false }))
      onTestFinished(() => {
        for (const other of others) other.kill()
      })
      const node = await createNode({ store, listen, mesh: { schedulers }, log: false })
      onTestFinished(() => node.close())
      await eventually(
        () => others.every(({ said }) => said.error !== undefined || said.live === 3),
        'three are one mesh',
        120_000,
      )
      expect(others.map(({ said }) => said.error)).toEqual([undefined, undefined])
      const tasks = Array.from({ length: 60 }, (_, at) => ({ id: `task-${at}`, name: 'work' }))
      await node.schedule(tasks)
      const members = (await node.ring()).nodes.flatMap(({ stores }) => stores.map(each => each.store))
      const scheduler = others.find(({ said }) => members.includes(said.store ?? '')) as NodeProcess
      scheduler.kill()
      const ran = new Set<string>()
      node.handle('work', run => void ran.add(run.id))
      await eventually(() => ran.size === tasks.length, 'all have run', 120_000)
    },
  )
})

describe.runIf(hasCassandra)('on a server with passwords, TLS and periodic commit log sync', () => {
  const LAX = { isLax: true }
  let folder: string
  let server: CassandraServer
  let url: string

  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'carillon-certificate-'))
    const made =
      'req -x509 -newkey rsa:2048 -nodes -days 2 -keyout key -out certificate -subj /CN=other.invalid'
    execFileSync('openssl', made.split(' '), { cwd: folder, stdio: 'pipe' })
    const keystore = join(folder, 'both')
    writeFileSync(
      keystore,
      ['key', 'certificate'].map(name => readFileSync(join(folder, name), 'utf8')).join(''),
    )
    const factory = { class_name: 'org.apache.cassandra.security.PEMBasedSslContextFactory' }
    server = await CassandraServer.start({
      settings: {
        authenticator: 'PasswordAuthenticator',
        authorizer: 'CassandraAuthorizer',
        client_encryption_options: { enabled: true, optional: true, keystore, ssl_context_factory: factory },
        commitlog_sync: 'periodic',
        // A compressed commit log is buffered in the process until a sync, so kill -9 loses as much as a power failure.
        commitlog_sync_period: '3600s',
        commitlog_compression: { class_name: 'LZ4Compressor' },
      },
    })
    url = await server.database()
  }, START_MS)

  afterAll(async () => {
    await server?.stop()
    rmSync(folder, { recursive: true, force: true })
  })

  test("rejects the server unless durability is 'interval'", async () => {
    await expect(opened(url)).rejects.toMatchObject({
      code: 'UNSUPPORTED',
      message: expect.stringContaining(
        "Change commitlog_sync from periodic to batch or group, or accept the risk with durability: 'interval'",
      ),
    })
    await (await createNode({ store: url, durability: 'interval', log: false })).close()
  })

  test('rejects a wrong or missing password without revealing it', async () => {
    const refused = createNode({ store: url.replace(':cassandra@', ':hidden@') })
    await expect(refused).rejects.toThrow(
      `Storage error at ${url.replace(':cassandra@', '@')}: Provided username cassandra and/or password are incorrect`,
    )
    await expect(opened(url.replace('cassandra:cassandra@', ''))).rejects.toThrow('requires authentication')
  })

  test('needs only SELECT and MODIFY once the tables exist, and logs unreadable server settings', async () => {
    const own = await server.database()
    const keyspace = own.split('/').at(-1)
    const limited = own.replace('cassandra:cassandra@', 'ann:a%2Fb@')
    const rights = ['select', 'modify'].map(right => `grant ${right} on keyspace ${keyspace} to ann`)
    await server.cql("create role ann with password = 'a/b' and login = true", ...rights)
    await expect(opened(limited)).rejects.toThrow('ann has no CREATE permission')
    await (await opened(own, LAX)).close()
    const told: string[] = []
    await (await opened(limited, { tell: line => told.push(line) })).write([put('a', 'a')], SYNC)
    expect(told).toEqual([expect.stringContaining('Cannot read system_views.settings')])
  })

  test('connects over TLS only if the server certificate is valid', async () => {
    const authority = `sslrootcert=${encodeURIComponent(join(folder, 'certificate'))}`
    await expect(opened(`${url}?sslmode=verify-full`, LAX)).rejects.toThrow('self-signed certificate')
    await expect(opened(`${url}?${authority}`, LAX)).rejects.toThrow("does not match certificate's altnames")
    await opened(`${url}?sslmode=verify-ca&${authority}`, LAX)
    const clients = await server.cql(
      'select driver_name, client_options, ssl_enabled from system_views.clients',
    )
    const ours = clients.filter(row => JSON.stringify(row.client_options).includes('carillon'))
    expect(new Set(ours.map(row => row.ssl_enabled))).toEqual(new Set([true]))
  })

  test('rewrites the data that the server lost in a crash', async () => {
    const told: string[] = []
    const own = await server.database()
    const store = await opened(own, { ...LAX, tell: line => told.push(line) })
    for (const key of ['a', 'b', 'c']) await store.write([put(key, key)], SYNC)
    await server.crash()
    await server.up()
    await expect.poll(() => store.reopen().catch(error => error)).toBeUndefined()
    expect(told).toEqual([expect.stringContaining('This node has written them again')])
    await store.close()
    const next = await opened(own, LAX)
    expect(await Promise.all(['a', 'b', 'c'].map(key => textAt(next, key)))).toEqual(['a', 'b', 'c'])
  })
})

describe.runIf(hasCassandra)('on a server of its own', () => {
  fullStoreConformance(async () => {
    const server = await CassandraServer.start()
    onTestFinished(() => server.stop())
    return { location: { store: await server.database() } }
  })
})
