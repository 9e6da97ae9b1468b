/** The nodes and clients of a comparison on the simulated shared database. */

import type { LocalNode } from '../../src/api/local-node.ts'
import type { Handlers, Node } from '../../src/api/types.ts'
import type { Random } from '../../src/ports/random.ts'
import { installBackend } from '../instances/backend.ts'
import { DatabaseServer } from '../instances/database-server.ts'
import { InstancesHistory, type InstancesPorts } from '../instances/history.ts'
import { InstanceProcess } from '../instances/instance-process.ts'
import { Replacements } from '../instances/replacements.ts'
import { installVirtualGlobals } from '../instances/virtual-globals.ts'
import type { LifecyclePorts } from '../lifecycle/fleet.ts'
import { pickOf } from '../seeded-random.ts'
import type { CallOptions, Deployment } from './deployment.ts'
import { createHandlers, LONG_HANDLER } from './handlers.ts'
import type { Observations } from './observations.ts'

/** The grace period of a shutdown, and the time limit of a start or a drain. */
const STEP_MS_MAX = 60_000
/** The stories tolerate a delay of a few seconds. */
const DOWNTIME_MS_MAX = 5000
/** A surplus scheduler drains a minute after its engine has started. */
const SURPLUS_DRAIN_MS = 65_000
/** An idle scheduler's drain takes about this long. */
const DRAIN_INTERRUPTION_MS_MAX = 1500

/** One client runs the long handler and never stops. A second client only makes calls. */
export class DatabaseDeployment implements Deployment {
  readonly name = 'fleet'
  readonly hasDowntime: boolean
  readonly programMs = 120_000
  readonly random: Random
  readonly #ports: InstancesPorts
  readonly #server: DatabaseServer
  readonly #handlers: Handlers
  readonly #longHandlers: Handlers
  readonly #replacements = new Replacements()
  readonly #hasSmallBudget: boolean
  readonly #eventMs: number
  readonly #nodes: InstanceProcess[] = []
  readonly #clients: InstanceProcess[] = []
  /** The `mesh.schedulers` option of new nodes. */
  #schedulers: number

