/**
 * Measures the throughput of 3, 6 and 12 real nodes that each have the same CPU quota, as if each had its own small
 * machine. All meshes stay running and alternate in rounds, so that a change in the machine's speed affects all sizes.
 * `--size 3,6` selects other sizes, and `--against COMMIT` adds a mesh of that commit with the first size.
 */

import { availableParallelism } from 'node:os'
import { packageAt } from '../test/support/source-at.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { CpuQuota } from './cgroups.ts'
import { enableFastStarts } from './fast-starts.ts'
import { percentiles, sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'
import type { Workload } from './scaling-load.ts'
import { countCosts, type Pass, pass } from './scaling-pass.ts'

/** The share of the machine that the largest mesh may use. The rest is for the kernel and the idle meshes. */
const MACHINE_SHARE = 0.75
/** Larger batches or more callers would wait longer than the call deadline on such small nodes. */
const WORKLOADS: Readonly<Record<string, Workload>> = {
  single: { callers: 16, batch: 1, hasKey: false },
  keyed: { callers: 16, batch: 1, hasKey: true },
  batches: { callers: 1, batch: 100, hasKey: false },
}
const ROUNDS = 5
const PASS_MS = 5000
/**
 * The tasks that each node handles in each workload before the measurement. V8 optimizes a function after a number of
 * calls, so a warm-up of equal CPU time would leave the nodes of a larger mesh colder.
 */
const WARM_UP_TASKS = 2000
const WARM_UP_PASS_MS = 3000
/** The flushes and compactions of the warm-up would otherwise use up the quota of the first passes. */
const REST_MS = 10_000
const IDLE_MS = 10_000
const LATENCY_ROUNDS = 20
const CALLS_PER_LATENCY_ROUND = 100

interface Contender {
  readonly name: string
  readonly mesh: BenchMesh
}

export const scaling: Benchmark = {
  name: 'scaling',
  about: 'throughput of 3, 6 and 12 processes with the same CPU quota each, default options',
  async run({ quick, say, only = Object.keys(WORKLOADS).join(), quota, size = '3,6,12', against }) {
    const sizes = size.split(',').map(Number)
    if (!sizes.every(each => Number.isInteger(each) && each >= 3))
      throw new Error(`--size is ${size}. Expected a list of at least 3 nodes each, such as 3,6,12.`)
    const cores = Number(quota ?? (MACHINE_SHARE * availableParallelism()) / Math.max(...sizes))
    if (!(cores >= 0.01)) throw new Error(`--quota is ${quota}. Expected a number of cores, at least 0.01.`)
    const workloads = only.split(',').map(name => [name, workloadNamed(name)] as const)
    const scale = quick ? 0.25 : 1
    const plans = sizes.map(nodes => ({
      name: `${nodes} nodes`,
      nodes,
      commit: undefined as string | undefined,
    }))
    if (against !== undefined)
      plans.push({ name: `${sizes[0]} nodes of ${against}`, nodes: sizes[0] as number, commit: against })
    enableFastStarts()
    const contenders: Contender[] = []
    const quotas: CpuQuota[] = []
    // A cgroup outlives its process, so it must also be removed after Ctrl+C.
    const removeQuotas = (): void => {
      for (const each of quotas.splice(0)) each.remove()
    }
    process.once('exit', removeQuotas)
    try {
      for (const { name, nodes, commit } of plans) {
        say(`starting and warming up ${name}`)
        const mesh = await BenchMesh.start(nodes, commit && packageAt(commit), 'default')
        contenders.push({ name, mesh })
        await mesh.replicated()
        for (const node of mesh.nodes) quotas.push(new CpuQuota(node.pid))
        for (const [, workload] of workloads) await warmUp(mesh, workload, scale * WARM_UP_TASKS)
      }
      await sleep(REST_MS)
      const results = await measureIdle(contenders, scale)
      say(`limiting each node to ${cores} cores`)
      for (const each of quotas) each.set(cores)
      for (const [name, workload] of workloads) {
        const rounds: Pass[][] = []
        while (rounds.length < (quick ? 1 : ROUNDS)) {
          const round: Pass[] = []
          for (const { mesh } of contenders) round.push(await pass(mesh, workload, scale * PASS_MS))
          say(`${name}: ${round.map(each => Math.round(perSec(each))).join(', ')} tasks/s`)
          rounds.push(round)
        }
        for (const [i, { name: meshName, mesh }] of contenders.entries())
          results.push({ name: `${name}, ${meshName}`, ...summarize(rounds, i, cores * mesh.nodes.length) })
      }
      return results
    } finally {
      removeQuotas()
      for (const { mesh } of contenders) await mesh.stop()
    }
  },
}

function workloadNamed(name: string): Workload {
  const workload = WORKLOADS[name]
  if (workload === undefined)
    throw new Error(`--only names "${name}". Expected any of ${Object.keys(WORKLOADS).join(', ')}.`)
  return workload
}

async function warmUp(mesh: BenchMesh, workload: Workload, tasksPerNode: number): Promise<void> {
  let left = tasksPerNode * mesh.nodes.length
  while (left > 0) left -= (await pass(mesh, workload, WARM_UP_PASS_MS)).tasks
}

/** Measures what an idle member costs, and then the latency of a single caller. The nodes have no quota yet. */
async function measureIdle(contenders: readonly Contender[], scale: number): Promise<BenchmarkResult[]> {
  const seconds = (scale * IDLE_MS) / 1000
  const counters = contenders.map(({ mesh }) => countCosts(mesh))
  await sleep(seconds * 1000)
  const rows = contenders.map((contender, i) => ({
    ...contender,
    costs: (counters[i] as ReturnType<typeof countCosts>)(),
    times: [] as number[],
  }))
  for (let round = 0; round < scale * LATENCY_ROUNDS; round++) {
    for (const { mesh, times } of rows) {
      const node = mesh.nodes[round % mesh.nodes.length] ?? mesh.first
      const answer = await node.ask({ do: 'callers', count: CALLS_PER_LATENCY_ROUND, parallel: 1 })
      times.push(...(answer.times ?? []))
    }
  }
  return rows.map(({ name, mesh, costs, times }) => ({
    name: `idle, ${name}`,
    p50Ms: percentiles(times).p50Ms,
    idleCpuPercent: costs.cpuUs / 10_000 / seconds / mesh.nodes.length,
    idleWritesPerSec: costs.socketWrites / seconds / mesh.nodes.length,
  }))
}

function perSec({ tasks, ms }: Pass): number {
  return (tasks / ms) * 1000
}

/** Returns the medians of one mesh. Each ratio compares a pass with that of the first mesh in the same round. */
function summarize(rounds: readonly Pass[][], mesh: number, cores: number): Record<string, number> {
  const passes = rounds.map(round => round[mesh] as Pass)
  const ratios = (of: (each: Pass) => number): number[] =>
    rounds.map(round => of(round[mesh] as Pass) / of(round[0] as Pass))
  const perTask = (cost: keyof Pass): number => median(passes.map(each => each[cost] / each.tasks))
  const speedups = ratios(perSec)
  return {
    perSec: median(passes.map(perSec)),
    speedup: median(speedups),
    speedupMin: Math.min(...speedups),
    speedupMax: Math.max(...speedups),
    cpuUsPerTask: perTask('cpuUs'),
    cpuRatio: median(ratios(({ cpuUs, tasks }) => cpuUs / tasks)),
    v8Share: median(passes.map(({ v8Us, cpuUs }) => v8Us / cpuUs)),
    socketWrites: perTask('socketWrites'),
    sentBytes: perTask('sentBytes'),
    syncs: perTask('syncs'),
    busiest: median(passes.map(({ busiest }) => busiest)),
    quotaUsed: median(passes.map(({ cpuUs, observedMs }) => cpuUs / (observedMs * 1000 * cores))),
    failedCalls: passes.reduce((sum, { failedCalls }) => sum + failedCalls, 0),
    repeatedRuns: passes.reduce((sum, { repeated }) => sum + repeated, 0),
  }
}

function median(values: number[]): number {
  return percentiles(values).p50Ms
}
