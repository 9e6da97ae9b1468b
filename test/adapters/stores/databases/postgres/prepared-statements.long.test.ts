import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { DatabaseStore } from '../../../../../src/adapters/stores/databases/database-store.ts'
import { Database } from '../../../../../src/adapters/stores/databases/postgres/database.ts'
import { postgresDatabase } from '../../../../../src/adapters/stores/databases/postgres/entries.ts'
import { prepared } from '../../../../../src/adapters/stores/databases/postgres/prepared-statements.ts'
import { hasPgBouncer, startPgBouncer } from '../../../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'

describe.runIf(hasPostgres)('prepared statements', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start({ settings: { autovacuum: 'off' } })
  })

  afterAll(() => server.stop())

  const SESSION_STATE = prepared(
    `select (select count(*)::integer from pg_prepared_statements), current_setting('enable_seqscan')`,
  )

  test('are prepared in a direct session, and again in its replacement', async () => {
    const database = await Database.of(server.database())
    onTestFinished(() => database.close())
    expect(await database.write(SESSION_STATE, [])).toEqual([[1, 'off']])
    await expect(database.write('select pg_terminate_backend(pg_backend_pid())', [])).rejects.toThrow()
    expect(await database.write(SESSION_STATE, [])).toEqual([[1, 'off']])
  })

  test('delete entries without scanning the slot, even if they were planned for a small table', async () => {
    const [ROWS, WRITES] = [5000, 10]
    const url = server.database()
    const sql = (text: string): string => server.sql(text, url.split('/').at(-1))
    const store = new DatabaseStore(postgresDatabase(url))
    await store.open()
    onTestFinished(() => store.close())
    const putAndDelete = async (): Promise<void> => {
      for (let i = 0; i < WRITES; i++) {
        const key = Uint8Array.of(255, i)
        await store.write([{ type: 'put', key, value: key }], { sync: false })
        const absent = Uint8Array.of(254, i)
        await store.write(
          [
            { type: 'del', key: absent },
            { type: 'del', key },
          ],
          { sync: false },
        )
      }
    }
    const insertRows = (from: number, to: number): string =>
      sql(`insert into carillon.entries select 1, int4send(n), '' from generate_series(${from}, ${to}) n`)
    insertRows(1, 30)
    sql('analyze')
    // The server caches a plan after five executions.
    await putAndDelete()
    insertRows(31, ROWS)
    await putAndDelete()
    await store.close()
    const statistic = (expression: string): number =>
      Number(sql(`select ${expression} from pg_stat_user_tables where relname = 'entries'`))
    await expect.poll(() => statistic('n_tup_del'), { timeout: 30_000 }).toBe(2 * WRITES)
    expect(statistic('idx_tup_fetch + seq_tup_read')).toBeLessThan(ROWS)
  })

  test.runIf(hasPgBouncer)('leave no statements or settings in the sessions of a pooler', async () => {
    const pooler = await startPgBouncer(server.port)
    onTestFinished(() => pooler.stop())
    const database = await Database.of(server.database().replace(`:${server.port}`, `:${pooler.port}`))
    onTestFinished(() => database.close())
    expect(await database.write(SESSION_STATE, [])).toEqual([[0, 'on']])
  })
})
