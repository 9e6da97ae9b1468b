/** Both sides of a partition create the same child tasks, but only one side starts them. */

import { afterEach, expect, test } from 'vitest'
import { MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

test.each([0, 1])('replicas converge while children wait that started on side %i', async side => {
  bed = new MeshFixture(2, { routed: true, replicas: 2 })
  const near = bed.nodes[side]!
  const far = bed.nodes[1 - side]!
  const children = Array.from({ length: 8 }, (_, payload) => ({ name: 'child', payload }))
  bed.handle('parent', run => run.all(children))
  bed.handle('child', run => run.waitFor('go'), [near.number])
  await bed.found()
  await bed.call(node => node.schedule({ id: 'p', name: 'parent', after: '50s' }))
  bed.switch.partition([near.host], [far.host])
  await bed.advance(60_000)
  expect(bed.entered.filter(({ task }) => task === 'p')).toHaveLength(2)
  expect(bed.entered.filter(({ task }) => task !== 'p')).toHaveLength(children.length)
  // Without a worker, the other side cannot start its queued runs, which would write their times.
  await near.stop()
  bed.handle('child', undefined, [])
  bed.switch.heal()
  await bed.restart(near)
  await bed.settled()
  await bed.advance(20_000)
  await bed.expectConverged()
})

test.each([0, 1])('replicas agree on the node of an attempt if side %i stores a step last', async side => {
  bed = new MeshFixture(2, { routed: true, replicas: 2 })
  const children = Array.from({ length: 8 }, (_, payload) => ({ name: 'child', payload }))
  bed.handle('parent', run => run.all(children))
  bed.handle('child', async (run, node) => {
    await run.step('first', () => node.sleep(node.number === side ? 60_000 : 50_000))
    await node.sleep(60_000)
  })
  await bed.found()
  await bed.call(node => node.schedule({ id: 'p', name: 'parent', after: '50s' }))
  bed.switch.partition([bed.nodes[0]!.host], [bed.nodes[1]!.host])
  await bed.advance(60_000)
  expect(bed.entered.filter(({ task }) => task !== 'p')).toHaveLength(2 * children.length)
  bed.switch.heal()
  await bed.advance(70_000)
  await bed.expectConverged()
  await bed.advance(60_000)
  expect(await bed.call(node => node.runs('p'))).toMatchObject([{ state: 'completed' }])
})
