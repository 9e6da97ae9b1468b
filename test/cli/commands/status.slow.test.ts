import { expect, test } from 'vitest'
import { realNode } from './real-node.ts'

test('status lists 20 workers, including polling workers, and counts the others', async () => {
  const { node, cli } = await realNode({ mail: () => undefined })
  expect((await cli('status')).out).toMatch(/^workers +\S+: 0 running \(mail\)$/m)
  await node.schedule({ name: 'resize' })
  for (let i = 10; i < 32; i++)
    await fetch(`${node.http?.url}/v1/worker/fetch`, {
      method: 'POST',
      headers: { authorization: `Bearer ${node.http?.token}`, 'content-type': 'application/json' },
      body: JSON.stringify({ worker: `0-poller-${i}`, handlers: ['resize'], wait: i === 10 ? '5s' : 0 }),
    })
  const { out } = await cli('status')
  expect(out).toMatch(/^workers +0-poller-10: 1 running \(resize\)$/m)
  expect(out).toContain('and 3 more')
})
