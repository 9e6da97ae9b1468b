/**
 * `npm run soak -- NAME` runs a test that takes too long for `npm run test:all`. The tests are listed in
 * docs/internals/testing.md.
 */

import { parseArgs } from 'node:util'
import { DATABASES } from '../support/databases.ts'
import { cpuQuota } from './cpu-quota.ts'
import { crash } from './crash.ts'
import { deploy } from './deploy.ts'
import { forecast } from './forecast.ts'
import { hours } from './hours.ts'
import { latency } from './latency.ts'
import { longLoop } from './long-loop.ts'
import { mesh } from './mesh.ts'
import { meshKills } from './mesh-kills.ts'
import { meshLoad } from './mesh-load.ts'
import { meshPartitions } from './mesh-partitions.ts'
import { overload } from './overload.ts'
import { replication } from './replication.ts'
import { rollingRestart } from './rolling-restart.ts'
import { sharedLimits } from './shared-limits.ts'
import { simulation } from './simulation.ts'
import { zones } from './zones.ts'

const STORES = Object.keys(DATABASES)
const CLUSTERS = STORES.filter(store => DATABASES[store]?.three !== undefined)

const USAGE = `npm run soak -- NAME [options]
  crash       a real process under load, killed with kill -9: --kills N (default 200);
              --store ${STORES.join(', ')}: its database crashes as well and loses its connections,
              and the process stands still past its lease; --servers 3 (${CLUSTERS.join(', ')}): the leader crashes, another one, and all
  mesh-kills  three real processes, one killed with kill -9 at a time, each third with its disk: --kills N (default 200);
              --store, as above: all keep their tasks there, each task once
  deploy      three instances of an app over one database: idle, deploys, kill -9, a server that restarts or fails over, an upgrade;
              --store postgres (default) or redis, --scenario NAME (default all), --busy N loops beside them,
              --schedulers N (default 1), --listen ADDRESS (default database), --one-machine: they see each other's processes end
  mesh-partitions  real processes, each with a network of its own, cut into parts: --scenario NAME (default all)
  mesh-load   three real processes under an even load, whose memory and handles must not grow: --minutes M (default 30)
  rolling-restart  real processes restart one at a time under a light load of all guarantees: --nodes N (default 30)
  cpu-quota   real processes with a quarter of a core each join and drain, and no call may fail
  overload    three instances on PostgreSQL, with a quarter of a core each, get three times too much load: --seconds N (default 120)
  shared-limits  three real processes share a rate limit through 429 responses, a rolling deploy and kill -9
  forecast    estimated against real waits, in virtual time: --runs N (default 1000), --scenario NAME (default all)
  long-loop   run.each over 1,000,000 rows in real processes, through three deploys and then through kill -9
  simulation  seeds of the simulator, each in every mix of faults: --seeds N (default 1000)
  mesh        seeds of simulated meshes without tasks, each in the next mix of faults: --seeds N (default 2000)
  tasks       the same with tasks and their judges: --seeds N (default 5000)
  hours       meshes with tasks for six virtual hours, whose engines must not hold more from hour to hour: --seeds N (default 8)
  replication seeds of its explorer, of every mix: --seeds N (default 1000)
  latency     tests with upper bounds on real time, which need an idle machine
  zones       recurrence around each change of each time zone, against a walk through all minutes
  --seed N    the first seed (default: crash one by chance, else 1)`

const { values, positionals } = read()
const [name] = positionals
const seed = number('seed', values.seed, name === 'crash' ? Math.floor(Math.random() * 2 ** 31) : 1, 0)
const { store = 'level' } = values
const stores = ['level', ...(name === 'deploy' ? ['postgres', 'redis'] : STORES)]
if (!stores.includes(store)) refuse(`--store ${store}: allowed are ${stores.join(', ')}`)
const servers = number('servers', values.servers, 1, 1)
if (servers !== 1 && (servers !== 3 || !CLUSTERS.includes(store)))
  refuse(`--servers ${servers}: allowed is 1, and 3 with --store ${CLUSTERS.join(', ')}`)
let failures: string[]
if (name === 'crash') {
  failures = await crash({ kills: number('kills', values.kills, 200, 1), seed, store, servers })
} else if (name === 'mesh-kills') {
  failures = await meshKills({ kills: number('kills', values.kills, 200, 1), seed, store })
} else if (name === 'deploy') {
  failures = await deploy({
    ...{ store: store === 'redis' ? store : 'postgres', scenario: values.scenario, listen: values.listen },
    schedulers: number('schedulers', values.schedulers, 1, 1),
    ...{ busy: number('busy', values.busy, 0, 0), isOneMachine: values['one-machine'] },
  })
} else if (name === 'mesh-partitions') {
  failures = await meshPartitions({ seed, scenario: values.scenario })
} else if (name === 'mesh-load') {
  failures = await meshLoad({ minutes: number('minutes', values.minutes, 30, 1) })
} else if (name === 'rolling-restart') {
  failures = await rollingRestart(number('nodes', values.nodes, 30, 3), seed)
} else if (name === 'simulation') {
  failures = await simulation({ seeds: number('seeds', values.seeds, 1000, 1), seed })
} else if (name === 'mesh') failures = await mesh({ seeds: number('seeds', values.seeds, 2000, 1), seed })
else if (name === 'tasks') {
  failures = await mesh({ seeds: number('seeds', values.seeds, 5000, 1), seed, hasTasks: true })
} else if (name === 'hours') {
  failures = await hours({ seeds: number('seeds', values.seeds, 8, 1), seed })
} else if (name === 'replication') {
  failures = await replication({ seeds: number('seeds', values.seeds, 1000, 1), seed })
} else if (name === 'zones') failures = zones()
else if (name === 'cpu-quota') failures = await cpuQuota()
else if (name === 'overload') failures = await overload(number('seconds', values.seconds, 120, 1))
else if (name === 'shared-limits') failures = await sharedLimits()
else if (name === 'forecast')
  failures = await forecast(number('runs', values.runs, 1000, 1), seed, values.scenario)
else if (name === 'long-loop') failures = longLoop()
else if (name === 'latency') failures = latency()
else refuse(name === undefined ? 'which soak?' : `there is no soak "${name}"`)
for (const failure of failures.slice(0, 20)) console.error(`FAILED: ${failure}`)
process.exit(failures.length === 0 ? 0 : 1)

function read() {
  try {
    return parseArgs({
      allowPositionals: true,
      options: {
        kills: { type: 'string' },
        nodes: { type: 'string' },
        runs: { type: 'string' },
        minutes: { type: 'string' },
        seconds: { type: 'string' },
        seeds: { type: 'string' },
        seed: { type: 'string' },
        scenario: { type: 'string' },
        store: { type: 'string' },
        servers: { type: 'string' },
        listen: { type: 'string' },
        busy: { type: 'string' },
        schedulers: { type: 'string' },
        'one-machine': { type: 'boolean' },
      },
    })
  } catch (error) {
    refuse((error as Error).message)
  }
}

function number(option: string, text: string | undefined, otherwise: number, least: number): number {
  const value = text === undefined ? otherwise : Number(text)
  if (!Number.isSafeInteger(value) || value < least)
    refuse(`--${option} ${text}: allowed are whole numbers from ${least}`)
  return value
}

function refuse(why: string): never {
  console.error(`${why}\n${USAGE}`)
  process.exit(2)
}
