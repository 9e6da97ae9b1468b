/** Runs the decision workload while two nodes can reach each other only through a third. */

import { expect, test } from 'vitest'
import { MISSING_LINK_MIX } from '../../../sim/mesh/mixes.ts'
import { runMesh } from '../../../sim/mesh/run.ts'

const RUN = { seed: 1, mix: MISSING_LINK_MIX, nodes: 3, minutes: 0.7 }

test('all nodes accept and run tasks', async () => {
  const { faults, counters } = await runMesh(RUN)
  expect(faults).toEqual([])
  expect(counters['probes of the majority']).toBeGreaterThan(0)
})
