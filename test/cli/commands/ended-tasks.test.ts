import { expect, test } from 'vitest'
import { realNode } from './real-node.ts'

test('ended tasks with a key are left out of the default lists, and found by state, key or tag', async () => {
  const { node, cli } = await realNode({ mail: () => 1, fail: () => Promise.reject(new Error('no')) })
  const ids = (filter = {}) => Array.fromAsync(node.tasks(filter), ({ id }) => id)
  const sent = await node.schedule({ name: 'mail', key: 'sent', tags: ['t'] })
  const dead = await node.schedule({ name: 'fail', key: 'dead', retry: false })
  await node.cancel((await node.schedule({ name: 'mail', key: 'cancelled', after: '1d' })).id)
  await Promise.all([node.result(sent.id), node.result(dead.id)])
  expect(await ids()).toEqual([dead.id])
  for (const filter of [{ state: 'completed' }, { key: 'sent' }, { tag: 't' }])
    expect(await ids(filter)).toEqual([sent.id])

  const retained = await node.schedule({ name: 'mail', key: 'retained', keyTtl: '30d' })
  await retained.result()
  expect(await ids({ name: 'mail' })).toEqual([retained.id])
  expect(JSON.parse((await cli('ls', '--json')).out)).toMatchObject([{ id: dead.id }])
})
