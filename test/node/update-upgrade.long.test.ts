/** `update()` together with a node of the previous release. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Run } from '../../src/index.ts'
import { releasedPackage } from '../support/source-at.ts'

const secret = 'a-secret-for-the-update-upgrade-test'

test('version 0.6.1 rejects an update, and runs a task that a newer version has updated', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-update-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const released = (await import(releasedPackage(dir))) as { createNode: typeof createNode }
  const options = {
    listen: '127.0.0.1:0',
    mesh: { secret, expect: 1 },
    log: false,
    dataDir: join(dir, 'data'),
    handlers: { echo: (run: Run) => run.payload },
  } as const
  const keyed = { name: 'echo', key: 'k', payload: 'old', after: '1d' } as const
  let id: string
  let version: string | undefined
  {
    await using old = await released.createNode(options)
    await using client = await createClient({ join: [String(old.address)], mesh: { secret } })
    id = (await client.schedule(keyed)).id
    const before = await client.task(id)
    version = before?.version
    await expect(client.update(id, { payload: 'new' })).rejects.toMatchObject({
      code: 'INVALID',
      message: expect.stringContaining('does not support the method "update"'),
    })
    expect(await client.task(id)).toEqual(before)
  }
  {
    await using node = await createNode(options)
    await node.update(id, { payload: 'new', after: '2d' }, { ifUnchanged: version })
  }
  await using old = await released.createNode(options)
  expect((await old.result(await old.trigger(id))).result).toBe('new')
  expect((await old.schedule(keyed)).status).toBe('exists')
})
