/**
 * Measures the cost of three replicas, and of messaging through the database instead of TCP, for three processes that
 * share a database. All calls go to one node, and the other nodes own two thirds of the tasks. PostgreSQL runs without
 * fsync, because disk latency would hide the differences.
 */

import { PostgresServer } from '../test/support/postgres-server.ts'
import { RedisServer } from '../test/support/redis-server.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { PAYLOAD, percentiles, sleep, stopwatch } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'

const WAYS = [
  { way: 'over TCP', listen: '127.0.0.1:0', replicas: 1 },
  { way: 'over TCP, each task kept by three', listen: '127.0.0.1:0', replicas: 3 },
  { way: 'through the database', listen: 'database', replicas: 1 },
] as const
const IDLE_MS = 10_000
const BULK = 1000
const TASK = { name: 'work', payload: PAYLOAD }

export const databaseWays: Benchmark = {
  name: 'database-ways',
  about: 'three processes that keep their tasks in one database, over TCP and through the database alone',
  async run(options) {
    const postgres = await PostgresServer.start()
    const redis = await RedisServer.start()
    const results: BenchmarkResult[] = []
    try {
      for (const { way, ...reached } of WAYS) {
        const url = postgres.database()
        results.push(await measured(`PostgreSQL, ${way}`, { url, ...reached, server: postgres }, options))
        const store = redis.database()
        results.push(await measured(`Redis, ${way}`, { url: store, ...reached, server: redis }, options))
      }
      return results
    } finally {
      await Promise.all([postgres.stop(), redis.stop()])
    }
  },
}

interface Way {
  readonly url: string
  readonly listen: string
  readonly replicas: number
  readonly server: PostgresServer | RedisServer
}

async function measured(
  name: string,
  { url, listen, replicas, server }: Way,
  { quick, say }: BenchmarkOptions,
): Promise<BenchmarkResult> {
  say(name)
  const mesh = await BenchMesh.over(url, listen, replicas)
  const ended = async (count: number): Promise<void> => {
    while ((await mesh.completed()) < count) await sleep(10)
  }
  const calls = quick ? 200 : 2000
  const tasks = quick ? 5000 : 100_000
  await mesh.first.ask({ do: 'callers', count: 1000, parallel: 16 })
  const { times = [] } = await mesh.first.ask({ do: 'callers', count: calls, parallel: 1 })
  await ended(1000 + calls)
  const watch = stopwatch()
  for (let left = tasks; left > 0; left -= BULK)
    await mesh.first.ask({ do: 'schedule', tasks: Array.from({ length: BULK }, () => TASK) })
  await ended(1000 + calls + tasks)
  const { ms } = watch()
  await sleep(IDLE_MS)
  const idle = (await server.statementsDuring(() => sleep(IDLE_MS))) / (IDLE_MS / 1000)
  await mesh.stop()
  const { p50Ms, p99Ms } = percentiles([...times])
  return { name, p50Ms, p99Ms, bulkPerSec: (1000 * tasks) / ms, idleStatementsPerSec: idle }
}
