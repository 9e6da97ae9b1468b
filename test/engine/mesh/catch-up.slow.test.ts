/** The readiness probe of a node that has restarted. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture, RANGES } from './fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

async function founded(size: number): Promise<[FixtureNode, FixtureNode, ...FixtureNode[]]> {
  bed = new MeshFixture(size, { routed: true })
  bed.handle('work')
  await bed.found()
  return bed.nodes as [FixtureNode, FixtureNode]
}

async function untilReady(node: FixtureNode): Promise<void> {
  await bed.clock.runUntil(() => node.engine.notReadyReason === undefined, 60_000)
  expect(node.engine.notReadyReason).toBeUndefined()
}

test.each(['its disk', 'an empty disk'])(
  'a node that restarts with %s has every task once it is ready',
  async disk => {
    const [first, second] = await founded(3)
    const { store } = second
    await second.stop()
    await bed.settled()
    await bed.advance(10)
    if (disk === 'an empty disk') {
      second.wipe()
      await bed.done(first.api.forget(store))
    }
    const tasks = Array.from({ length: 300 }, (_, i) => ({ id: `t${i}`, name: 'work', after: '1d' }))
    await bed.done(first.api.schedule(tasks), 20_000)
    await bed.restart(second)
    await untilReady(second)
    for (const node of bed.nodes) node.crash({ powerCut: true })
    await bed.restart(second)
    let count = 0
    for (let range = 0; range < RANGES; range++)
      count += (await bed.done(second.engine.mesh!.ranges.inspect(range))).records.size
    expect(count).toBe(tasks.length)
  },
)

test('a node becomes ready while every range is written to', async () => {
  const [first, second] = await founded(3)
  await bed.done(
    first.api.schedule(
      Array.from({ length: 3 * RANGES }, (_, i) => ({ id: `t${i}`, name: 'work', every: '200ms' })),
    ),
  )
  await second.stop()
  await bed.advance(1000)
  await bed.restart(second)
  await untilReady(second)
})

test.each([2, 3, 5])('a node becomes ready although one of %i nodes stays down', async size => {
  const [first, second] = await founded(size)
  await second.stop()
  first.crash()
  await bed.restart(second)
  await untilReady(second)
})

test.each([3, 5])(
  'each of %i idle nodes becomes ready: at bootstrap, restarted, and replaced',
  async size => {
    const nodes = await founded(size)
    for (const node of nodes) await untilReady(node)
    for (const node of nodes.slice(0, 2)) {
      await node.stop()
      await bed.restart(node)
      await untilReady(node)
      await bed.done(node.api.drain())
      await bed.done(node.engine.stopped, 60_000)
      node.crash()
      node.wipe()
      await bed.restart(node)
      await untilReady(node)
    }
  },
)
