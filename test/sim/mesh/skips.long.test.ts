/** The moment in which a claim is decided cannot be chosen from outside: this seed has it. */

import { expect, test } from 'vitest'
import { runMesh } from '../../../sim/mesh/run.ts'

test('a strict run does not begin whose owner hears of its skip while it waits for the claim', async () => {
  const { faults } = await runMesh({ seed: 5, minutes: 1, mix: 'timing-partition', nodes: 4 })
  expect(faults).toEqual([])
})
