import { expect, test } from 'vitest'
import { realNode } from './real-node.ts'

test('queues and status show the same counts', async () => {
  const { node, cli } = await realNode({})
  await node.schedule([{ name: 'mail' }, { name: 'mail' }, { name: 'mail', after: '1d' }])
  const { out } = await cli('queues')
  expect(out).toMatch(/^NAME +SCHEDULED +QUEUED +RUNNING +RETRYING +SLEEPING +PAUSED +DEAD/)
  expect(out).toMatch(/^mail +1 +2 +0 +0 +0 +0 +0\b/m)
  expect(JSON.parse((await cli('queues', '--json')).out)).toMatchObject({
    name: 'mail',
    queued: 2,
    partial: false,
  })
  expect((await cli('status')).out).toMatch(/^tasks +1 scheduled, 2 queued, 0 running, .* 0 dead$/m)
  await node.pauseQueue('mail')
  expect((await cli('queues')).out).toContain('The queue "mail" is paused.')
})
