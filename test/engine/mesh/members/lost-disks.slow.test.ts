/** Nodes lose their disks one at a time and rejoin as new members. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture | undefined

afterEach(async () => {
  await bed?.stop()
  bed = undefined
})

// A and then B return with empty disks. The former replica list A, B, C must not wait for their old stores. Otherwise
// it loses its quorum, and for 24 hours no new owner can confirm that its data is complete.
test('trace 49: tasks run on time and owners stay confirmed when every disk is lost in turn', async () => {
  bed = new MeshFixture(3, { segmentChangesMax: 8 })
  bed.handle('work')
  await bed.found()
  const ids = Array.from({ length: 30 }, (_, i) => `t${i}`)
  for (const id of ids) await bed.call(node => node.schedule({ name: 'work', id, after: 240_000 }))
  for (const node of [...bed.nodes, ...bed.nodes] as FixtureNode[]) {
    node.crash()
    await bed.advance(2000)
    node.wipe()
    await bed.restart(node)
    await bed.advance(10_000)
    await bed.settled(1000)
    expect(bed.nodes.map(each => each.engine.mesh?.status().ranges.belowReplicas)).toEqual([0, 0, 0])
    // A restarted node must confirm that it has all acknowledged changes without waiting for the lost stores.
    const other = bed.nodes[(node.number + 1) % 3] as FixtureNode
    await other.stop()
    await bed.restart(other)
    await bed.advance(10_000)
    await bed.settled(1000)
  }
  expect(bed.nodes[0]?.engine.mesh?.status().stores).toHaveLength(9)
  await bed.expectConverged()
  await bed.advance(240_000)
  expect(bed.entered.map(({ task }) => task).toSorted()).toEqual(ids.toSorted())
  expect(Math.max(...bed.entered.map(({ at, scheduledAt }) => at - scheduledAt))).toBeLessThan(50)
})
