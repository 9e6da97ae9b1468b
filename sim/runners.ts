/**
 * Creates the seed runner that the options select: standalone, mesh, lifecycle, comparison, repairs, instances or scenario. Every child process builds
 * the same runner.
 */

import type { Options } from './command-line.ts'
import {
  COMPARISON_MIX,
  DATABASE_COMPARISON_MIX,
  runComparison,
  runDatabaseComparison,
} from './comparison/world.ts'
import { INSTANCES_MIX } from './instances/plan.ts'
import { runInstances } from './instances/world.ts'
import { LIFECYCLE_MIX } from './lifecycle/plan.ts'
import { runLifecycle } from './lifecycle/world.ts'
import { planMesh } from './mesh/planner.ts'
import { findMeshMutant } from './mesh/regression-mutants.ts'
import { runMesh, runPlan } from './mesh/run.ts'
import { planOf } from './mesh/scenario.ts'
import { MUTANTS } from './mutants/index.ts'
import { REPAIRS_MIX, runRepairs } from './repairs/world.ts'
import type { RunOptions } from './run.ts'
import type { SeedResult, SeedRunner } from './seed-runner.ts'
import { runSeed } from './world.ts'

export function runnerOf(options: Options): SeedRunner {
  if (options.scenario !== undefined) return scenarioRunner(options, options.scenario)
  if (options.mix === LIFECYCLE_MIX)
    return operationsRunner(options, runLifecycle, ['days', 'boots', 'attempts'])
  if (options.mix === COMPARISON_MIX)
    return operationsRunner(options, runComparison, ['boots', 'observations'])
  if (options.mix === DATABASE_COMPARISON_MIX)
    return operationsRunner(options, runDatabaseComparison, ['operations', 'observations'])
  if (options.mix === REPAIRS_MIX)
    return operationsRunner(options, runRepairs, ['bulk operations', 'boots', 'attempts'])
  if (options.mix === INSTANCES_MIX)
    return operationsRunner(options, runInstances, ['slot moves', 'attempts'])
  return options.isMesh ? meshRunner(options) : nodeRunner(options)
}

function scenarioRunner(
  options: Options,
  { file, content: said }: NonNullable<Options['scenario']>,
): SeedRunner {
  const { minutes, mutant: name } = options
  const mutant = findMeshMutant(name)
  const [option, title] = mutantLabels(name)
  const plan = planOf(said)
  return {
    run: (seed, isRerun) =>
      runPlan(plan, { seed, minutes, mutant, ...outputOptionsFor(options, seed, isRerun) }),
    options: ` --scenario ${file}${option}`,
    title: `${minutes} virtual minutes each, scenario ${file}${title}`,
    canShrink: true,
    mixOf: () => file,
    work: describeMeshWork,
  }
}

function nodeRunner(options: Options): SeedRunner {
  const { minutes, mix, mutant: name } = options
  const mutant = MUTANTS.find(each => each.name === name)
  const [option, title] = mutantLabels(name)
  return {
    run: (seed, isRerun) =>
      runSeed({ seed, minutes, mix, mutant, ...outputOptionsFor(options, seed, isRerun) }),
    options: ` --minutes ${minutes} --mix ${mix}${option}`,
    title: `${minutes} virtual minutes each, mix ${mix}${title}`,
    canShrink: false,
    mixOf: () => mix,
    work: ({ counters }) => `${counters.attempts ?? 0} attempts`,
  }
}

function meshRunner(options: Options): SeedRunner {
  const { minutes, mix, nodes, partitions, mutant: name } = options
  const mode = partitions === undefined ? '' : ` --partitions ${partitions}`
  const mutant = findMeshMutant(name)
  const [option, title] = mutantLabels(name)
  return {
    run: (seed, isRerun) =>
      runMesh({ seed, minutes, mix, nodes, partitions, mutant, ...outputOptionsFor(options, seed, isRerun) }),
    options: ` --minutes ${minutes} --mix ${mix}${nodes === undefined ? ' --mesh' : ` --nodes ${nodes}`}${mode}${option}`,
    title: `${minutes} virtual minutes each, mix ${mix}${nodes === undefined ? ', meshes' : `, meshes of ${nodes}`}${title}`,
    canShrink: true,
    mixOf: seed => planMesh({ seed, minutes, mix, nodes }).mix,
    work: describeMeshWork,
  }
}

/** Runs a simulation whose length follows from its operations. `counterNames` describe its work. */
function operationsRunner(
  options: Options,
  run: (options: Omit<RunOptions, 'minutes'>) => Promise<SeedResult>,
  counterNames: readonly string[],
): SeedRunner {
  const { mix, mutant: name } = options
  const mutant = MUTANTS.find(each => each.name === name)
  const [option, title] = mutantLabels(name)
  return {
    run: (seed, isRerun) => run({ seed, mutant, ...outputOptionsFor(options, seed, isRerun) }),
    options: ` --mix ${mix}${option}`,
    title: `mix ${mix}${title}`,
    canShrink: false,
    mixOf: () => mix,
    work: ({ counters }) => counterNames.map(name => `${counters[name] ?? 0} ${name}`).join(', '),
  }
}

function describeMeshWork({ drawn, counters }: SeedResult): string {
  const attempts = counters.attempts === undefined ? '' : `, ${counters.attempts} attempts`
  return `${drawn}, ${counters.views ?? 0} views${attempts}`
}

function mutantLabels(mutant: string | undefined): [option: string, title: string] {
  return mutant === undefined ? ['', ''] : [` --mutant ${mutant}`, `, mutant ${mutant}`]
}

/** Returns the output options for one seed. Only the last seed writes the trace file. */
function outputOptionsFor(
  { trace, verbose, html, seed: first, seeds }: Options,
  seed: number,
  isRerun: boolean,
): { traceFile?: string | undefined; verbose?: boolean; recorded?: boolean } {
  if (isRerun) return {}
  return { traceFile: seed === first + seeds - 1 ? trace : undefined, verbose, recorded: html !== undefined }
}
