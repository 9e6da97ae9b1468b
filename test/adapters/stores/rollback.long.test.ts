/** Rolls back to released packages. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { groupFailures } from '../../../src/http/failures.ts'
import { createClient, createNode, type Run } from '../../../src/index.ts'
import { listed } from '../../node/fixture.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { releasedPackage } from '../../support/source-at.ts'

async function release(number: number): Promise<{ dataDir: string; createOld: typeof createNode }> {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-rollback-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const released = await import(releasedPackage(dir, `released-${number}/data/package.tgz`))
  return { dataDir: join(dir, 'data'), createOld: released.createNode }
}

test('a queue pause that 0.4.0 has ignored returns with one log line', async () => {
  const { dataDir, createOld } = await release(4)
  const lines: string[] = []
  const options = { dataDir, log: (line: string) => void lines.push(line) }
  const node = await createNode(options)
  await node.pauseQueue('mail')
  await node.close()
  for (const create of [createNode, createOld, createNode, createNode]) {
    const next = await create(options)
    await next.status()
    await next.close()
  }
  expect(lines).toEqual([expect.stringContaining('now apply again: the pause of "mail".')])
})

test('0.5.0 retries a dead letter that has moved', async () => {
  const { dataDir, createOld } = await release(5)
  const sync = ({ payload }: Run) => payload
  const fail = () => Promise.reject(new Error('The service is down'))
  const node = await createNode({ dataDir, log: false, handlers: { sync: fail } })
  for (const payload of ['monday', 'tuesday'])
    await node.result((await node.schedule({ name: 'sync', key: 'a', keyTtl: 0, retry: false, payload })).id)
  expect((await groupFailures(node, {})).failures).toMatchObject([{ count: 2 }])
  await node.close()
  await using old = await createOld({ dataDir, log: false, handlers: { sync } })
  const results: unknown[] = []
  for (const { id } of await listed(old.tasks({ state: 'dead' })))
    results.push((await old.result(await old.retry(id))).result)
  expect(results.sort()).toEqual(['monday', 'tuesday'])
})

test.runIf(hasPostgres)(
  '0.5.0 rejects a database with deferred calls, until the step in its message is done',
  { timeout: 120_000 },
  async () => {
    const { createOld } = await release(5)
    const server = await PostgresServer.start()
    onTestFinished(() => server.stop())
    const store = server.database()
    const options = { store, listen: 'database', log: false } as const
    await (await createNode({ ...options, defer: true })).close()
    // The option alone must not block a rolling upgrade.
    await (await createOld(options)).close()
    await (await createNode(options)).close()
    const deferring = await createClient({ store, log: false, defer: true })
    const { id, status } = await deferring.schedule({ name: 'mail', key: 'a', after: '1d' })
    expect(status).toBe('deferred')
    await deferring.close()
    await expect(createOld(options)).rejects.toThrow(/first run Carillon 0.6.0 .* without the `defer` option/)

    const node = await createNode(options)
    const stored = () => server.sql('select * from carillon.mesh', new URL(store).pathname.slice(1))
    await expect.poll(stored, { timeout: 60_000, interval: 1000 }).not.toContain('rollback')
    await node.close()
    await using old = await createOld(options)
    await old.ready()
    expect(await old.task(id)).toMatchObject({ id })
  },
)
