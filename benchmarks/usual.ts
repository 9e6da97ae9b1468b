/**
 * Compares Carillon with pg-boss and graphile-worker in a typical deployment: three instances, one PostgreSQL server
 * that syncs its commits, and 1 KB payloads. The libraries run in turns, and each repetition starts with another one.
 *
 * `--delay MS` adds a network delay to each request to the database. `--only A,B` selects libraries or workloads by
 * name. `--against COMMIT` adds an earlier version of Carillon.
 */

import { builtPackage } from '../test/support/instances.ts'
import { PostgresServer } from '../test/support/postgres-server.ts'
import { packageAt } from '../test/support/source-at.ts'
import { TcpProxy } from '../test/support/tcp-proxy.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { type Contender, Deployment, INSTANCES, type Measurement, type Workload } from './usual-deployment.ts'

interface TimedWorkload {
  readonly workload: Workload
  /** The duration of an unmeasured first pass, in which V8 compiles the code that the workload uses. */
  readonly warmUpMs: number
  readonly ms: number
}

const WORKLOADS: Readonly<Record<string, TimedWorkload>> = {
  steady: { workload: { kind: 'steady', perSec: 300 / INSTANCES }, warmUpMs: 10_000, ms: 10_000 },
  long: { workload: { kind: 'steady', perSec: 300 / INSTANCES }, warmUpMs: 270_000, ms: 30_000 },
  callers: { workload: { kind: 'callers', callers: 16, hasKey: false }, warmUpMs: 4000, ms: 4000 },
  keyed: { workload: { kind: 'callers', callers: 16, hasKey: true }, warmUpMs: 4000, ms: 4000 },
  batches: { workload: { kind: 'batches', size: 500 }, warmUpMs: 3000, ms: 3000 },
  backlog: { workload: { kind: 'backlog', perSec: 10_000 }, warmUpMs: 1000, ms: 3000 },
}
/** These workloads and libraries run only if `--only` names them. */
const ON_REQUEST = ['long', 'three-schedulers', 'clients']
const SERVER_SETTINGS = { max_connections: 200, shared_preload_libraries: 'pg_stat_statements' }

let contenders: Record<string, Contender> | undefined
let turn = 0

export const usual: Benchmark = {
  name: 'usual',
  about:
    'three instances, one PostgreSQL server and 1 KB payloads, compared with pg-boss and graphile-worker',
  async run(options) {
    contenders ??= contendersOf(options)
    const all = select(contenders, options.only)
    const first = turn++ % all.length
    const measured = new Map<string, Map<string, Measurement>>()
    for (const [name, contender] of [...all.slice(first), ...all.slice(0, first)]) {
      options.say(`turn ${turn}: ${name}`)
      measured.set(name, await measureContender(contender, options))
    }
    return select(WORKLOADS, options.only).flatMap(([workload]) =>
      resultsOf(
        workload,
        new Map(all.map(([name]) => [name, measured.get(name)?.get(workload) as Measurement])),
      ),
    )
  },
}

function contendersOf({ against }: BenchmarkOptions): Record<string, Contender> {
  const carillon: Contender = { library: 'carillon', entry: builtPackage() }
  return {
    carillon,
    sql: { ...carillon, sql: true },
    'three-schedulers': { ...carillon, schedulers: INSTANCES },
    clients: { ...carillon, hasClients: true },
    ...(against !== undefined && { earlier: { library: 'carillon', entry: packageAt(against) } }),
    'pg-boss': { library: 'pg-boss' },
    'graphile-worker': { library: 'graphile-worker' },
  }
}

/** Returns the entries that `only` names, or the default entries if it names none of them. */
function select<T>(entries: Readonly<Record<string, T>>, only = ''): Array<[string, T]> {
  const named = Object.entries(entries).filter(([name]) => only.split(',').includes(name))
  return named.length > 0 ? named : Object.entries(entries).filter(([name]) => !ON_REQUEST.includes(name))
}

/** Each library gets a new server, so that it does not pay for the checkpoints and vacuuming of another library. */
async function measureContender(
  contender: Contender,
  { quick, only, delay }: BenchmarkOptions,
): Promise<Map<string, Measurement>> {
  const server = await PostgresServer.start({ fsync: true, settings: SERVER_SETTINGS })
  const proxy = delay === undefined ? undefined : await TcpProxy.to(server.port, Number(delay))
  const deployment = new Deployment(server)
  const share = quick ? 0.4 : 1
  try {
    server.sql('create extension pg_stat_statements')
    const url = Object.assign(new URL(server.database()), { port: (proxy ?? server).port })
    await deployment.start(contender, url.href)
    const measurements = new Map<string, Measurement>()
    for (const [name, { workload, warmUpMs, ms }] of select(WORKLOADS, only)) {
      await deployment.measure(workload, warmUpMs * share)
      measurements.set(name, await deployment.measure(workload, ms * share))
    }
    return measurements
  } finally {
    await deployment.stop()
    await proxy?.stop()
    await server.stop()
  }
}

/** Returns a row for each library, and a row with Carillon's ratios to each other library. */
function resultsOf(workload: string, measurements: ReadonlyMap<string, Measurement>): BenchmarkResult[] {
  const figuresOf = (measurement: Measurement): Array<[string, number]> =>
    Object.entries(measurement).filter(([, value]) => !Number.isNaN(value))
  const results: BenchmarkResult[] = [...measurements].map(([name, measurement]) => ({
    name: `${workload}: ${name}`,
    ...Object.fromEntries(figuresOf(measurement)),
  }))
  const pairs = [
    ...[...measurements.keys()].map(name => ['carillon', name] as const),
    ['sql', 'pg-boss'] as const,
  ]
  for (const [ownName, name] of pairs) {
    const [own, other] = [measurements.get(ownName), measurements.get(name)]
    if (own === undefined || other === undefined || other === own) continue
    const ratios = figuresOf(own).map(([field, value]) => [field, value / other[field as keyof Measurement]])
    results.push({ name: `${workload}: ${ownName} / ${name}`, ...Object.fromEntries(ratios) })
  }
  return results
}
