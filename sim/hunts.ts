/**
 * Mutation testing of the standalone, mesh and replication simulators. A hunt runs consecutive seeds until a checker
 * detects an injected bug (a mutant). Repeated hunts with different seeds measure how many seeds that takes.
 */

import { writeFileSync } from 'node:fs'
import type { Options } from './command-line.ts'
import { MESH_MUTANTS } from './mesh/mutants.ts'
import { runMesh } from './mesh/run.ts'
import { hunt, MUTANTS, type Runner } from './mutants/index.ts'
import type { Mutant } from './mutants/mutant.ts'
import { hunt as explore, REPLICATION_MUTANTS } from './replication/mutants.ts'
import { runSeed } from './world.ts'

export interface HuntResult {
  /** Number of seeds that ran until the mutant was detected or the limit was reached. */
  readonly seeds: number
  /** The message of the checker that detected the mutant, if any. */
  readonly by: string | undefined
}

export interface HuntTarget {
  readonly kind: 'node' | 'mesh' | 'replication'
  readonly name: string
  readonly breaks: string
  hunt(first: number, seeds: number): Promise<HuntResult>
}

interface HuntSummary {
  /** The injected bug that was searched for. */
  readonly quarry: HuntTarget
  readonly hunts: readonly HuntResult[]
  /** Median number of seeds until detection, or undefined if any hunt missed the mutant. */
  readonly median: number | undefined
}

type HuntOptions = Pick<Options, 'minutes' | 'isMesh' | 'nodes' | 'mutant'>

/** Returns the mutants that the command-line options select. */
export function selectTargets({ minutes, isMesh, nodes, mutant }: HuntOptions): HuntTarget[] {
  const simulated =
    (kind: HuntTarget['kind'], runner: Runner) =>
    (each: Mutant): HuntTarget => ({
      kind,
      name: each.name,
      breaks: each.breaks,
      async hunt(first, seeds) {
        for await (const { found } of hunt({ seed: first, seeds, minutes }, [each], runner))
          if (found !== undefined) return { seeds: found.seed - first + 1, by: found.by }
        return { seeds, by: undefined }
      },
    })
  const ofMeshes = MESH_MUTANTS.map(simulated('mesh', run => runMesh({ ...run, nodes })))
  const all = isMesh
    ? ofMeshes
    : [
        ...MUTANTS.map(simulated('node', runSeed)),
        ...ofMeshes,
        ...REPLICATION_MUTANTS.map(
          (each): HuntTarget => ({
            kind: 'replication',
            name: each.name,
            breaks: each.breaks,
            hunt: (first, seeds) => Promise.resolve(explore(each, first, seeds)),
          }),
        ),
      ]
  const names = mutant?.split(',')
  return names === undefined ? all : all.filter(({ name }) => names.includes(name))
}

/** Hunts one mutant `count` times, with disjoint seed ranges. */
export async function runHunts(
  quarry: HuntTarget,
  first: number,
  seeds: number,
  count: number,
): Promise<HuntSummary> {
  const hunts: HuntResult[] = []
  for (let i = 0; i < count; i++) hunts.push(await quarry.hunt(first + i * seeds, seeds))
  const isFound = hunts.every(({ by }) => by !== undefined)
  const sorted = hunts.map(each => each.seeds).sort((a, b) => a - b)
  return { quarry, hunts, median: isFound ? sorted[Math.floor(sorted.length / 2)] : undefined }
}

/** Hunts every selected mutant. Returns true if all were detected. */
export async function huntAllMutants(options: Options): Promise<boolean> {
  const { seed, seeds, hunts: count, minutes, json } = options
  const all = selectTargets(options)
  console.log(
    `${all.length} known bugs, ${count} hunts of ${seeds} seeds at most for each, from seed ${seed}, ${minutes} virtual minutes each`,
  )
  const found: HuntSummary[] = []
  for (const quarry of all) {
    const each = await runHunts(quarry, seed, seeds, count)
    found.push(each)
    console.log(formatSummary(each, seed, seeds))
  }
  if (json !== undefined) writeFileSync(json, JSON.stringify(found, null, 2))
  const failed = found.filter(({ median }) => median === undefined).length
  console.log(failed === 0 ? 'every mutant was found' : `${failed} mutants escaped`)
  return failed === 0
}

function formatSummary({ quarry, hunts, median }: HuntSummary, seed: number, seeds: number): string {
  const name = `${quarry.kind.padEnd(12)} ${quarry.name.padEnd(44)}`
  const lost = hunts.findIndex(({ by }) => by === undefined)
  if (median === undefined)
    return `${name} ESCAPED seeds ${seed + lost * seeds} to ${seed + (lost + 1) * seeds - 1}`
  const each =
    hunts.length > 1 ? `median ${median} of ${hunts.map(hunt => hunt.seeds).join(' ')}` : `after ${median}`
  return `${name} ${each}: ${hunts[0]?.by?.split('\n')[0]}`
}
