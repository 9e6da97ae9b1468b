/**
 * Compares exactly-once with at-least-once tasks in alternating rounds: bulk throughput on a standalone node and on
 * three nodes, and call latency. Also measures exactly-once failover after `kill -9`.
 */

import type { Guarantee } from '../src/model/task/policy/policy.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { createNode } from './built-package.ts'
import { killed } from './failover.ts'
import { freshDir, PAYLOAD, percentiles, removeDir, sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'

const GUARANTEES: readonly Guarantee[] = ['at-least-once', 'exactly-once']
const ROUNDS = 5
const BULK = 1000
const DEPTH = 6

export const strict: Benchmark = {
  name: 'strict',
  about: 'exactly-once beside at-least-once: one node, and three processes on loopback',
  async run({ quick, say }) {
    const count = quick ? 10_000 : 60_000
    return [
      ...(await alone(count, say)),
      ...(await inMesh(count / 2, quick ? 100 : 500, say)),
      ...(await killed(quick ? 1 : 5, 'exactly-once', say)),
    ]
  },
}

/** Collects the throughput of each guarantee, and the ratio between them in each round. */
class Rates {
  readonly #place: string
  readonly #rates = new Map<Guarantee, number[]>(GUARANTEES.map(each => [each, []]))

  constructor(place: string) {
    this.#place = place
  }

  async measure(guarantee: Guarantee, count: number, act: () => Promise<void>): Promise<void> {
    const from = performance.now()
    await act()
    this.#rates.get(guarantee)?.push((count / (performance.now() - from)) * 1000)
  }

  get rows(): BenchmarkResult[] {
    const [plain = [], strict = []] = GUARANTEES.map(each => this.#rates.get(each))
    const shares = strict.map((rate, i) => rate / (plain[i] as number)).sort((a, b) => a - b)
    const median = (values: readonly number[]): number =>
      [...values].sort((a, b) => a - b)[Math.floor(values.length / 2)] as number
    return [
      { name: `bulk of 1,000, ${this.#place}, at-least-once`, perSec: median(plain) },
      {
        name: `bulk of 1,000, ${this.#place}, exactly-once`,
        perSec: median(strict),
        share: median(shares),
        shareFrom: shares[0],
        shareTo: shares.at(-1),
      },
    ]
  }
}

async function alone(count: number, say: (line: string) => void): Promise<BenchmarkResult[]> {
  const dataDir = freshDir()
  const node = await createNode({ dataDir, concurrency: 2000, handlers: { work: () => undefined } })
  const rates = new Rates('one node')
  let made = 0
  const bulk = async (guarantee: Guarantee): Promise<void> => {
    let left = count / BULK
    const one = async (): Promise<void> => {
      while (left-- > 0)
        await node.schedule(
          Array.from({ length: BULK }, () => ({ name: 'work' as const, payload: PAYLOAD, guarantee })),
        )
    }
    await Promise.all(Array.from({ length: DEPTH }, one))
    made += count
    while ((await node.status()).counters.completed < made) await sleep(2)
  }
  try {
    say('one node')
    for (const each of GUARANTEES) await bulk(each)
    for (let round = 0; round < ROUNDS; round++)
      for (const each of GUARANTEES) await rates.measure(each, count, () => bulk(each))
  } finally {
    await node.close()
    removeDir(dataDir)
  }
  return rates.rows
}

async function inMesh(count: number, calls: number, say: (line: string) => void): Promise<BenchmarkResult[]> {
  const bench = await BenchMesh.start()
  const rates = new Rates('a mesh of three')
  const bulk = async (guarantee: Guarantee): Promise<void> => {
    const until = (await bench.completed()) + count
    await bench.first.ask({ do: 'bulk', count, guarantee })
    while ((await bench.completed()) < until) await sleep(2)
  }
  try {
    say('a mesh of three')
    for (const each of GUARANTEES) await bulk(each)
    for (let round = 0; round < ROUNDS; round++)
      for (const each of GUARANTEES) await rates.measure(each, count, () => bulk(each))
    const awaited: BenchmarkResult[] = []
    for (const guarantee of GUARANTEES) {
      const { times = [] } = await bench.first.ask({ do: 'callers', count: calls, parallel: 1, guarantee })
      awaited.push({ name: `one awaited call, ${guarantee}`, n: calls, ...percentiles([...times]) })
    }
    return [...rates.rows, ...awaited]
  } finally {
    await bench.stop()
  }
}
