/** A child process of the `profiles` benchmark. It runs one job, and sends the measurement to its parent. */

import { pathToFileURL } from 'node:url'
import type { createNode as create } from '../src/index.ts'
import type { Guarantee, Precision, Profile } from '../src/model/task/policy/policy.ts'
import { PAYLOAD, percentiles, sleep, stopwatch } from './measure.ts'

export interface Place {
  readonly dataDir?: string
  readonly store?: string
}

/** `rate` is in tasks per second, and `startAt` in epoch ms. */
export type Job = { readonly place: Place; readonly seconds: number } & (
  | { readonly kind: 'bulk'; readonly profile: Profile }
  | { readonly kind: 'steady'; readonly profile: Profile; readonly rate: number }
  | {
      readonly kind: 'stored'
      readonly guarantee: Guarantee
      readonly precision: Precision
      readonly rate: number
      readonly startAt: number
    }
)

export interface Measurement {
  readonly perSec: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxMs: number
  readonly cpuUsPerTask: number
  readonly commitsPerTask: number
  readonly rssMB: number
}

const BULK = 1000
/** The bulk workload pauses while this many tasks have not started, so it measures a rate that leaves no backlog. */
const UNSTARTED_MAX = 4000
/** Tasks can start before their commit, so a store that stalls would otherwise make the calls fail with TOO_MANY. */
const UNACKNOWLEDGED_CALLS_MAX = 100
const WARM_UP_SECONDS = 3
/** The steady workload makes one call per interval, for the tasks that are due a second later. */
const CALL_INTERVAL_MS = 10
/** The duration of a handler in the `stored` workload. */
const HANDLER_MS = 5
const TASK = { name: 'work', payload: PAYLOAD } as const

const job = JSON.parse(process.argv[2] as string) as Job
const entry = pathToFileURL(process.argv[3] as string).href
const { createNode } = (await import(entry)) as { createNode: typeof create }
let lags: number[] = []
let scheduledCount = 0
let startedCount = 0
let node = await open()

function open() {
  return createNode({
    ...job.place,
    ...(job.kind !== 'stored' && { profile: job.profile, concurrency: 2000 }),
    handlers: {
      work: run => {
        startedCount++
        lags.push(Date.now() - run.scheduledAt)
        return job.kind === 'stored' ? sleep(HANDLER_MS) : undefined
      },
    },
  })
}

async function schedule(tasks: ReadonlyArray<typeof TASK & { at?: number }>): Promise<void> {
  scheduledCount += tasks.length
  await node.schedule(tasks)
}

async function untilCompleted(): Promise<void> {
  while ((await node.status()).counters.completed < scheduledCount) await sleep(5)
}

async function bulk(seconds: number): Promise<void> {
  const until = performance.now() + seconds * 1000
  const calls: Array<Promise<void>> = []
  while (performance.now() < until) {
    if (calls.length === UNACKNOWLEDGED_CALLS_MAX) await calls.shift()
    else if (scheduledCount - startedCount < UNSTARTED_MAX) calls.push(schedule(Array(BULK).fill(TASK)))
    else await sleep(1)
  }
  await Promise.all(calls)
  await untilCompleted()
}

/** Returns the tasks with the indexes `from` to `to` of a series that starts at `startAt`. */
function series(
  startAt: number,
  rate: number,
  from: number,
  to: number,
): Array<typeof TASK & { at: number }> {
  const at = (index: number): number => startAt + Math.floor((index * 1000) / rate)
  return Array.from({ length: to - from }, (_, i) => ({ ...TASK, at: at(from + i) }))
}

/** Starts a measurement. The returned function ends it. */
async function startMeasurement(): Promise<() => Promise<Measurement>> {
  const { commits } = (await node.status()).counters
  lags = []
  const watch = stopwatch()
  return async () => {
    const { ms, cpuUs } = watch()
    const measured = [...lags]
    const rssMB = process.memoryUsage.rss() / 1e6
    const commitCount = (await node.status()).counters.commits - commits
    return {
      perSec: (measured.length / ms) * 1000,
      ...percentiles(measured),
      cpuUsPerTask: cpuUs / measured.length,
      commitsPerTask: commitCount / measured.length,
      rssMB,
    }
  }
}

async function measureBulk(): Promise<Measurement> {
  await bulk(WARM_UP_SECONDS)
  const end = await startMeasurement()
  await bulk(job.seconds)
  return end()
}

/** Measures a node that is under a constant load before and after the measurement. */
async function measureBetween(from: number, seconds: number): Promise<Measurement> {
  await sleep(from - Date.now())
  const end = await startMeasurement()
  await sleep(seconds * 1000)
  return end()
}

async function measureSteady(rate: number): Promise<Measurement> {
  const startAt = Date.now() + 1000
  let isOver = false
  // If the node cannot keep up, this caller falls behind, and its overdue tasks show as lag.
  const call = async (): Promise<void> => {
    for (let count = 0; !isOver; ) {
      const due = Math.min(count + BULK, Math.floor(((Date.now() + 1000 - startAt) * rate) / 1000))
      const pause = due - count < BULK ? sleep(CALL_INTERVAL_MS) : undefined
      await Promise.all([due > count && schedule(series(startAt, rate, count, due)), pause])
      count = due
    }
  }
  const calls = call()
  const measurement = await measureBetween(startAt + 2 * WARM_UP_SECONDS * 1000, job.seconds)
  isOver = true
  await calls
  await untilCompleted()
  return measurement
}

/** The node restarts after it has stored the tasks, so it must read them from its store. */
async function measureStored(stored: Job & { kind: 'stored' }): Promise<Measurement> {
  const { guarantee, precision, rate, startAt, seconds } = stored
  const count = rate * (seconds + 90)
  for (let from = 0; from < count; from += BULK) {
    const tasks = series(startAt, rate, from, Math.min(count, from + BULK))
    await schedule(tasks.map(task => ({ ...task, guarantee, precision })))
  }
  await node.close()
  node = await open()
  if (Date.now() > startAt) throw new Error('The first tasks were due before the node had restarted.')
  return measureBetween(startAt + 2 * WARM_UP_SECONDS * 1000, seconds)
}

const measurement = await (job.kind === 'bulk'
  ? measureBulk()
  : job.kind === 'steady'
    ? measureSteady(job.rate)
    : measureStored(job))
await node.close()
process.send?.(measurement, () => process.exit(0))
