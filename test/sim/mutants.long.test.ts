/** Tests that the checkers detect each injected bug in its pinned simulation (sim/pins.json). */

import { expect, test } from 'vitest'
import { MESH_MUTANTS } from '../../sim/mesh/mutants.ts'
import { REGRESSION_MUTANTS } from '../../sim/mesh/regression-mutants.ts'
import { runMesh } from '../../sim/mesh/run.ts'
import { MUTANTS } from '../../sim/mutants/index.ts'
import { detectsMutant, readPins, runWithoutMutant } from '../../sim/pins.ts'
import type { SeedResult } from '../../sim/seed-runner.ts'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { runSeed } from '../../sim/world.ts'

test('mutants do not affect later simulations', async () => {
  const run = { seed: 1, minutes: 0.25 }
  const simulate = async (): Promise<SeedResult[]> => [
    await runSeed({ ...run, mix: 'calm' }),
    await runMesh({ ...run, mix: 'task-calm', nodes: 1 }),
  ]
  const before = await simulate()
  const ports = { clock: new VirtualClock(), random: new SeededRandom(1) }
  for (const mutant of [...MUTANTS, ...MESH_MUTANTS, ...REGRESSION_MUTANTS]) mutant.apply(ports).undo()
  await runSeed({ ...run, mix: 'calm', mutant: MUTANTS.find(({ name }) => name === 'early-clock') })
  expect(await simulate()).toEqual(before)
  expect(before.flatMap(({ faults }) => faults)).toEqual([])
})

test.each(readPins())('the $kind mutant $mutant is detected', async pin => {
  expect(await runWithoutMutant(pin)).toEqual([])
  const hint = `No violation matches "${pin.report}". If the timing has changed, run node sim/reseed.ts '${pin.mutant}'`
  expect(await detectsMutant(pin), hint).toBe(true)
})
