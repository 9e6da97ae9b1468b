/**
 * Measures the throughput of 3, 6 and 12 real nodes that each have the same CPU quota, as if each had its own small
 * machine. All meshes stay running and alternate in rounds, so that a change in the machine's speed affects all sizes.
 */

import { availableParallelism } from 'node:os'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { CpuQuota } from './cgroups.ts'
import { enableFastStarts } from './fast-starts.ts'
import { sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'
import type { LoadReport, Workload } from './scaling-load.ts'

const SIZES = [3, 6, 12]
/** The share of the machine that the largest mesh may use. The rest is for the kernel and the idle meshes. */
const MACHINE_SHARE = 0.75
/** Larger batches or more callers would wait longer than the call deadline on such small nodes. */
const WORKLOADS: Readonly<Record<string, Workload>> = {
  single: { callers: 16, batch: 1, hasKey: false },
  keyed: { callers: 16, batch: 1, hasKey: true },
  batches: { callers: 1, batch: 100, hasKey: false },
}
const ROUNDS = 3
const PASS_MS = 5000
/** The CPU time that each node spends on each workload before the measurement, so that V8 optimizes the hot paths. */
const WARM_UP_CPU_MS = 2500
const WARM_UP_PASS_MS = 3000
/** The flushes and compactions of the warm-up would otherwise use up the quota of the first passes. */
const REST_MS = 10_000
const POLL_MS = 200
/** How long after the last call a task may take to run before it counts as lost. */
const DRAIN_MS = 60_000

interface Pass {
  readonly tasks: number
  readonly repeated: number
  readonly failedCalls: number
  readonly ms: number
  readonly cpuUs: number
  /** The period that `cpuUs` covers. It exceeds `ms` by the time that the throttled nodes need to report. */
  readonly observedMs: number
}

export const scaling: Benchmark = {
  name: 'scaling',
  about: 'throughput of 3, 6 and 12 processes with the same CPU quota each, default options',
  async run({ quick, say, only = Object.keys(WORKLOADS).join(), quota }) {
    const cores = Number(quota ?? (MACHINE_SHARE * availableParallelism()) / Math.max(...SIZES))
    if (!(cores >= 0.01)) throw new Error(`--quota is ${quota}. Expected a number of cores, at least 0.01.`)
    const workloads = only.split(',').map(name => [name, workloadNamed(name)] as const)
    const scale = quick ? 0.25 : 1
    enableFastStarts()
    const meshes: BenchMesh[] = []
    const quotas: CpuQuota[] = []
    // A cgroup outlives its process, so it must also be removed after Ctrl+C.
    const removeQuotas = (): void => {
      for (const each of quotas.splice(0)) each.remove()
    }
    process.once('exit', removeQuotas)
    try {
      for (const size of SIZES) {
        say(`starting and warming up ${size} nodes`)
        const mesh = await BenchMesh.start(size, undefined, 'default')
        meshes.push(mesh)
        await mesh.replicated()
        for (const node of mesh.nodes) quotas.push(new CpuQuota(node.pid))
        for (const [, workload] of workloads) await warmUp(mesh, workload, scale * WARM_UP_CPU_MS)
      }
      await sleep(REST_MS)
      say(`limiting each node to ${cores} cores`)
      for (const each of quotas) each.set(cores)
      const results: BenchmarkResult[] = []
      for (const [name, workload] of workloads) {
        const rounds: Pass[][] = []
        while (rounds.length < (quick ? 1 : ROUNDS)) {
          const round: Pass[] = []
          for (const mesh of meshes) round.push(await pass(mesh, workload, scale * PASS_MS))
          say(`${name}: ${round.map(each => Math.round(perSec(each))).join(', ')} tasks/s`)
          rounds.push(round)
        }
        results.push(...summarize(name, rounds, cores))
      }
      return results
    } finally {
      removeQuotas()
      for (const mesh of meshes) await mesh.stop()
    }
  },
}

function workloadNamed(name: string): Workload {
  const workload = WORKLOADS[name]
  if (workload === undefined)
    throw new Error(`--only names "${name}". Expected any of ${Object.keys(WORKLOADS).join(', ')}.`)
  return workload
}

async function warmUp(mesh: BenchMesh, workload: Workload, cpuMsPerNode: number): Promise<void> {
  let leftUs = cpuMsPerNode * 1000 * mesh.nodes.length
  while (leftUs > 0) leftUs -= (await pass(mesh, workload, WARM_UP_PASS_MS)).cpuUs
}

/** Schedules tasks on all nodes for `ms`, and waits until every task has run. The measured time includes that wait. */
async function pass(mesh: BenchMesh, workload: Workload, ms: number): Promise<Pass> {
  const observedFrom = Date.now()
  const before = await reportsOf(mesh)
  const from = Date.now()
  await Promise.all(mesh.nodes.map(node => node.ask({ do: 'load', workload, until: from + ms })))
  const deadline = Date.now() + DRAIN_MS
  let reports = await reportsOf(mesh)
  const waiting = new Set(reports.flatMap(({ scheduled }) => scheduled))
  const tasks = waiting.size
  const failedCalls = reports.reduce((sum, report) => sum + report.failedCalls, 0)
  const runs: string[] = []
  for (;;) {
    for (const id of reports.flatMap(({ ran }) => ran)) {
      runs.push(id)
      waiting.delete(id)
    }
    if (waiting.size === 0) break
    if (Date.now() > deadline)
      throw new Error(`${waiting.size} of ${tasks} tasks did not run on ${mesh.nodes.length} nodes.`)
    await sleep(POLL_MS)
    reports = await reportsOf(mesh)
  }
  const to = Math.max(...reports.map(({ lastRanAt }) => lastRanAt))
  const repeated = runs.length - new Set(runs).size
  const cpuUs = totalCpuUs(reports) - totalCpuUs(before)
  return { tasks, repeated, failedCalls, ms: to - from, cpuUs, observedMs: Date.now() - observedFrom }
}

function reportsOf(mesh: BenchMesh): Promise<LoadReport[]> {
  return Promise.all(mesh.nodes.map(async node => (await node.ask({ do: 'load-report' })).load as LoadReport))
}

function totalCpuUs(reports: readonly LoadReport[]): number {
  return reports.reduce((sum, { cpuUs }) => sum + cpuUs, 0)
}

function perSec({ tasks, ms }: Pass): number {
  return (tasks / ms) * 1000
}

/** Returns one row per mesh size. A speedup compares a pass with that of the smallest mesh in the same round. */
function summarize(name: string, rounds: readonly Pass[][], cores: number): BenchmarkResult[] {
  return SIZES.map((size, i) => {
    const passes = rounds.map(round => round[i] as Pass)
    const rates = passes.map(perSec)
    const speedups = rounds.map(round => perSec(round[i] as Pass) / perSec(round[0] as Pass))
    return {
      name: `${name}, ${size} nodes`,
      perSec: median(rates),
      perSecMin: Math.min(...rates),
      perSecMax: Math.max(...rates),
      speedup: median(speedups),
      speedupMin: Math.min(...speedups),
      speedupMax: Math.max(...speedups),
      cpuUsPerTask: median(passes.map(({ cpuUs, tasks }) => cpuUs / tasks)),
      quotaUsed: median(passes.map(({ cpuUs, observedMs }) => cpuUs / (observedMs * 1000 * cores * size))),
      failedCalls: passes.reduce((sum, { failedCalls }) => sum + failedCalls, 0),
      repeatedRuns: passes.reduce((sum, { repeated }) => sum + repeated, 0),
    }
  })
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] as number
}
