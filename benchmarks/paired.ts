/**
 * Compares the throughput of the working tree with that of a baseline commit (`--against`). Both versions stay running
 * and warm, and alternate in short rounds. That resolves smaller differences than `kept`, which measures each process once.
 * `--only bulk,results` selects the workloads whose names contain one of these words.
 */

import { packageAt } from '../test/support/source-at.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { rate } from './kept.ts'
import { sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'

const WARM_UP_ROUNDS = 2
const ROUNDS = 6
/** Lets one version finish its index flush before the other version is measured. */
const PAUSE_MS = 200

type Load = Parameters<typeof rate>[2]
/** With `reference`, the load is compared with that load on the working tree instead of with the baseline. */
type Workload = readonly [name: string, load: Load, reference?: Load]
type Contender = readonly [bench: BenchMesh, load: Load]

let baseline: string | undefined
/** Alternates between repeats, because the version that goes first is slightly slower. */
let isBaselineFirst = true

export const paired: Benchmark = {
  name: 'paired',
  about: 'throughput of the built package over that of a commit, in alternating rounds on warm processes',
  repeat: 3,
  async run({ quick, say, against = 'c2b3e37e', only = '' }) {
    baseline ??= packageAt(against)
    isBaselineFirst = !isBaselineFirst
    say(`against ${against}`)
    const count = quick ? 4000 : 40_000
    const bulk = { do: 'bulk', count } as const
    const oneNode: Workload[] = [
      ['one node: bulk', { ...bulk, count: 3 * count }],
      ['one node: 64 callers', { do: 'callers', count, parallel: 64 }],
      ['one node: small results', { ...bulk, name: 'result' }],
    ]
    const threeNodes: Workload[] = [
      ['three nodes: bulk', bulk],
      ['three nodes: own IDs', { ...bulk, hasIds: true, count: count / 2 }],
      ['three nodes: handler on one', { ...bulk, name: 'forwarded', count: count / 2 }],
      ['three nodes: workflows', { ...bulk, name: 'three', count: quick ? 1000 : 3000 }],
      ['three nodes: exactly-once / at-least-once', { ...bulk, guarantee: 'exactly-once' }, bulk],
      ['three nodes: small results', { ...bulk, name: 'result' }],
    ]
    const isWanted = ([name]: Workload): boolean => only.split(',').some(part => name.includes(part))
    if (![...oneNode, ...threeNodes].some(isWanted))
      throw new Error(`--only is "${only}". Expected part of a workload's name, such as "bulk".`)
    return [
      ...(await measure(BenchMesh.alone, oneNode.filter(isWanted))),
      ...(await measure(entry => BenchMesh.start(3, entry), threeNodes.filter(isWanted))),
    ]
  },
}

async function measure(
  start: (entry: string | undefined) => Promise<BenchMesh>,
  workloads: readonly Workload[],
): Promise<BenchmarkResult[]> {
  if (workloads.length === 0) return []
  return withBothVersions(start, async (now, before) => {
    const results: BenchmarkResult[] = []
    for (const [name, load, reference] of workloads)
      results.push(await compare(name, [now, load], reference ? [now, reference] : [before, load]))
    return results
  })
}

async function withBothVersions(
  start: (entry: string | undefined) => Promise<BenchMesh>,
  measure: (now: BenchMesh, before: BenchMesh) => Promise<BenchmarkResult[]>,
): Promise<BenchmarkResult[]> {
  const first = await start(isBaselineFirst ? baseline : undefined)
  try {
    const second = await start(isBaselineFirst ? undefined : baseline)
    return await (isBaselineFirst ? measure(second, first) : measure(first, second)).finally(() =>
      second.stop(),
    )
  } finally {
    await first.stop()
  }
}

/** The rates cover the total time of all rounds, so they include the slow rounds with an index flush. */
async function compare(name: string, subject: Contender, reference: Contender): Promise<BenchmarkResult> {
  const own = { contender: subject, secondsPerTask: 0, cpuUs: 0 }
  const other = { contender: reference, secondsPerTask: 0, cpuUs: 0 }
  const sides = isBaselineFirst ? [other, own] : [own, other]
  for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
    for (const side of round % 2 === 0 ? sides : sides.toReversed()) {
      const [bench, load] = side.contender
      const { value, cpuUs = 0 } = await rate(bench, name, load)
      await sleep(PAUSE_MS)
      if (round < 0) continue
      side.secondsPerTask += 1 / value / ROUNDS
      side.cpuUs += cpuUs / ROUNDS
    }
  }
  return {
    name,
    perSec: 1 / own.secondsPerTask,
    referencePerSec: 1 / other.secondsPerTask,
    ratio: other.secondsPerTask / own.secondsPerTask,
    cpuRatio: own.cpuUs / other.cpuUs,
  }
}
