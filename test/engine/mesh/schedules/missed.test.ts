/** Occurrences missed during a failover report the correct reason. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

test('an occurrence missed during failover is not blamed on a handler that was missing earlier', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work', () => undefined, [0])
  await bed.found()
  const whys: unknown[] = []
  const [first, ...others] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  for (const { api } of others) api.on('missed', ({ task, why }) => whys.push(`${task}: ${why}`))
  const ids = ['a', 'b', 'c', 'd', 'e']
  for (const id of ids)
    await bed.call(node => node.schedule({ name: 'work', id, every: '1s', misfire: 'skip' }))
  const own = ids.filter(id => bed.ownerOf(id) === first)
  expect(own.length).toBeGreaterThan(0)
  first.crash()
  await bed.advance(30_000)
  await bed.restart(first)
  await bed.advance(20_000)
  expect(own.map(id => bed.ownerOf(id))).toEqual(own.map(() => first))
  whys.length = 0
  // A power cut is silent, so occurrences pass until the failure is detected.
  first.crash({ powerCut: true })
  await bed.advance(20_000)
  expect(whys.sort()).toEqual(own.map(id => `${id}: no node could run it in time, and misfire is "skip"`))
})
