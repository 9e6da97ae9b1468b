/** Tests how an idle relay finds new rows: by notification on PostgreSQL, and otherwise by a single query. */

import { readFileSync } from 'node:fs'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { enqueue, type RelayOptions, relayOutbox } from '../../../src/integrations/outbox/index.ts'
import { hasMariaDb, MariaDbServer } from '../../support/mariadb-server.ts'
import { hasPgBouncer, startPgBouncer } from '../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

const INSERT = `insert into carillon_outbox (id, tasks) values (md5(random()::text), '[{"name":"mail"}]')`
const LOCK_HOLDERS = `select pid from pg_locks where locktype = 'advisory' and mode = 'ExclusiveLock'
  and database = (select oid from pg_database where datname = current_database())`

async function startRelay(pool: Parameters<typeof relayOutbox>[1], options?: RelayOptions) {
  const seen = { tasks: 0, polls: 0, lines: [] as string[] }
  const schedule = async (tasks: readonly unknown[]): Promise<void> => {
    seen.tasks += tasks.length
  }
  if (pool instanceof pg.Pool) pool.on('acquire', () => seen.polls++)
  const relay = await relayOutbox({ schedule }, pool, { log: line => seen.lines.push(line), ...options })
  onTestFinished(() => relay.close())
  const polls = async (count: number): Promise<void> => {
    const target = seen.polls + count
    await expect.poll(() => seen.polls).toBeGreaterThan(target)
  }
  return { relay, seen, polls }
}

