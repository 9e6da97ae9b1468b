/** once() and latest() in PostgreSQL and MariaDB: at each isolation level, and when connections are lost at the worst moment. */

import { sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import knex from 'knex'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { type GuardTables, guardTables, latest, once } from '../../../src/integrations/guard/index.ts'
import { textOf } from '../../readme/pages.ts'
import { hasMariaDb, MariaDbServer } from '../../support/mariadb-server.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { TcpProxy } from '../../support/tcp-proxy.ts'
import { type Attempt, expectAsModel, fenceText, runOf } from './model.ts'
import { type Connect, EFFECTS, raceLatest, raceOnce, type Session, WRITES } from './race.ts'

const node = { closed: new Promise<void>(() => undefined) }
const run = { taskId: 'order-17', idempotencyKey: 'order-17@1', fence: fenceText(1, 1) }

const ignore = (): void => undefined

interface Server {
  readonly connect: Connect
  readonly rows: (text: string) => Promise<unknown[]>
}

async function expectAnswersOf({ connect }: Server): Promise<void> {
  const session = await connect()
  const ask = async (attempt: Attempt): Promise<boolean> => {
    const { kind, name, isCommitted } = attempt
    await session.query('begin')
    const guard = kind === 'once' ? once(session.connection, runOf(attempt), name) : undefined
    const answer = await (guard ?? latest(session.connection, runOf(attempt), name))
    await session.query(isCommitted ? 'commit' : 'rollback')
    return answer
  }
  await expectAsModel(ask, 60)
  await session.close()
}

async function expectOneEffect(server: Server, begin: string, level: string): Promise<void> {
  const runs = Array.from({ length: 6 }, (_, i) => `${level}@${i}`)
  for (const each of runs) await raceOnce(server.connect, begin, each, 6)
  const effects = await server.rows(`select run from effects where run like '${level}@%' order by run`)
  expect(effects).toEqual(runs.map(each => ({ run: each })))
}

async function expectOlderRefused(server: Server, begin: string, level: string): Promise<void> {
  for (let i = 0; i < 4; i++) {
    const task = `${level}-${i}`
    await raceLatest(server.connect, begin, task, 8)
    const writes = await server.rows(`select n from writes where task = '${task}' order by place, n`)
    const order = writes.map(row => (row as { n: number }).n)
    expect(order, task).toEqual([...order].sort((a, b) => a - b))
    expect(order.at(-1), task).toBe(7)
  }
}

/** Checks a connection loss before COMMIT, and the loss of the response to COMMIT. */
async function expectLostCommits(server: Server, proxy: TcpProxy, through: Connect): Promise<void> {
  for (const isSent of [true, false]) {
    const key = { idempotencyKey: `lost@${Number(isSent)}` }
    const far = await through()
    await far.query('begin')
    expect(await once(far.connection, key)).toBe(true)
    await far.query(`insert into effects (n, run) values (1, '${key.idempotencyKey}')`)
    if (isSent) {
      proxy.isMute = true
      const committed = far.query('commit')
      committed.catch(() => undefined)
      const isThere = `select n from effects where run = '${key.idempotencyKey}'`
      await expect.poll(() => server.rows(isThere)).toHaveLength(1)
      proxy.cut()
      await expect(committed).rejects.toThrow()
      proxy.isMute = false
    } else proxy.cut()
    far.drop()
    const next = await server.connect()
    await next.query('begin')
    expect(await once(next.connection, key)).toBe(!isSent)
    await next.query('rollback')
    await next.close()
  }
}

describe.runIf(hasPostgres)('PostgreSQL', () => {
  let server: PostgresServer
  let url: string
  let pool: pg.Pool
  let bed: Server
  let tables: GuardTables[]

  const sessionOf = (client: pg.Client | pg.PoolClient, end: (isLost: boolean) => unknown): Session => ({
    connection: client,
    query: text => client.query(text),
    drop: () => {
      ;(client as unknown as { connection: { stream: { destroy(): void } } }).connection.stream.destroy()
      end(true)
    },
    close: async () => void (await end(false)),
  })
  const connect: Connect = async () => {
    const client = await pool.connect()
    client.on('error', ignore)
    return sessionOf(client, isLost => {
      client.off('error', ignore)
      client.release(isLost)
    })
  }

  beforeAll(async () => {
    server = await PostgresServer.start()
    url = server.database()
    pool = new pg.Pool({ connectionString: url, max: 20 })
    pool.on('error', ignore)
    bed = { connect, rows: async text => (await pool.query(text)).rows }
    // Simulate several processes that start concurrently.
    tables = await Promise.all(Array.from({ length: 5 }, () => guardTables(node, pool)))
    await pool.query(`${EFFECTS}; ${WRITES}`)
  })

  afterAll(async () => {
    await Promise.all(tables.map(each => each.close()))
    await pool.end()
    await server.stop()
  })

  test('the guards match the reference model', () => expectAnswersOf(bed))

  describe.each(['read committed', 'repeatable read', 'serializable'])('%s', level => {
    const begin = `begin isolation level ${level}`

    test('concurrent attempts have one effect', () => expectOneEffect(bed, begin, level))

    test('no older attempt writes after a newer one', () => expectOlderRefused(bed, begin, level))
  })

  test('a lost COMMIT response or a lost transaction results in exactly one effect', async () => {
    const proxy = await TcpProxy.to(server.port)
    await expectLostCommits(bed, proxy, async () => {
      const client = new pg.Client({ connectionString: url.replace(`:${server.port}`, `:${proxy.port}`) })
      client.on('error', ignore)
      await client.connect()
      return sessionOf(client, isLost => (isLost ? undefined : client.end()))
    })
    await proxy.stop()
  })

  test('the guards work with Drizzle and Knex through a SQL tag function', async () => {
    const answers: boolean[] = []
    for (let i = 0; i < 2; i++)
      await drizzle(pool).transaction(async tx => {
        answers.push(await once((parts, ...values) => tx.execute(sql(parts, ...values)), run, 'drizzle'))
      })
    const query = knex({ client: 'pg', connection: url })
    for (let i = 0; i < 2; i++)
      await query.transaction(async tx => {
        answers.push(await once((parts, ...values) => tx.raw(parts.join('?'), values), run, 'knex'))
      })
    await query.destroy()
    expect(answers).toEqual([true, false, true, false])
  })

  test('row privileges suffice if a migration created the tables', async () => {
    const database = server.database()
    const [, migration = ''] = /```sql\n(.*?)```/s.exec(textOf('docs/guides/idempotency.md')) ?? []
    const rights =
      'create role app login; grant select, insert, update on carillon_once, carillon_fences to app'
    server.sql(`${migration}${rights}`, database.slice(database.lastIndexOf('/') + 1))
    const own = new pg.Pool({ connectionString: database.replace('test@', 'app@') })
    const lines: string[] = []
    const made = await guardTables(node, own, { log: line => void lines.push(line) })
    const client = await own.connect()
    await client.query('begin')
    expect([await once(client, run, 'least'), await latest(client, run, 'least')]).toEqual([true, true])
    await client.query('commit')
    client.release()
    await made.close()
    // No row has expired, so the missing delete privilege causes no warning.
    expect(lines).toEqual([])
    await own.end()
  })

  test('a pool or a connection without a transaction is rejected before any write', async () => {
    expect(() => once(pool, run, 'outside')).toThrow(/transaction .*Pool.* open/)
    const client = await pool.connect()
    expect(() => once(client, run, 'outside')).toThrow(/transaction .*Client.* open/)
    client.release()
    expect(await bed.rows("select id from carillon_once where id like '%outside'")).toEqual([])
    await expect(guardTables(node, client as never)).rejects.toThrow(/pool/)
  })
})

describe.runIf(hasMariaDb)('MariaDB', () => {
  let server: MariaDbServer
  let pool: mysql.Pool
  let bed: Server
  let tables: GuardTables[]

  const connectTo =
    (uri: string): Connect =>
    async (): Promise<Session> => {
      const connection = await mysql.createConnection({ uri })
      connection.on('error', () => undefined)
      return {
        connection,
        query: text => connection.query(text),
        drop: () => connection.destroy(),
        close: () => connection.end(),
      }
    }

  beforeAll(async () => {
    server = await MariaDbServer.start()
    pool = mysql.createPool({ uri: server.url })
    bed = { connect: connectTo(server.url), rows: async text => (await pool.query(text))[0] as unknown[] }
    tables = await Promise.all(Array.from({ length: 5 }, () => guardTables(node, pool)))
    for (const each of [EFFECTS, WRITES]) await pool.query(each)
  })

  afterAll(async () => {
    await Promise.all(tables.map(each => each.close()))
    await pool.end()
    await server.stop()
  })

  test('the guards match the reference model', () => expectAnswersOf(bed))

  describe.each(['read committed', 'repeatable read', 'serializable'])('%s', level => {
    const connect = async (): Promise<Session> => {
      const session = await bed.connect()
      await session.query(`set session transaction isolation level ${level}`)
      return session
    }

    test('concurrent attempts have one effect', () => expectOneEffect({ ...bed, connect }, 'begin', level))

    test('no older attempt writes after a newer one', () =>
      expectOlderRefused({ ...bed, connect }, 'begin', level))
  })

  test('a lost COMMIT response or a lost transaction results in exactly one effect', async () => {
    const proxy = await TcpProxy.to(server.port)
    await expectLostCommits(bed, proxy, connectTo(server.url.replace(`:${server.port}`, `:${proxy.port}`)))
    await proxy.stop()
  })

  test('the guards work with Knex through a SQL tag function', async () => {
    const query = knex({ client: 'mysql2', connection: server.url })
    const answers: boolean[] = []
    for (const fence of [fenceText(2, 1), fenceText(1, 9)])
      await query.transaction(async tx => {
        const tag = (parts: TemplateStringsArray, ...values: string[]) => tx.raw(parts.join('?'), values)
        answers.push(await once(tag, run, 'knex'), await latest(tag, { ...run, fence }, 'knex'))
      })
    await query.destroy()
    expect(answers).toEqual([true, true, false, false])
  })

  test('a pool or a connection without a transaction is rejected, and the run is not marked as done', async () => {
    expect(() => once(pool, run, 'outside')).toThrow(/transaction .*Pool.* open/)
    const connection = await pool.getConnection()
    const refusal = /transaction .*Connection.* open/
    await expect(once(connection, run, 'outside')).rejects.toThrow(refusal)
    await expect(latest(connection, run, 'outside')).rejects.toThrow(refusal)
    await connection.beginTransaction()
    expect(await once(connection, run, 'outside')).toBe(true)
    await connection.rollback()
    // Without autocommit, a transaction begins implicitly.
    await connection.query('set autocommit = 0')
    expect(await once(connection, run, 'outside')).toBe(true)
    await connection.query('rollback')
    connection.destroy()
  })

  test('a stale transaction snapshot does not let an older attempt write', async () => {
    // Freeze the clock so that the older attempt changes nothing in the row.
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() })
    onTestFinished(() => void vi.useRealTimers())
    const [older, newer] = [await pool.getConnection(), await pool.getConnection()]
    const ask = async (connection: mysql.PoolConnection, n: number): Promise<boolean> => {
      const answer = await latest(connection, { ...run, fence: fenceText(1, n) }, 'seen')
      await connection.commit()
      return answer
    }
    await older.beginTransaction()
    expect(await ask(older, 5)).toBe(true)
    await older.beginTransaction()
    await older.query('select * from carillon_fences')
    await newer.beginTransaction()
    expect(await ask(newer, 7)).toBe(true)
    // Newer MariaDB versions reject the statement itself.
    expect(await ask(older, 5).catch(() => false)).toBe(false)
    for (const connection of [older, newer]) connection.destroy()
  })

  test('expired rows are deleted while another transaction is open', async () => {
    const session = await bed.connect()
    await session.query(
      "insert into carillon_once (id, seen_at) values ('old@1', '2020-01-01T00:00:00.000Z')",
    )
    await session.query('begin')
    expect(await once(session.connection, run, 'open')).toBe(true)
    const made = await guardTables(node, pool)
    await expect.poll(() => bed.rows("select id from carillon_once where id = 'old@1'")).toEqual([])
    await made.close()
    await session.query('commit')
    await session.close()
  })
})
