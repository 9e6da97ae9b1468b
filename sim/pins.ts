/**
 * A pin is a fixed simulation that passes without its mutant, and fails with the expected report when the mutant is
 * injected. pins.json lists the pins, and reseed.ts updates their seeds. A regression scenario names its mutant itself.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { invariant } from '../src/errors.ts'
import type { HuntTarget } from './hunts.ts'
import { MESH_MUTANTS } from './mesh/mutants.ts'
import { runPlan } from './mesh/run.ts'
import { planOf, readScenario } from './mesh/scenario.ts'
import { MUTANTS } from './mutants/index.ts'
import { REPLICATION_MUTANTS, runWithMutant } from './replication/mutants.ts'
import { runSeed as explore } from './replication/world.ts'
import { runSeed } from './world.ts'

export interface Pin {
  readonly kind: HuntTarget['kind']
  readonly mutant: string
  /** For a mesh mutant, the name of a scenario in scenarios/shared. The other kinds run the mutant's mix. */
  readonly scenario?: string
  /** For a standalone mutant, the virtual minutes with faults. Default: 0.5. */
  readonly minutes?: number
  readonly seed: number
  /** A regular expression for the start of one violation, which names the checker or the engine's own error. */
  readonly report: string
}

type Violations = readonly string[]

interface PinnedSimulation {
  /** The scenario or mix. */
  readonly name: string | undefined
  run(hasMutant: boolean): Promise<Violations>
}

export const SCENARIOS_FOLDER = join(import.meta.dirname, 'scenarios')
const PINS_FILE = join(import.meta.dirname, 'pins.json')
const STANDALONE_MINUTES = 0.5

const cleanRuns = new Map<string, Violations>()

export function readPins(): Pin[] {
  return JSON.parse(readFileSync(PINS_FILE, 'utf8')) as Pin[]
}

export function writePins(pins: readonly Pin[]): void {
  writeFileSync(PINS_FILE, `${JSON.stringify(pins, null, 2)}\n`)
}

export async function detectsMutant(pin: Pin): Promise<boolean> {
  const report = new RegExp(`^(?:${pin.report})`)
  return (await simulationOf(pin).run(true)).some(text => report.test(text))
}

/** Pins with the same simulation and seed share one run. */
export async function runWithoutMutant(pin: Pin): Promise<Violations> {
  const { name, run } = simulationOf(pin)
  const key = `${pin.kind} ${name} ${pin.seed}`
  const violations = cleanRuns.get(key) ?? (await run(false))
  cleanRuns.set(key, violations)
  return violations
}

function simulationOf({
  kind,
  mutant: name,
  scenario: file,
  minutes = STANDALONE_MINUTES,
  seed,
}: Pin): PinnedSimulation {
  if (kind === 'replication') {
    const mutant = mutantNamed(name, REPLICATION_MUTANTS)
    return {
      name: mutant.mix,
      run: async hasMutant => (hasMutant ? runWithMutant(mutant, seed) : explore(seed, mutant.mix)),
    }
  }
  if (kind === 'node') {
    const mutant = mutantNamed(name, MUTANTS)
    const options = { seed, mix: mutant.mix, minutes }
    return {
      name: `${mutant.mix} ${minutes}`,
      run: async hasMutant => (await runSeed(hasMutant ? { ...options, mutant } : options)).faults,
    }
  }
  const mutant = mutantNamed(name, MESH_MUTANTS)
  const scenario = readScenario(join(SCENARIOS_FOLDER, 'shared', `${file}.json`))
  const options = { seed, minutes: scenario.minutes }
  return {
    name: file,
    run: async hasMutant =>
      (await runPlan(planOf(scenario), hasMutant ? { ...options, mutant } : options)).faults,
  }
}

function mutantNamed<T extends { readonly name: string }>(name: string, mutants: readonly T[]): T {
  const mutant = mutants.find(each => each.name === name)
  invariant(mutant !== undefined, `the pinned mutant ${name} does not exist`)
  return mutant
}
