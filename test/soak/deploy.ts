/**
 * Deployment and outage scenarios for three application instances that share a database and each make ten calls per
 * second (support/instances.ts). No acknowledged task may be lost, and no instance may use more than three connections.
 *
 * deploy.long.test.ts runs the scenarios among other tests. `npm run soak -- deploy` runs them on the built package and
 * also checks latency.
 */

import { spawn } from 'node:child_process'
import { loadavg } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { RECONNECT_GRACE_MS } from '../../src/adapters/failover/disconnected-holders.ts'
import { LEASE_MS } from '../../src/adapters/stores/databases/slots.ts'
import { type App, builtPackage, Instances, type Note } from '../support/instances.ts'
import { startPgBouncer } from '../support/pgbouncer.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisServer } from '../support/redis-server.ts'
import { sourceAt } from '../support/source-at.ts'
import { TcpProxy } from '../support/tcp-proxy.ts'

export interface DeployOptions extends Pick<App, 'entry' | 'listen' | 'schedulers' | 'isOneMachine'> {
  readonly store: 'postgres' | 'redis'
  /**
   * Latency bound for calls. After `kill -9` on another machine, calls for the dead node's tasks may take one lease
   * longer, or one reconnection grace period longer if the nodes connect directly to PostgreSQL.
   */
  readonly slowestMs: number
  /** The entry file of an earlier Carillon version. */
  readonly earlier?: string | undefined
  readonly say?: (line: string) => void
}

const CONNECTIONS_MAX = 3
const DRAIN_MS_MAX = 300_000
const IDLE_MS = 20_000
/** A run that started within this time of a kill may repeat, because its completion may not have been written. */
const UNWRITTEN_MS = 1000

class Scene {
  readonly failures: string[] = []
  readonly options: DeployOptions
  readonly #ends: Array<() => Promise<unknown>> = []
  #isPooled = false
  url!: string
  server!: PostgresServer | RedisServer
  app!: Instances

  constructor(options: DeployOptions) {
    this.options = options
  }

