/**
 * Detects performance regressions by running the working tree and a baseline commit (`--against`, by default a release)
 * alternately in separate processes. A machine's speed drifts by 20% within minutes, so only ratios of consecutive
 * measurements are meaningful. The CPU time ratio is the most stable.
 */

import { join } from 'node:path'
import { PostgresServer } from '../test/support/postgres-server.ts'
import { sourceAt } from '../test/support/source-at.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { killed } from './failover.ts'
import { percentiles, sleep } from './measure.ts'
import { lateness } from './mesh.ts'
import { BenchMesh, type Request, SOURCE } from './mesh-nodes.ts'

interface Figure {
  readonly name: string
  readonly value: number
  readonly cpuUs?: number
}

/** `entry` is Carillon's entry file. `share` scales the number of tasks. */
type Measure = (entry: string, share: number) => Promise<Figure[]>

export const kept = inTurns('kept', 'tasks a second, and an awaited call', '3edda69', [
  alone,
  meshOfOne,
  meshOfThree,
])
export const keptTimes = inTurns('kept-times', 'lateness and fail-over', '3edda69', [late, failover])
export const keptPostgres = inTurns('kept-postgres', 'a node over PostgreSQL', '0608b43d', [overPostgres])

/** `released` is the default baseline: the first release with all the measured features. */
function inTurns(name: string, about: string, released: string, measures: readonly Measure[]): Benchmark {
  let earlier: string | undefined
  let turns = 0
  return {
    name,
    about: `${about}: this source over that of a commit, in turns`,
    // Each version runs first once.
    repeat: 2,
    async run({ quick, say, against = released }) {
      earlier ??= sourceAt(against)
      // Avoid stripping the same files' types in every process. The cache is deleted with the baseline checkout.
      process.env.NODE_COMPILE_CACHE ??= join(earlier, '../../compiled')
      const share = quick ? 0.1 : 1
      const results: BenchmarkResult[] = []
      const isFirst = turns++ % 2 === 0
      say(`turn ${turns}, against ${against}`)
      for (const measure of measures) {
        const first = await measure(isFirst ? SOURCE : earlier, share)
        const second = await measure(isFirst ? earlier : SOURCE, share)
        results.push(...(isFirst ? compared(first, second) : compared(second, first)))
      }
      return results
    },
  }
}

function compared(now: readonly Figure[], before: readonly Figure[]): BenchmarkResult[] {
  return now.flatMap(({ name, value, cpuUs }, i) => {
    // An older baseline may not support steps.
    const other = before[i]
    if (other === undefined) return []
    const cpu = cpuUs && other.cpuUs && { cpuUs, cpuRatio: cpuUs / other.cpuUs }
    return { name, now: value, before: other.value, ratio: value / other.value, ...cpu }
  })
}

async function alone(entry: string | undefined, share: number, store?: string): Promise<Figure[]> {
  const bench = await BenchMesh.alone(entry, store)
  try {
    const figures = [
      await warmBulk(bench, 'in bulk, a second', share),
      await rate(bench, '64 callers, a second', { do: 'callers', count: 60_000 * share, parallel: 64 }),
    ]
    // During the first calls, V8 optimizes this call pattern and LevelDB compacts the preceding load.
    const [first, later] = [await oneByOne(bench, 3000 * share), await oneByOne(bench, 3000 * share)]
    figures.push(
      { name: 'one awaited call, p50 ms', value: first.p50Ms },
      { name: 'one awaited call, p99 ms', value: first.p99Ms },
      { name: 'the same of the next 3,000', value: later.p99Ms },
    )
    if ((await bench.first.ask({ do: 'has-steps' })).hasSteps !== true) return figures
    const steps = { do: 'bulk', name: 'three' } as const
    await rate(bench, '', { ...steps, count: 10_000 })
    return [
      ...figures,
      await rate(bench, 'runs of three steps, a second', { ...steps, count: 30_000 * share }),
    ]
  } finally {
    await bench.stop()
  }
}

async function overPostgres(entry: string | undefined, share: number): Promise<Figure[]> {
  const server = await PostgresServer.start({ fsync: true })
  try {
    return await alone(entry, share, server.database())
  } finally {
    await server.stop()
  }
}

async function late(entry: string | undefined, share: number): Promise<Figure[]> {
  const figures: Figure[] = []
  for (const size of [1, 3]) {
    const bench = await (size === 1 ? BenchMesh.alone(entry) : BenchMesh.start(size, entry))
    try {
      const { p99Ms } = await lateness(bench, 20_000 * share, () => undefined)
      figures.push({
        name: `${size === 1 ? 'alone' : 'a mesh of 3'}: late by, p99 ms`,
        value: p99Ms as number,
      })
    } finally {
      await bench.stop()
    }
  }
  return figures
}

async function failover(entry: string | undefined, share: number): Promise<Figure[]> {
  const [ticks] = await killed(Math.ceil(3 * share), 'at-least-once', () => undefined, entry)
  return [{ name: 'from kill -9 to a start elsewhere, p50 ms', value: ticks?.p50Ms as number }]
}

async function oneByOne(bench: BenchMesh, count: number): Promise<ReturnType<typeof percentiles>> {
  const goal = (await bench.completed()) + count
  const { times = [] } = await bench.first.ask({ do: 'callers', count, parallel: 1 })
  while ((await bench.completed()) < goal) await sleep(2)
  return percentiles([...times])
}

/** Uses the same workload as the standalone node, so that the rows are comparable. */
async function meshOfOne(entry: string | undefined, share: number): Promise<Figure[]> {
  const bench = await BenchMesh.start(1, entry)
  try {
    return [await warmBulk(bench, 'a mesh of 1 in bulk, a second', share)]
  } finally {
    await bench.stop()
  }
}

async function meshOfThree(entry: string | undefined, share: number): Promise<Figure[]> {
  const bench = await BenchMesh.start(3, entry)
  try {
    await rate(bench, '', { do: 'bulk', count: 50_000 })
    return [await rate(bench, 'a mesh of 3 in bulk, a second', { do: 'bulk', count: 100_000 * share })]
  } finally {
    await bench.stop()
  }
}

async function warmBulk(bench: BenchMesh, name: string, share: number): Promise<Figure> {
  await rate(bench, '', { do: 'bulk', count: 50_000 })
  await rate(bench, '', { do: 'callers', count: 40_000, parallel: 64 })
  return rate(bench, name, { do: 'bulk', count: 200_000 * share })
}

/** Measures the throughput until all tasks of the request have completed. */
export async function rate(
  bench: BenchMesh,
  name: string,
  request: Request & { readonly count: number },
): Promise<Figure> {
  const { count } = request
  const completion = await bench.expect(count)
  const { cpuUs } = await bench.use()
  const from = performance.now()
  await bench.first.ask(request)
  await completion()
  const value = (count / (performance.now() - from)) * 1000
  return { name, value, cpuUs: ((await bench.use()).cpuUs - cpuUs) / count }
}
