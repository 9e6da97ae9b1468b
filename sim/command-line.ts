/** Parses and validates the simulator's command-line options. */

import { randomInt } from 'node:crypto'
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { parseArgs } from 'node:util'
import { COMPARISON_MIX, DATABASE_COMPARISON_MIX } from './comparison/world.ts'
import { INSTANCES_MIX } from './instances/plan.ts'
import { LIFECYCLE_MIX } from './lifecycle/plan.ts'
import {
  ANY_MIX,
  BACKLOG_MIX,
  DECISIONS_MIX,
  MESH_MIXES,
  MISSING_LINK_MIX,
  SPECIAL_MIXES,
} from './mesh/mixes.ts'
import { MESH_MUTANTS } from './mesh/mutants.ts'
import type { MeshPlan } from './mesh/planner.ts'
import { meshMutantNames } from './mesh/regression-mutants.ts'
import { readScenario, type Scenario } from './mesh/scenario.ts'
import { MUTANTS } from './mutants/index.ts'
import { REPAIRS_MIX } from './repairs/world.ts'
import { REPLICATION_MUTANTS } from './replication/mutants.ts'
import { MIXES } from './world.ts'

export const USAGE = `npm run sim -- [options]
  --seed N              first seed (default 1)
  --seeds COUNT         number of seeds to run (default 1)
  --search MINUTES      runs fresh seeds of all kinds of simulation for this much real time; accepts only --jobs,
                        --timeout (default 600) and --seed (default: random)
  --jobs COUNT          number of parallel processes (default 1); the output stays in seed order
  --timeout SECONDS     abandons a seed after this much real time and continues with the next (default: no limit)
  --minutes M           virtual minutes of fault injection per seed (default 3, or 2 with --mutants); a seed takes
                        longer if the faults of its mix need more time
  --mix NAME            fault mix: ${Object.keys(MIXES).join(', ')} (default all);
                        ${LIFECYCLE_MIX}: months of restarts, deploys and scaling, starting from one node;
                        ${COMPARISON_MIX}: one program on a standalone node and on a mesh that changes gracefully;
                        ${DATABASE_COMPARISON_MIX}: the same comparison with instances and clients on a shared database;
                        ${REPAIRS_MIX}: bulk operations and queue pauses during crashes and partitions;
                        ${INSTANCES_MIX}: deploys, scaling and faults on a shared database;
                        with --mesh: ${Object.keys(MESH_MIXES).join(', ')}
                        (default ${ANY_MIX}: each seed picks a mix);
                        ${BACKLOG_MIX}: each seed picks a mesh mix with tasks, and tiny queues and journal segments;
                        ${DECISIONS_MIX}: conflicting calls and sagas on 2 to 7 nodes, mostly during partitions
                        ${MISSING_LINK_MIX}: the same calls on 3 to 7 nodes, while only one node reaches all others
  --mesh                simulates a mesh instead of a standalone node; each seed picks the size (mostly 3 to 5 nodes),
                        the number of replicas, the network latency and the workload
  --nodes COUNT         simulates a mesh with this many nodes
  --partitions MODE     the nodes' mesh.partitions option: majority (default) or available
  --scenario FILE       runs a saved mesh scenario (see sim/scenarios); --seed overrides its seed
  --save-scenario FILE  saves the plan of a mesh seed as an editable scenario, without running it
  --shrink FILE         minimizes a failing mesh seed or scenario and saves the result
  --tries COUNT         maximum number of runs for --shrink (default 300)
  --json FILE           writes the statistics as JSON
  --html FILE           writes an HTML viewer for the first failing seed, or for the last seed if none fails
  --trace FILE          writes the event trace (each seed overwrites the file)
  --verbose             prints the event trace
  --check-determinism   runs each seed twice and compares the runs (always done for the first seed)
  --mutant NAME         injects a known bug, called a mutant (into every engine with --mesh)
  --mutants             checks that each standalone, mesh and replication mutant is detected within --seeds
                        (default 2000); --mesh selects the mesh mutants, and --mutant NAME,NAME selects by name
  --hunts COUNT         searches this many seed ranges per mutant and reports the median (default 1)`

