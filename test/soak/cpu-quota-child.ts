/** A node that cpu-quota.ts controls over IPC. */

import { randomBytes } from 'node:crypto'
import { createNode } from '../../src/index.ts'
import '../support/bundled-threads.ts'

export interface CallReport {
  readonly calls: number
  readonly slowestMs: number
  readonly errors: readonly string[]
}

const GUARANTEES = ['at-least-once', 'exactly-once', 'at-most-once'] as const
const CALL_INTERVAL_MS = 200
const STORED_TASKS = 2000
const RECURRING_TASKS = 12

const [dataDir, listen, ...join] = process.argv.slice(2) as [string, string, ...string[]]
const node = await createNode({
  ...{ dataDir, listen, join, mesh: { secret: 'what only the soak knows' }, log: false },
  handlers: { work: () => undefined },
})

let timer: NodeJS.Timeout | undefined
let callCount = 0
let calls: Array<Promise<{ ms: number; error?: string }>> = []

function call(): void {
  const guarantee = GUARANTEES[callCount % GUARANTEES.length]
  const from = performance.now()
  calls.push(
    node.schedule({ id: `call-${callCount++}`, name: 'work', guarantee }).then(
      () => ({ ms: performance.now() - from }),
      error => ({ ms: performance.now() - from, error: `${guarantee}: ${error.code}: ${error.message}` }),
    ),
  )
}

const orders = {
  /** Returns true if the mesh has exactly this many members, and this node sees all replicas in place. */
  async isSettled(size: number): Promise<boolean> {
    const { mesh } = await node.status()
    return mesh?.ready === true && mesh.stores.length === size && mesh.ranges.belowReplicas === 0
  },

  /** Makes a node's first call as soon as `ready()` resolves. Returns the error, if any. */
  async scheduleFirstList(): Promise<string | undefined> {
    await node.ready()
    const tasks = Array.from({ length: 60 }, (_, i) => ({ name: 'work', guarantee: GUARANTEES[i % 2] }))
    return node.schedule(tasks).then(
      () => undefined,
      error => `${error.code}: ${error.message}`,
    )
  },

  async storeTasks(): Promise<void> {
    for (let from = 0; from < STORED_TASKS; from += 100)
      await node.schedule(
        Array.from({ length: 100 }, (_, i) => ({
          ...{ id: `stored-${from + i}`, name: 'work', after: '24h' },
          payload: randomBytes(750).toString('base64'),
        })),
      )
    for (let i = 0; i < RECURRING_TASKS; i++)
      await node.schedule({ id: `tick-${i}`, name: 'work', every: '4s', guarantee: GUARANTEES[i % 2] })
  },

  async countMissingTasks(): Promise<number> {
    let count = 0
    for await (const { id } of node.tasks()) if (id.startsWith('stored-')) count++
    return STORED_TASKS - count
  },

  async startCalls(): Promise<void> {
    calls = []
    timer = setInterval(call, CALL_INTERVAL_MS)
  },

  async stopCalls(): Promise<CallReport> {
    clearInterval(timer)
    const results = await Promise.all(calls)
    return {
      calls: results.length,
      slowestMs: Math.round(Math.max(0, ...results.map(({ ms }) => ms))),
      errors: results.flatMap(({ error }) => error ?? []),
    }
  },

  async cpuMs(): Promise<number> {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1000
  },

  async drain(): Promise<void> {
    await node.drain()
    await node.closed
  },
}

export type Orders = typeof orders

// An order that fails ends the process, which the parent reports.
process.on('message', async ({ order, size }: { order: keyof Orders; size: number }) => {
  process.send?.({ value: await orders[order](size) })
})
process.on('disconnect', () => process.exit(0))
process.send?.({})
