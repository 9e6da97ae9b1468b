import pg from 'pg'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { DatabaseStore } from '../../src/adapters/stores/databases/database-store.ts'
import { postgresDatabase } from '../../src/adapters/stores/databases/postgres/entries.ts'
import { hasPgBouncer, type PgBouncer, startPgBouncer } from '../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'
import { inboxConformance } from './database.ts'
import { storeConformance } from './store.ts'

describe.runIf(hasPostgres)('on a server', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })

  afterAll(() => server.stop())

  const under = (urlOf: () => string) => async () => {
    const url = urlOf()
    const client = new pg.Client(url)
    await client.connect()
    const tables = ['places', 'entries']
    const inOneStep = async (statements: readonly string[]): Promise<void> =>
      void (await client.query(['begin', ...statements, 'commit'].join('; ')))
    return {
      store: new DatabaseStore(postgresDatabase(url)),
      again: () => new DatabaseStore(postgresDatabase(url)),
      server: {
        save: () =>
          inOneStep(
            tables.flatMap(table => [
              `drop table if exists public.${table}`,
              `create table public.${table} as select * from carillon.${table}`,
            ]),
          ),
        goBack: async () => {
          const { rows } = await client.query(`select to_regclass('public.entries') is not null as saved`)
          if (rows[0].saved !== true) return
          await inOneStep([
            `lock table ${tables.map(table => `carillon.${table}`).join(', ')}`,
            ...tables.flatMap(table => [
              `delete from carillon.${table}`,
              `insert into carillon.${table} select * from public.${table}`,
            ]),
          ])
        },
      },
      settle: <T>(promise: Promise<T>) => promise,
      dispose: () => client.end(),
    }
  }

  inboxConformance('PostgreSQL', async () => postgresDatabase(await server.database()))

  storeConformance(
    'a store on PostgreSQL',
    under(() => server.database()),
    { runs: 30, canRollBack: true },
  )

  test('synced and unsynced writes survive kill -9 of the server while the store stays open', async () => {
    const lazy = await PostgresServer.start({ syncsLate: true })
    const store = new DatabaseStore(postgresDatabase(lazy.database()))
    await store.open()
    const keys = Array.from({ length: 20 }, (_, n) => Buffer.from(`key ${n}`))
    for (const [n, key] of keys.entries())
      await store.write([{ type: 'put', key, value: key }], { sync: n === 10 })
    await lazy.crash()
    await lazy.up()
    // Like a node, reopen the store until the next write succeeds.
    const last = { type: 'put', key: Buffer.from('last'), value: Buffer.from('last') } as const
    await expect
      .poll(() =>
        store.write([last], { sync: true }).then(
          () => 'written',
          () => store.reopen().catch(({ code }) => code),
        ),
      )
      .toBe('written')
    const values = await store.getMany([...keys, last.key])
    expect(values.map(value => value && Buffer.from(value).toString())).toEqual([...keys, 'last'].map(String))
    await store.close()
    await lazy.stop()
  })

  describe.runIf(hasPgBouncer)('behind PgBouncer in transaction mode', () => {
    let pooler: PgBouncer

    beforeAll(async () => {
      pooler = await startPgBouncer(server.port)
    })

    afterAll(() => pooler.stop())

    const url = (): string => server.database().replace(`:${server.port}`, `:${pooler.port}`)
    storeConformance('a store on PostgreSQL', under(url), { runs: 30, canRollBack: true })
  })
})
