import { expect, test } from 'vitest'
import { RateLimitError } from '../../../src/index.ts'
import { realNode } from './real-node.ts'

test('limit changes, lists and resets a rate', async () => {
  const { node, cli } = await realNode({})
  node.handle('sync', () => 0, { limit: { name: 'partner', rate: '20/s' } })
  expect((await cli('limit', 'partner', '50/s', '--for', '2h')).out).toMatch(/^Limit partner is 50\/s until /)
  await expect
    .poll(async () => (await cli('limit')).out)
    .toMatch(/^partner: 50\/s .*used by sync; rate changed until /)
  expect((await cli('limit', 'partner', '--reset')).code).toBe(0)
  await expect.poll(async () => (await cli('limit', 'partner')).out).toMatch(/^partner: 20\/s .*sync\n$/)
  expect(await cli('limit', 'prtner', '5/s')).toMatchObject({
    code: 2,
    err: expect.stringContaining('Known limits: partner'),
  })
  expect(await cli('limit', 'partner', 'fast')).toMatchObject({
    code: 2,
    err: expect.stringContaining("'100/m'"),
  })
})

test('limit, status and explain show a pause', async () => {
  const { node, cli } = await realNode({})
  node.handle('sync', () => Promise.reject(new RateLimitError({ retryAfter: '1h' })))
  await node.schedule({ id: 'first', name: 'sync' })
  for (const args of [['limit'], ['status'], ['explain', 'first']])
    await expect
      .poll(async () => (await cli(...args)).out.replace(/\s+/g, ' '))
      .toMatch(/"sync" is paused until .* after a rate limit error/)
})

test('a queue is paused, limited and resumed, and the audit log has each change', async () => {
  const { node, cli } = await realNode({})
  node.handle('mail', () => 0, { retry: 7, timeout: '30s' })
  const paused = 'The queue "mail" is paused for tenant "acme" until'
  expect((await cli('pause-queue', 'mail', '--tenant', 'acme', '--for', '1h')).out).toContain(paused)
  const task = await node.schedule({ name: 'mail', tenant: 'acme' })
  for (const args of [['status'], ['explain', task.id], ['resume-queue', 'mail']])
    expect((await cli(...args)).out.replace(/\s+/g, ' ')).toContain(paused)
  expect((await cli('show', task.id)).out).toContain('7 attempts')
  expect((await cli('limit', 'mail', '--concurrency', '2')).out).toContain('mail is 2 at a time')
  await cli('limit', 'mail', '--concurrency', '1', '--tenant', 'acme')
  await cli('limit', 'mail', '--reset')
  expect((await cli('limit')).out).toMatch(/^mail: 1 at a time for tenant acme .*changed until reset\n$/)
  expect((await cli('resume-queue', 'mail', '--tenant', 'acme')).out).toContain('Resumed')
  await task.result()
  expect((await cli('pause-queue', 'mial')).err).toContain('Check the name')
  const { entries } = await node.audit()
  expect(entries.map(({ call }) => call).join(' ')).toBe(
    'pauseQueue resumeQueue setLimit setLimit setLimit pauseQueue',
  )
})
