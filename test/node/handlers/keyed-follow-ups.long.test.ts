/** Follow-ups with a key from every kind of worker, and on a node of the previous release. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Run } from '../../../src/index.ts'
import { releasedPackage } from '../../support/source-at.ts'

const FILE = new URL('../../support/follow-up-handler.ts', import.meta.url)
const secret = 'a-secret-for-the-keyed-follow-ups-test'
const OPTIONS = { listen: '127.0.0.1:0', mesh: { secret, expect: 1 }, log: false } as const
const PATIENCE = { timeout: 20_000 }

test('a thread, a process and a client debounce their follow-ups', async () => {
  const alerts: unknown[] = []
  await using node = await createNode({ ...OPTIONS, store: 'memory' })
  await using client = await createClient({ join: [String(node.address)], mesh: { secret } })
  await node.handle('alert', (run: Run) => void alerts.push(run.payload))
  for (const run of ['thread', 'process'] as const) await node.handle(run, FILE, { run, concurrency: 1 })
  await client.handle('client', FILE)
  await node.schedule(['client', 'process', 'thread'].map(name => ({ name, payload: name })))
  await expect.poll(() => alerts.toSorted(), PATIENCE).toEqual(['client 2', 'process 2', 'thread 2'])
})

test('a node of version 0.6.1 keeps the follow-up until it is upgraded', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-follow-ups-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const released = (await import(releasedPackage(dir))) as { createNode: typeof createNode }
  const alerts: unknown[] = []
  const handlers = { alert: (run: Run) => void alerts.push(run.payload) }
  const options = { ...OPTIONS, dataDir: join(dir, 'data'), handlers }
  {
    await using old = await released.createNode(options)
    await using client = await createClient({ join: [String(old.address)], mesh: { secret } })
    await client.handle('check', FILE)
    await (await old.schedule({ name: 'check', payload: 'kept' })).result()
    // The follow-up would be due before this task.
    await (await old.schedule({ name: 'alert', payload: 'direct', after: 500 })).result()
  }
  await using node = await createNode(options)
  await expect.poll(() => alerts.at(-1), PATIENCE).toBe('kept 2')
  expect((await node.queues()).filter(({ name }) => name.includes('/'))).toEqual([])
})
