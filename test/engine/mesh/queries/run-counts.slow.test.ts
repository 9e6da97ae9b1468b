/** Each run is counted once, even if it ends while the counts travel to another replica. */

import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

const RUNS = 2000

let bed: MeshFixture

// With short change logs, a new replica needs a copy.
beforeEach(
  () => void vi.spyOn(DEFAULT_OPTIONS.mesh.tasks.replication.log, 'changesMax', 'get').mockReturnValue(20),
)
afterEach(() => {
  vi.restoreAllMocks()
  return bed.stop()
})

async function busyMesh(nodes: number, replicas: number): Promise<void> {
  bed = new MeshFixture(nodes, { routed: true, replicas, seed: 'joins' })
  bed.handle('work')
  await bed.found()
  const tasks = Array.from({ length: RUNS }, (_, i) => ({ id: `task-${i}`, name: 'work', after: 4 * i }))
  await bed.call(node => node.schedule(tasks))
  await bed.advance(1000)
}

/** Lets runs end while a message is in transit. */
function slowDown(): void {
  bed.switch.disturb(bed.switch.hosts, bed.switch.hosts, { slower: 500 })
}

async function expectExactCounts({ api }: FixtureNode): Promise<void> {
  const counts = await bed.done(api.runs({}).counts(), 20_000)
  const { minutes } = await bed.done(api.runsPerMinute(), 20_000)
  expect(counts.map(({ completed }) => completed)).toEqual([RUNS])
  expect(minutes.reduce((sum, { finished }) => sum + finished, 0)).toBe(RUNS)
}

test.each([1, 3])(
  'the counts are exact after a node has joined a busy mesh (replicas: %i)',
  async replicas => {
    await busyMesh(3, replicas)
    const joined = bed.add()
    slowDown()
    await bed.restart(joined)
    await bed.advance(10_000)
    await expectExactCounts(joined)
    if (replicas === 1) return
    // The new node now also answers for ranges of which it was only a replica.
    await bed.nodes[0]?.stop()
    await bed.advance(5000)
    await expectExactCounts(joined)
  },
)

test('the counts are exact after a node of a busy mesh has restarted', async () => {
  await busyMesh(3, 3)
  const [first] = bed.nodes as [FixtureNode]
  await first.stop(1000)
  await bed.advance(1000)
  slowDown()
  await bed.restart(first)
  await bed.advance(10_000)
  await expectExactCounts(first)
})
