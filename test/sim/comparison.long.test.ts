/** Proves with injected bugs that the comparison on a shared database can fail. CI runs the same seeds without them. */

import { expect, test } from 'vitest'
import { Standalone } from '../../sim/comparison/mesh.ts'
import { OPERATOR_STORIES } from '../../sim/comparison/operator-stories.ts'
import type { Story } from '../../sim/comparison/program.ts'
import { runDatabaseComparison } from '../../sim/comparison/world.ts'
import type { Mutant } from '../../sim/mutants/mutant.ts'
import { patchMutant } from '../../sim/mutants/patched.ts'
import {
  IGNORES_QUEUE_PAUSES,
  KEEPS_DEAD_CHILDREN,
  OMITS_CANCELLATIONS,
  REORDERS_FIFO_TASKS,
} from '../../sim/mutants/repair-mutants.ts'
import { AttemptReconciler } from '../../src/engine/dispatch/remote/attempt-reconciler.ts'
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

/** A bug that both runs have would make no difference, so this one begins after the standalone run. */
function inDeployment(mutant: Mutant): Mutant {
  return {
    ...mutant,
    apply(ports) {
      let applied: ReturnType<Mutant['apply']> | undefined
      const trigger = patchMutant('trigger', '', Standalone.prototype, 'stop', stop => {
        return function (this: unknown) {
          applied = mutant.apply(ports)
          return stop.call(this)
        }
      }).apply(ports)
      return {
        undo() {
          applied?.undo()
          trigger.undo()
        },
      }
    },
  }
}

test.each([
  ['bulk-retry', REORDERS_FIFO_TASKS, 'effects of'],
  ['bulk-pause', REORDERS_FIFO_TASKS, 'effects of'],
  ['bulk-cancel', OMITS_CANCELLATIONS, 'run of job'],
  ['bulk-saga', KEEPS_DEAD_CHILDREN, 'final state of'],
  ['queue-pause', IGNORES_QUEUE_PAUSES, 'answers to'],
])('the story %s detects a bug', async (name, mutant, difference) => {
  const stories = { [name]: OPERATOR_STORIES[name] as Story }
  const { faults } = await runDatabaseComparison({ seed: 3, mutant: inDeployment(mutant) }, stories)
  expect(faults).toContainEqual(expect.stringContaining(`comparison: ${difference}`))
})
