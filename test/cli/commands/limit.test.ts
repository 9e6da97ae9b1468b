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
