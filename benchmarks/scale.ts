/**
 * Measures whether a task costs more in a larger mesh, with 3, 10 and 30 simulated nodes and the same load per node.
 * The counts of frames, bytes and writes are deterministic.
 *
 * CPU time covers the one thread that runs all engines, applications and the simulator, without sockets, encryption or
 * disks. It grows with the number of engines that share a heap and cache, so compare the largest mesh with the same
 * number of nodes in meshes of 3.
 */

import type { Node } from '../src/api/types.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { PAYLOAD } from './measure.ts'
import { ScaleMesh, type Work } from './scale-mesh.ts'

export interface Load {
  readonly name: string
  /** Tasks per call. Each node makes one call per `everyMs`. */
  readonly tasks: number
  readonly everyMs: number
  readonly call: (node: Node, id: string) => Promise<unknown>
}

const TASK = { name: 'work', payload: PAYLOAD }

export const LOADS: readonly Load[] = [
  {
    name: 'in bulks of 1,000',
    tasks: 1000,
    everyMs: 500,
    call: node => node.schedule(Array.from({ length: 1000 }, () => TASK)),
  },
  { name: 'one by one', tasks: 1, everyMs: 10, call: node => node.schedule(TASK) },
  { name: 'one by one, with ids', tasks: 1, everyMs: 10, call: (node, id) => node.schedule({ ...TASK, id }) },
]

export const scale: Benchmark = {
  name: 'scale',
  about: 'work for a task in simulated meshes, each node with the same load; R = 3, 256 ranges',
  async run({ quick, say }) {
    const results: BenchmarkResult[] = []
    for (const load of LOADS) {
      // Warm up, so that JIT compilation does not count towards the first size.
      await costOf(3, load, quick ? 500 : 8000)
      for (const size of quick ? [3, 10] : [3, 10, 30]) {
        say(`${size} nodes, ${load.name}`)
        results.push(await costOf(size, load, quick ? 500 : 4000))
      }
      if (!quick) results.push(await costOf(3, load, 4000, 10))
    }
    return results
  },
}

/** Returns the costs per task. `busiest` is the highest number of bytes written by a node, divided by the mean. */
export async function costOf(size: number, load: Load, forMs: number, copies = 1): Promise<BenchmarkResult> {
  const mesh = await ScaleMesh.founded(size, copies)
  await carry(mesh, load, forMs / 2, 'first')
  const before = mesh.nodes.map(({ work }) => work)
  const from = process.threadCpuUsage()
  const n = await carry(mesh, load, forMs, 'measured')
  const { user, system } = process.threadCpuUsage(from)
  const each = (what: keyof Work): number[] =>
    mesh.nodes.map(({ work }, i) => work[what] - (before[i] as Work)[what])
  const all = (what: keyof Work): number => each(what).reduce((sum, count) => sum + count, 0)
  return {
    name: `${load.name}, ${copies > 1 ? `${copies} times ` : ''}${size} nodes`,
    n,
    frames: all('frames') / n,
    sentBytes: all('sentBytes') / n,
    writes: all('writes') / n,
    writtenBytes: all('writtenBytes') / n,
    busiest: (Math.max(...each('writtenBytes')) * mesh.nodes.length) / all('writtenBytes'),
    cpuUs: (user + system) / n,
  }
}

/** Applies the load to each node at random offsets. Returns the number of tasks once all have run. */
async function carry(mesh: ScaleMesh, load: Load, forMs: number, prefix: string): Promise<number> {
  const { clock, random, nodes } = mesh
  const runs = (): number => nodes.reduce((sum, { work }) => sum + work.runs, 0)
  const before = runs()
  const calls: Promise<unknown>[] = []
  for (const { api } of nodes) {
    for (let at = 0; at < forMs; at += load.everyMs) {
      const id = `${prefix}-${calls.length}`
      const due = new Promise<void>(resolve => clock.setTimer(at + random.float() * load.everyMs, resolve))
      calls.push(due.then(() => load.call(api, id)))
    }
  }
  await mesh.finish(Promise.all(calls))
  await clock.advanceBy(100)
  const count = calls.length * load.tasks
  if (runs() - before !== count) throw new Error(`${runs() - before} runs of ${count} tasks`)
  return count
}
