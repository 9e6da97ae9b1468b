import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { Database } from '../../../../../src/adapters/stores/databases/postgres/database.ts'
import { prepared } from '../../../../../src/adapters/stores/databases/postgres/prepared-statements.ts'
import { hasPgBouncer, startPgBouncer } from '../../../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'

describe.runIf(hasPostgres)('prepared statements', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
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

  test.runIf(hasPgBouncer)('leave no statements or settings in the sessions of a pooler', async () => {
    const pooler = await startPgBouncer(server.port)
    onTestFinished(() => pooler.stop())
    const database = await Database.of(server.database().replace(`:${server.port}`, `:${pooler.port}`))
    onTestFinished(() => database.close())
    expect(await database.write(SESSION_STATE, [])).toEqual([[0, 'on']])
  })
})