export interface Options {
  readonly seed: number
  readonly seeds: number
  /** Real minutes for `--search`. */
  readonly searchMinutes: number | undefined
  /** Number of processes that run seeds. */
  readonly jobs: number
  readonly timeoutMs: number | undefined
  readonly minutes: number
  readonly mix: string
  readonly isMesh: boolean
  /** The scenario file and its parsed content, which also supplies `minutes` and the default `seed`. */
  readonly scenario: { readonly file: string; readonly content: Scenario } | undefined
  readonly saveScenario: string | undefined
  readonly shrink: string | undefined
  readonly tries: number
  readonly nodes: number | undefined
  readonly partitions: MeshPlan['partitions']
  readonly json: string | undefined
  readonly html: string | undefined
  readonly trace: string | undefined
  readonly verbose: boolean
  readonly determinism: boolean
  readonly mutant: string | undefined
  readonly mutants: boolean
  readonly hunts: number
  readonly help: boolean
}

/** Throws an error with a one-line message if an option is invalid. */
export function readOptions(args: string[]): Options {
  const { values } = parseArgs({
    args,
    options: {
      seed: { type: 'string' },
      seeds: { type: 'string' },
      search: { type: 'string' },
      jobs: { type: 'string' },
      timeout: { type: 'string' },
      minutes: { type: 'string' },
      mix: { type: 'string' },
      mesh: { type: 'boolean', default: false },
      nodes: { type: 'string' },
      partitions: { type: 'string' },
      scenario: { type: 'string' },
      'save-scenario': { type: 'string' },
      shrink: { type: 'string' },
      tries: { type: 'string' },
      json: { type: 'string' },
      html: { type: 'string' },
      trace: { type: 'string' },
      verbose: { type: 'boolean', default: false },
      'check-determinism': { type: 'boolean', default: false },
      mutant: { type: 'string' },
      mutants: { type: 'boolean', default: false },
      hunts: { type: 'string' },
      help: { type: 'boolean', default: false },
    },
  })
  const searchMinutes = values.search === undefined ? undefined : parseMinutes('search', values.search)
  for (const [option, value] of searchMinutes === undefined ? [] : Object.entries(values)) {
    if (value !== false && !['search', 'seed', 'jobs', 'timeout', 'help'].includes(option))
      throw new Error(`--${option} is not allowed with --search, which chooses the simulations itself`)
  }
  const isMesh = values.mesh || values.nodes !== undefined || values.scenario !== undefined
  const meshMixes = [ANY_MIX, ...Object.keys(MESH_MIXES), ...SPECIAL_MIXES]
  const operationMixes: readonly string[] = [
    LIFECYCLE_MIX,
    COMPARISON_MIX,
    DATABASE_COMPARISON_MIX,
    REPAIRS_MIX,
    INSTANCES_MIX,
  ]
  const mixes = isMesh ? meshMixes : [...Object.keys(MIXES), ...operationMixes]
  const mix = values.mix ?? (isMesh ? ANY_MIX : 'all')
  for (const option of ['mesh', 'nodes', 'minutes', 'html'] as const) {
    if (operationMixes.includes(mix) && values[option] !== undefined && values[option] !== false)
      throw new Error(`--${option} is not allowed with --mix ${mix}`)
  }
  if (!mixes.includes(mix)) {
    if (!isMesh && meshMixes.includes(mix)) throw new Error(`--mix ${mix} requires --mesh`)
    throw new Error(
      `--mix is "${mix}"; expected one of these ${isMesh ? 'mesh ' : ''}mixes: ${mixes.join(', ')}`,
    )
  }
  const jobs = parseIntegerOption('jobs', values.jobs, 1, 1)
  if (jobs > 1 && (values.verbose || values.mutants))
    throw new Error(`--jobs is ${jobs}; it must be 1 with --${values.verbose ? 'verbose' : 'mutants'}`)
  checkMutants(values.mutant, values.mutants, isMesh)
  const scenario = scenarioOf(values)
  for (const option of ['save-scenario', 'shrink', 'partitions'] as const) {
    if (values[option] !== undefined && !isMesh) throw new Error(`--${option} requires --mesh`)
  }
  for (const option of ['json', 'html', 'trace', 'save-scenario', 'shrink'] as const) {
    const file = values[option]
    if (file !== undefined && !existsSync(dirname(file)))
      throw new Error(`--${option} is "${file}": the directory ${dirname(file)} does not exist`)
  }
  const defaultSeed = searchMinutes === undefined ? (scenario?.content.seed ?? 1) : randomInt(1e6, 1e9)
  return {
    seed: parseIntegerOption('seed', values.seed, defaultSeed, 0),
    searchMinutes,
    seeds: parseIntegerOption('seeds', values.seeds, values.mutants ? 2000 : 1, 1),
    jobs,
    timeoutMs:
      values.timeout === undefined ? undefined : 1000 * parseIntegerOption('timeout', values.timeout, 0, 1),
    minutes:
      scenario?.content.minutes ?? parseMinutes('minutes', values.minutes ?? (values.mutants ? '2' : '3')),
    mix,
    isMesh,
    scenario,
    saveScenario: values['save-scenario'],
    shrink: values.shrink,
    tries: parseIntegerOption('tries', values.tries, 300, 1),
    nodes: values.nodes === undefined ? undefined : parseIntegerOption('nodes', values.nodes, 0, 1),
    partitions: parsePartitions(values.partitions),
    json: values.json,
    html: values.html,
    trace: values.trace,
    verbose: values.verbose,
    determinism: values['check-determinism'],
    mutant: values.mutant,
    mutants: values.mutants,
    hunts: parseIntegerOption('hunts', values.hunts, 1, 1),
    help: values.help,
  }
}

