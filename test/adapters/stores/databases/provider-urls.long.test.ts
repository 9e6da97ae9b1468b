/** URLs and permissions as hosted databases provide them. */

import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { Database } from '../../../../src/adapters/stores/databases/postgres/database.ts'
import { checkDatabase } from '../../../../src/cli/doctor/database-checks.ts'
import { createClient, createNode } from '../../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../../support/redis-server.ts'

async function postgres(): Promise<PostgresServer> {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  return server
}

test.runIf(hasPostgres)('sslrootcert=system names no file, and requires TLS', async () => {
  const database = await Database.of(`${(await postgres()).database()}?sslrootcert=system`)
  onTestFinished(() => database.close())
  await expect(database.query('select 1', [])).rejects.toThrow('does not support SSL')
})

test.runIf(hasPostgres)(
  'an error that keeps messages from being sent is logged, and reaches the caller',
  async () => {
    const server = await postgres()
    const store = server.url('postgres')
    await using _node = await createNode({ store, listen: 'database', log: false })
    server.sql('alter table carillon.messages add constraint is_broken check (false) not valid')
    const lines: string[] = []
    await using client = await createClient({ store, log: line => void lines.push(line) })
    await expect(client.task('a')).rejects.toThrow('is_broken')
    expect(lines.filter(line => line.includes('is_broken'))).toHaveLength(1)
  },
)

test.runIf(hasRedis)('a hidden appendfsync setting is reported in the log and by doctor', async () => {
  const server = await RedisServer.start()
  onTestFinished(() => server.stop())
  const store = server.database()
  expect(await checkDatabase(store)).toEqual([])
  server.cli('acl', 'setuser', 'default', '-config')
  const warned = once(process, 'warning')
  await using _node = await createNode({ store })
  const [{ message }] = await warned
  expect(message).toContain('appendfsync')
  expect(await checkDatabase(store)).toMatchObject([{ text: message }])
})
