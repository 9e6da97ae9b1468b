/**
 * Gives three instances on PostgreSQL three times the load that they can complete. Each instance has a quarter of a CPU
 * core. This needs a writable version 1 cgroup, and 1.5 idle cores.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { CpuQuota } from '../../benchmarks/cgroups.ts'
import { LEASE_MS } from '../../src/adapters/stores/databases/slots.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import type { Order, Report } from './overload-child.ts'

const INSTANCES = 3
const CORES = 0.25
/** The quota during startup, and while the instances finish their backlog. */
const FULL_CORES = 2
const OVERLOAD = 3
const RATE_SHARE_MIN = 0.7
/** No call may be rejected until the waiting calls amount to this much work. */
const WAIT_SECONDS_MIN = 10
/** The best rate is measured with this many unfinished tasks, which keeps all instances busy. */
const WINDOW = 3000
/** With a quota, compiling the hot code would take half of the CPU time for many seconds, and lower the best rate. */
const WARM_UP_MS = 15_000
const SETTLE_MS = 2000
const CALIBRATION_MS = 20_000
const FINISH_MS_MAX = 180_000
const TICK_MS = 100

class Load {
  ordered = 0
  acknowledged = 0
  shed = 0
  repeated = 0
  slowestMs = 0
  readonly completed = new Set<number>()
  readonly errors: string[] = []
  readonly children: ChildProcess[]
  readonly #quotas: CpuQuota[]

  constructor(url: string) {
    const path = new URL('overload-child.ts', import.meta.url)
    this.children = Array.from({ length: INSTANCES }, () => fork(path, [url]))
    this.#quotas = this.children.map(({ pid }) => new CpuQuota(pid as number))
    for (const child of this.children) child.on('message', (report: Report) => this.#record(report))
  }

  /** The number of tasks that have neither run nor been rejected. */
  get unfinished(): number {
    return this.ordered - this.completed.size - this.shed - this.errors.length
  }

  setCores(cores: number): void {
    for (const quota of this.#quotas) quota.set(cores)
  }

  /** Orders tasks for `ms`, and returns the completed runs per second. `due` returns how many further tasks are due. */
  async apply(ms: number, due: (elapsedMs: number) => number): Promise<number> {
    const [from, before] = [performance.now(), this.completed.size]
    for (; performance.now() - from < ms; await sleep(TICK_MS)) {
      const count = Math.floor(due(performance.now() - from) / INSTANCES)
      for (const child of count > 0 ? this.children : []) {
        if (!child.connected) throw new Error('an instance has exited')
        child.send({ from: this.ordered, to: this.ordered + count } satisfies Order)
        this.ordered += count
      }
    }
    return ((this.completed.size - before) * 1000) / (performance.now() - from)
  }

  async stop(): Promise<void> {
    await Promise.all(this.children.map(child => child.kill('SIGKILL') && once(child, 'exit')))
    for (const quota of this.#quotas) quota.remove()
  }

  #record({ ran, errors, acknowledged, shed, slowestMs }: Report): void {
    for (const number of ran) {
      if (this.completed.has(number)) this.repeated++
      this.completed.add(number)
    }
    for (const error of errors) this.errors.push(error)
    this.acknowledged += acknowledged
    this.shed += shed
    this.slowestMs = Math.max(this.slowestMs, slowestMs)
  }
}

/** Polls the scheduler's lease until the signal aborts. */
async function watchLease(url: string, signal: AbortSignal): Promise<{ holders: number; silentMs: number }> {
  const client = new pg.Client(url)
  await client.connect()
  const tokens = new Set<string>()
  let silentMs = 0
  for (; !signal.aborted; await sleep(TICK_MS)) {
    const { rows } = await client.query(
      'select token, extract(epoch from held_until - clock_timestamp()) * 1000 as ms from carillon.places',
    )
    tokens.add(rows[0].token)
    silentMs = Math.max(silentMs, LEASE_MS - Number(rows[0].ms))
  }
  await client.end()
  return { holders: tokens.size, silentMs: Math.round(silentMs) }
}

export async function overload(seconds: number): Promise<string[]> {
  console.log(`overload: ${INSTANCES} instances with ${CORES} cores each, for ${seconds} s`)
  const server = await PostgresServer.start({ fsync: true })
  const url = await server.database()
  const load = new Load(url)
  const ended = new AbortController()
  try {
    const signal = AbortSignal.timeout(FINISH_MS_MAX)
    await Promise.all(load.children.map(child => once(child, 'message', { signal })))
    const lease = watchLease(url, ended.signal)
    const fillWindow = (): number => WINDOW - load.unfinished
    await load.apply(WARM_UP_MS, fillWindow)
    load.setCores(CORES)
    await load.apply(SETTLE_MS, fillWindow)
    const best = await load.apply(CALIBRATION_MS, fillWindow)
    const [ordered, completed] = [load.ordered, load.completed.size]
    let [earlyShed, mostWaiting] = [0, 0]
    const rate = await load.apply(seconds * 1000, ms => {
      mostWaiting = Math.max(mostWaiting, load.ordered - load.acknowledged - load.shed)
      if (mostWaiting < best * WAIT_SECONDS_MIN) earlyShed = load.shed
      // The load must stay threefold if the calibration was too low.
      const possible = Math.max((best * ms) / 1000, load.completed.size - completed)
      return ordered + OVERLOAD * possible - load.ordered
    })
    console.log(
      `  ${Math.round(rate)} runs/s under overload, ${(rate / best).toFixed(2)} of the best rate of ${Math.round(best)}`,
    )
    load.setCores(FULL_CORES)
    for (const until = Date.now() + FINISH_MS_MAX; load.unfinished > 0 && Date.now() < until; )
      await sleep(TICK_MS)
    // The last rejections and repeated runs may not have been reported yet.
    await sleep(SETTLE_MS)
    ended.abort()
    const { holders, silentMs } = await lease
    console.log(
      `  of ${load.ordered} calls, ${load.acknowledged} succeeded within ${Math.round(load.slowestMs)} ms and ${load.shed} got TOO_MANY; ` +
        `longest time between lease renewals ${silentMs} ms`,
    )
    return [
      holders === 1 ? [] : `the lease had ${holders} holders`,
      silentMs < LEASE_MS ? [] : 'the lease has expired',
      load.repeated === 0 ? [] : `${load.repeated} runs were repeated`,
      load.unfinished <= 0 ? [] : `${load.unfinished} tasks did not run`,
      load.completed.size <= load.ordered - load.shed ? [] : 'a rejected task has run',
      earlyShed === 0 ? [] : `${earlyShed} calls got TOO_MANY instead of waiting`,
      rate >= RATE_SHARE_MIN * best ? [] : `the rate fell below ${RATE_SHARE_MIN} of the best rate`,
      [...Map.groupBy(load.errors, error => error.split(':')[0]).values()].map(
        errors => `${errors.length} calls failed with ${errors[0]}`,
      ),
    ].flat()
  } finally {
    ended.abort()
    await load.stop()
    await server.stop()
  }
}
