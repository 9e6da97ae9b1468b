/** Tests how the owner of a range retires its former replica lists. */

import { expect, test } from 'vitest'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

// The owner must notify all replicas when it retires a list. Otherwise they retain finished records for a day. It must
// also not delete an old list in the same step, or the replicas would send that list back in an endless loop.
test('trace 61: all replicas of a range learn that a former replica list is retired', async () => {
  const bed = new MeshFixture(3)
  await bed.found()
  await bed.restart(bed.add())
  await bed.settled()
  await bed.advance(5000)
  let [moved, open] = [0, 0]
  for (const { engine } of bed.nodes) {
    for (let range = 0; range < RANGES; range++) {
      const replica = engine.mesh?.ranges.replica(range)
      if (replica?.role !== 'owner' && replica?.role !== 'replica') continue
      moved += replica.lists.all.length
      open += replica.lists.open.length
    }
  }
  expect(moved).toBeGreaterThan(10)
  expect(open).toBe(0)
  await bed.stop()
})

test('retiring a replica list after several days does not cause a message loop', async () => {
  const bed = new MeshFixture(3)
  await bed.found()
  const away = bed.nodes[1] as FixtureNode
  away.crash()
  await bed.advance(120_000)
  // All machines are off over a long weekend.
  bed.clock.jump(3 * 86_400_000)
  await bed.advance(2000)
  await bed.restart(away)
  await bed.settled()
  await bed.advance(10_000)
  const sent = (): number =>
    bed.nodes.reduce((sum, { host }) => sum + host.traffic.channels.replication.sentFrames, 0)
  const before = sent()
  await bed.advance(10_000)
  // An idle mesh sends one digest per range to two replicas every ten seconds.
  expect(sent() - before).toBeLessThan(150)
  await bed.stop()
})
