/**
 * Finds new seeds for the regression scenarios and pins (pins.ts) that no longer detect their mutant:
 * `node sim/reseed.ts [SCENARIO or MUTANT...]`. This can be necessary after a protocol change shifts the timing. A seed
 * that fails without a mutant is never replaced, because it has found a bug.
 */

import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { findMeshMutant } from './mesh/regression-mutants.ts'
import { runPlan } from './mesh/run.ts'
import { planOf, readScenario, type Scenario, writeScenario } from './mesh/scenario.ts'
import { checkerNameOf } from './mesh/shrink.ts'
import { detectsMutant, readPins, runWithoutMutant, SCENARIOS_FOLDER, writePins } from './pins.ts'

const TRIES_MAX = 300
/** The replication explorer's seeds are cheap, and some of its mutants are rare. */
const EXPLORER_TRIES_MAX = 5000

interface Seeded {
  readonly name: string
  readonly seed: number
  readonly triesMax: number
  detects(seed: number): Promise<boolean>
  /** Returns the violations without the mutant. */
  runClean(seed: number): Promise<readonly string[]>
  save(seed: number): void
}

/** Tries the current seed first, and then counts up from 1. */
async function reseed({ name, seed: before, triesMax, detects, runClean, save }: Seeded): Promise<void> {
  const fail = (text: string): void => {
    console.log(`${name}: ${text}`)
    process.exitCode = 1
  }
  for (const seed of new Set([before, ...Array.from({ length: triesMax }, (_, i) => i + 1)])) {
    const isDetected = await detects(seed)
    const [violation] = isDetected || seed === before ? await runClean(seed) : []
    if (violation !== undefined) return fail(`seed ${seed} fails without a mutant: ${violation}`)
    if (!isDetected) continue
    if (seed !== before) save(seed)
    return console.log(`${name}: ${seed}, ${seed === before ? 'as before' : `before ${before}`}`)
  }
  fail(`none of ${triesMax} seeds detects the mutant`)
}

async function violationsOf(scenario: Scenario, seed: number, mutant?: string): Promise<readonly string[]> {
  const options = { seed, minutes: scenario.minutes, mutant: findMeshMutant(mutant) }
  return (await runPlan(planOf(scenario), options)).faults
}

const selectedNames = process.argv.slice(2).map(name => basename(name, '.json'))
const unknownNames = new Set(selectedNames)

function isSelected(...names: (string | undefined)[]): boolean {
  const matches = selectedNames.filter(name => names.includes(name))
  for (const name of matches) unknownNames.delete(name)
  return selectedNames.length === 0 || matches.length > 0
}

for (const file of readdirSync(SCENARIOS_FOLDER).filter(name => name.endsWith('.json'))) {
  const name = basename(file, '.json')
  const path = join(SCENARIOS_FOLDER, file)
  const scenario = readScenario(path)
  const { mutant, judge = '' } = scenario
  if (mutant === undefined || !isSelected(name, mutant)) continue
  await reseed({
    name,
    seed: scenario.seed,
    triesMax: TRIES_MAX,
    detects: async seed => (await violationsOf(scenario, seed, mutant)).map(checkerNameOf).includes(judge),
    runClean: seed => violationsOf(scenario, seed),
    save: seed => writeScenario(path, { ...scenario, seed }),
  })
}
for (const [i, pin] of readPins().entries()) {
  if (!isSelected(pin.mutant, pin.scenario)) continue
  await reseed({
    name: `${pin.kind} ${pin.mutant}`,
    seed: pin.seed,
    triesMax: pin.kind === 'replication' ? EXPLORER_TRIES_MAX : TRIES_MAX,
    detects: seed => detectsMutant({ ...pin, seed }),
    runClean: seed => runWithoutMutant({ ...pin, seed }),
    save: seed => writePins(readPins().with(i, { ...pin, seed })),
  })
}
for (const name of unknownNames) {
  console.log(`${name}: no pinned mutant, and no scenario with a mutant, has this name`)
  process.exitCode = 1
}
