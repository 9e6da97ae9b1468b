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

test('a second tenant is rejected instead of replacing the first', async () => {
  const { cli } = await realNode({})
  for (const command of ['pause-queue mail', 'resume-queue mail', 'limit mail --reset', 'retry --all'])
    expect((await cli(...command.split(' '), '--tenant', 'a', '--tenant', 'b')).err).toContain('only once')
})

test('the suggested command does not turn a name with a leading hyphen into a flag', async () => {
  const { node, cli } = await realNode({})
  await node.pauseQueue('-x', { tenant: 'a' })
  expect((await cli('queues', '--url', node.http?.url ?? '')).out).toMatch(
    /resume-queue --tenant a --url .* -- -x`/,
  )
})
