/**
 * Joins and drains real nodes that each have a quarter of a CPU core. One node makes calls with all three guarantees
 * meanwhile, and none of them may fail. This needs a writable version 1 cgroup, and 1.5 idle cores.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { CpuQuota } from '../../benchmarks/cgroups.ts'
import { freePort } from '../support/free-port.ts'
import type { Orders } from './cpu-quota-child.ts'

const CORES = 0.25
const STEP_TIMEOUT_MS = 180_000
/** Former replicas delete their ranges after the mesh has settled, so the calls continue for this long. */
const AFTERMATH_MS = 5000

class LimitedNode {
  readonly address: string
  readonly started: Promise<unknown>
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>
  readonly #quota: CpuQuota

  constructor(dataDir: string, address: string, seeds: readonly string[]) {
    this.address = address
    this.#child = fork(new URL('cpu-quota-child.ts', import.meta.url), [dataDir, address, ...seeds])
    this.#exited = once(this.#child, 'exit')
    this.#quota = new CpuQuota(this.#child.pid as number)
    this.#quota.set(CORES)
    this.started = this.#response()
  }

  async ask<K extends keyof Orders>(order: K, size?: number): Promise<Awaited<ReturnType<Orders[K]>>> {
    await this.started
    this.#child.send({ order, size })
    return (await this.#response()) as Awaited<ReturnType<Orders[K]>>
  }

  async #response(): Promise<unknown> {
    const failure = (why: string) => (): never => {
      throw new Error(`the node at ${this.address} ${why}`)
    }
    const [{ value }] = await Promise.race([
      once(this.#child, 'message'),
      this.#exited.then(failure('has exited')),
      sleep(STEP_TIMEOUT_MS, undefined, { ref: false }).then(failure('has not responded')),
    ])
    return value
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#exited
    this.#quota.remove()
  }
}

export async function cpuQuota(): Promise<string[]> {
  console.log(`cpu-quota: joins and drains with ${CORES} cores per node`)
  const directory = mkdtempSync(join(tmpdir(), 'carillon-cpu-quota-'))
  const nodes: LimitedNode[] = []
  const failures: string[] = []
  let started = 0

  async function add(count: number): Promise<void> {
    const seeds = nodes.slice(0, 1).map(({ address }) => address)
    for (let i = 0; i < count; i++)
      nodes.push(new LimitedNode(join(directory, String(started++)), `127.0.0.1:${await freePort()}`, seeds))
    for (const error of await Promise.all(nodes.slice(-count).map(node => node.ask('scheduleFirstList'))))
      if (error !== undefined) failures.push(`the first list after ready(): ${error}`)
  }

  /** Drains the oldest nodes after the caller, which hold votes. */
  async function drain(count: number): Promise<void> {
    await Promise.all(nodes.slice(1, 1 + count).map(node => node.ask('drain')))
    for (const node of nodes.splice(1, count)) await node.kill()
  }

  async function settle(): Promise<void> {
    const deadline = Date.now() + STEP_TIMEOUT_MS
    for (const node of nodes)
      while (!(await node.ask('isSettled', nodes.length))) {
        if (Date.now() > deadline) throw new Error(`${nodes.length} nodes have not settled`)
        await sleep(500)
      }
  }

  async function step(name: string, change: () => Promise<void>): Promise<void> {
    const caller = nodes[0] as LimitedNode
    const from = Date.now()
    const cpuMsBefore = await caller.ask('cpuMs')
    await caller.ask('startCalls')
    await change()
    await settle()
    const seconds = Math.round((Date.now() - from) / 1000)
    const cpuSeconds = (((await caller.ask('cpuMs')) - cpuMsBefore) / 1000).toFixed(1)
    await sleep(AFTERMATH_MS)
    const { calls, slowestMs, errors } = await caller.ask('stopCalls')
    console.log(
      `  ${name}: ${seconds} s, with ${cpuSeconds} s of CPU on the calling node; ` +
        `${errors.length} of ${calls} calls failed, slowest ${slowestMs} ms`,
    )
    for (const error of new Set(errors)) failures.push(`${name}: ${error}`)
  }

  try {
    await add(1)
    await add(2)
    await settle()
    await nodes[0]?.ask('storeTasks')
    await step('one node joins', () => add(1))
    await step('one node drains', () => drain(1))
    await step('three nodes join', () => add(3))
    await step('three nodes drain', () => drain(3))
    const missing = await nodes[0]?.ask('countMissingTasks')
    if (missing !== 0) failures.push(`${missing} stored tasks are missing`)
  } catch (error) {
    failures.push((error as Error).message)
  } finally {
    for (const node of nodes) await node.kill()
    rmSync(directory, { recursive: true, force: true })
  }
  return failures
}
