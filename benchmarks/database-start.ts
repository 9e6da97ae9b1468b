/**
 * Measures the time from `createNode` to the first run on PostgreSQL with 200,000 pending tasks. The tasks are only in
 * the journal at the first start, and in the index at the second.
 */

import type { createNode as create } from '../src/index.ts'
import { builtPackage } from '../test/support/instances.ts'
import { PostgresServer } from '../test/support/postgres-server.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { PAYLOAD, sleep } from './measure.ts'

const BULK = 1000
const LATER = { name: 'work', payload: PAYLOAD, after: '1h' }

export const databaseStart: Benchmark = {
  name: 'database-start',
  about: 'a start over PostgreSQL, until a task that is due runs',
  async run({ quick }) {
    const { createNode } = (await import(builtPackage())) as { createNode: typeof create }
    const server = await PostgresServer.start({ fsync: true })
    const n = quick ? 20_000 : 200_000
    const results: BenchmarkResult[] = []
    try {
      for (const [who, way] of [
        ['alone', {}],
        ['of a mesh', { listen: 'database' }],
      ] as const) {
        const options = { store: server.database(), log: false as const, ...way }
        const first = await createNode(options)
        for (let left = n; left > 0; left -= BULK)
          await first.schedule(Array.from({ length: BULK }, () => LATER))
        await first.schedule({ id: 'due', name: 'due', every: '100ms' })
        await first.close()
        for (const where of ['journal', 'index']) {
          const ran = Promise.withResolvers<number>()
          const from = performance.now()
          const node = await createNode({
            ...options,
            handlers: { due: () => ran.resolve(performance.now()) },
          })
          results.push({
            name: `a node ${who}, tasks in the ${where}`,
            n,
            startMs: (await ran.promise) - from,
          })
          while ((await node.status()).journalBytes > n) await sleep(100)
          await node.close()
        }
      }
      return results
    } finally {
      await server.stop()
    }
  },
}
