/**
 * Compares Carillon with job queues at their default settings, using three application instances and one PostgreSQL
 * server (test/support/instance-program.mjs). Measures the idle cost, and then call latency and errors during deploys
 * and crashes while each instance schedules ten tasks per second.
 */

import { type App, builtPackage, Instances, type Note } from '../test/support/instances.ts'
import { PostgresServer } from '../test/support/postgres-server.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { percentiles, sleep } from './measure.ts'

const APPS = [
  ['Carillon, through the database', { library: 'carillon', listen: 'database' }],
  ['Carillon, over TCP', { library: 'carillon', listen: '127.0.0.1:0' }],
  ['pg-boss', { library: 'pg-boss' }],
  ['graphile-worker', { library: 'graphile-worker' }],
] as const
/** How long to keep measuring after each kill. This must exceed the lease duration. */
const KILLED_MS = 8000

export const databaseMesh: Benchmark = {
  name: 'database-mesh',
  about: 'three instances and one PostgreSQL, idle and in a deploy, beside pg-boss and graphile-worker',
  async run(options) {
    const entry = builtPackage()
    const server = await PostgresServer.start({ fsync: true, settings: { max_connections: 100 } })
    const results: BenchmarkResult[] = []
    try {
      for (const [name, app] of APPS) {
        options.say(name)
        results.push({
          name,
          ...(await measured({ ...app, entry, url: server.database() }, server, options)),
        })
      }
      return results
    } finally {
      await server.stop()
    }
  },
}

async function measured(
  given: App,
  server: PostgresServer,
  { quick }: BenchmarkOptions,
): Promise<Record<string, number>> {
  const app = new Instances(given)
  const bare = new Instances({ ...given, library: 'none' })
  const idleMs = quick ? 3000 : 20_000
  const callsOf = async (act: () => Promise<unknown>): Promise<Note[]> => {
    const from = Date.now()
    await app.ask('load')
    await act()
    await app.ask('rest')
    return app.notes.filter(({ at, ms, isFirst }) => at >= from && ms !== undefined && isFirst !== true)
  }
  const timesOf = (calls: readonly Note[]) => percentiles(calls.map(({ ms = 0 }) => ms))
  try {
    await Promise.all([app.startThree(), bare.start()])
    await sleep(idleMs)
    const statements = await server.statementsDuring(() => sleep(idleMs))
    const [base = 0, ...rss] = await Promise.all(
      [...bare.living, ...app.living].map(async each => (await each.ask('rest')).rssBytes),
    )
    const idleConnections = Math.max(...app.living.map(({ proxy }) => proxy.connections))
    const calm = await callsOf(() => sleep(idleMs / 2))
    const deploy = await callsOf(async () => {
      await app.deploy('in place')
      await app.deploy('overlapping')
    })
    const twiceInDeploys = app.twice.length
    const kill = await callsOf(async () => {
      // Any instance can be Carillon's scheduler, whose crash delays calls the most.
      for (const instance of app.living) {
        await instance.end('SIGKILL')
        await sleep(KILLED_MS)
        await (await app.start()).ask('load')
      }
    })
    const notRun = await app.lost(KILLED_MS)
    const began = new Map(app.notes.filter(({ kind }) => kind === 'began').map(({ task, at }) => [task, at]))
    return {
      idleMbAbovePg: (Math.max(...rss) - base) / 1e6,
      idleStatementsPerSec: (1000 * statements) / idleMs,
      idleConnections,
      connectionsMax: app.connectionsMax,
      callP50Ms: timesOf(calm).p50Ms,
      untilRunP50Ms: percentiles(
        calm.map(({ task, at, ms = 0 }) => (began.get(task) ?? Number.NaN) - at + ms),
      ).p50Ms,
      deployMaxMs: timesOf(deploy).maxMs,
      killMaxMs: timesOf(kill.filter(({ isNamed }) => isNamed !== true)).maxMs,
      killWithIdMaxMs: timesOf(kill.filter(({ isNamed }) => isNamed === true)).maxMs,
      refused: app.notes.filter(({ kind }) => kind === 'refused').length,
      notRun: notRun.length,
      twiceInDeploys,
      twiceAfterKills: app.twice.length - twiceInDeploys,
    }
  } finally {
    await Promise.all([app.stop(), bare.stop()])
  }
}
