import { spawnSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { DatabaseStore } from '../../../src/adapters/stores/databases/database-store.ts'
import { Database } from '../../../src/adapters/stores/databases/postgres/database.ts'
import { postgresDatabase } from '../../../src/adapters/stores/databases/postgres/entries.ts'
import { thisProcess } from '../../../src/adapters/system/process-identity.ts'
import type { Store } from '../../../src/ports/store.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { TcpProxy } from '../../support/tcp-proxy.ts'

describe.runIf(hasPostgres)('a store on PostgreSQL', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })

  afterAll(() => server.stop())

  const nameIn = (url: string): string => new URL(url).pathname.slice(1)
  const statement = (url: string, text: string): string => server.sql(text, nameIn(url))

  async function opened(url: string, slots = 1): Promise<DatabaseStore> {
    const store = new DatabaseStore(postgresDatabase(url), { slots, waitMs: 0 })
    await store.open()
    return store
  }

  test('rejects a database in use and names the holder without revealing the password', async () => {
    const url = server.database()
    const store = await opened(url)
    const second = opened(url.replace('test@', 'test:hidden@'))
    await expect(second).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    await expect(second).rejects.toThrow(
      new RegExp(`test@.*${nameIn(url)} is in use by process ${process.pid} on host`),
    )
    await expect(second).rejects.not.toThrow(/hidden/)
    await store.close()
    await (await opened(url)).close()
  })

  test('gives each node the first free slot with a separate key space', async () => {
    const url = server.database()
    const stores = [await opened(url, 3), await opened(url, 3)] as const
    expect(stores.map(({ slot }) => slot)).toEqual([1, 2])
    for (const [i, store] of stores.entries()) await put(store, 'a', `${i}`)
    for (const [i, store] of stores.entries()) expect(await get(store, 'a')).toBe(`${i}`)
    await stores[0].close()
    const third = await opened(url, 3)
    expect(third.slot).toBe(1)
    expect(await get(third, 'a')).toBe('0')
    await Promise.all([third.close(), stores[1].close()])
  })

  test('rejects writes with STORE_LOCKED after another node takes the slot', async () => {
    const url = server.database()
    const store = await opened(url)
    await put(store, 'a', 'mine')
    takeFrom(url)
    const writes = [put(store, 'a', 'late'), store.clear({ gte: bytes('a'), lt: bytes('b') })]
    for (const write of writes) {
      await expect(write).rejects.toMatchObject({ code: 'STORE_LOCKED' })
      await expect(write).rejects.toThrow('was taken by process 1 on host other, since then')
    }
    await expect(store.write([put1('a', 'late'), put1('b', 'late')], { sync: true })).rejects.toMatchObject({
      code: 'STORE_LOCKED',
    })
    await expect(store.space()).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    await expect(store.reopen()).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    expect(statement(url, `select encode(value, 'escape') from carillon.entries where key = 'a'`)).toBe(
      'mine',
    )
    await store.close()
    expect(statement(url, 'select token from carillon.places')).toBe('other')
  })

  test('detects the loss of its slot while idle', async () => {
    const url = server.database()
    const store = await opened(url)
    takeFrom(url)
    await expect.poll(() => store.space().catch(({ code }) => code)).toBe('STORE_LOCKED')
    await store.close()
  })

  test("takes a dead local process's slot immediately, and a remote slot after its lease expires", async () => {
    const url = server.database()
    await (await opened(url)).close()
    const { pid } = spawnSync('true')
    hold(url, { ...thisProcess(), pid }, '1 hour')
    await (await opened(url)).close()
    const from = performance.now()
    hold(url, { ...thisProcess(), pid, machine: 'another' }, '1 s')
    await (await opened(url)).close()
    expect(performance.now() - from).toBeGreaterThan(990)
  })

  test('retries a write under a new epoch if the response is lost', async () => {
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    const store = await opened(url.replace(`:${server.port}`, `:${proxy.port}`))
    await put(store, 'a', '1')
    const before = statement(url, 'select epoch from carillon.places')
    proxy.isMute = true
    const written = store.write([put1('a', '2'), put1('b', '2')], { sync: true })
    await expect.poll(() => statement(url, 'select count(*) from carillon.entries')).toBe('2')
    proxy.isMute = false
    proxy.cut()
    await written
    expect([await get(store, 'a'), await get(store, 'b')]).toEqual(['2', '2'])
    expect(Number(statement(url, 'select epoch from carillon.places'))).toBeGreaterThan(Number(before))
    await store.close()
    await proxy.stop()
  })

  test('reports an unreachable server and recovers with reopen()', async () => {
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    const store = await opened(url.replace(`:${server.port}`, `:${proxy.port}`))
    await put(store, 'a', '1')
    proxy.isClosed = true
    proxy.cut()
    await expect(put(store, 'a', '2')).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
    await expect(get(store, 'a')).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
    await expect(store.reopen()).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
    expect(await store.space()).toMatchObject({ freeBytes: Number.POSITIVE_INFINITY })
    proxy.isClosed = false
    await expect(put(store, 'a', '2')).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
    await store.reopen()
    expect(await get(store, 'a')).toBe('1')
    await put(store, 'a', '3')
    expect(await get(store, 'a')).toBe('3')
    await store.close()
    await proxy.stop()
  })

  test('waits for a slow statement while the server is alive', async () => {
    const database = await Database.of(server.database())
    expect(await database.query('select 1 from pg_sleep(6)', [])).toEqual([[1]])
    await database.close()
  })

  test('batches concurrent reads and returns the right result to each caller', async () => {
    const store = await opened(server.database())
    const letters = [...'abcdefgh']
    await store.write(
      letters.flatMap(each => [1, 2, 3].map(n => put1(each + n, each + n))),
      { sync: true },
    )
    const textOf = (value: Uint8Array | undefined): string =>
      value === undefined ? '-' : Buffer.from(value).toString()
    const keysOf = async (letter: string, max: number, reverse: boolean): Promise<string> => {
      const page = await store
        .cursor({ gte: bytes(letter), lt: bytes(`${letter}9`), values: false, reverse })
        .next(max)
      return page.map(([key]) => textOf(key)).join(' ')
    }
    const valuesOf = async (...keys: string[]): Promise<string> =>
      (await store.getMany(keys.map(bytes))).map(textOf).join(' ')
    const statements = vi.spyOn(Database.prototype, 'query')
    const read = await Promise.all([
      ...[keysOf('b', 2, false), keysOf('x', 5, false), keysOf('a', 5, false), keysOf('h', 1, false)],
      ...[keysOf('c', 2, true), keysOf('a', 1, true)],
      ...[valuesOf('d1', 'x', 'a2'), valuesOf('x'), valuesOf('d1')],
    ])
    expect(read).toEqual(['b1 b2', '', 'a1 a2 a3', 'h1', 'c3 c2', 'a3', 'd1 - a2', '-', 'd1'])
    // One statement for each kind of read.
    expect(statements).toHaveBeenCalledTimes(3)
    statements.mockRestore()
    await store.close()
  })

  test('runs control statements while a read and a write hang, using at most three connections', async () => {
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    const database = await Database.of(url.replace(`:${server.port}`, `:${proxy.port}`))
    // The read and the write wait for this lock until all control statements have been answered.
    const blocker = await Database.of(url)
    await blocker.control('select 1 from pg_advisory_lock(1)', [])
    const hanging = [
      database.query('select 1 from pg_advisory_xact_lock(1)', []),
      database.write('select 1 from pg_advisory_xact_lock(1)', []),
    ]
    for (let round = 0; round < 20; round++) {
      await database.control('select 1', [])
      await sleep(200)
    }
    await blocker.close()
    await Promise.all(hanging)
    expect(proxy.connectionsMax).toBe(3)
    await database.close()
    await proxy.stop()
  })

  test('renews its lease if the lease connection is lost and the server allows no new connection', async () => {
    const name = nameIn(server.database())
    server.sql('create role limited login connection limit 3')
    server.sql(`grant create on database ${name} to limited`)
    const store = await opened(server.url(name, 'limited'))
    server.sql('alter role limited connection limit 2')
    const end = `select count(pg_terminate_backend(pid)) from pg_stat_activity where usename = 'limited' and query like 'with renewed%'`
    await expect.poll(() => server.sql(end)).toBe('1')
    const until = (): string => server.sql('select held_until from carillon.places', name)
    await expect.poll(until).not.toBe(until())
    await put(store, 'a', '1')
    await store.close()
  })

  test('shares connections with a second store that has its own slot and epoch', async () => {
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    const own = await opened(url.replace(`:${server.port}`, `:${proxy.port}`), 2)
    const other = own.createSibling({})
    await other.open()
    await Promise.all([put(own, 'a', 'own'), put(other, 'a', 'other')])
    statement(url, `update carillon.places set epoch = epoch + 1, token = 'third' where place = 1`)
    await expect(put(own, 'a', 'late')).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    await own.close()
    await put(other, 'b', 'still')
    expect(
      statement(
        url,
        `select encode(value, 'escape') from carillon.entries where place > 0 and key > '' order by place, key`,
      ),
    ).toBe('own\nother\nstill')
    await other.close()
    expect(proxy.connectionsMax).toBe(3)
    await expect.poll(() => proxy.connections).toBe(0)
    await proxy.stop()
  })

  test('commits synchronously only when requested, regardless of the database default', async () => {
    const url = server.database()
    server.sql(`alter database ${nameIn(url)} set synchronous_commit = off`)
    const store = await opened(url)
    statement(url, 'create table public.seen (sync text)')
    statement(
      url,
      `create function public.note() returns trigger language plpgsql as
        $$ begin insert into public.seen values (current_setting('synchronous_commit')); return null; end $$`,
    )
    statement(
      url,
      `create trigger note after insert or update or delete on carillon.entries
        for each row execute function public.note()`,
    )
    const both = [put1('a', '1'), put1('b', '1')]
    await store.write(both.slice(1), { sync: true })
    await store.write(both.slice(1), { sync: false })
    await store.write(both, { sync: true })
    await store.write(both, { sync: false })
    await store.clear({ gte: bytes('a'), lt: bytes('b') })
    // Each write records one row for its mark and one for each changed entry.
    expect(statement(url, 'select * from public.seen').split('\n').join(' ')).toBe(
      ['on on', 'off off', 'on on on', 'off off off', 'off off'].join(' '),
    )
    await store.close()
  })

  test('needs permission to create the schema, or an existing schema', async () => {
    const url = server.database()
    const name = nameIn(url)
    server.sql('create role plain login')
    const plain = server.url(name, 'plain')
    await expect(opened(plain)).rejects.toMatchObject({ code: 'STORE_FAILED' })
    await expect(opened(plain)).rejects.toThrow('create schema carillon authorization')
    statement(url, 'create schema carillon authorization plain')
    const store = await opened(plain)
    await put(store, 'a', '1')
    await store.close()
    server.sql('create role writer login')
    statement(url, 'grant usage on schema carillon to writer')
    statement(url, 'grant select, insert, update, delete on all tables in schema carillon to writer')
    const other = await opened(server.url(name, 'writer'))
    expect(await get(other, 'a')).toBe('1')
    await other.close()
  })

  test('rejects a schema from a newer version', async () => {
    const url = server.database()
    await (await opened(url)).close()
    statement(url, 'update carillon.version set version = 99')
    await expect(opened(url)).rejects.toMatchObject({ code: 'STORE_FORMAT' })
  })

  test('creates the tables safely when nodes start concurrently', async () => {
    const url = server.database()
    const stores = await Promise.all([1, 2, 3].map(() => opened(url, 3)))
    expect(stores.map(({ slot }) => slot).sort()).toEqual([1, 2, 3])
    await Promise.all(stores.map(store => store.close()))
  })

  /** Takes over the slot as a remote node would after the lease expired. */
  function takeFrom(url: string): void {
    hold(url, { pid: 1, host: 'other', machine: 'other', since: 'then' }, '1 hour')
  }

  function hold(url: string, holder: object, forTime: string): void {
    statement(
      url,
      `update carillon.places set epoch = epoch + 1, token = 'other', holder = '${JSON.stringify(holder)}',
        held_until = clock_timestamp() + interval '${forTime}'`,
    )
  }
})

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const put1 = (key: string, value: string) => ({ type: 'put', key: bytes(key), value: bytes(value) }) as const
const put = (store: Store, key: string, value: string): Promise<void> =>
  store.write([put1(key, value)], { sync: true })

async function get(store: Store, key: string): Promise<string | undefined> {
  const value = await store.get(bytes(key))
  return value && new TextDecoder().decode(value)
}
