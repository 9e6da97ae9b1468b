/** The deferred calls in a stored database take effect once and in order (data/make-deferred-calls.ts). */

import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'
import { expect, onTestFinished, test } from 'vitest'
import { createNode, type Run } from '../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { FILE } from './data/make-deferred-calls.ts'

test.runIf(hasPostgres)('a database in format 2 opens whole', { timeout: 120_000 }, async () => {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  const store = server.database()
  const database = new URL(store).pathname.slice(1)
  server.sql(`set role test; ${gunzipSync(readFileSync(FILE))}`, database)
  expect(server.sql('select * from carillon.mesh', database)).toContain('rollback')
  const seen: unknown[] = []
  const echo = ({ payload }: Run) => void seen.push(payload)
  await using node = await createNode({ store, listen: 'database', log: false, handlers: { echo } })
  const remainingIds = async () => (await Array.fromAsync(node.tasks())).map(({ id }) => id)
  await expect.poll(() => seen.length, { timeout: 60_000 }).toBeGreaterThanOrEqual(6)
  await expect.poll(remainingIds, { timeout: 60_000 }).toEqual(['nightly'])
  expect(seen.filter(each => typeof each === 'number')).toEqual([1, 2, 3])
  expect(seen.filter(each => typeof each === 'string').sort()).toEqual(['first key', 'plain', 'replaced'])
})
