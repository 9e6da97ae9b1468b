/** Tests the outbox in PostgreSQL and MariaDB, with their drivers and with query libraries. */

import { DatabaseSync } from 'node:sqlite'
import { sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import knex from 'knex'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { createNode, type Node } from '../../../src/index.ts'
import { enqueue, type OutboxRelay, relayOutbox } from '../../../src/integrations/outbox/index.ts'
import { autocommit } from '../../support/autocommit.ts'
import { hasMariaDb, MariaDbServer } from '../../support/mariadb-server.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

const ran: unknown[] = []
const lines: string[] = []
const log = (line: string): void => void lines.push(line)
const handlers = { mail: (run: { payload: unknown }): void => void ran.push(run.payload) }
let node: Pick<Node, 'schedule' | 'closed' | 'close' | 'cancel'>

beforeAll(async () => {
  node = await createNode({ store: 'memory', handlers })
})

afterAll(() => node.close())

async function until(isSo: () => boolean | Promise<boolean>): Promise<void> {
  for (let i = 0; i < 12_000 && !(await isSo()); i++) await new Promise(resolve => setTimeout(resolve, 5))
  expect(await isSo()).toBe(true)
}

describe.runIf(hasPostgres)('PostgreSQL', () => {
  let server: PostgresServer
  let pool: pg.Pool
  const relays: OutboxRelay[] = []
  const count = async (): Promise<number> =>
    Number((await pool.query('select count(*) from carillon_outbox')).rows[0].count)

  beforeAll(async () => {
    server = await PostgresServer.start()
    pool = new pg.Pool({ connectionString: server.database() })
    // Two relays simulate two nodes.
    for (let i = 0; i < 2; i++) relays.push(await relayOutbox(node, pool, { log }))
  })

  afterAll(async () => {
    await Promise.all(relays.map(relay => relay.close()))
    await pool.end()
    await server.stop()
  })

  test('a committed task runs once, and a rolled-back task never runs', async () => {
    ran.length = 0
    const client = await pool.connect()
    for (const [payload, end] of [
      ['kept', 'commit'],
      ['dropped', 'rollback'],
    ]) {
      await client.query('begin')
      await enqueue(client, { name: 'mail', payload })
      await client.query(end as string)
    }
    client.release()
    await until(() => ran.length > 0)
    await until(async () => (await count()) === 0)
    expect(ran).toEqual(['kept'])
  })

  test('the relay of another namespace does not start', async () => {
    const url = server.database()
    const shared = new pg.Pool({ connectionString: url })
    onTestFinished(() => shared.end())
    await using shop = await createNode({ store: url })
    await using blog = await createNode({ store: `${url}?namespace=blog` })
    for (let start = 0; start < 2; start++) await (await relayOutbox(shop, shared)).close()
    await expect(relayOutbox(blog, shared)).rejects.toThrow('belongs to the default namespace')
    await shared.query(`comment on table carillon_outbox is 'carillon namespace=blog'`)
    await (await relayOutbox(blog, shared)).close()
    await expect(relayOutbox(shop, shared)).rejects.toMatchObject({ code: 'CONFLICT' })
  })

  test('rows are relayed in ASCII order, whatever the collation', async () => {
    ran.length = 0
    const estonian = new pg.Pool({ connectionString: server.database() })
    onTestFinished(() => estonian.end())
    await estonian.query(`create table carillon_outbox (id varchar(64) collate "et-x-icu" primary key, tasks text not null, refused text);
      insert into carillon_outbox select id, json_build_array(json_build_object('name', 'mail', 'tenant', 'a', 'inOrder', true, 'payload', id))
      from unnest(array['s', 't', 'z']) id`)
    const relay = await relayOutbox(node, estonian)
    await until(() => ran.length === 3)
    await relay.close()
    expect(ran).toEqual(['s', 't', 'z'])
  })

  test('cancel() waits for a committed row that another relay has locked', async () => {
    await Promise.all(relays.splice(0).map(relay => relay.close()))
    const { id } = await enqueue(autocommit(pool), { name: 'mail', after: '1h' })
    const other = await pool.connect()
    await other.query('begin; select id from carillon_outbox for update')
    for (let i = 0; i < 2; i++) relays.push(await relayOutbox(node, pool, { log }))
    const cancelled = node.cancel(id)
    await other.query('select pg_sleep(0.2); rollback')
    other.release()
    expect(await cancelled).toBe(true)
  })

  test('500 concurrent transactions run 500 tasks once each', async () => {
    ran.length = 0
    const all = Array.from({ length: 500 }, (_, n) => n)
    await Promise.all(all.map(async n => enqueue(autocommit(pool), { name: 'mail', payload: n })))
    await until(() => ran.length >= 500)
    await until(async () => (await count()) === 0)
    expect([...ran].sort((a, b) => Number(a) - Number(b))).toEqual(all)
  })

  test('an ordered task does not overtake a row that another relay has locked', async () => {
    ran.length = 0
    await Promise.all(relays.splice(0).map(relay => relay.close()))
    for (const payload of [1, 2])
      await enqueue(autocommit(pool), { name: 'mail', tenant: 'a', inOrder: true, payload })
    await enqueue(autocommit(pool), { name: 'mail', payload: 'unordered' })
    const other = await pool.connect()
    await other.query('begin; select id from carillon_outbox order by id limit 1 for update')
    for (let i = 0; i < 2; i++) relays.push(await relayOutbox(node, pool, { log }))
    await until(() => ran.includes('unordered'))
    await other.query('rollback')
    other.release()
    await until(() => ran.length === 3)
    expect(ran).toEqual(['unordered', 1, 2])
  })

  test('enqueue works with Drizzle and Knex through a SQL tag function', async () => {
    ran.length = 0
    await drizzle(pool).transaction(async tx => {
      await enqueue((parts, ...values) => tx.execute(sql(parts, ...values)), {
        name: 'mail',
        payload: 'drizzle',
      })
    })
    const query = knex({ client: 'pg', connection: server.url('test_1') })
    await query.transaction(async tx => {
      await enqueue((parts, ...values) => tx.raw(parts.join('?'), values), { name: 'mail', payload: 'knex' })
    })
    await query.destroy()
    await until(() => ran.length === 2)
    expect(ran.toSorted()).toEqual(['drizzle', 'knex'])
  })

  test('a relay that loses its connection half way leaves the row to another, and the task runs once', async () => {
    ran.length = 0
    await Promise.all(relays.splice(0).map(relay => relay.close()))
    await enqueue(autocommit(pool), { name: 'mail', payload: 'once' })
    let isCut = false
    const dying = {
      closed: node.closed,
      // This relay schedules its tasks, but loses its connection before it deletes the rows.
      schedule: async (tasks: Parameters<typeof node.schedule>[0]) => {
        await node.schedule(tasks)
        if (!isCut)
          server.sql(
            "select pg_terminate_backend(pid) from pg_stat_activity where query like '%skip locked%' and pid <> pg_backend_pid()",
          )
        isCut = true
      },
    }
    const other = new pg.Pool({ connectionString: server.url('test_1') })
    other.on('error', () => undefined)
    relays.push(await relayOutbox(dying as unknown as typeof node, other, { log }))
    await until(async () => isCut && (await count()) === 0)
    expect(ran).toEqual(['once'])
    expect(lines.join()).toMatch(/The outbox relay failed and will retry: /)
    await relays.pop()?.close()
    await other.end()
  })
})

test.runIf(hasPostgres)('the relay uses an existing table without the CREATE privilege', async () => {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  server.sql('revoke create on schema public from public; create role shop login')
  server.sql('create table carillon_outbox (id varchar(64) primary key, tasks text not null, refused text)')
  server.sql('grant select, insert, update, delete on carillon_outbox to shop')
  const pool = new pg.Pool({ connectionString: server.url('postgres', 'shop') })
  onTestFinished(() => pool.end())
  ran.length = 0
  const relay = await relayOutbox(node, pool, { log })
  await enqueue(autocommit(pool), { name: 'mail', payload: 'hello' })
  await until(() => ran.length === 1)
  await relay.close()
})

describe.runIf(hasMariaDb)('MariaDB', () => {
  let server: MariaDbServer

  beforeAll(async () => {
    server = await MariaDbServer.start()
  })

  afterAll(() => server.stop())

  test('a committed task runs once, and a rolled-back task never runs', async () => {
    ran.length = 0
    const pool = mysql.createPool({ uri: server.url })
    const relay = await relayOutbox(node, pool, { log })
    const connection = await pool.getConnection()
    for (const [payload, end] of [
      ['kept', 'commit'],
      ['dropped', 'rollback'],
    ] as const) {
      await connection.beginTransaction()
      await enqueue(connection, { name: 'mail', payload })
      await connection[end]()
    }
    connection.release()
    await enqueue(autocommit(pool), { name: 'mail', payload: { text: 'x'.repeat(100_000) } })
    await until(() => ran.length === 2)
    expect(ran).toEqual(['kept', { text: 'x'.repeat(100_000) }])
    await until(
      async () => ((await pool.query('select id from carillon_outbox'))[0] as unknown[]).length === 0,
    )
    await relay.close()
    await pool.end()
  })

  test('cancel() finds a task whose row has committed', async () => {
    const pool = mysql.createPool({ uri: server.url })
    onTestFinished(() => pool.end())
    const relay = await relayOutbox(node, pool, { log, pollMs: 60_000 })
    for (const _ of [1, 2])
      expect(await node.cancel((await enqueue(autocommit(pool), { name: 'mail', after: '1h' })).id)).toBe(
        true,
      )
    await relay.close()
  })

  test('payload characters outside the character set of the table are preserved', async () => {
    const pool = mysql.createPool({ uri: server.url })
    onTestFinished(() => pool.end())
    await pool.query('drop table if exists carillon_outbox')
    const relay = await relayOutbox(node, pool, { log })
    const sent = ['Zoë', '東京', 'done ✅']
    for (const charset of ['utf8mb4', 'latin1']) {
      await pool.query(`alter table carillon_outbox convert to character set ${charset}`)
      ran.length = 0
      for (const payload of sent) await enqueue(autocommit(pool), { name: 'mail', payload })
      await until(() => ran.length === sent.length)
      expect([...ran].sort()).toEqual([...sent].sort())
    }
    await relay.close()
  })
})

test.runIf(hasPostgres && hasMariaDb)('a MySQL or SQLite table also serves one namespace', async () => {
  const [postgres, mariaDb] = await Promise.all([PostgresServer.start(), MariaDbServer.start()])
  const [pool, file] = [mysql.createPool({ uri: mariaDb.url }), new DatabaseSync(':memory:')]
  onTestFinished(async () => {
    await pool.end()
    await Promise.all([postgres.stop(), mariaDb.stop()])
  })
  const url = postgres.database()
  await using shop = await createNode({ store: url })
  await using blog = await createNode({ store: `${url}?namespace=blog` })
  for (const db of [pool, file]) {
    for (let start = 0; start < 2; start++) await (await relayOutbox(shop, db)).close()
    const { message } = (await relayOutbox(blog, db).catch(error => error)) as Error
    expect(message).toContain('belongs to the default namespace')
    const remedy = message.split('run: ')[1] as string
    await (db === pool ? pool.query(remedy) : file.exec(remedy))
    await (await relayOutbox(blog, db)).close()
    await expect(relayOutbox(shop, db)).rejects.toMatchObject({ code: 'CONFLICT' })
  }
  const [[waits]] = await pool.query(
    'select @@session.lock_wait_timeout = @@global.lock_wait_timeout as same',
  )
  expect(waits.same).toBe(1)
})
