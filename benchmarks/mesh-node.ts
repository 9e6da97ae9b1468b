/** A child process that runs one benchmark node and executes the parent's requests. */

import { existsSync, readdirSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import type { createNode as create, Run } from '../src/index.ts'
import { totalCounts } from '../src/model/task/controls/queues.ts'
import type { Guarantee } from '../src/model/task/policy/policy.ts'
import { PAYLOAD, sleep } from './measure.ts'
import type { Answer, Fire, NodeTuning, Request } from './mesh-nodes.ts'
import { ScalingLoad } from './scaling-load.ts'
import '../test/support/bundled-threads.ts'

const BULK = 1000
/** Number of bulk calls in flight. */
const DEPTH = 6
/** 2 KB of JSON. */
const LARGE_PAYLOAD = { ...PAYLOAD, body: 'Some words of a letter. '.repeat(82) }

/**
 * `entry` is Carillon's entry file. `place` is a data directory or a database URL. With a database, `join` holds the
 * replica count instead of peer addresses.
 */
const [entry, tuning, place, listen, ...join] = process.argv.slice(2) as [
  string,
  NodeTuning,
  string,
  string,
  ...string[],
]
const { createNode } = (await import(pathToFileURL(entry).href)) as { createNode: typeof create }
const secret = 'what only the benchmark knows'
const isTuned = tuning === 'tuned'
const load = new ScalingLoad()
const late: number[] = []
let fires: Fire[] = []
/** The number of runs whose throughput handler has returned. */
let handled = 0

function note(run: Run<unknown>): void {
  fires.push({ task: run.taskId, at: Date.now(), attempt: run.attempt })
}

const byTcp = {
  listen,
  join,
  mesh: { secret, expect: join.length + 1 },
  ...(isTuned && { network: 'local' as const }),
}
const node = await createNode({
  ...(place.includes('://')
    ? {
        store: place,
        ...(listen === ''
          ? {}
          : { listen, mesh: join[0] === '1' ? { schedulers: 3 } : { replicas: Number(join[0]) } }),
      }
    : { dataDir: place, ...(listen === '' ? {} : byTcp) }),
  ...(isTuned && { concurrency: 2000 }),
  handlers: {
    work: () => void handled++,
    result: () => ({ id: handled++, isSent: true }),
    // Only one node of a mesh has this handler, so the other nodes forward its runs.
    ...(join.every(peer => listen < peer) && { forwarded: () => void handled++ }),
    load: load.handler,
    three: async (run: Run<unknown>) => {
      for (const step of ['a', 'b', 'c']) await run.step(step, () => 1)
      handled++
    },
    hasSteps: (run: Run<unknown>) => 'step' in run,
    timed: (run: Run<unknown>) => void late.push(Date.now() - run.scheduledAt),
    tick: (run: Run<unknown>) => note(run),
    long: async (run: Run<unknown>) => {
      note(run)
      // Only the first attempt is long, because a run that is killed twice waits in quarantine.
      if (run.attempt === 1) await sleep(60_000)
    },
  },
})

function handles(): number {
  return existsSync('/proc/self/fd')
    ? readdirSync('/proc/self/fd').length
    : process.getActiveResourcesInfo().length
}

async function bulk(request: Request & { readonly do: 'bulk' }): Promise<void> {
  const { count, guarantee = 'at-least-once', name = 'work', isLarge, hasIds } = request
  const payload = isLarge ? LARGE_PAYLOAD : PAYLOAD
  let left = count / BULK
  const one = async (): Promise<void> => {
    while (left-- > 0)
      await node.schedule(
        Array.from({ length: BULK }, () =>
          hasIds ? { name, payload, guarantee, id: crypto.randomUUID() } : { name, payload, guarantee },
        ),
      )
  }
  await Promise.all(Array.from({ length: DEPTH }, one))
}

/** Stores tasks that no worker runs. They have no payload and no ID, which makes them cheapest to store. */
async function backlog(count: number): Promise<void> {
  let left = count / BULK
  const one = async (): Promise<void> => {
    while (left-- > 0) {
      const task = { name: `unserved-${left % 10}`, ...(left % 10 === 0 && { after: '1d' }) }
      await node.schedule(Array(BULK).fill(task))
    }
  }
  await Promise.all([one(), one()])
}

async function callers(count: number, parallel: number, guarantee: Guarantee): Promise<number[]> {
  const times: number[] = []
  let left = count
  const one = async (): Promise<void> => {
    while (left-- > 0) {
      const from = performance.now()
      await node.schedule({ name: 'work', payload: PAYLOAD, guarantee })
      times.push(performance.now() - from)
    }
  }
  await Promise.all(Array.from({ length: parallel }, one))
  return times
}

async function oneShots(count: number, from: number, overMs: number): Promise<void> {
  for (let i = 0; i < count; i += BULK) {
    const tasks = Array.from({ length: Math.min(BULK, count - i) }, (_, j) => ({
      name: 'timed' as const,
      payload: PAYLOAD,
      at: from + Math.floor(((i + j) * overMs) / count),
    }))
    await node.schedule(tasks)
  }
}

/** Delivery latency in milliseconds, by event number. */
const heard: number[] = []

async function watch(): Promise<void> {
  for await (const event of node.watch({ types: ['scheduled'] }))
    if (event.type === 'scheduled') heard[Number(event.task.slice('seen-'.length))] = Date.now() - event.at
}

async function answer(request: Request): Promise<Answer> {
  switch (request.do) {
    case 'status': {
      const { user, system } = process.cpuUsage()
      const { rss: rssBytes } = process.memoryUsage()
      const peakRssBytes = process.resourceUsage().maxRSS * 1024
      return { status: await node.status(), cpuUs: user + system, rssBytes, peakRssBytes, handles: handles() }
    }
    case 'handled':
      return { handled }
    case 'bulk':
      await bulk(request)
      return {}
    case 'load':
      await load.schedule(node, request.workload, request.until)
      return {}
    case 'load-report':
      return { load: load.report() }
    case 'backlog':
      await backlog(request.count)
      return {}
    case 'queues': {
      const from = performance.now()
      const list = await node.queues()
      return { times: [performance.now() - from], counts: { ...totalCounts(list), partial: list.partial } }
    }
    case 'callers':
      return { times: await callers(request.count, request.parallel, request.guarantee ?? 'at-least-once') }
    case 'one-shots':
      await oneShots(request.count, request.from, request.overMs)
      return {}
    case 'late':
      return { times: late.splice(0) }
    case 'schedule':
      await node.schedule([...request.tasks] as never)
      return {}
    case 'fires': {
      const reported = fires
      fires = []
      return { fires: reported }
    }
    case 'watch':
      void watch()
      return {}
    case 'heard':
      return { times: heard }
    case 'has-steps':
      return { hasSteps: await (await node.schedule({ name: 'hasSteps' })).result() }
    case 'close':
      await node.close({ graceMs: 0 })
      return {}
  }
}

process.on('message', (request: Request & { readonly id: number }) => {
  const { id } = request
  answer(request).then(
    reply => process.send?.({ id, ...reply }),
    (error: Error) => process.send?.({ id, error: error.message }),
  )
})
process.on('disconnect', () => process.exit())
process.send?.({ id: 0 })
