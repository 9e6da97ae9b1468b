/** Measures `queues()` on three nodes that store a large backlog. `--size` sets the number of tasks. */

import assert from 'node:assert/strict'
import { NO_TASKS } from '../src/model/task/controls/queues.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { percentiles, sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'

/** Ten lists of 1,000 tasks contain every handler and one delayed list (mesh-node.ts). */
const SIZE_STEP = 10_000
const CALLS = 60
/** Lets the nodes finish writing the tasks to their indexes. */
const SETTLE_MS = 10_000

export const queues: Benchmark = {
  name: 'queues',
  about: 'count the tasks of ten handlers on three nodes, of which 90% are queued and 10% are scheduled',
  async run({ quick, size, say }): Promise<BenchmarkResult[]> {
    const n = Number(size ?? (quick ? 100_000 : 1_000_000))
    assert.ok(n > 0 && n % SIZE_STEP === 0, `--size must be a multiple of ${SIZE_STEP}`)
    const mesh = await BenchMesh.start()
    try {
      await mesh.first.ask({ do: 'backlog', count: n })
      say(`${n} tasks are stored`)
      await sleep(SETTLE_MS)
      await mesh.settled()
      const before = await mesh.use()
      const times: number[] = []
      while (times.length < CALLS)
        for (const node of mesh.nodes) {
          const answer = await node.ask({ do: 'queues' })
          assert.deepEqual(answer.counts, {
            ...NO_TASKS,
            queued: n - n / 10,
            scheduled: n / 10,
            partial: false,
          })
          times.push(...(answer.times ?? []))
          await sleep(50)
        }
      // This includes the background work of the three nodes.
      const cpuMsPerCall = ((await mesh.use()).cpuUs - before.cpuUs) / 1000 / times.length
      const peakMb = Math.max(...(await mesh.all()).map(({ peakRssBytes = 0 }) => peakRssBytes)) / 1e6
      return [{ name: 'queues()', n, cpuMsPerCall, firstMs: times[0], ...percentiles(times), peakMb }]
    } finally {
      await mesh.stop()
    }
  },
}
