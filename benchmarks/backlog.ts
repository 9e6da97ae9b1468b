/**
 * Stores due tasks without a worker, kills the process, and drains the tasks in a new process. Both processes run under
 * a memory cap (`--cap`, in MiB). `--size` sets the number of tasks, and `--only` selects from these parts:
 *
 * - `tenth`, `full`: a tenth of the tasks and all tasks, in a data directory.
 * - `postgres`, `pg-boss`, `graphile-worker`: a tenth of the tasks, on PostgreSQL. The two job queues have no memory
 *   cap and no tenants.
 */

import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { PostgresServer } from '../test/support/postgres-server.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { graphileWorker, pgBoss } from './job-queues.ts'
import { freshDir, removeDir, sleep, stopwatch } from './measure.ts'
import { runCapped } from './memory-cap.ts'

const ROOT = join(import.meta.dirname, '..')
const PARTS = ['tenth', 'full', 'postgres', 'pg-boss', 'graphile-worker']
const TENANTS = 10_000
const PAYLOAD_BYTES = 1000
const LIST_LENGTH = 500

/** The message of backlog-node.mjs. */
interface PhaseFigures {
  readonly startMs: number
  readonly ms: number
  readonly cpuUs: number
  readonly urgentMs: readonly number[]
}

/** `perSec` is the drain rate. */
type Figures = Readonly<Record<string, number>>

let isBuilt = false

export const backlog: Benchmark = {
  name: 'backlog',
  about: 'store due tasks of 1 KB from 10,000 tenants, kill -9, and drain them under a memory cap',
  async run({ quick, say, size, only, cap = '256' }): Promise<BenchmarkResult[]> {
    const parts = only?.split(',') ?? PARTS
    const count = Number(size ?? (quick ? 300_000 : 3_000_000))
    if (!parts.every(part => PARTS.includes(part)))
      throw new Error(`--only is ${only}. Choose from ${PARTS.join(', ')}.`)
    if (!Number.isSafeInteger(count) || count < 10)
      throw new Error(`--size is ${size}. Expected a whole number from 10.`)
    if (!/^\d+$/.test(cap)) throw new Error(`--cap is ${cap}. Expected a number of MiB, or 0 for no limit.`)
    if (!isBuilt) execFileSync(process.execPath, ['scripts/build.ts'], { cwd: ROOT })
    isBuilt = true
    const results: Record<string, Figures> = {}
    for (const part of parts) {
      const n = part === 'full' ? count : Math.round(count / 10)
      const figures = await (part === 'tenth' || part === 'full'
        ? inDataDir(n, Number(cap))
        : onPostgres(part, n, Number(cap)))
      results[part] = { n, ...figures }
      // A later part can fail after many minutes, so print each result immediately.
      say(
        `${part}: ${Object.entries(figures)
          .map(([name, value]) => `${name} ${Math.round(value)}`)
          .join(', ')}`,
      )
    }
    return Object.entries({ ...results, ...ratiosOf(results) }).map(([name, figures]) => ({
      name,
      ...figures,
    }))
  },
}

function ratiosOf({ tenth, full, postgres, ...queues }: Record<string, Figures>): Record<string, Figures> {
  const ratios: Record<string, Figures> = {}
  if (tenth !== undefined && full !== undefined)
    ratios['full over tenth'] = Object.fromEntries(
      Object.entries(full).map(([name, value]) => [name, value / (tenth[name] as number)]),
    )
  const rates = Object.values(queues).map(({ perSec }) => perSec as number)
  if (postgres !== undefined && rates.length > 0)
    ratios['postgres over the better queue'] = { perSec: (postgres.perSec as number) / Math.max(...rates) }
  return ratios
}

function inDataDir(count: number, capMib: number): Promise<Figures> {
  const dataDir = freshDir()
  return measureCarillon({ dataDir }, count, capMib).finally(() => removeDir(dataDir))
}

/** Each library gets its own server, so that none pays for the vacuum of another. */
async function onPostgres(part: string, count: number, capMib: number): Promise<Figures> {
  const server = await PostgresServer.start({ fsync: true })
  try {
    const url = server.database()
    // A real backlog grows slowly enough for autovacuum to update the planner's statistics.
    const analyze = (): void => void server.sql('analyze', new URL(url).pathname.slice(1))
    if (part === 'postgres') return await measureCarillon({ store: url }, count, capMib, analyze)
    return await measureQueue(part === 'pg-boss' ? pgBoss : graphileWorker, url, count, analyze)
  } finally {
    await server.stop()
  }
}

async function measureCarillon(
  storage: object,
  count: number,
  capMib: number,
  onStored?: () => void,
): Promise<Figures> {
  const entry = pathToFileURL(join(ROOT, 'dist/index.js')).href
  const argsOf = (phase: 'store' | 'drain'): string[] => [
    join(import.meta.dirname, 'backlog-node.mjs'),
    JSON.stringify({ phase, entry, storage, count, tenants: TENANTS, payloadBytes: PAYLOAD_BYTES }),
  ]
  const stored = await runCapped<PhaseFigures>(argsOf('store'), capMib)
  onStored?.()
  const drained = await runCapped<PhaseFigures>(argsOf('drain'), capMib)
  const [storedUrgentMs = Number.NaN, ...newUrgentMs] = drained.urgentMs
  return {
    storedPerSec: (count / stored.ms) * 1000,
    perSec: (count / drained.ms) * 1000,
    storeMib: stored.peakMib,
    drainMib: drained.peakMib,
    storeCpuUs: stored.cpuUs / count,
    drainCpuUs: drained.cpuUs / count,
    restartMs: drained.startMs,
    storedUrgentMs,
    ...(newUrgentMs.length > 0 && { newUrgentMaxMs: Math.max(...newUrgentMs) }),
  }
}

async function measureQueue(
  open: typeof pgBoss,
  url: string,
  count: number,
  onStored: () => void,
): Promise<Figures> {
  let [started, storeMs, elapsed] = [0, 0, stopwatch()]
  const queue = await open(
    url,
    () => void started++,
    async insert => {
      const storing = stopwatch()
      for (let from = 0; from < count; from += LIST_LENGTH) {
        const payloadOf = (_: unknown, i: number): object => ({
          n: from + i,
          text: randomBytes(PAYLOAD_BYTES * 0.75).toString('base64'),
        })
        await insert(Array.from({ length: Math.min(LIST_LENGTH, count - from) }, payloadOf))
      }
      storeMs = storing().ms
      onStored()
      elapsed = stopwatch()
    },
  )
  while (started < count || !(await queue.hasCompleted(count))) await sleep(10)
  const { ms, cpuUs } = elapsed()
  await queue.close()
  return { storedPerSec: (count / storeMs) * 1000, perSec: (count / ms) * 1000, drainCpuUs: cpuUs / count }
}
