/** Runs one workload on a real mesh for a fixed time, and counts what its tasks cost. This needs Linux and `ss`. */

import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { sleep } from './measure.ts'
import type { BenchMesh } from './mesh-nodes.ts'
import type { LoadReport, Workload } from './scaling-load.ts'

const POLL_MS = 200
/** How long after the last call a task may take to run before it counts as lost. */
const DRAIN_MS = 60_000

/** The totals of all nodes of a mesh. */
export interface Costs {
  readonly cpuUs: number
  /** The part of `cpuUs` in V8's background threads, which compile code and collect garbage. */
  readonly v8Us: number
  /** TCP segments with data. On loopback, a socket write of up to 64 KB is one segment. */
  readonly socketWrites: number
  readonly sentBytes: number
}

export interface Pass extends Costs {
  readonly tasks: number
  readonly repeated: number
  readonly failedCalls: number
  readonly syncs: number
  /** The largest number of runs on one node, divided by the mean. */
  readonly busiest: number
  readonly ms: number
  /** The period that the costs cover. It exceeds `ms` by the time that the throttled nodes need to report. */
  readonly observedMs: number
}

/** Schedules tasks on all nodes for `ms`, and waits until every task has run. The measured time includes that wait. */
export async function pass(mesh: BenchMesh, workload: Workload, ms: number): Promise<Pass> {
  const syncsBefore = await syncsOf(mesh)
  await reportsOf(mesh)
  const costs = countCosts(mesh)
  const from = Date.now()
  await Promise.all(mesh.nodes.map(node => node.ask({ do: 'load', workload, until: from + ms })))
  const deadline = Date.now() + DRAIN_MS
  let reports = await reportsOf(mesh)
  const waiting = new Set(reports.flatMap(({ scheduled }) => scheduled))
  const tasks = waiting.size
  const failedCalls = reports.reduce((sum, report) => sum + report.failedCalls, 0)
  let runsByNode: string[][] = mesh.nodes.map(() => [])
  for (;;) {
    runsByNode = reports.map(({ ran }, i) => ran.concat(runsByNode[i] ?? []))
    for (const { ran } of reports) for (const id of ran) waiting.delete(id)
    if (waiting.size === 0) break
    if (Date.now() > deadline)
      throw new Error(`${waiting.size} of ${tasks} tasks did not run on ${mesh.nodes.length} nodes.`)
    await sleep(POLL_MS)
    reports = await reportsOf(mesh)
  }
  const runs = runsByNode.flat()
  return {
    observedMs: Date.now() - from,
    ...costs(),
    tasks,
    failedCalls,
    repeated: runs.length - new Set(runs).size,
    busiest: (Math.max(...runsByNode.map(({ length }) => length)) * mesh.nodes.length) / runs.length,
    ms: Math.max(...reports.map(({ lastRanAt }) => lastRanAt)) - from,
    syncs: (await syncsOf(mesh)) - syncsBefore,
  }
}

/** Returns a function that reports the mesh's costs since this call. */
export function countCosts(mesh: BenchMesh): () => Costs {
  const before = costsOf(mesh)
  return () => {
    const { cpuUs, v8Us, socketWrites, sentBytes } = costsOf(mesh)
    return {
      cpuUs: cpuUs - before.cpuUs,
      v8Us: v8Us - before.v8Us,
      socketWrites: socketWrites - before.socketWrites,
      sentBytes: sentBytes - before.sentBytes,
    }
  }
}

function costsOf(mesh: BenchMesh): Costs {
  const costs = { cpuUs: 0, v8Us: 0, socketWrites: 0, sentBytes: 0 }
  const sockets = execFileSync('ss', ['--tcp', '--info', '--processes', '--oneline'], { encoding: 'utf8' })
  for (const { pid } of mesh.nodes) {
    for (const thread of readdirSync(`/proc/${pid}/task`)) {
      const read = (file: string): string => readFileSync(`/proc/${pid}/task/${thread}/${file}`, 'utf8')
      const us = Number.parseInt(read('schedstat'), 10) / 1000
      costs.cpuUs += us
      if (read('comm').includes('V8Worker')) costs.v8Us += us
    }
    for (const socket of sockets.split('\n').filter(line => line.includes(`pid=${pid},`))) {
      costs.socketWrites += Number(/\bdata_segs_out:(\d+)/.exec(socket)?.[1] ?? 0)
      costs.sentBytes += Number(/\bbytes_sent:(\d+)/.exec(socket)?.[1] ?? 0)
    }
  }
  return costs
}

function reportsOf(mesh: BenchMesh): Promise<LoadReport[]> {
  return Promise.all(mesh.nodes.map(async node => (await node.ask({ do: 'load-report' })).load as LoadReport))
}

async function syncsOf(mesh: BenchMesh): Promise<number> {
  return (await mesh.statuses()).reduce((sum, { counters }) => sum + counters.commits, 0)
}
