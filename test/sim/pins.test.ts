/** Tests that no mutant lacks a pinned simulation. mutants.long.test.ts and mesh/scenarios.long.test.ts run them. */

import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { MESH_MIXES, SPECIAL_MIXES } from '../../sim/mesh/mixes.ts'
import { MESH_MUTANTS } from '../../sim/mesh/mutants.ts'
import { meshMutantNames } from '../../sim/mesh/regression-mutants.ts'
import { readScenario } from '../../sim/mesh/scenario.ts'
import { MUTANTS } from '../../sim/mutants/index.ts'
import { readPins, SCENARIOS_FOLDER } from '../../sim/pins.ts'
import { REPLICATION_MUTANTS } from '../../sim/replication/mutants.ts'
import { MIXES } from '../../sim/world.ts'
import { SCRIPTED_SCENARIOS } from './scripted-scenarios.ts'

test('every mutant has a pin or a scenario', () => {
  const ofScenarios = readdirSync(SCENARIOS_FOLDER)
    .filter(file => file.endsWith('.json'))
    .flatMap(file => readScenario(join(SCENARIOS_FOLDER, file)).mutant ?? [])
  const pinned = [
    ...[...readPins(), ...SCRIPTED_SCENARIOS].map(({ kind, mutant }) => `${kind} ${mutant}`),
    ...ofScenarios.map(name => `mesh ${name}`),
  ]
  const all = [
    ...MUTANTS.map(({ name }) => `node ${name}`),
    ...meshMutantNames().map(name => `mesh ${name}`),
    ...REPLICATION_MUTANTS.map(({ name }) => `replication ${name}`),
  ]
  expect(new Set(pinned)).toEqual(new Set(all))
})

test.each(SCRIPTED_SCENARIOS)(
  'a scripted scenario detects the mutant $mutant',
  async ({ mutant: name, run }) => {
    await run()
    const mutant = [...MUTANTS, ...REPLICATION_MUTANTS].find(each => each.name === name)
    const applied = mutant.apply?.()
    if (applied !== undefined) onTestFinished(() => (applied.undo ?? applied)())
    await expect(async () => run(mutant.flaws)).rejects.toMatchObject({ name: 'AssertionError' })
  },
)

test('every shared scenario has a pin', () => {
  const used = readPins().flatMap(({ scenario }) => (scenario === undefined ? [] : `${scenario}.json`))
  expect(new Set(readdirSync(join(SCENARIOS_FOLDER, 'shared')))).toEqual(new Set(used))
})

test.each([
  ['standalone', MUTANTS, Object.keys(MIXES)],
  ['mesh', MESH_MUTANTS, [...Object.keys(MESH_MIXES), ...SPECIAL_MIXES]],
])('each %s mutant has a unique name, a description and a valid mix', (_, mutants, mixes) => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length)
  for (const { breaks, mix } of mutants) {
    expect(breaks).not.toBe('')
    expect(mixes).toContain(mix)
  }
})
