/** Starts the three instances of the `usual` benchmark (usual-instance.mjs) and measures workloads on them. */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import type { PostgresServer } from '../test/support/postgres-server.ts'
import { percentiles, sleep } from './measure.ts'

export const INSTANCES = 3
const DRAIN_POLL_MS = 100
const DRAIN_TIMEOUT_MS = 120_000
/** Counts statements and write transactions. The server lists its own foreign key checks as statements, so skip those. */
const COUNTERS_SQL = `select sum(calls), txid_snapshot_xmax(txid_current_snapshot()) from pg_stat_statements
  where query not like '%FOR KEY SHARE OF x'`

export interface Contender {
  readonly library: 'carillon' | 'pg-boss' | 'graphile-worker'
  /** Carillon's entry file. */
  readonly entry?: string
  readonly schedulers?: number
  readonly sql?: boolean
  /** If true, only the first instance is a node. */
  readonly hasClients?: boolean
}

/** The load on each instance. */
export type Workload =
  | { readonly kind: 'steady'; readonly perSec: number }
  | { readonly kind: 'callers'; readonly callers: number; readonly hasKey: boolean }
  | { readonly kind: 'batches'; readonly size: number }
  /** Workers start on `perSec` stored tasks for each second of the workload's duration. Storing them is not measured. */
  | { readonly kind: 'backlog'; readonly perSec: number }

export interface Measurement {
  /** Tasks per second, from the first call until the last handler has returned. */
  readonly perSec: number
  /** CPU time of all instances per task. */
  readonly cpuMs: number
  readonly databaseCpuMs: number
  readonly totalCpuMs: number
  readonly statements: number
  /** Transactions that wrote to the database, per task. */
  readonly commits: number
  /** The duration of a call. */
  readonly p50Ms: number
  readonly p99Ms: number
  /** The delay from a call to the start of its handler. */
  readonly startP50Ms: number
  readonly startP99Ms: number
  /** The peak of the largest instance. */
  readonly rssMb: number
  /** The peak of the smallest instance. */
  readonly leastRssMb: number
}

interface Report {
  readonly created: number
  readonly finished: number
  readonly lastFinishedAt: number
  readonly latencies: number[]
  readonly startDelays: number[]
  readonly rssBytesMax: number
  readonly cpuUs: number
}

export class Deployment {
  readonly #server: PostgresServer
  readonly #instances: ChildProcess[] = []
  #database = ''

  /** The server must have the extension pg_stat_statements. */
  constructor(server: PostgresServer) {
    this.#server = server
  }

  /** Starts the instances one at a time, because the job queues cannot create their tables concurrently. */
  async start(contender: Contender, url: string): Promise<void> {
    this.#database = new URL(url).pathname.slice(1)
    for (let i = 1; i <= INSTANCES; i++) {
      const settings = JSON.stringify({
        ...contender,
        name: `web-${i}`,
        url,
        isClient: contender.hasClients && i > 1,
      })
      const child = fork(join(import.meta.dirname, 'usual-instance.mjs'), [settings], { execArgv: [] })
      this.#instances.push(child)
      await reportOf(child)
    }
  }

  /** Updates the statistics that the job queues need for their query plans. */
  #analyze(): void {
    try {
      this.#server.sql('analyze', this.#database)
    } catch (error) {
      // The statement can deadlock with a session of the measured library.
      if (!String(error).includes('deadlock detected')) throw error
      this.#server.sql('analyze', this.#database)
    }
  }

  /** Applies the workload for `ms`, and then waits until every task has run. */
  async measure(workload: Workload, ms: number): Promise<Measurement> {
    if (workload.kind === 'backlog') {
      await this.#ask({ workload: { kind: 'store', count: (workload.perSec * ms) / 1000 } })
      this.#analyze()
    }
    const databaseBefore = this.#databaseCounters()
    const before = await this.#ask({})
    const startedAt = Date.now()
    const loaded = await this.#ask({ workload: { ...workload, ms } })
    const draining = await this.#drain()
    const after = draining.slice(-INSTANCES)
    const database = this.#databaseCounters()
    const tasks = sum(after, 'created') - sum(before, 'finished')
    const { p50Ms, p99Ms } = percentiles(loaded.flatMap(({ latencies }) => latencies))
    const starts = percentiles([...loaded, ...draining].flatMap(({ startDelays }) => startDelays))
    const cpuMs = (sum(after, 'cpuUs') - sum(before, 'cpuUs')) / 1000 / tasks
    const databaseCpuMs = (database.cpuMs - databaseBefore.cpuMs) / tasks
    return {
      perSec: (1000 * tasks) / (Math.max(...after.map(({ lastFinishedAt }) => lastFinishedAt)) - startedAt),
      cpuMs,
      databaseCpuMs,
      totalCpuMs: cpuMs + databaseCpuMs,
      statements: (database.statements - databaseBefore.statements) / tasks,
      commits: (database.commits - databaseBefore.commits) / tasks,
      p50Ms,
      p99Ms,
      startP50Ms: starts.p50Ms,
      startP99Ms: starts.p99Ms,
      rssMb: Math.max(...after.map(({ rssBytesMax }) => rssBytesMax)) / 1e6,
      leastRssMb: Math.min(...after.map(({ rssBytesMax }) => rssBytesMax)) / 1e6,
    }
  }

  async stop(): Promise<void> {
    const running = this.#instances.filter(({ exitCode }) => exitCode === null)
    for (const child of running) child.kill('SIGKILL')
    await Promise.all(running.map(child => once(child, 'exit')))
  }

  /** Polls until every task has run, and returns the reports of all polls. */
  async #drain(): Promise<Report[]> {
    const all: Report[] = []
    for (const until = performance.now() + DRAIN_TIMEOUT_MS; ; await sleep(DRAIN_POLL_MS)) {
      const reports = await this.#ask({})
      all.push(...reports)
      const unfinished = sum(reports, 'created') - sum(reports, 'finished')
      if (unfinished <= 0) return all
      if (performance.now() > until) throw new Error(`${unfinished} tasks did not run.`)
    }
  }

  #ask(request: object): Promise<Report[]> {
    for (const child of this.#instances) child.send(request)
    return Promise.all(this.#instances.map(reportOf))
  }

  #databaseCounters(): { statements: number; commits: number; cpuMs: number } {
    const [statements = 0, commits = 0] = this.#server.sql(COUNTERS_SQL).split('|').map(Number)
    return { statements, commits, cpuMs: this.#server.cpuMs() }
  }
}

function reportOf(child: ChildProcess): Promise<Report> {
  return new Promise((resolve, reject) => {
    const onExit = (): void => reject(new Error('An instance has exited.'))
    child.once('exit', onExit)
    child.once('message', report => {
      child.off('exit', onExit)
      resolve(report as Report)
    })
  })
}

function sum(reports: readonly Report[], field: 'created' | 'finished' | 'cpuUs'): number {
  return reports.reduce((total, report) => total + report[field], 0)
}
