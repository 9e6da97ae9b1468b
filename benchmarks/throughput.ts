/**
 * Measures how many tasks per second one node schedules and completes with synced writes: in bulk, from 64 callers, and
 * sequentially. Synced appends of 100 KB show the disk's limit.
 *
 * With `--encrypted`, each run measures a plain and an encrypted store, in alternating order.
 */

import { randomBytes } from 'node:crypto'
import { closeSync, fdatasyncSync, openSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { CreateNodeOptions } from '../src/index.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { freshDir, PAYLOAD, percentiles, removeDir, sleep, stopwatch } from './measure.ts'

const BULK = 1000
/** Number of bulk calls in flight. */
const DEPTH = 6
const CALLERS = 64
/** The callers stop after this time, so a slow scheduler is measured with fewer tasks. */
const CALLERS_MS_MAX = 10_000

let turn = 0

export const throughput: Benchmark = {
  name: 'throughput',
  about: 'schedule and run to completion, one node, every commit synced',
  async run(run) {
    const dir = freshDir()
    const floor = disk(dir)
    removeDir(dir)
    if (run.encrypted !== true) return [floor, ...(await onDisk(run))]
    const encryption = { keys: [randomBytes(32).toString('base64')] }
    const first = turn++ % 2 === 0 ? await onDisk(run) : undefined
    const encrypted = await onDisk(run, encryption)
    const plain = first ?? (await onDisk(run))
    return [floor, ...plain, ...encrypted.map(result => ({ ...result, name: `encrypted: ${result.name}` }))]
  },
}

async function onDisk(
  run: BenchmarkOptions,
  encryption?: CreateNodeOptions<object>['encryption'],
): Promise<BenchmarkResult[]> {
  const dir = freshDir()
  const results = await load(ran => carillon({ dataDir: join(dir, 'data'), encryption }, ran), run)
  removeDir(dir)
  return results
}

/** The scheduler or job queue under test. */
export interface Scheduler {
  schedule(): Promise<unknown>
  scheduleMany(count: number): Promise<unknown>
  /** Whether all `count` scheduled tasks are stored as completed. */
  hasCompleted(count: number): Promise<boolean>
  close(): Promise<void>
}

/** Starts one Carillon node on the given store. */
export async function carillon(
  place: Pick<CreateNodeOptions<object>, 'dataDir' | 'store' | 'encryption'>,
  ran: () => void,
): Promise<Scheduler> {
  const { createNode } = await import('./built-package.ts')
  const node = await createNode({ ...place, concurrency: 2000, handlers: { work: async () => ran() } })
  const task = { name: 'work', payload: PAYLOAD } as const
  return {
    schedule: () => node.schedule(task),
    scheduleMany: count => node.schedule(Array.from({ length: count }, () => task)),
    hasCompleted: async count => (await node.status()).counters.completed >= count,
    close: () => node.close(),
  }
}

/** Measures bulk, concurrent and sequential calls. `share` scales the number of tasks down for slow schedulers. */
export async function load(
  open: (ran: () => void) => Promise<Scheduler>,
  { quick, say }: BenchmarkOptions,
  share = 1,
): Promise<BenchmarkResult[]> {
  const [warm, n] = [50_000, quick ? 40_000 : 400_000].map(
    count => Math.ceil((count * share) / BULK) * BULK,
  ) as [number, number]
  let ran = 0
  const scheduler = await open(() => {
    ran++
  })
  const ended = async (count: number): Promise<void> => {
    while (ran < count) await sleep(1)
    while (!(await scheduler.hasCompleted(count))) await sleep(1)
  }
  say('warm-up')
  await bulk(scheduler, warm)
  await ended(warm)
  const results: BenchmarkResult[] = []

  say(`${n} in bulks of ${BULK}`)
  const bulkWatch = stopwatch()
  await bulk(scheduler, n)
  await ended(warm + n)
  const inBulk = bulkWatch()
  results.push({
    name: 'bulk of 1,000, end to end',
    n,
    perSec: (n / inBulk.ms) * 1000,
    cpuUsPerTask: inBulk.cpuUs / n,
  })

  say(`${n / 4} from ${CALLERS} callers`)
  let m = 0
  const oneWatch = stopwatch()
  const enoughAt = performance.now() + CALLERS_MS_MAX
  await Promise.all(
    Array.from({ length: CALLERS }, async () => {
      while (m < n / 4 && performance.now() < enoughAt) {
        m++
        await scheduler.schedule()
      }
    }),
  )
  await ended(warm + n + m)
  const ones = oneWatch()
  results.push({
    name: '64 callers, run included',
    n: m,
    perSec: (m / ones.ms) * 1000,
    cpuUsPerTask: ones.cpuUs / m,
  })

  const k = quick ? 500 : 3000
  say(`${k} awaited one by one`)
  const times: number[] = []
  for (let i = 0; i < k; i++) {
    const from = performance.now()
    await scheduler.schedule()
    times.push(performance.now() - from)
  }
  await ended(warm + n + m + k)
  results.push({ name: 'one awaited call', n: k, ...percentiles(times) })
  results.push({ name: 'process', rssBytes: process.memoryUsage().rss })
  await scheduler.close()
  return results
}

async function bulk(scheduler: Scheduler, count: number): Promise<void> {
  let left = count / BULK
  await Promise.all(
    Array.from({ length: DEPTH }, async () => {
      while (left-- > 0) await scheduler.scheduleMany(BULK)
    }),
  )
}

/** Measures plain synced appends of 100 KB, which bound the speed of any store on this disk. */
function disk(dir: string): BenchmarkResult {
  const file = openSync(join(dir, 'floor'), 'w')
  const block = Buffer.alloc(100 * 1024, 7)
  const times: number[] = []
  for (let i = 0; i < 200; i++) {
    const from = performance.now()
    writeSync(file, block)
    fdatasyncSync(file)
    times.push(performance.now() - from)
  }
  closeSync(file)
  const sum = times.reduce((a, b) => a + b, 0)
  return {
    name: 'disk: append 100 KB, fdatasync',
    n: times.length,
    perSec: (times.length / sum) * 1000,
    ...percentiles(times),
  }
}
