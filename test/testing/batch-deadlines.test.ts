/** A batch that waits to fill still starts its runs before their deadlines. */

import { expect, test } from 'vitest'
import { meshOf } from './meshes.ts'

async function batchingMesh(nodes: number) {
  const mesh = await meshOf({ nodes })
  const batches: Array<{ at: number; size: number }> = []
  const batch = { max: 100, wait: '30s' }
  mesh.node.handle('send', runs => void batches.push({ at: mesh.now, size: runs.length }), { batch })
  await mesh.advance('2s')
  return { mesh, batches }
}

test.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
])(
  'on %i nodes, a batch waits until just before the earliest startWithin deadline of its %s runs',
  async (nodes, guarantee) => {
    const { mesh, batches } = await batchingMesh(nodes)
    const at = Math.ceil(mesh.now) + 1000
    const limits = [undefined, '20s', '5s', '8s', '1h']
    await mesh.node.schedule(
      limits.map((startWithin, i) => ({ id: `t${i}`, name: 'send', at, startWithin, guarantee })),
    )
    await mesh.advance('1m')
    expect(batches).toEqual([{ at: expect.closeTo(at + 4900, -2), size: 5 }])
  },
)

test('a batch starts before closing time', async () => {
  const { mesh, batches } = await batchingMesh(1)
  await mesh.node.calendars.set('open', { tz: 'UTC', hours: ['mon-sun 09:00-17:00'] })
  const closesAt = (Math.floor(mesh.now / 86_400_000) + 1) * 86_400_000 + 17 * 3_600_000
  await mesh.node.schedule({ name: 'send', at: closesAt - 10_000, only: 'open' })
  await mesh.advanceTo(closesAt + 60_000)
  expect(batches).toEqual([{ at: expect.closeTo(closesAt - 100, -2), size: 1 }])
})
