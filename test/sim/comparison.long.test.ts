/** Proves with injected bugs that the comparison on a shared database can fail. CI runs the same seeds without them. */

import { expect, test } from 'vitest'
import { runDatabaseComparison } from '../../sim/comparison/world.ts'
import type { Mutant } from '../../sim/mutants/mutant.ts'
import { patchMutant } from '../../sim/mutants/patched.ts'
import { AttemptReconciler } from '../../src/engine/dispatch/attempt-reconciler.ts'
import { Rebalancing } from '../../src/engine/mesh/ranges/rebalancing.ts'

const without = <T extends object>(target: T, method: keyof T & string): Mutant =>
  patchMutant(method, '', target, method, () => () => undefined)

test.each([
  ['a successor resumes no attempt', 1, without(AttemptReconciler.prototype, 'take'), 'effects of long'],
  ['a handover counts as downtime', 2, without(Rebalancing.prototype, 'tookOver'), 'occurrence of'],
])('the comparison fails if %s', async (_, seed, mutant, difference) => {
  const { faults } = await runDatabaseComparison({ seed, mutant })
  expect(faults).toContainEqual(expect.stringContaining(`comparison: ${difference}`))
})
