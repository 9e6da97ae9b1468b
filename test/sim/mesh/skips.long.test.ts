/** The timing of a claim cannot be controlled from outside, so the test uses a seed that hits the race. */

import { expect, test } from 'vitest'
import { runMesh } from '../../../sim/mesh/run.ts'

test('a strict run does not start if it is skipped while its claim is pending', async () => {
  const { faults } = await runMesh({ seed: 5, minutes: 1, mix: 'timing-partition', nodes: 4 })
  expect(faults).toEqual([])
})
