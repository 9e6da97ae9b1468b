import { randomBytes } from 'node:crypto'
import { expect, onTestFinished, test } from 'vitest'
import { createNode, defineHandler } from '../../../src/index.ts'
import { fetchOnce } from '../../../src/integrations/guard/fetch-once.ts'

const FILE = new URL('../../support/limited-step.ts', import.meta.url)
const POLL = { timeout: 60_000 }

test.each(['thread', 'process'] as const)('cost functions and step limits apply in a %s', async run => {
  const node = await createNode({ store: 'memory', log: false, limits: { steps: { rate: '1/h' } } })
  onTestFinished(() => node.close({ graceMs: 0 }))
  const factor = 2
  await node.handle('work', FILE, { run, concurrency: 1, limit: { rate: '10/h', cost: n => factor * n } })
  expect(await (await node.schedule({ name: 'work', payload: 5 })).result()).toBe('called')
  const calls = ['steps', 'work'].map(name => node.withLimit(name, () => name))
  await expect.poll(async () => (await node.status()).limits?.map(each => each.waiting), POLL).toEqual([1, 1])
  for (const name of ['steps', 'work']) await node.setLimit(name, { rate: '11/h' })
  expect(await Promise.all(calls)).toEqual(['steps', 'work'])
})

test.each(['thread', 'process'] as const)('withLimit reuses the slot of its run in a %s', async run => {
  const secret = randomBytes(32).toString('hex')
  const node = await createNode({
    store: 'memory',
    log: false,
    listen: '127.0.0.1:0',
    mesh: { secret, expect: 1 },
  })
  onTestFinished(() => node.close({ graceMs: 0 }))
  const file = new URL('../../support/limited-call.ts', import.meta.url)
  await node.handle('work', file, { run, concurrency: 1, limit: { name: 'db', concurrency: 1 } })
  const payload = { join: [String(node.address)], mesh: { secret }, log: false }
  expect(await (await node.schedule({ name: 'work', payload, retry: false })).result()).toBe('called')
})

test('a retry of fetchOnce waits for the limit of its step', async () => {
  const node = await createNode({
    store: 'memory',
    log: false,
    limits: { partner: { rate: '1/h', concurrency: 1 } },
  })
  onTestFinished(() => node.close({ graceMs: 0 }))
  let requests = 0
  const fetch = async () => new Response(null, { status: ++requests === 1 ? 502 : 200 })
  node.handle('work', run =>
    run.step('call', async step => (await fetchOnce(step, 'https://partner.example', { fetch })).status, {
      limit: 'partner',
    }),
  )
  const task = await node.schedule({ name: 'work' })
  await expect.poll(async () => [requests, (await node.status()).limits?.[0]?.waiting], POLL).toEqual([1, 1])
  await node.setLimit('partner', { rate: '2/h' })
  expect(await task.result()).toBe(200)
})

test('createNode resolves limit names in any order, and rejects an unknown name', async () => {
  const user = defineHandler({ limit: 'partner' }, () => 0)
  const owner = defineHandler({ limit: { name: 'partner', rate: '5/s' } }, () => 0)
  await expect(createNode({ store: 'memory', handlers: { user } })).rejects.toThrow('Unknown limit "partner"')
  const node = await createNode({ store: 'memory', log: false, handlers: { user, owner } })
  onTestFinished(() => node.close())
  await (await node.schedule({ name: 'user' })).result()
  expect((await node.status()).limits).toMatchObject([{ name: 'partner', handlers: ['owner', 'user'] }])
})
