/** Tests the store and the outbox with the server settings, poolers and maintenance that hosted databases have. */

import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import type { DatabaseStore } from '../../../../../src/adapters/stores/databases/database-store.ts'
import { databaseStore } from '../../../../../src/adapters/stores/databases/kinds.ts'
import { Database } from '../../../../../src/adapters/stores/databases/postgres/database.ts'
import { prepared } from '../../../../../src/adapters/stores/databases/postgres/prepared-statements.ts'
import { CarillonError } from '../../../../../src/errors.ts'
import { enqueue, relayOutbox } from '../../../../../src/integrations/outbox/index.ts'
import { NEVER_MS, put, textAt } from '../../../../conformance/database.ts'
import { autocommit } from '../../../../support/autocommit.ts'
import { hasPgBouncer, type PgBouncer, startPgBouncer } from '../../../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'
import { TcpProxy } from '../../../../support/tcp-proxy.ts'

describe.runIf(hasPostgres && hasPgBouncer)('PostgreSQL with a serializable default', () => {
  const PATIENT = { timeout: 60_000 }
  let server: PostgresServer
  let pooler: PgBouncer

  beforeAll(async () => {
    const settings = {
      wal_level: 'logical',
      default_transaction_isolation: 'serializable',
      shared_preload_libraries: 'pg_stat_statements',
    }
    server = await PostgresServer.start({ settings })
    pooler = await startPgBouncer(server.port, { mode: 'statement', size: 1 })
  })

  afterAll(() => Promise.all([pooler.stop(), server.stop()]))

  const sql = (url: string, text: string): string => server.sql(text, url.split('/').at(-1))
  const through = ({ port }: { port: number }, url: string): string =>
    url.replace(`:${server.port}`, `:${port}`)
  const write = (store: DatabaseStore, key: string): Promise<void> =>
    store.write([put(key, key)], { sync: true })

  async function opened(url: string): Promise<DatabaseStore> {
    const store = await databaseStore(url, { renewMs: NEVER_MS })
    onTestFinished(() => store.close())
    await store.open()
    return store
  }

  async function session(url: string, text: string): Promise<pg.Client> {
    const client = new pg.Client(url)
    await client.connect()
    onTestFinished(() => client.end())
    await client.query(text)
    return client
  }

  function poolOf(connectionString: string): pg.Pool {
    const pool = new pg.Pool({ connectionString, idleTimeoutMillis: 0 })
    onTestFinished(() => pool.end())
    return pool
  }

  test.for(['direct', 'pooled'])(
    'a %s statement reads committed data, and stops waiting for a table lock',
    async how => {
      const url = server.database()
      sql(url, 'create table locked as select 1')
      const database = await Database.of(how === 'direct' ? url : through(pooler, url))
      onTestFinished(() => database.close())
      const [[pid] = []] = await database.control('select pg_backend_pid()', [])
      const admin = await session(url, 'begin; lock table locked')
      const read = prepared(`select current_setting('transaction_isolation'), pg_backend_pid() from locked`)
      await Promise.all([1, 2].map(() => expect(database.control(read, [])).rejects.toThrow('lock timeout')))
      await admin.query('commit')
      expect(await database.control(read, [])).toEqual([['read committed', pid]])
      const { rows } = await poolOf(through(pooler, url)).query(
        `select current_setting('transaction_isolation') as level, current_setting('lock_timeout') as timeout`,
      )
      expect(rows).toEqual([{ level: 'serializable', timeout: '0' }])
    },
  )

  test('migrates under a publication, also from empty tables of an older version', async () => {
    const url = server.database()
    sql(url, 'create publication warehouse for all tables')
    await (await opened(url)).close()
    for (const older of [
      '',
      'drop table carillon.messages; alter table carillon.version replica identity default',
    ]) {
      sql(url, `truncate carillon.version, carillon.places, carillon.entries, carillon.mesh; ${older}`)
      const store = await opened(url)
      await write(store, 'a')
      await store.close()
      expect(sql(url, 'select count(*) from carillon.messages')).toBe('0')
    }
  })

  test('restores lost writes through a pooler in statement mode, back to the previous holder', async () => {
    const url = server.database()
    const first = await opened(url)
    await write(first, 'a')
    await first.close()
    // Release 0.4.0 keeps the ID of its last write under the empty key.
    expect(
      sql(url, `insert into carillon.entries (place, key, value) values (1, '', 'older 7') returning place`),
    ).toBe('1')
    sql(url, 'create table saved as table carillon.entries')
    const store = await opened(through(pooler, url))
    for (let i = 0; i < 40; i++) await write(store, `b${i}`)
    sql(url, 'truncate carillon.entries; insert into carillon.entries table saved')
    expect([await textAt(store, 'a'), await textAt(store, 'b39')]).toEqual(['a', 'b39'])
    sql(url, `truncate carillon.entries; insert into carillon.entries select * from saved where key > ''`)
    await expect(write(store, 'c')).rejects.toMatchObject({ code: 'STORE_ROLLED_BACK' })
  })

  test('earlier writes do not slow down reads and writes during a long transaction', async () => {
    const url = server.database()
    sql(url, 'create extension pg_stat_statements')
    const store = await opened(url)
    let next = 0
    const pagesFor = async (count: number): Promise<number> => {
      sql(url, 'select pg_stat_statements_reset()')
      for (let i = 0; i < count; i++) {
        await store.write([put(`a${next++}`, 'x'.repeat(1000))], { sync: true })
        await textAt(store, 'a0')
      }
      return Number(sql(url, 'select sum(shared_blks_hit + shared_blks_read) from pg_stat_statements'))
    }
    await session(url, 'begin; select 1')
    const early = await pagesFor(64)
    await pagesFor(400)
    expect(await pagesFor(64)).toBeLessThan(2 * early)
  })

  test('lease renewals do not slow down writes during a long transaction', async () => {
    const url = server.database()
    sql(url, 'create extension pg_stat_statements')
    const store = await opened(url)
    const pagesOfWrites = async (prefix: string): Promise<number> => {
      sql(url, 'select pg_stat_statements_reset()')
      for (let i = 0; i < 64; i++) await write(store, prefix + i)
      return Number(sql(url, 'select sum(shared_blks_hit + shared_blks_read) from pg_stat_statements'))
    }
    await session(url, 'begin; select 1')
    const early = await pagesOfWrites('a')
    const renew = `update carillon.places set held_until = held_until + interval '1 ms'`
    sql(url, `do $$ begin for i in 1..3600 loop ${renew}; end loop; end $$`)
    // Autovacuum does this within a minute.
    sql(url, 'analyze carillon.places')
    expect(await pagesOfWrites('b')).toBeLessThan(2 * early)

    const taker = await session(url, `begin; update carillon.places set epoch = epoch + 1, token = 'other'`)
    const fenced = expect(write(store, 'c')).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    await expect.poll(() => sql(url, 'select count(*) from pg_locks where not granted'), PATIENT).toBe('1')
    await taker.query('commit')
    await fenced
    expect(sql(url, `select count(*) from carillon.entries where key = 'c'`)).toBe('0')
  })

  test('outbox relays share one server connection with their node, and relay each row once and in order', async () => {
    const url = server.database()
    const pool = poolOf(through(pooler, url))
    const scheduled: unknown[] = []
    const reason = String.raw`it's \'; invalid`
    let hasFailed = false
    const node = {
      schedule: async (tasks: ReadonlyArray<{ readonly payload?: unknown }>): Promise<void> => {
        await pool.query('select pg_sleep(0.02)')
        if (tasks[0]?.payload === 'bad') throw new CarillonError('INVALID', reason)
        if (hasFailed) return void scheduled.push(...tasks.map(({ payload }) => payload))
        hasFailed = true
        throw new CarillonError('STORE_UNREACHABLE', 'down')
      },
    }
    for (let i = 0; i < 3; i++) {
      const relay = await relayOutbox(node, pool, { log: () => undefined })
      onTestFinished(() => relay.close())
    }
    const payloads = Array.from({ length: 450 }, (_, i) => i)
    const app = await session(url, 'begin')
    for (const payload of payloads) await enqueue(app, { name: 'mail', tenant: 'a', inOrder: true, payload })
    // A crashed relay has left a claim.
    await app.query(`update carillon_outbox set refused = 'claimed until 2020-01-01T00:00:00.000000Z'
      where id = (select min(id) from carillon_outbox); commit`)
    const left = async (): Promise<unknown> => (await app.query('select refused from carillon_outbox')).rows
    await expect.poll(left, PATIENT).toEqual([])
    expect(scheduled).toEqual(payloads)
    await enqueue(app, { name: 'mail', payload: 'bad' })
    await expect.poll(left, PATIENT).toEqual([{ refused: reason }])
  })

  test('an outbox relay replaces pooled connections that have gone silent', async () => {
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    onTestFinished(() => proxy.stop())
    const pool = poolOf(through(proxy, url))
    await Promise.all([1, 2].map(() => pool.query('select 1')))
    const scheduled = Promise.withResolvers<unknown>()
    const lines: string[] = []
    const node = { schedule: async (tasks: unknown) => scheduled.resolve(tasks) }
    const relay = await relayOutbox(node, pool, { listen: false, log: line => lines.push(line) })
    onTestFinished(() => relay.close())
    proxy.forget()
    await enqueue(autocommit(poolOf(url)), { name: 'mail' })
    expect(await scheduled.promise).toMatchObject([{ name: 'mail' }])
    expect(lines[0]).toBe('The outbox relay failed and will retry: The database did not respond.')
  })
})
