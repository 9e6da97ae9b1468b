/** Seeds of the instances simulation in which a short fault hits one process. */

import { expect, test } from 'vitest'
import { planInstances } from '../../../sim/instances/plan.ts'
import { runInstances } from '../../../sim/instances/world.ts'

test.each([25, 124])(
  "a scheduler that loses its database connection fails no other process's call (seed %i)",
  async seed => {
    const plan = planInstances(seed)
    expect(plan.operations).toContain('cut-off')
    expect((await runInstances({ seed }, plan)).failures).toEqual([])
  },
)
