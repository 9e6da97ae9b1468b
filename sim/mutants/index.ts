/**
 * The mutants (injected bugs) of the standalone engine, and the search for a seed in which a checker detects each one.
 */

import { runSeed } from '../world.ts'
import { ENGINE_MUTANTS } from './engine-mutants.ts'
import type { Mutant } from './mutant.ts'
import { STORAGE_MUTANTS } from './storage-mutants.ts'

export const MUTANTS: readonly Mutant[] = [...STORAGE_MUTANTS, ...ENGINE_MUTANTS]

interface MutantResult {
  readonly mutant: Mutant
  readonly found: { readonly seed: number; readonly by: string } | undefined
}

interface HuntOptions {
  /** The first seed. */
  readonly seed: number
  readonly seeds: number
  readonly minutes: number
}

/** Runs one seed, optionally with a mutant. */
export type Runner = (run: {
  readonly seed: number
  readonly minutes: number
  readonly mix: string
  readonly partitions?: Mutant['partitions']
  readonly mutant?: Mutant
}) => Promise<{ readonly faults: readonly string[] }>

export async function* hunt(
  { seed: first, seeds, minutes }: HuntOptions,
  mutants: readonly Mutant[] = MUTANTS,
  runner: Runner = runSeed,
): AsyncGenerator<MutantResult> {
  for (const mutant of mutants) {
    let found: MutantResult['found']
    for (let seed = first; seed < first + seeds && found === undefined; seed++) {
      const run = { seed, minutes: mutant.minutes ?? minutes, mix: mutant.mix, partitions: mutant.partitions }
      const [by] = (await runner({ ...run, mutant })).faults
      // A seed that fails anyway proves nothing about the mutant.
      if (by !== undefined && (await runner(run)).faults.length === 0) found = { seed, by }
    }
    yield { mutant, found }
  }
}
