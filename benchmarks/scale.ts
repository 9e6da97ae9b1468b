/**
 * Measures whether a task costs more in a larger mesh, with 3, 30 and 100 simulated nodes and the same load per node.
 * `--size 3,12` selects other sizes. The counts of frames, bytes and writes are deterministic.
 *
 * CPU time covers the one thread that runs all engines, applications and the simulator, without sockets, encryption or
 * disks. It grows with the number of engines that share a heap and cache.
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
  /** Default: half of the measured time. */
  readonly warmUpMs?: number
  readonly call: (node: Node, id: string) => Promise<unknown>
}

const TASK = { name: 'work', payload: PAYLOAD }

export const LOADS: readonly Load[] = [
  {
    name: 'lists of 100',
    tasks: 100,
    everyMs: 500,
    // The nodes need this long to notice that they all have the same load.
    warmUpMs: 10_000,
    call: node => node.schedule(Array.from({ length: 100 }, () => TASK)),
  },
  { name: 'single', tasks: 1, everyMs: 50, call: node => node.schedule(TASK) },
  { name: 'keyed', tasks: 1, everyMs: 50, call: (node, key) => node.schedule({ ...TASK, key }) },
]

const IDLE_MS = 20_000

export const scale: Benchmark = {
  name: 'scale',
  about: 'work for a task in simulated meshes, each node with the same load; R = 3, 256 ranges',
  async run({ quick, say, size = quick ? '3,10' : '3,30,100' }) {
    const results: BenchmarkResult[] = []
    for (const nodes of size.split(',').map(Number)) {
      say(`${nodes} nodes`)
      const mesh = await ScaleMesh.founded(nodes)
      results.push(await idleCostOf(mesh))
      for (const load of LOADS) results.push(await costOf(mesh, load, quick ? 500 : 2000))
    }
    return results
  },
}

/** Returns the traffic per node and second. `mostRanges` is the highest number of ranges of a node, divided by the mean. */
async function idleCostOf({ nodes, clock }: ScaleMesh): Promise<BenchmarkResult> {
  await clock.advanceBy(IDLE_MS / 2)
  const before = nodes.map(({ work }) => work)
  await clock.advanceBy(IDLE_MS)
  const rate = (what: keyof Work): number =>
    sumOf(nodes.map(({ work }, i) => work[what] - (before[i] as Work)[what])) /
    nodes.length /
    (IDLE_MS / 1000)
  const owned = nodes.map(node => node.owned)
  return {
    name: `idle, ${nodes.length} nodes`,
    frames: rate('frames'),
    sentBytes: rate('sentBytes'),
    mostRanges: (Math.max(...owned) * nodes.length) / sumOf(owned),
  }
}

function sumOf(counts: readonly number[]): number {
  return counts.reduce((sum, count) => sum + count, 0)
}

/** Returns the costs per task. `busiest` is the highest number of bytes written by a node, divided by the mean. */
export async function costOf(mesh: ScaleMesh, load: Load, forMs: number): Promise<BenchmarkResult> {
  await carry(mesh, load, load.warmUpMs ?? forMs / 2, 'first')
  const before = mesh.nodes.map(({ work }) => work)
  const from = process.threadCpuUsage()
  const n = await carry(mesh, load, forMs, 'measured')
  const { user, system } = process.threadCpuUsage(from)
  const each = (what: keyof Work): number[] =>
    mesh.nodes.map(({ work }, i) => work[what] - (before[i] as Work)[what])
  const all = (what: keyof Work): number => sumOf(each(what))
  return {
    name: `${load.name}, ${mesh.nodes.length} nodes`,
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
