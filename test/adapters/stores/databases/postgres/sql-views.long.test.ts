/** Tests the `sql` option and the documented SQL statements on a real server. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { databaseStore } from '../../../../../src/adapters/stores/databases/kinds.ts'
import { Database } from '../../../../../src/adapters/stores/databases/postgres/database.ts'
import { eraseSqlRows } from '../../../../../src/adapters/stores/databases/postgres/sql/erase.ts'
import { type CreateNodeOptions, createNode, type Run } from '../../../../../src/index.ts'
import { relayOutbox } from '../../../../../src/integrations/outbox/index.ts'
import type { SqlRow } from '../../../../../src/ports/sql-tables.ts'
import { textOf } from '../../../../readme/pages.ts'
import { hasPgBouncer, startPgBouncer } from '../../../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'

const PATIENT = { timeout: 60_000, interval: 200 }
const IS_SYNCED = 'select synced_at is not null from carillon.sql_status'
const COUNTS = 'select (select count(*) from carillon.tasks), (select count(*) from carillon.runs)'

const later = (count: number) =>
  Array.from({ length: count }, (_, payload) => ({ name: 'echo', after: '1d', payload }))

function documented(start: string, page = 'docs/databases/sql.md'): string {
  return start + textOf(page).split(`\`\`\`sql\n${start}`)[1]!.split('```')[0]
}

/** Returns each row as its values, separated by spaces. */
async function query(url: string, text: string): Promise<string[]> {
  const client = new pg.Client(url)
  await client.connect()
  const result = await client.query({ text, rowMode: 'array' }).finally(() => client.end())
  return [result].flat().flatMap(({ rows }) => rows.map(row => row.map(String).join(' ')))
}

async function eventually(url: string, text: string, ...rows: string[]): Promise<void> {
  await expect.poll(() => query(url, text), PATIENT).toEqual(rows)
}

async function started(store: string, options: CreateNodeOptions = {}) {
  const node = await createNode({ store, sql: true, log: false, ...options })
  onTestFinished(() => node.close({ graceMs: 0 }))
  await node.handle('echo', run => run.payload)
  return node
}

test.for([{}, { store: 'memory' }, { store: 'redis://127.0.0.1:1' }])(
  'sql is rejected with %o',
  async options => {
    await expect(createNode({ ...options, sql: true })).rejects.toMatchObject({
      code: 'INVALID',
      field: 'sql',
    })
  },
)