  /** Without a latency bound, calls may wait for the mesh and miss their deadline. */
  get #isUntimed(): boolean {
    return this.options.slowestMs === Number.POSITIVE_INFINITY
  }

  /** Registers a resource to stop when the scenario ends. */
  keep<T extends { stop(): Promise<unknown> }>(thing: T): T {
    this.#ends.unshift(() => thing.stop())
    return thing
  }

  /** Starts three instances under load. */
  async begin({
    isPooled = false,
    entry = this.options.entry,
    schedulers = this.options.schedulers,
  } = {}): Promise<void> {
    const { store, listen, isOneMachine } = this.options
    const server = this.keep(
      await (store === 'redis' ? RedisServer.start() : PostgresServer.start({ fsync: true })),
    )
    const { port } = isPooled ? this.keep(await startPgBouncer(server.port)) : server
    const url = server.database().replace(`:${server.port}`, `:${port}`)
    this.#isPooled = isPooled
    this.url = url
    this.server = server
    this.app = this.keep(new Instances({ library: 'carillon', url, entry, listen, schedulers, isOneMachine }))
    await this.app.startThree()
    await this.app.ask('load')
    await sleep(1000)
  }

  check(holds: boolean, failure: string): void {
    if (!holds) this.failures.push(failure)
  }

  /**
   * Checks the calls that are made during `act`. An instance's first calls have no latency bound, because they wait for
   * its startup.
   */
  async calm(
    what: string,
    act: () => Promise<unknown>,
    { plainMs = this.options.slowestMs, namedMs = plainMs, mayTimeOut = this.#isUntimed }: Limits = {},
  ): Promise<void> {
    const from = Date.now()
    await act()
    await this.app.ask('rest')
    const calls = this.app.notes.filter(({ ms, at }) => ms !== undefined && at >= from)
    const refused = calls.filter(({ kind }) => kind === 'refused')
    const slowest = (isNamed: boolean): number =>
      Math.round(
        Math.max(
          0,
          ...calls.filter(call => call.isNamed === isNamed && call.isFirst !== true).map(({ ms = 0 }) => ms),
        ),
      )
    const [plain, named] = [slowest(false), slowest(true)]
    const figures = `${calls.length} calls, ${refused.length} refused, the slowest ${plain} ms, with an id ${named} ms`
    this.options.say?.(`${what}: ${figures} (load ${loadavg()[0]?.toFixed(1)})`)
    const unexpected = refused.filter(call => !(mayTimeOut && hasTimedOut(call)))
    this.check(calls.length > 0 && unexpected.length === 0, `${what}: ${figures}: ${unexpected[0]?.why}`)
    this.check(
      plain < plainMs && named < namedMs,
      `${what}: ${figures}: allowed are ${plainMs} and ${namedMs} ms`,
    )
    await this.app.ask('load')
    // Timeouts that a busy machine caused must stop once the instances have settled.
    if (unexpected.length < refused.length)
      await this.calm(`${what}, after timeouts`, () => sleep(LEASE_MS), { mayTimeOut: false })
  }

  async nothingLost(what: string, mayRunTwice: (first: Note) => boolean = () => false): Promise<void> {
    const lost = await this.app.lost()
    const { twice } = this.app
    this.options.say?.(`${what}: ${lost.length} lost, ${twice.length} twice`)
    this.check(lost.length === 0, `${what}: lost are ${lost.slice(0, 5).join(', ')}`)
    for (const first of twice) this.check(mayRunTwice(first), `${what}: ${first.task} ran twice`)
    await this.app.ask('load')
  }

  noTakeover(what: string): void {
    const line = this.app.lines.find(each => each.includes('stopped without a graceful shutdown'))
    this.check(line === undefined, `${what}: a live node was taken for dead: ${line}`)
  }

  /** Waits until the mesh has one member per scheduler. */
  async drained(): Promise<void> {
    const { schedulers = 1 } = this.options
    const memberCount = async (): Promise<number | undefined> =>
      (await this.app.living[0]?.ask('members'))?.members
    const until = Date.now() + DRAIN_MS_MAX
    while ((await memberCount()) !== schedulers && Date.now() < until) await sleep(2000)
    const count = await memberCount()
    this.check(count === schedulers, `${count} members remain: ${this.app.lines.join('\n')}`)
  }

  async deploys(changes?: Partial<App>): Promise<void> {
    await this.calm('a deploy in place', () => this.app.deploy('in place', changes))
    await this.calm('an overlapping deploy', () => this.app.deploy('overlapping', changes))
    await this.nothingLost('after both')
    const logged = this.app.lines.filter(
      line => !(this.#isUntimed && line.includes('The mesh is not ready yet')),
    )
    this.check(logged.length === 0, `a deploy has logged: ${logged.join('\n')}`)
  }

  async kill(): Promise<void> {
    const { slowestMs, isOneMachine, store } = this.options
    const leaseMs = isOneMachine === true ? 0 : LEASE_MS
    const detectionMs =
      store === 'postgres' && !this.#isPooled ? Math.min(leaseMs, RECONNECT_GRACE_MS) : leaseMs
    let killedAt = 0
    const kill = async (): Promise<void> => {
      await sleep(1000)
      await this.app.living[0]?.end('SIGKILL')
      killedAt = Date.now()
      await sleep(leaseMs + 2000)
    }
    await this.calm('kill -9 of one', kill, { namedMs: slowestMs + detectionMs })
    // This covers the killed node's own runs and those that it dispatched to other nodes, which may start just after
    // the kill.
    await this.nothingLost('after it', ({ at }) => Math.abs(at - killedAt) < UNWRITTEN_MS)
  }

  /** Checks the recovery from a database outage. Calls may be rejected during the outage. */
  async outage(what: string, act: () => Promise<void>): Promise<void> {
    const { app } = this
    const began = Date.now()
    await act()
    const from = Date.now()
    const isServed = (): boolean => {
      const taken = app.notes.filter(({ kind, at, ms = 0 }) => kind === 'taken' && at - ms > from)
      // Only a call without an ID proves that the instance has regained its own slot.
      return app.living.every(({ name }) =>
        [true, false].every(named => taken.some(({ by, isNamed }) => by === name && isNamed === named)),
      )
    }
    while (!isServed() && Date.now() - from < 60_000) await sleep(100)
    this.options.say?.(`${what}: all take calls ${Date.now() - from} ms after the server is back`)
    this.check(isServed(), `${what}: not all take calls again`)
    // Runs in flight between two instances may repeat, because their messages are lost.
    await this.nothingLost(what, ({ at }) => at > began - 4000)
    await this.calm(`${what}, later`, () => sleep(LEASE_MS + 1000))
    this.check(app.living.length === 3, `${what}: an instance has ended: ${app.lines.join('\n')}`)
  }

  async stop(): Promise<void> {
    for (const end of this.#ends) await end()
  }
}

interface Limits {
  readonly plainMs?: number
  readonly namedMs?: number
  readonly mayTimeOut?: boolean
}

/** Whether a rejected call waited for its deadline. The shortest deadline is the 5 seconds for a write. */
function hasTimedOut({ why = '', ms = 0 }: Note): boolean {
  return ms >= 4900 && /^(?:NOT_OWNER|NOT_DURABLE|STORE_UNREACHABLE) /.test(why)
}

const NO_LIMITS = { plainMs: Number.POSITIVE_INFINITY }

const SCENARIOS = {
  /** Runs both kinds of rolling deploy and a `kill -9`. Then stops all instances and restarts one. */
  async rolling(scene: Scene) {
    await scene.begin()
    await scene.deploys()
    await scene.kill()
    const { app } = scene
    await Promise.all(app.living.map(each => each.end('SIGTERM')))
    const from = performance.now()
    await scene.calm('all stopped, one comes back', () => app.start())
    scene.options.say?.(
      `its first calls are answered ${Math.round(performance.now() - from)} ms after its start`,
    )
    scene.check((await app.lost()).length === 0, 'not all has run at the one that came back')
  },

  /**
   * Measures the idle cost after a short load. The bounds apply only to PostgreSQL with messaging through the database.
   */
  async idle(scene: Scene) {
    await scene.begin()
    const { app, server, url, options } = scene
    await app.ask('rest')
    const bare = await scene.keep(new Instances({ library: 'none', url })).start()
    await sleep(IDLE_MS)
    const perSec = (1000 * (await server.statementsDuring(() => sleep(IDLE_MS)))) / IDLE_MS
    const [base = 0, ...rss] = await Promise.all(
      [bare, ...app.living].map(async each => (await each.ask('rest')).rssBytes),
    )
    const mb = Math.round((Math.max(...rss) - base) / 1e6)
    const figures = `${mb} MB above the driver alone, ${perSec.toFixed(1)} statements a second of all three`
    options.say?.(figures)
    if (options.store === 'postgres' && options.listen === undefined)
      scene.check(mb <= 60 && perSec < 10, figures)
  },

  async pooler(scene: Scene) {
    await scene.begin({ isPooled: true })
    await scene.deploys()
    await scene.kill()
  },

  /** A proxy repeatedly closes all connections of one instance, which must keep its slot. */
  async disconnect(scene: Scene) {
    await scene.begin()
    await scene.outage('closed connections', async () => {
      for (const { proxy } of [...scene.app.living, ...scene.app.living]) {
        proxy.cut()
        await sleep(1700)
      }
    })
    scene.noTakeover('closed connections')
  },

  /** The database server crashes and stays down for longer than a lease. */
  async restart(scene: Scene) {
    await scene.begin()
    await scene.outage('a restart of the server', async () => {
      await scene.server.crash()
      await sleep(LEASE_MS + 1000)
      await scene.server.up()
    })
  },

  /** The database fails over to a replica that lacks the last second of writes. */
  async replica(scene: Scene) {
    await scene.begin()
    const { server, app } = scene
    const link = scene.keep(await TcpProxy.to(server.port))
    const standby = scene.keep(
      await (server instanceof RedisServer ? RedisServer : PostgresServer).standbyOf(link.port),
    )
    await scene.outage('a fail-over', async () => {
      await sleep(1000)
      link.isClosed = true
      link.cut()
      const cutAt = Date.now()
      const hasWritten = ({ name }: { name: string }): boolean =>
        app.notes.some(
          ({ kind, by, isNamed, at, ms = 0 }) =>
            kind === 'taken' && by === name && !isNamed && at - ms > cutAt,
        )
      await sleep(1000)
      while (!app.living.every(hasWritten) && Date.now() - cutAt < 60_000) await sleep(100)
      await server.crash()
      standby.promote()
      app.moveTo(standby.port)
    })
    const restored = app.lines.filter(line => line.includes('has written them again'))
    scene.check(
      restored.length >= (scene.options.schedulers ?? 1),
      `not each scheduler has written again what the replica lacks: ${app.lines.join('\n')}`,
    )
  },

  /** Upgrades and rolls back, and drains surplus slots. The earlier version is not held to the latency and connection bounds. */
  async upgrade(scene: Scene) {
    const { earlier, entry, schedulers } = scene.options
    await scene.begin({ entry: earlier, schedulers: 3 })
    const { app } = scene
    const to = { entry: entry ?? join(ROOT, 'src/index.ts'), schedulers }
    await scene.calm('an upgrade in place', () => app.deploy('in place', to, 3000), NO_LIMITS)
    await scene.calm('an overlapping way back', () => app.deploy('overlapping', {}, 3000), NO_LIMITS)
    await scene.calm('an overlapping upgrade', () => app.deploy('overlapping', to, 3000), NO_LIMITS)
    await scene.nothingLost('after all three', () => true)
    scene.noTakeover('the upgrades')
    const upgradedAt = Date.now()
    await scene.calm('the drain of surplus slots', () => scene.drained(), NO_LIMITS)
    await scene.nothingLost('after it', ({ at }) => at < upgradedAt)
    await scene.calm('a way back after the drain', () => app.deploy('overlapping', {}, 3000), NO_LIMITS)
    await scene.nothingLost('after it', () => true)
  },
}

export type Scenario = keyof typeof SCENARIOS

/** Returns the failures. */
export async function runScenario(name: Scenario, options: DeployOptions): Promise<string[]> {
  const scene = new Scene(options)
  try {
    await SCENARIOS[name](scene)
    const own = scene.app.all.filter(
      ({ entry }) => options.earlier === undefined || entry !== options.earlier,
    )
    const most = Math.max(...own.map(({ proxy }) => proxy.connectionsMax))
    options.say?.(`at most ${most} connections of an instance`)
    scene.check(most <= CONNECTIONS_MAX, `an instance had ${most} connections`)
    return scene.failures
  } finally {
    await scene.stop()
  }
}

const ROOT = join(import.meta.dirname, '../..')
/** Version 0.6.1, the oldest release that supports a rolling upgrade. */
const EARLIER_COMMIT = '4b8cddea9'

interface SoakOptions extends Pick<DeployOptions, 'store' | 'listen' | 'schedulers' | 'isOneMachine'> {
  readonly scenario: string | undefined
  /** Number of busy-loop processes that compete for the CPU. */
  readonly busy: number
}

export async function deploy({ scenario, busy, ...options }: SoakOptions): Promise<string[]> {
  const all = (Object.keys(SCENARIOS) as Scenario[]).filter(
    name => name !== 'pooler' || options.store === 'postgres',
  )
  const names = all.filter(name => scenario === undefined || name === scenario)
  if (names.length === 0) return [`there is no scenario "${scenario}": there are ${all.join(', ')}`]
  const entry = builtPackage()
  const loops = Array.from({ length: busy }, () =>
    spawn('sh', ['-c', `while kill -0 ${process.pid}; do :; done 2>&-`]),
  )
  const failures: string[] = []
  try {
    for (const name of names) {
      console.log(name)
      const earlier = name === 'upgrade' ? sourceAt(EARLIER_COMMIT) : undefined
      const say = (line: string): void => console.log(`  ${line}`)
      failures.push(
        ...(await runScenario(name, { ...options, entry, earlier, say, slowestMs: busy > 0 ? 5000 : 1000 })),
      )
    }
  } finally {
    for (const loop of loops) loop.kill()
  }
  return failures
}