describe.runIf(hasPostgres)('PostgreSQL', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })
  afterAll(() => server.stop())

  function poolOf(connectionString: string): pg.Pool {
    const pool = new pg.Pool({ connectionString, idleTimeoutMillis: 300 })
    onTestFinished(() => (pool.ending ? undefined : pool.end()))
    return pool
  }

  /** Connects as the application, and counts the notifications that its transactions send. */
  async function connect(url: string) {
    const client = new pg.Client(url)
    await client.connect()
    onTestFinished(() => client.end())
    const column = async (text: string): Promise<unknown[]> =>
      (await client.query({ text, rowMode: 'array' })).rows.flat()
    const [oid] = await column("select 'carillon_outbox'::regclass::oid")
    const [pid] = await column('select pg_backend_pid()')
    await client.query(`listen carillon_outbox_${oid}`)
    const app = { client, column, notifications: 0 }
    client.on('notification', ({ processId }) => processId === pid && app.notifications++)
    return app
  }

  async function asleep(pool: pg.Pool): Promise<void> {
    await expect.poll(() => pool.totalCount).toBe(0)
  }

  test('an idle relay leaves the pool empty, and a plain insert notifies it', async () => {
    const url = server.database()
    const pool = poolOf(url)
    const { seen } = await startRelay(pool)
    const app = await connect(url)
    for (const count of [1, 2]) {
      await asleep(pool)
      await app.client.query(INSERT)
      await expect.poll(() => [seen.tasks, app.notifications]).toEqual([count, count])
    }
    expect(seen.lines).toEqual([])
  })

  test('a notification wakes the relay without a periodic check', async () => {
    const url = server.database()
    const pool = poolOf(url)
    const { Client } = pool as unknown as { Client: typeof pg.Client }
    let checks = 0
    // The first check lets the relay wait. Later checks report an empty table.
    class Blind extends Client {
      override query(...args: never[]): never {
        const isLaterCheck = /as idle$/.test(String(args[0])) && ++checks > 1
        return Reflect.apply(super.query, this, isLaterCheck ? ['select true as idle'] : args) as never
      }
    }
    Object.assign(pool, { Client: Blind })
    const { seen } = await startRelay(pool)
    await asleep(pool)
    await enqueue((await connect(url)).client, { name: 'mail' })
    await expect.poll(() => seen.tasks).toBe(1)
  })

  test('while a transaction that will not notify is open, the relay polls and no writer notifies', async () => {
    const url = server.database()
    const first = poolOf(url)
    const { relay } = await startRelay(first)
    await asleep(first)
    await relay.close()
    const [slow, app] = [await connect(url), await connect(url)]
    await slow.client.query(`begin; ${INSERT}`)
    const { seen, polls } = await startRelay(poolOf(url))
    await polls(25)
    for (let i = 0; i < 20; i++) await app.client.query(INSERT)
    await slow.client.query('commit')
    await expect.poll(() => seen.tasks).toBe(21)
    expect([slow.notifications, app.notifications]).toEqual([0, 0])
  })

  test.each(['closes', 'loses its connection'])(
    'another relay takes the lock when its holder %s',
    async how => {
      const url = server.database()
      const pools = [poolOf(url), poolOf(url)] as const
      const holder = await startRelay(pools[0])
      await asleep(pools[0])
      const other = await startRelay(pools[1])
      await asleep(pools[1])
      const app = await connect(url)
      const [pid] = await app.column(LOCK_HOLDERS)
      if (how !== 'closes') await app.client.query('select pg_terminate_backend($1)', [pid])
      await holder.relay.close()
      await expect
        .poll(async () => (await app.column(LOCK_HOLDERS)).filter(each => each !== pid))
        .toHaveLength(1)
      await app.client.query(INSERT)
      await expect.poll(() => other.seen.tasks).toBe(1)
    },
  )

  test('a waiting relay finds a row that bypassed the trigger, and disconnects when its pool ends', async () => {
    const url = server.database()
    const pool = poolOf(url)
    const { seen } = await startRelay(pool)
    await asleep(pool)
    const app = await connect(url)
    await app.client.query(`set session_replication_role = replica; ${INSERT}`)
    await expect.poll(() => seen.tasks).toBe(1)
    await asleep(pool)
    await pool.end()
    await expect.poll(() => app.column(LOCK_HOLDERS)).toEqual([])
  })

  test('a relay that has resumed polling has no idle timeout, and disconnects when its pool ends', async () => {
    const url = server.database()
    const pool = poolOf(url)
    const { Client } = pool as unknown as { Client: typeof pg.Client }
    const clients = new Set<pg.Client>()
    class Tracked extends Client {
      constructor(options: pg.ClientConfig) {
        super(options)
        clients.add(this.once('end', () => clients.delete(this)))
      }
    }
    Object.assign(pool, { Client: Tracked })
    const { polls } = await startRelay(pool)
    await asleep(pool)
    await expect.poll(() => clients.size).toBe(1)
    const [listener] = clients
    const timeout = async (): Promise<unknown> =>
      (await listener?.query('show idle_session_timeout'))?.rows[0].idle_session_timeout
    expect(await timeout()).toBe('12s')
    // The second transaction begins after the relay has released the lock, and keeps the relay polling.
    const app = await connect(url)
    await app.client.query(
      `${INSERT}; commit; begin; select pg_advisory_xact_lock_shared(1667330668, 'carillon_outbox'::regclass::int)`,
    )
    await polls(2)
    expect(await timeout()).toBe('0')
    await pool.end()
    await expect.poll(() => clients.size).toBe(0)
  })

  test("a role that may not create the trigger polls, and waits once the guide's migration has run", async () => {
    const guide = readFileSync(new URL('../../../docs/guides/outbox.md', import.meta.url), 'utf8')
    const migration = guide.slice(guide.indexOf('## Create the table in a migration'))
    const [table, trigger] = [...migration.matchAll(/```sql\n(.*?)```/gs)].map(match => match[1] as string)
    server.sql(`${table} create role shop login; grant select, update, delete on carillon_outbox to shop`)
    const pool = poolOf(server.url('postgres', 'shop'))
    const before = await startRelay(pool)
    await expect
      .poll(() => before.seen.lines)
      .toEqual([expect.stringMatching(/so it polls: permission denied/)])
    server.sql(INSERT)
    await expect.poll(() => before.seen.tasks).toBe(1)
    await before.relay.close()

    server.sql(trigger as string)
    const after = await startRelay(pool)
    await asleep(pool)
    const app = await connect(server.url('postgres'))
    await app.client.query(INSERT)
    await expect.poll(() => [after.seen.tasks, app.notifications]).toEqual([1, 1])
  })

  async function expectPolling(url: string, relayUrl: string, options?: RelayOptions): Promise<void> {
    const { seen, polls, relay } = await startRelay(poolOf(relayUrl), options)
    await polls(25)
    const app = await connect(url)
    expect(await app.column(LOCK_HOLDERS)).toEqual([])
    expect(await app.column('select tgname from pg_trigger')).toEqual([])
    await app.client.query(INSERT)
    await expect.poll(() => seen.tasks).toBe(1)
    expect(seen.lines).toEqual([])
    await relay.close()
  }

  test('listen: false polls, and creates no trigger', async () => {
    const url = server.database()
    await expectPolling(url, url, { listen: false })
  })

  test.runIf(hasPgBouncer)(
    'a relay behind PgBouncer polls, and leaves no lock on a shared connection',
    async () => {
      const bouncer = await startPgBouncer(server.port)
      onTestFinished(() => bouncer.stop())
      const url = server.database()
      await expectPolling(url, url.replace(`:${server.port}/`, `:${bouncer.port}/`))
    },
  )
})

test.runIf(hasMariaDb)('an idle relay sees new rows through a MariaDB pool without autocommit', async () => {
  const server = await MariaDbServer.start()
  onTestFinished(() => server.stop())
  const [pool, app] = [
    mysql.createPool({ uri: server.url }),
    await mysql.createConnection({ uri: server.url }),
  ]
  onTestFinished(async () => void (await Promise.all([pool.end(), app.end()])))
  pool.pool.on('connection', connection => connection.query('set autocommit = 0'))
  let polls = 0
  pool.pool.on('release', () => polls++)
  const { seen } = await startRelay(pool)
  await expect.poll(() => polls).toBeGreaterThan(4)
  await enqueue(app, { name: 'mail' })
  await expect.poll(() => seen.tasks).toBe(1)
  expect(seen.lines).toEqual([])
})
