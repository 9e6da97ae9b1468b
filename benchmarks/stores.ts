/**
 * Runs the same load on a data directory and on each database, with every commit synced. Job queues run on the same
 * server, each in its own database. Also measures a million pending tasks in PostgreSQL. `--stores mongodb,agenda`
 * selects a subset. Only one server runs at a time.
 */

import { DATABASES, type Database } from '../test/support/databases.ts'
import { PostgresServer } from '../test/support/postgres-server.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { JOB_QUEUES } from './job-queues.ts'
import { freshDir, removeDir } from './measure.ts'
import { pendingIn } from './pending.ts'
import { carillon, load } from './throughput.ts'

const ALL = ['level', ...Object.keys(DATABASES), ...JOB_QUEUES.map(({ name }) => name), 'pending']

export const stores: Benchmark = {
  name: 'stores',
  about: 'schedule and run to completion, over each store and in job queues, every commit synced',
  async run(options) {
    const chosen = options.stores?.split(',') ?? ALL
    const unknown = chosen.find(name => !ALL.includes(name))
    if (unknown !== undefined) throw new Error(`--stores ${unknown}: allowed are ${ALL.join(', ')}`)
    const results: BenchmarkResult[] = []
    if (chosen.includes('level')) {
      const dir = freshDir()
      results.push(...(await measure('LevelDB', ran => carillon({ dataDir: dir }, ran), options)))
      removeDir(dir)
    }
    for (const [store, database] of Object.entries(DATABASES))
      results.push(...(await over(store, database, chosen, options)))
    if (chosen.includes('pending')) results.push(await pendingInPostgres(options))
    return results
  },
}

/** Measures Carillon and the job queues on one database, as far as they are in `chosen`. */
async function over(
  store: string,
  { name, one }: Database,
  chosen: readonly string[],
  options: BenchmarkOptions,
): Promise<BenchmarkResult[]> {
  const queues = JOB_QUEUES.filter(queue => queue.store === store && chosen.includes(queue.name))
  if (!chosen.includes(store) && queues.length === 0) return []
  const server = await one('measured')
  try {
    const ours = chosen.includes(store)
      ? await measure(name, async ran => carillon({ store: await server.database() }, ran), options)
      : []
    const theirs: BenchmarkResult[][] = []
    for (const { name, open, share } of queues)
      theirs.push(await measure(name, async ran => open(await server.database(), ran), options, share))
    const both = ours.length > 0 && theirs.length > 0
    const whom = queues.length === 1 ? queues[0]?.name : 'the better job queue'
    return [...ours, ...theirs.flat(), ...(both ? [lead(`${name} over ${whom}`, ours, theirs)] : [])]
  } finally {
    await server.stop()
  }
}

async function measure(
  name: string,
  open: Parameters<typeof load>[0],
  { quick, say }: BenchmarkOptions,
  share?: number,
): Promise<BenchmarkResult[]> {
  const rows = await load(open, { quick, say: line => say(`${name}: ${line}`) }, share)
  return rows.map(row => ({ ...row, name: `${name}: ${row.name}` }))
}

/** Returns Carillon's throughput divided by that of the fastest job queue. */
function lead(name: string, ours: BenchmarkResult[], theirs: BenchmarkResult[][]): BenchmarkResult {
  const [bulk = Number.NaN, callers = Number.NaN] = [0, 1].map(
    row => (ours[row]?.perSec ?? 0) / Math.max(...theirs.map(rows => rows[row]?.perSec ?? 0)),
  )
  return { name, bulk, callers }
}

async function pendingInPostgres({ quick, say }: BenchmarkOptions): Promise<BenchmarkResult> {
  const n = quick ? 100_000 : 1_000_000
  say(`PostgreSQL: ${n} pending tasks`)
  const server = await PostgresServer.start({ fsync: true })
  try {
    const url = server.database()
    const database = new URL(url).pathname.slice(1)
    const size = (): number =>
      Number(server.sql(`select pg_total_relation_size('carillon.entries')`, database))
    const pending = pendingIn(url, n, size)
    return { ...pending, name: `PostgreSQL: ${pending.name}` }
  } finally {
    await server.stop()
  }
}
