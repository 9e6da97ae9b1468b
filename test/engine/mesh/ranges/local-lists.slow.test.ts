/** Tests that lists of tasks stay on the receiving node only while that keeps a mesh balanced. */

import { expect, test } from 'vitest'
import { ScaleMesh } from '../../../../benchmarks/scale-mesh.ts'

/** The given nodes each schedule four lists of 50 tasks per second. Returns each node's runs after a warm-up. */
async function produce(producers: readonly number[]) {
  const { nodes, clock } = await ScaleMesh.founded(4)
  const run = async (seconds: number): Promise<void> => {
    for (let i = 0; i < 4 * seconds; i++) {
      for (const at of producers) void nodes[at].api.schedule(Array(50).fill({ name: 'work' }))
      await clock.advanceBy(250)
    }
  }
  await run(5)
  const before = nodes.map(({ work }) => work.runs)
  await run(8)
  return nodes.map(({ work }, i) => work.runs - before[i])
}

test('if all nodes schedule alike, each runs its own lists', async () => {
  expect(await produce([0, 1, 2, 3])).toEqual([1600, 1600, 1600, 1600])
})

test.each([[[0]], [[0, 1]]])('the lists of the producers %j spread over all nodes', async producers => {
  const mean = (1600 * producers.length) / 4
  for (const runs of await produce(producers)) {
    expect(runs / mean).toBeGreaterThan(0.6)
    expect(runs / mean).toBeLessThan(1.5)
  }
})