/** Reads the scenario file. Rejects options that would conflict with the file. */
function scenarioOf({
  scenario: file,
  ...others
}: {
  readonly scenario?: string | undefined
  readonly mix?: string | undefined
  readonly minutes?: string | undefined
  readonly nodes?: string | undefined
  readonly partitions?: string | undefined
  readonly mutants: boolean
}): Options['scenario'] {
  if (file === undefined) return undefined
  for (const option of ['mix', 'minutes', 'nodes', 'partitions', 'mutants'] as const) {
    if (others[option] !== undefined && others[option] !== false)
      throw new Error(`--${option} is not allowed with --scenario, because the file defines the run`)
  }
  return { file, content: readScenario(file) }
}

/** Validates `--mutant`. It accepts a list of names with `--mutants`, and otherwise a single name. */
function checkMutants(mutantOption: string | undefined, isHunt: boolean, isMesh: boolean): void {
  const ofMesh = isHunt ? MESH_MUTANTS.map(({ name }) => name) : meshMutantNames()
  const ofNode = MUTANTS.map(({ name }) => name)
  const all = [...ofNode, ...ofMesh, ...REPLICATION_MUTANTS.map(({ name }) => name)]
  const names = new Set(isMesh ? ofMesh : isHunt ? all : ofNode)
  for (const name of mutantOption?.split(isHunt ? ',' : /$/) ?? []) {
    if (!isMesh && !names.has(name) && ofMesh.includes(name))
      throw new Error(`--mutant ${name} requires --mesh`)
    if (!names.has(name))
      throw new Error(`--mutant is "${name}"; expected one of these mutants: ${[...names].join(', ')}`)
  }
}

function parsePartitions(text: string | undefined): Options['partitions'] {
  if (text === undefined || text === 'majority' || text === 'available') return text
  throw new Error(`--partitions is "${text}"; expected majority or available`)
}

function parseIntegerOption(name: string, text: string | undefined, fallback: number, least: number): number {
  if (text === undefined) return fallback
  const value = Number(text)
  if (!Number.isSafeInteger(value) || value < least)
    throw new Error(`--${name} is "${text}"; expected an integer of at least ${least}`)
  return value
}

/** Parses a number of minutes, which may be a fraction such as 0.5. */
function parseMinutes(name: string, text: string): number {
  const minutes = Number(text)
  if (text.trim() === '' || !Number.isFinite(minutes) || minutes <= 0)
    throw new Error(`--${name} is "${text}"; expected a number above 0`)
  return minutes
}
