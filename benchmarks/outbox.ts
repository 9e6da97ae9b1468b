/**
 * Measures an outbox relay on PostgreSQL: its idle cost, the time from a commit to the start of the handler, and the
 * rate of the application's transactions. With `--against`, measures the relay of that commit too.
 */

import { dirname, join } from 'node:path'
import pg from 'pg'
import { createNode } from '../src/index.ts'
import { enqueue, relayOutbox } from '../src/integrations/outbox/index.ts'
import { autocommit } from '../test/support/autocommit.ts'
import { PostgresServer } from '../test/support/postgres-server.ts'
import { sourceAt } from '../test/support/source-at.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { PAYLOAD, percentiles, sleep } from './measure.ts'

const IDLE_MS = 4000
const LOAD_MS = 400
const WRITERS = 8
const TASK = { name: 'work', payload: PAYLOAD }

interface Subject {
  readonly name: string
  readonly url: string
  /** The application's connections, which stand for another process. */
  readonly app: pg.Pool
  readonly start: (pool: pg.Pool) => ReturnType<typeof relayOutbox>
}

export const outbox: Benchmark = {
  name: 'outbox',
  about: 'the idle cost and the latency of an outbox relay on a syncing PostgreSQL',
  async run({ quick, against }) {
    const relays: Record<string, typeof relayOutbox> = {
      listening: relayOutbox,
      polling: (node, pool) => relayOutbox(node, pool, { listen: false }),
    }
    if (against !== undefined)
      relays[against] = (
        await import(join(dirname(sourceAt(against)), 'integrations/outbox/index.ts'))
      ).relayOutbox
    const server = await PostgresServer.start({ fsync: true })
    const waiting = new Map<unknown, () => void>()
    const node = await createNode({
      store: 'memory',
      handlers: { work: ({ payload }) => waiting.get(payload)?.() },
    })
    const subjects = Object.entries(relays).map(([name, relay]): Subject => {
      const url = server.database()
      const app = new pg.Pool({ connectionString: url, max: WRITERS, idleTimeoutMillis: 0 })
      return { name, url, app, start: pool => relay(node, pool) }
    })
    const latency = async ({ app, name }: Subject, pauseMs: number, count: number): Promise<number> => {
      const times: number[] = []
      for (let i = 0; i < count; i++) {
        await sleep(pauseMs + Math.random() * 50)
        const started = new Promise<void>(resolve => waiting.set(name, resolve))
        const from = performance.now()
        await enqueue(autocommit(app), { name: 'work', payload: name })
        await started
        times.push(performance.now() - from)
      }
      return percentiles(times).p50Ms
    }
    const rows: BenchmarkResult[] = []
    for (const subject of subjects) {
      // The short timeout makes the relay reconnect after each idle period, which is its worst case.
      const pool = new pg.Pool({ connectionString: subject.url, idleTimeoutMillis: 100 })
      const relay = await subject.start(pool)
      await sleep(1000)
      const statements = await server.statementsDuring(() => sleep(IDLE_MS))
      const [{ count }] = (
        await subject.app.query(
          'select count(*) - 1 as count from pg_stat_activity where datname = current_database()',
        )
      ).rows
      rows.push({
        name: subject.name,
        idleStatementsPerSec: (statements / IDLE_MS) * 1000,
        idlePoolConnections: pool.totalCount,
        idleServerConnections: Number(count),
        afterIdleP50Ms: await latency(subject, 800, quick ? 3 : 9),
        busyP50Ms: await latency(subject, 0, quick ? 10 : 40),
      })
      await relay.close()
      await pool.end()
    }
    const rates = subjects.map((): number[] => [])
    for (let turn = 0; turn < (quick ? 1 : 9); turn++)
      for (const [i, subject] of subjects.entries()) rates[i]?.push(await commitRate(subject))
    await Promise.all([node.close(), ...subjects.map(({ app }) => app.end())])
    await server.stop()
    return rows.map((row, i) => ({ ...row, commitsPerSec: percentiles(rates[i] ?? []).p50Ms }))
  },
}

async function commitRate({ url, app, start }: Subject): Promise<number> {
  const pool = new pg.Pool({ connectionString: url })
  const relay = await start(pool)
  const until = performance.now() + LOAD_MS
  let commits = 0
  const write = async (): Promise<void> => {
    for (; performance.now() < until; commits++) await enqueue(autocommit(app), TASK)
  }
  await Promise.all(Array.from({ length: WRITERS }, write))
  await relay.close()
  await pool.end()
  await app.query('truncate carillon_outbox')
  return (commits / LOAD_MS) * 1000
}
