/**
 * Finds new seeds for regression scenarios that no longer expose their bug: `node sim/reseed.ts [NAME...]`. This can be
 * necessary after a protocol change shifts the timing. A seed qualifies if the scenario passes without its mutant, and
 * fails the expected checker with it.
 */

import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { findMeshMutant } from './mesh/regression-mutants.ts'
import { runPlan } from './mesh/run.ts'
import { planOf, readScenario, type Scenario, writeScenario } from './mesh/scenario.ts'
import { checkerNameOf } from './mesh/shrink.ts'

const SCENARIOS_FOLDER = join(import.meta.dirname, 'scenarios')
const TRIES_MAX = 300

async function failingCheckers(scenario: Scenario, mutant: string | undefined): Promise<readonly string[]> {
  const { seed, minutes } = scenario
  const { faults } = await runPlan(planOf(scenario), { seed, minutes, mutant: findMeshMutant(mutant) })
  return faults.map(checkerNameOf)
}

async function reproducesBug(scenario: Scenario): Promise<boolean> {
  const { mutant, judge = '' } = scenario
  if (mutant !== undefined && !(await failingCheckers(scenario, mutant)).includes(judge)) return false
  return (await failingCheckers(scenario, undefined)).length === 0
}

/**
 * Searches for a seed with which the scenario reproduces its bug. Tries the current seed first, and then counts up from
 * 1.
 */
async function findSeed(scenario: Scenario): Promise<number | undefined> {
  for (let i = 0; i <= TRIES_MAX; i++) {
    const seed = i === 0 ? scenario.seed : i
    if (await reproducesBug({ ...scenario, seed })) return seed
  }
  return undefined
}

const selectedScenarioNames = process.argv.slice(2).map(name => basename(name, '.json'))
for (const file of readdirSync(SCENARIOS_FOLDER)) {
  const name = basename(file, '.json')
  if (selectedScenarioNames.length > 0 && !selectedScenarioNames.includes(name)) continue
  const path = join(SCENARIOS_FOLDER, file)
  const scenario = readScenario(path)
  const seed = await findSeed(scenario)
  if (seed === undefined) {
    console.log(`${name}: none of ${TRIES_MAX} seeds will do`)
    process.exitCode = 1
  } else if (seed === scenario.seed) console.log(`${name}: ${seed}, as before`)
  else {
    writeScenario(path, { ...scenario, seed })
    console.log(`${name}: ${seed}, before ${scenario.seed}`)
  }
}
