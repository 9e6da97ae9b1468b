/** A copy of a data directory that starts beside its original, over real connections. */

import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { eventually, LoopbackNodes, liveOf } from '../../support/loopback-nodes.ts'

test('a clone stops, and then joins as a new node while its original keeps running', async () => {
  const all = await LoopbackNodes.make()
  onTestFinished(() => all.close())
  const first = await all.start({ name: 'a' })
  const to = [first.address]
  const second = await all.start({ name: 'b', to })
  await second.node.ready()
  await all.stop(second)
  await cp(join(all.directory, 'b'), join(all.directory, 'copy'), { recursive: true })
  const original = await all.start({ name: 'b', to })
  await original.node.ready()

  const rejected = await all.start({ name: 'copy', to })
  await expect(rejected.node.closed).rejects.toThrow('Restart this node to rejoin as a new member')
  await all.stop(rejected).catch(() => {})
  const renewed = await all.start({ name: 'copy', to })
  for (const each of [first, original, renewed])
    await eventually(async () => (await liveOf(each)) === 3, 'three live nodes')
  const { mesh } = await first.node.status()
  expect(new Set(mesh?.stores.map(({ node }) => node)).size).toBe(3)
})
