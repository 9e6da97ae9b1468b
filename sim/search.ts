/** Implements `--search`, which runs fresh seeds of every kind of simulation for a given real time. */

import { type Options, readOptions } from './command-line.ts'
import { failureSummary, type SeedFailure } from './failures.ts'
import { type Job, runJobs } from './jobs.ts'
import { ANY_MIX, drawMix, MESH_MIXES } from './mesh/mixes.ts'
import { runnerOf } from './runners.ts'
import { printSeedFailure, replayCommand } from './seeds.ts'

interface SearchedKind {
  readonly flags: string
  /** The kind's share of the time, relative to the other kinds. */
  readonly weight: number
}

export const SEARCHED_KINDS: readonly SearchedKind[] = [
  { flags: '--minutes 2', weight: 2 },
  { flags: '--mix instances', weight: 3 },
  { flags: '--mix lifecycle', weight: 2 },
  { flags: '--mix comparison', weight: 2 },
  { flags: '--mix database-comparison', weight: 2 },
  { flags: '--mix repairs', weight: 1 },
  { flags: '--mesh --minutes 1', weight: 15 },
  { flags: '--mesh --mix backlog --minutes 1', weight: 2 },
  { flags: '--mesh --mix decisions --minutes 1', weight: 1 },
  { flags: '--mesh --mix missing-link --minutes 1', weight: 1 },
  { flags: '--mesh --partitions available --minutes 1', weight: 1 },
  { flags: '--nodes 1 --minutes 1', weight: 1 },
  { flags: '--mesh --minutes 5', weight: 2 },
]

const DEFAULT_TIMEOUT_MS = 600_000

/**
 * Gives each kind its share of the remaining time, and returns true if all seeds passed. A kind ends with the first
 * result after its time is up, so that a hanging seed is still reported.
 */
export async function search(
  { seed: first, jobs: processes, timeoutMs = DEFAULT_TIMEOUT_MS }: Options,
  minutes: number,
  kinds: readonly SearchedKind[] = SEARCHED_KINDS,
): Promise<boolean> {
  console.log(`searching for ${minutes} minutes, from seed ${first}`)
  const endsAt = performance.now() + minutes * 60_000
  const failures: SeedFailure[] = []
  const replays: string[] = []
  const unsearched = new Set(Object.keys(MESH_MIXES))
  let next = first
  for (const [i, { flags, weight }] of kinds.entries()) {
    const leftMs = endsAt - performance.now()
    if (i > 0 && leftMs <= 0) {
      console.log(`${flags}: not searched, because the time is up`)
      continue
    }
    const weightLeft = kinds.slice(i).reduce((sum, kind) => sum + kind.weight, 0)
    const until = performance.now() + (leftMs * weight) / weightLeft
    const args = flags.split(' ')
    const options = readOptions(args)
    const runner = runnerOf(options)
    const [from, failedBefore] = [next, replays.length]
    const picksMix = options.mix === ANY_MIX && options.nodes === undefined
    const jobs = picksMix ? jobsOfEveryMix(from, new Set(unsearched)) : jobsFrom(from)
    let count = 0
    for await (const result of runJobs(jobs, runner, { processes, args, timeoutMs })) {
      const { seed, faults } = result
      if (picksMix) unsearched.delete(drawMix(seed))
      count++
      next = seed + 1
      if (faults.length > 0) {
        const replay = replayCommand(seed, runner)
        printSeedFailure(result, faults, replay, runner.canShrink)
        replays.push(`replay: ${replay}`)
        for (const failure of result.failures) failures.push({ ...failure, seed, mix: runner.mixOf(seed) })
      }
      if (performance.now() >= until) break
    }
    console.log(`${flags}: ${count} seeds from ${from}, ${replays.length - failedBefore} failed`)
  }
  if (unsearched.size > 0) console.log(`mesh mixes that were not searched: ${[...unsearched].join(', ')}`)
  console.log([...failureSummary(failures), ...replays].join('\n'))
  return replays.length === 0
}

function* jobsFrom(first: number): Iterable<Job> {
  for (let seed = first; ; seed++) yield { seed, isAgain: false }
}

/** Skips seeds, so that no mesh mix repeats until each of `mixes` has had a seed. Later rounds cover all mixes. */
export function* jobsOfEveryMix(first: number, mixes: Set<string>): Iterable<Job> {
  let left = mixes
  for (const job of jobsFrom(first)) {
    if (left.size === 0) left = new Set(Object.keys(MESH_MIXES))
    if (left.delete(drawMix(job.seed))) yield job
  }
}
