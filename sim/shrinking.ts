/**
 * Implements `--save-scenario`, which writes a seed's plan to a file, and `--shrink`, which first minimizes a failing
 * plan.
 */

import type { Options } from './command-line.ts'
import { describePlan, planMesh } from './mesh/planner.ts'
import { findMeshMutant } from './mesh/regression-mutants.ts'
import { runPlan } from './mesh/run.ts'
import { planOf, type Scenario, scenarioOf, writeScenario } from './mesh/scenario.ts'
import { checkerNameOf, describeSize, type ShrinkPorts, shrink } from './mesh/shrink.ts'

/** Writes the selected seed's plan to a scenario file. Resolves with the exit code. */
export async function saveScenario(options: Options, file: string): Promise<number> {
  const { mutant } = options
  const scenario = { ...scenarioToRun(options), ...(mutant === undefined ? {} : { mutant }) }
  writeScenario(file, scenario)
  console.log(`seed ${scenario.seed}: ${describeSize(scenario)}`)
  console.log(`run it: npm run sim -- --scenario ${file}${mutant === undefined ? '' : ` --mutant ${mutant}`}`)
  return 0
}

/**
 * Minimizes a failing scenario and writes it to `file`. Resolves with the exit code, which is 1 if the scenario passes.
 */
export async function shrinkTo(options: Options, file: string): Promise<number> {
  const scenario = scenarioToRun(options)
  const { mutant: name, tries: triesMax } = options
  const mutant = findMeshMutant(name)
  const ports: ShrinkPorts = {
    run: (each, keepsCalls) =>
      runPlan(planOf(each), { seed: each.seed, minutes: each.minutes, mutant, keepsCalls }),
    log: line => console.log(line),
  }
  console.log(
    `seed ${scenario.seed}: ${describeSize(scenario)}${name === undefined ? '' : `, mutant ${name}`}`,
  )
  const [fault] = (await ports.run(scenario, false)).faults
  if (fault === undefined) {
    console.log('it passes: there is nothing to shrink')
    return 1
  }
  console.log(`it fails: ${fault.split('\n')[0]}`)
  const judge = checkerNameOf(fault)
  const { scenario: small, tries } = await shrink(scenario, ports, { judge, triesMax })
  const [violation] = (await ports.run(small, false)).faults.filter(each => checkerNameOf(each) === judge)
  writeScenario(file, { ...small, judge, mutant: name })
  console.log(`${describeSize(small)}, after ${tries} runs: ${file}`)
  console.log(violation)
  if (mutant !== undefined) {
    const { faults } = await runPlan(planOf(small), { seed: small.seed, minutes: small.minutes })
    console.log(`without ${name} it ${faults.length === 0 ? 'passes' : `fails as well: ${faults[0]}`}`)
  }
  console.log(`replay: npm run sim -- --scenario ${file}${name === undefined ? '' : ` --mutant ${name}`}`)
  return 0
}

function scenarioToRun({ scenario, seed, mix, minutes, nodes, partitions }: Options): Scenario {
  if (scenario !== undefined) return { ...scenario.content, seed }
  const plan = planMesh({ seed, mix, minutes, nodes, partitions })
  return scenarioOf(plan, { about: `Seed ${seed}: ${describePlan(plan)}.`, seed, minutes })
}