describe.runIf(hasPostgres && hasPgBouncer)('SQL views', { timeout: 240_000 }, () => {
  let server: PostgresServer
  beforeAll(async () => {
    const settings = { wal_level: 'logical', default_transaction_isolation: 'serializable' }
    server = await PostgresServer.start({ settings, syncsLate: true })
  }, 120_000)
  afterAll(() => server.stop())

  function databaseIn(encoding: string): string {
    server.sql(`create database ${encoding} encoding '${encoding}' locale 'C' template template0`)
    return server.url(encoding)
  }

  test('show every state and unusual payloads, and run the documented statements', async () => {
    const url = databaseIn('utf8')
    await query(
      url,
      `create publication everything for all tables; create role analyst login;
       create table orders as select 17 as id, 'Ann' as customer, false as paid`,
    )
    const node = await started(url)
    await node.handle('invoice', () => Promise.reject(new Error('no\0pe')))
    await node.handle('nap', (run: Run) => run.sleep('1d'))
    await node.handle('hang', run => once(run.signal, 'abort'))
    await node.schedule([
      { id: 'dead', name: 'invoice', payload: { order: 17 }, retry: { max: 1 } },
      { id: 'paused', name: 'echo', every: '1d' },
      { id: 'queued', name: 'unhandled', after: '1s' },
      { id: 'retrying', name: 'invoice', retry: { base: '1h', jitter: false } },
      { id: 'running', name: 'hang' },
      {
        id: 'scheduled',
        name: 'echo',
        at: '2100-01-01T00:00:00.123Z',
        tenant: 'a',
        tags: ['b'],
        meta: { c: 'd' },
      },
      { id: 'sleeping', name: 'nap' },
      { name: 'echo', key: 'é', payload: { '\0': '\ud800😀\\u0000' } },
    ])
    await node.pause('paused')
    const states = ['dead', 'paused', 'queued', 'retrying', 'running', 'scheduled', 'sleeping']
    await eventually(
      url,
      'select id, state from carillon.tasks order by id',
      ...states.map(id => `${id} ${id}`),
    )
    await eventually(
      url,
      `select tenant, tags ->> 0, meta ->> 'c' from carillon.tasks where due_at = '2100-01-01T00:00:00.123Z'`,
      'a b d',
    )
    await eventually(
      url,
      `select key, result ->> '�' from carillon.runs where result = payload`,
      'é �😀\\u0000',
    )

    const pool = new pg.Pool({ connectionString: url })
    const relay = await relayOutbox(node, pool)
    const insert = documented('insert into', 'docs/guides/outbox.md')
    await query(
      url,
      `${insert} ${insert} insert into carillon_outbox values ('a', '{'), ('b', '[null]'), ('c', '[{}]')`,
    )
    await eventually(
      url,
      'select id, refused is null from carillon_outbox order by id',
      'a false',
      'b false',
      'c false',
    )
    await relay.close()
    await pool.end()
    await node.close({ graceMs: 0 })

    const reminders = `select key, payload ->> 'order', due_at > now() + '23h' from carillon.tasks where name = 'remind'`
    expect(await query(url, reminders)).toEqual(['order-17 17 true'])
    expect(await query(url, `select state from carillon.tasks where id = 'running'`)).toEqual(['queued'])
    expect(await query(url, documented('select orders'))).toEqual(['Ann no�pe'])
    for (const start of ['grant', 'create index', 'select now()']) await query(url, documented(start))
    expect(await query(server.url('utf8', 'analyst'), COUNTS)).toEqual(['8 2'])
    expect(await query(server.copyOf(url), COUNTS)).toEqual(['8 2'])
    for (const view of ['tasks', 'runs'])
      await expect(query(url, `delete from carillon.${view}`)).rejects.toThrow('cannot delete from view')
    await query(url, documented('drop table'))
  })

  test('follow the option and encryption, with a namespace, a pooler and a restricted role', async () => {
    const url = server.database()
    const pooler = await startPgBouncer(server.port, { mode: 'statement', size: 2 })
    onTestFinished(() => pooler.stop())
    const owner = `${url.replace(`:${server.port}`, `:${pooler.port}`)}?namespace=shop`
    const restricted = `${url.replace('test@', 'app@')}?namespace=shop`
    const inShop = (text: string): string => text.replaceAll('carillon', 'carillon_shop')
    const grant = inShop(`grant usage on schema carillon to app;
      grant select, insert, update, delete on all tables in schema carillon to app`)
    const payloads = inShop(`select count(*), count(payload) from
      (select payload from carillon.tasks union all select result from carillon.runs) every_row`)

    const first = await started(owner, { sql: false })
    await first.schedule(later(5100))
    await (await first.schedule({ name: 'echo', payload: 1 })).result()
    await first.close()
    await expect(query(url, payloads)).rejects.toThrow('does not exist')
    await query(url, `create role app login; ${grant}`)
    await expect(started(restricted)).rejects.toThrow('Grant the role CREATE on the schema carillon_shop')

    const encryption = { keys: ['Qm3vX8sLk2Jw9RtYb5Nc7Hd4Fg6Za1PeUo0Ii'] }
    for (const [store, options, expected] of [
      [owner, { sql: true }, '5101 5101'],
      [restricted, { sql: true, encryption }, '5101 0'],
      [restricted, { sql: false, encryption }, '0 0'],
    ] as const) {
      const node = await started(store, options)
      await eventually(url, payloads, expected)
      await eventually(url, inShop(IS_SYNCED), String(options.sql))
      await node.close()
      await query(url, grant)
    }
  })

  test('converge with two schedulers after a lock, a killed process and a server crash', async () => {
    const url = server.database()
    const options = { listen: 'database', mesh: { schedulers: 2 } }
    const program = `await import('${new URL('../../../../support/bundled-threads.ts', import.meta.url)}')
      const { createNode } = await import('${new URL('../../../../../src/index.ts', import.meta.url)}')
      await createNode(${JSON.stringify({ ...options, store: url, sql: true, log: false })})`
    const lines: string[] = []
    const node = await started(url, { ...options, log: line => lines.push(line) })
    const tasks = await node.schedule(later(40))
    const child = spawn(process.execPath, ['--input-type=module', '-e', program], { stdio: 'inherit' })
    onTestFinished(() => void child.kill('SIGKILL'))
    await eventually(url, 'select count(*) > 64 from carillon.sql_ranges group by writer', 'true', 'true')
    await eventually(url, COUNTS, '40 0')

    const admin = new pg.Client(url)
    await admin.connect()
    await admin.query('begin; lock table carillon.sql_tasks')
    await Promise.all(tasks.slice(0, 20).map(({ id }) => node.cancel(id)))
    await Promise.all((await node.schedule(Array(10).fill({ name: 'echo' }))).map(task => task.result()))
    await expect.poll(() => lines.join(), PATIENT).toContain('The SQL views cannot be updated')
    child.kill('SIGKILL')
    await once(child, 'exit')
    await admin.end()
    await eventually(url, COUNTS, '20 30')

    await node.schedule(later(10))
    await eventually(url, COUNTS, '30 30')
    await server.crash()
    await server.up()
    await eventually(url, 'select synced_at > pg_postmaster_start_time() from carillon.sql_status', 'true')
    expect(await query(url, COUNTS)).toEqual(['30 30'])
    await node.schedule(later(10))
    await node.close()
    expect(await query(url, COUNTS)).toEqual(['40 30'])
  })

  test('clear and erase only the intended ranges, in batches', async () => {
    const url = server.database()
    const store = await databaseStore(url, {}, { sql: true })
    await store.open()
    onTestFinished(() => store.close())
    const database = await Database.of(url)
    onTestFinished(() => database.close())
    const tables = await store.sql!.tables()
    await tables.claim([0, 1], 3)
    await query(
      url,
      `insert into carillon.sql_tasks (entry, range, digest, payload)
      select int4send(i), i % 3, 'd', '1' from generate_series(1, 9000) i`,
    )
    const { last } = await tables.clearDocuments('tasks', '')
    expect(await tables.clearDocuments('tasks', `${last}\0`)).toEqual({ held: [0, 1], last: undefined })
    const byRange =
      'select range, count(payload), max(length(digest)) from carillon.sql_tasks group by 1 order by 1'
    expect(await query(url, byRange)).toEqual(['0 0 0', '1 0 0', '2 3000 1'])

    for (const hasMore of [true, false]) expect(await eraseSqlRows(database, [1])).toBe(hasMore)
    expect(await query(url, byRange)).toEqual(['0 0 0'])
    expect(await tables.write('tasks', [], [])).toEqual([0])
    await query(url, documented('drop table'))
    expect(await eraseSqlRows(database, [1])).toBe(false)
  })

  test('closing the database abandons background statements', async () => {
    const url = server.database()
    const database = await Database.of(url)
    const outcomes = Promise.allSettled([1, 2].map(() => database.background('select pg_sleep(15)', [])))
    await eventually(url, `select count(*) from pg_stat_activity where wait_event = 'PgSleep'`, '1')
    await database.close()
    expect(await outcomes).toMatchObject([{ status: 'rejected' }, { status: 'rejected' }])
  })

  test('store a rejected value as null, and fence outdated statements', async () => {
    const url = databaseIn('latin1')
    const store = await databaseStore(url, {}, { sql: true })
    await store.open()
    onTestFinished(() => store.close())
    const tables = await store.sql!.tables()
    const database = await Database.of(url)
    onTestFinished(() => database.close())
    const rowOf = (payload: string | Buffer, i: number): SqlRow => ({
      ...{ key: `t${i}`, range: i % 2, digest: '' },
      fields: { id: String(i) },
      documents: { payload: Buffer.from(payload) },
    })
    const deep = '['.repeat(100_000) + ']'.repeat(100_000)
    const rows = ['"é"', '"😀"', '1e999999', deep, '{', Buffer.of(0, 255)].map(rowOf)
    await tables.claim([0, 1], 2)
    await tables.write('tasks', rows, [])
    expect(await eraseSqlRows(database, [])).toBe(false)
    expect(await query(url, 'select count(*), count(payload) from carillon.tasks')).toEqual(['6 1'])

    await query(url, `update carillon.sql_ranges set writer = 'another' where range = 1`)
    expect(await tables.write('tasks', [rowOf('1', 7)], rows)).toEqual([0])
    for (const outdate of [
      'sql_writers set seq = seq - 1',
      'sql_writers set seq = seq + 1',
      'places set token = null',
    ]) {
      expect(await tables.claim([0], 2)).toEqual([0])
      await query(url, `update carillon.${outdate}`)
      expect(await tables.write('tasks', rows, [])).toEqual([])
    }
    expect(await query(url, 'select id from carillon.tasks order by id')).toEqual(['1', '3', '5'])
  })
})
