/** Handler defaults and queue pauses reach the engine from every kind of worker. */

import { expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Failure, type Run } from '../../../src/index.ts'
import { ApiFixture } from '../../http/api-fixture.ts'

const FILE = new URL('../../support/rate-limited-handler.ts', import.meta.url)
const retry = { kind: 'immediate', max: 2 } as const

test('a thread, a process and a client declare defaults, and a client pauses a queue', async () => {
  const secret = 'a-secret-for-the-handler-defaults-test'
  await using node = await createNode({
    store: 'memory',
    listen: '127.0.0.1:0',
    mesh: { secret, expect: 1 },
    log: false,
  })
  await using client = await createClient({ join: [String(node.address)], mesh: { secret } })
  const reported: string[] = []
  const onFailure = 'notify'
  await client.handle(onFailure, ({ payload }: Run<Failure>) => void reported.push(payload.name))
  for (const run of ['thread', 'process'] as const)
    await node.handle(run, FILE, { run, concurrency: 1, retry, onFailure })
  await client.handle('client', FILE, { retry, onFailure })
  await client.pauseQueue('client')
  const [first, second] = await node.schedule([{ name: 'thread' }, { name: 'client' }, { name: 'process' }])
  await expect(first.result()).rejects.toThrow('after 2 attempts')
  expect((await client.explain(second.id)).reasons[0].code).toBe('paused')
  await client.resumeQueue('client')
  await expect(second.result()).rejects.toThrow('after 2 attempts')
  await expect.poll(() => reported.toSorted(), { timeout: 20_000 }).toEqual(['client', 'process', 'thread'])
})

test('an HTTP worker declares defaults', async () => {
  const api = await ApiFixture.open({ log: false })
  onTestFinished(() => api.close())
  const task = await api.node.schedule({ name: 'resize' })
  const fetchWith = (defaults: object) =>
    api.request('POST', '/v1/worker/fetch', { worker: 'w', handlers: ['resize'], defaults: [defaults] })
  for (const wrong of [
    { handler: 'other' },
    { handler: 'resize', retry: 0 },
    { handler: 'resize', timeout: 'x' },
    { handler: 'resize', onFailure: 'a b' },
  ])
    expect((await fetchWith(wrong)).status).toBe(400)
  for (let i = 0; i < 2; i++) await fetchWith({ handler: 'resize', retry, timeout: 50, onFailure: 'notify' })
  await expect(task.result()).rejects.toThrow('after 2 attempts: the handler did not end within 50 ms')
  const hooks = await Array.fromAsync(api.node.tasks({ name: 'notify' }))
  expect(hooks).toMatchObject([{ payload: { task: task.id } }])
})
