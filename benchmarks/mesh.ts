/**
 * Measures the throughput and lateness of three local processes, with three replicas and a write quorum of two. Tasks
 * are scheduled in bulk, from 64 callers, and sequentially. Calls go to one node unless a row says otherwise.
 */

import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { percentiles, sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'

const CALLERS = 64

export const mesh: Benchmark = {
  name: 'mesh',
  about: 'three processes on loopback, R = 3, W = 2, every commit synced',
  async run({ quick, say }) {
    const n = quick ? 30_000 : 120_000
    const bench = await BenchMesh.start()
    try {
      say('warm-up')
      await bench.first.ask({ do: 'bulk', count: 50_000 })
      await ended(bench, 50_000)
      return [
        await bulk(bench, n, [0], say),
        await bulk(bench, n, [0, 1, 2], say),
        await calls(bench, n / 6, CALLERS, say),
        await calls(bench, quick ? 300 : 3000, 1, say),
        await lateness(bench, quick ? 4000 : 20_000, say),
        // Repeat the first measurement, now that V8 has optimized the hot paths.
        { ...(await bulk(bench, 2 * n, [0], say)), name: 'bulk of 1,000 at one node, once warm' },
        { name: 'three processes', rssBytes: Math.max(...(await bench.use()).rssBytes) },
        {
          ...(await bulk(bench, n / 2, [0], say, true)),
          name: 'bulk of 1,000 at one node, payloads of 2 KB',
        },
      ]
    } finally {
      await bench.stop()
    }
  },
}

/** Waits until `count` runs have completed in total. */
async function ended(bench: BenchMesh, count: number): Promise<void> {
  while ((await bench.completed()) < count) await sleep(2)
}

async function measured(bench: BenchMesh, n: number, act: () => Promise<unknown>): Promise<BenchmarkResult> {
  const before = await bench.completed()
  const { cpuUs } = await bench.use()
  const from = performance.now()
  await act()
  const acknowledgedMs = performance.now() - from
  await ended(bench, before + n)
  const ms = performance.now() - from
  return {
    name: '',
    n,
    perSec: (n / ms) * 1000,
    acknowledgedPerSec: (n / acknowledgedMs) * 1000,
    cpuUsPerTask: ((await bench.use()).cpuUs - cpuUs) / n,
  }
}

async function bulk(
  bench: BenchMesh,
  n: number,
  at: readonly number[],
  say: (line: string) => void,
  isLarge = false,
): Promise<BenchmarkResult> {
  const name = `bulk of 1,000, end to end, ${at.length === 1 ? 'at one node' : 'a third at each node'}`
  say(`${n} ${name}`)
  const asked = bench.nodes.filter((_, i) => at.includes(i))
  const result = await measured(bench, n, () =>
    Promise.all(asked.map(node => node.ask({ do: 'bulk', count: n / asked.length, isLarge }))),
  )
  return { ...result, name }
}

async function calls(
  bench: BenchMesh,
  n: number,
  parallel: number,
  say: (line: string) => void,
): Promise<BenchmarkResult> {
  const name = parallel === 1 ? 'one awaited call' : `${parallel} callers, run included`
  say(`${n} from ${parallel} callers`)
  let times: readonly number[] = []
  const result = await measured(bench, n, async () => {
    times = (await bench.first.ask({ do: 'callers', count: n, parallel })).times ?? []
  })
  return { ...result, name, ...percentiles([...times]) }
}

export async function lateness(
  bench: BenchMesh,
  n: number,
  say: (line: string) => void,
): Promise<BenchmarkResult> {
  const overMs = n / 2
  say(`${n} one-shots over ${overMs / 1000} s`)
  await bench.first.ask({ do: 'one-shots', count: n, from: Date.now() + 4000, overMs })
  const late: number[] = []
  while (late.length < n) {
    await sleep(100)
    const told = await Promise.all(bench.nodes.map(node => node.ask({ do: 'late' })))
    for (const { times = [] } of told) late.push(...times)
  }
  return { name: '2,000 one-shots a second, late by', n, ...percentiles(late) }
}