  constructor({ history, trace, random: root }: LifecyclePorts, seen: Observations) {
    const random = root.fork('database')
    const { [LONG_HANDLER]: long, ...handlers } = createHandlers(seen, ms => history.sleep(ms))
    const fail = history.fail.bind(history)
    this.random = random.fork('operations')
    this.#ports = { history: Object.assign(new InstancesHistory(history.clock), { fail }), trace, random }
    this.#server = new DatabaseServer(this.#ports, {
      latencyMs: pickOf(random, [0.5, 3, 15]),
      seesSessions: random.float() < 0.6,
    })
    this.#handlers = handlers
    this.#longHandlers = { [LONG_HANDLER]: long } as Handlers
    this.#hasSmallBudget = random.float() < 0.5
    this.#eventMs = pickOf(random, [0, 0.1, 1])
    this.#schedulers = pickOf(random, [1, 1, 2, 3])
    this.hasDowntime = random.float() < 0.5
  }

  get size(): string {
    return `${this.#upNodes.length} with mesh.schedulers ${this.#schedulers}`
  }

  async start(): Promise<void> {
    installVirtualGlobals(this.#replacements)
    installBackend(this.#replacements, this.#server)
    await this.#add(pickOf(this.random, [1, 3, 4]))
    await this.#start(this.#clients, 0, this.#longHandlers)
    await this.#start(this.#clients, 0, {})
  }

  dispose(): void {
    this.#replacements.restore()
  }

  call<T>(act: (node: Node) => Promise<T>, options?: CallOptions): Promise<T> {
    const up = [...this.#nodes, ...this.#clients].filter(({ isUp }) => isUp)
    const callers = options?.hasManyRequests === true ? this.#clients.slice(0, 1) : up
    const { process, api } = pickOf(this.#ports.random, callers)
    return process.run(() => act(api as unknown as Node))
  }

  readonly operations: Deployment['operations'] = {
    'a restart': async () => {
      if (this.#upNodes.length === 1 && !this.hasDowntime) return this.#deploy()
      await this.#startAfter(this.#close([pickOf(this.random, this.#upNodes)]), () => this.#add(1))
    },
    'a rolling deploy': () => this.#deploy(),
    'a blue-green deploy': () => {
      const old = this.#upNodes
      return this.#add(old.length).then(() => this.#close(old))
    },
    'a deploy of the calling client': () => {
      const old = this.#clients.slice(-1)
      return this.#start(this.#clients, 0, {}).then(() => this.#close(old))
    },
    scaling: () => this.#scaleTo(pickOf(this.random, [1, 2, 3, 6])),
    'scaling to the minimum': () =>
      this.#startAfter(this.#scaleTo(this.hasDowntime ? 0 : 1), async () => {
        await this.#ports.history.sleep(this.random.float() * DOWNTIME_MS_MAX)
        await this.#scaleTo(pickOf(this.random, [1, 3]))
      }),
    'a change of mesh.schedulers': async () => {
      const before = this.#schedulers
      this.#schedulers = pickOf(
        this.random,
        [1, 2, 3].filter(count => count !== before),
      )
      await this.#deploy()
      if (this.#schedulers < before)
        await this.#ports.history.sleep(pickOf(this.random, [0, SURPLUS_DRAIN_MS]))
    },
    'a drain': async () => {
      const node = pickOf(this.random, this.#upNodes)
      await this.#add(1)
      node.closing.abort()
      const api = node.api as LocalNode
      const { history, random } = this.#ports
      // A platform can stop the process at any step of the drain.
      const interruption = (): Promise<void> => history.sleep(random.float() * DRAIN_INTERRUPTION_MS_MAX)
      const end = pickOf(random, [interruption, interruption, (): Promise<unknown> => api.closed])
      await history.within(
        STEP_MS_MAX,
        `draining ${node.name}`,
        node.process.run(() => api.drain()).then(end),
      )
      await this.#close([node])
    },
  }

  get #upNodes(): InstanceProcess[] {
    return this.#nodes.filter(({ isUp }) => isUp)
  }

  /** Some platforms start the next process while the previous one is still finishing its shutdown. */
  async #startAfter(closed: Promise<void>, start: () => Promise<void>): Promise<void> {
    const { history, random } = this.#ports
    await (random.float() < 0.5 ? closed : Promise.race([closed, history.sleep(DOWNTIME_MS_MAX)]))
    await Promise.all([closed, start()])
  }

  async #deploy(): Promise<void> {
    for (const node of this.#upNodes) await this.#add(1).then(() => this.#close([node]))
  }

  async #scaleTo(count: number): Promise<void> {
    const nodes = pickOf(this.random, [this.#upNodes, this.#upNodes.reverse()])
    await (count > nodes.length ? this.#add(count - nodes.length) : this.#close(nodes.slice(count)))
  }

  async #add(length: number): Promise<void> {
    await Promise.all(
      Array.from({ length }, () => this.#start(this.#nodes, this.#schedulers, this.#handlers)),
    )
  }

  async #start(group: InstanceProcess[], schedulers: number, handlers: Handlers): Promise<void> {
    const name = `${schedulers === 0 ? 'client' : 'node'}-${group.length}`
    const started = new InstanceProcess(this.#ports, this.#server, name)
    const start = () => started.start({ schedulers, hasBacklog: this.#hasSmallBudget }, { handlers })
    group.push(started)
    started.process.chargePerEvent(this.#eventMs)
    await this.#ports.history.within(STEP_MS_MAX, `starting ${name}`, started.process.run(start))
  }

  async #close(processes: readonly InstanceProcess[]): Promise<void> {
    await Promise.all(processes.map(each => each.close(STEP_MS_MAX)))
  }
}
