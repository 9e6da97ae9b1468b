/**
 * Restarts every node of a large mesh, one at a time, under a light load of all three guarantees. The nodes are real
 * processes with default options. No call may fail, no task may be lost, and no guarantee may be broken.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { enableFastStarts } from '../../benchmarks/fast-starts.ts'
import { freshDir, percentiles } from '../../benchmarks/measure.ts'
import { SeededRandom } from '../../sim/seeded-random.ts'
import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import type { StatusView, TaskView } from '../../src/model/task/views.ts'
import { freePort } from '../support/free-port.ts'
import {
  type AcknowledgedTask,
  checkRuns,
  type HandlerEvent,
  type Verdict,
} from './rolling-restart-checker.ts'
import type { NodeSettings } from './rolling-restart-child.ts'
import { NodeProcess } from './rolling-restart-node.ts'

const GUARANTEES: readonly Guarantee[] = ['at-least-once', 'at-most-once', 'exactly-once']
const TASKS_PER_SECOND = 3
/** Half of the tasks wait up to this long, so that their owners restart in the meantime. */
const DELAY_MS_MAX = 20_000
/** The number of tasks that are stored before the first restart and are due after the test. */
const STORED_TASKS = 150
const DAY_MS = 86_400_000
const BOOTSTRAP_TIMEOUT_MS = 600_000
const STEP_TIMEOUT_MS = 120_000

/** Prints statistics and returns the failures. */
export async function rollingRestart(size: number, seed: number): Promise<string[]> {
  console.log(`rolling-restart: ${size} nodes, ${TASKS_PER_SECOND} tasks a second, seed ${seed}`)
  enableFastStarts()
  const dir = freshDir()
  const log = join(dir, 'handlers.log')
  writeFileSync(log, '')
  const addresses: string[] = []
  while (addresses.length < size) addresses.push(`127.0.0.1:${await freePort()}`)
  const settings = addresses.map(
    (listen, i): NodeSettings => ({
      dataDir: join(dir, `${i}`),
      listen,
      join: addresses.toSpliced(i, 1),
      log,
    }),
  )
  const nodes = settings.map(each => new NodeProcess(each))
  const load = new Load(new SeededRandom(seed))
  try {
    const bootstrapMs = await waitFor('the mesh to form', BOOTSTRAP_TIMEOUT_MS, () => isSettled(nodes))
    console.log(`  the mesh formed in ${seconds(bootstrapMs)} s`)
    for (const node of nodes) load.targets.add(node)
    for (let i = 0; i < STORED_TASKS; i++) await load.schedule(load.stored, DAY_MS)
    load.start()
    for (const [i, old] of nodes.entries()) {
      const from = performance.now()
      load.targets.delete(old)
      const exit = await old.stop(STEP_TIMEOUT_MS)
      if (exit !== 0) load.failures.push(`node ${i + 1} exited with ${exit}`)
      const stopMs = performance.now() - from
      const node = new NodeProcess(settings[i] as NodeSettings)
      nodes[i] = node
      const startMs = await waitFor(`node ${i + 1} to be ready`, STEP_TIMEOUT_MS, () => node.isReady())
      load.targets.add(node)
      console.log(`  node ${i + 1} stopped in ${seconds(stopMs)} s, and was ready in ${seconds(startMs)} s`)
    }
    await load.stop()
    await waitFor('the mesh to settle', STEP_TIMEOUT_MS, () => isSettled(nodes))
    const { missing, forbidden, repeated, lagsMs } = await finalVerdict(load.due, log)
    const lost = [...missing, ...(await missingStoredTasks(load.stored, nodes))]
    console.log(
      `rolling-restart: ${load.due.length} due and ${load.stored.length} future tasks acknowledged, ${lost.length} lost, ` +
        `${repeated} invoked again; calls ${spread(load.callsMs)}; lag ${spread(lagsMs)}`,
    )
    return [...lost, ...forbidden, ...load.failures]
  } catch (error) {
    return [(error as Error).message, ...load.failures]
  } finally {
    await Promise.all([load.stop(), ...nodes.map(node => node.kill())])
  }
}

