/** Runs the decision workload through one long partition. Both sides of a pair decide, but only one half of four nodes does. */

import { expect, test } from 'vitest'
import { DECISIONS_MIX } from '../../../sim/mesh/mixes.ts'
import { runMesh } from '../../../sim/mesh/run.ts'

test.each([
  [2, 1],
  [4, 0.6],
])('the decisions of %d nodes survive a partition', async (nodes, minutes) => {
  const { faults, counters } = await runMesh({ seed: 3, mix: DECISIONS_MIX, nodes, minutes })
  expect(faults).toEqual([])
  for (const name of ['final states', 'checkouts completed', 'checkouts cancelled', 'coalesced runs'])
    expect(counters[name], name).toBeGreaterThan(0)
})
