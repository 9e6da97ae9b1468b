import { inspect } from 'node:util'
import { expect, test } from 'vitest'
import { databaseName } from '../../../../src/adapters/stores/databases/database-server.ts'
import { readPostgres } from '../../../../src/adapters/stores/databases/foreign-data.ts'
import { Database } from '../../../../src/adapters/stores/databases/postgres/database.ts'

test.each([
  ['postgres://ann:1234?hidden@db/app', 'the database'],
  ['redis://ann:a@hidden?b@db', 'the database'],
  ['postgres://db/app&password=hidden', 'postgres://db/app&password=***'],
  ['postgres://db/app?user=ann@example.com', 'postgres://db/app'],
])('the name of %s omits the password', (url, name) => {
  expect(databaseName(url)).toBe(name)
})

test.each([
  ['store', (url: string) => Database.of(url)],
  ['importer', (url: string) => readPostgres(url, JSON.parse, async () => undefined)],
])('the PostgreSQL %s hides a private key that was passed instead of a file name', async (_, open) => {
  const key = encodeURIComponent('-----BEGIN PRIVATE KEY-----\nhidden\n-----END PRIVATE KEY-----')
  // The driver fails while reading the URL, before it connects.
  const error = await open(`postgres:///app?sslkey=${key}`).catch(each => each)
  expect(error.message).toContain('ENOENT')
  expect(inspect(error)).not.toContain('hidden')
})