/** Schedules tasks at a constant rate on random nodes, and records the acknowledgements. A call is never retried. */
class Load {
  readonly targets = new Set<NodeProcess>()
  readonly due: AcknowledgedTask[] = []
  readonly stored: AcknowledgedTask[] = []
  readonly failures: string[] = []
  readonly callsMs: number[] = []
  readonly #random: SeededRandom
  readonly #calls: Array<Promise<void>> = []
  #timer: NodeJS.Timeout | undefined
  #created = 0

  constructor(random: SeededRandom) {
    this.#random = random
  }

  start(): void {
    this.#timer = setInterval(() => {
      const delayMs = Math.max(0, Math.round((2 * this.#random.float() - 1) * DELAY_MS_MAX))
      this.#calls.push(this.schedule(this.due, delayMs))
    }, 1000 / TASKS_PER_SECOND)
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer)
    await Promise.all(this.#calls)
  }

  async schedule(acknowledged: AcknowledgedTask[], delayMs: number): Promise<void> {
    const guarantee = GUARANTEES[this.#created % GUARANTEES.length] as Guarantee
    const id = `task-${this.#created++}`
    const node = [...this.targets][Math.floor(this.#random.float() * this.targets.size)] as NodeProcess
    const from = Date.now()
    const dueAt = from + delayMs
    const payload = { hasFollowUp: guarantee === 'exactly-once' }
    try {
      await node.ask({ do: 'schedule', task: { id, name: 'work', payload, guarantee, at: dueAt } })
      acknowledged.push({ id, guarantee, dueAt })
      this.callsMs.push(Date.now() - from)
    } catch (error) {
      const failure = `the call for ${guarantee} task ${id} failed: ${(error as Error).message}`
      console.log(`  ${failure}`)
      this.failures.push(failure)
    }
  }
}

/** True if every node is ready, sees all members as live, and has its ranges fully replicated. */
async function isSettled(nodes: readonly NodeProcess[]): Promise<boolean> {
  for (const node of nodes) if (!(await node.isReady())) return false
  for (const node of nodes) {
    const { mesh } = await node.ask<StatusView>({ do: 'status' })
    if (mesh?.stores.filter(({ state }) => state === 'live').length !== nodes.length) return false
    if (mesh.ranges.unsure > 0 || mesh.ranges.belowReplicas > 0 || mesh.ranges.copying !== 0) return false
  }
  return true
}

/** Checks the log once all tasks have finished, or after a timeout. */
async function finalVerdict(tasks: readonly AcknowledgedTask[], log: string): Promise<Verdict> {
  for (const deadline = performance.now() + STEP_TIMEOUT_MS; ; await sleep(1000)) {
    const lines = readFileSync(log, 'utf8').split('\n').slice(0, -1)
    const verdict = checkRuns(
      tasks,
      lines.map(line => JSON.parse(line) as HandlerEvent),
    )
    if (verdict.missing.length === 0 || performance.now() > deadline) return verdict
  }
}

async function missingStoredTasks(
  tasks: readonly AcknowledgedTask[],
  nodes: readonly NodeProcess[],
): Promise<string[]> {
  const missing: string[] = []
  for (const [i, { id, guarantee, dueAt }] of tasks.entries()) {
    const task = await (nodes[i % nodes.length] as NodeProcess).ask<TaskView | null>({ do: 'task', id })
    if (task?.nextAt !== dueAt) missing.push(`${guarantee} task ${id} is no longer scheduled`)
  }
  return missing
}

/** Returns the waiting time in ms. */
async function waitFor(what: string, timeoutMs: number, isDone: () => Promise<boolean>): Promise<number> {
  const from = performance.now()
  while (!(await isDone())) {
    if (performance.now() - from > timeoutMs) throw new Error(`waited ${seconds(timeoutMs)} s for ${what}`)
    await sleep(250)
  }
  return performance.now() - from
}

function seconds(ms: number): string {
  return (ms / 1000).toFixed(1)
}

function spread(timesMs: number[]): string {
  const { p50Ms, p99Ms, maxMs } = percentiles(timesMs)
  return `p50 ${p50Ms}, p99 ${p99Ms}, at most ${maxMs} ms`
}
