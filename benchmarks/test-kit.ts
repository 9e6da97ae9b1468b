/** Measures the CPU time that `carillon/testing` needs for a period of virtual time. */

import type { NoHandlers } from '../src/api/types.ts'
import { createTestMesh, type TestMesh, type TestMeshOptions } from '../testing/index.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'

export const testKit: Benchmark = {
  name: 'test-kit',
  about: 'CPU time of a test mesh that is idle, runs many recurring tasks, or goes through chaos()',
  async run({ quick }) {
    const tasks = Array.from({ length: quick ? 200 : 2000 }, (_, i) => ({
      id: `task-${i}`,
      name: 'job',
      every: '1m',
    }))
    const spread = tasks.map(task => ({ ...task, jitter: '1m' }))
    const busy =
      (list: typeof tasks) =>
      (mesh: TestMesh): Promise<void> =>
        mesh.node.schedule(list).then(() => mesh.advance('2m'))
    return [
      await measure('3 idle nodes, 1 day', { nodes: 3 }, mesh => mesh.advance('1d')),
      await measure('3 nodes, an hourly task, 1 day', { nodes: 3 }, async mesh => {
        await mesh.node.schedule({ name: 'job', every: '1h' })
        await mesh.advance('1d')
      }),
      await measure(`1 node, ${tasks.length} tasks, 2 minutes`, {}, busy(tasks)),
      await measure(`3 nodes, ${tasks.length} tasks, 2 minutes`, { nodes: 3 }, busy(tasks)),
      await measure(`1 node, ${tasks.length} tasks at different times, 2 minutes`, {}, busy(spread)),
      await measure(
        `3 nodes, ${tasks.length} tasks at different times, 2 minutes`,
        { nodes: 3 },
        busy(spread),
      ),
      await measure('3 nodes, 1 minute of chaos', { nodes: 3 }, mesh => mesh.chaos({ for: '1m' })),
    ]
  },
}

async function measure(
  name: string,
  options: TestMeshOptions,
  act: (mesh: TestMesh) => Promise<unknown>,
): Promise<BenchmarkResult> {
  await using mesh = await createTestMesh<NoHandlers>({ ...options, handlers: { job: () => undefined } })
  const before = process.cpuUsage()
  await act(mesh)
  const { user, system } = process.cpuUsage(before)
  return { name, n: mesh.runs.length, cpuMs: (user + system) / 1000 }
}
