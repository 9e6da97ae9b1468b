/** Tests that lists of tasks stay on the receiving node only while that keeps a mesh balanced. */

import { expect, test } from 'vitest'
import { ScaleMesh } from '../../../../benchmarks/scale-mesh.ts'

/** The given nodes each schedule four lists of 50 tasks per second. Checks the balance, and returns the forwarded bytes per task. */
async function produce(producers: readonly number[]) {
  const { nodes, clock } = await ScaleMesh.founded(4)
  const run = async (seconds: number): Promise<void> => {
    for (let i = 0; i < 4 * seconds; i++) {
      for (const at of producers) void nodes[at].api.schedule(Array(50).fill({ name: 'work' }))
      await clock.advanceBy(250)
    }
  }
  await run(12)
  const forwarded = () => nodes.reduce((sum, { host }) => sum + host.traffic.channels.calls.sentBytes, 0)
  const [runsBefore, bytesBefore] = [nodes.map(({ work }) => work.runs), forwarded()]
  await run(8)
  const tasks = 1600 * producers.length
  for (const [i, { work }] of nodes.entries()) {
    const share = (work.runs - runsBefore[i]) / (tasks / nodes.length)
    expect(share).toBeGreaterThan(0.6)
    expect(share).toBeLessThan(1.5)
  }
  return (forwarded() - bytesBefore) / tasks
}

test('runs stay balanced with any number of producers, and equal producers forward few lists', async () => {
  const lone = await produce([0])
  await produce([0, 1])
  expect(await produce([0, 1, 2, 3])).toBeLessThan(lone / 3)
})
