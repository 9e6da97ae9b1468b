/** The nodes and clients of a test mesh. The fleet starts them, and performs the operations that change them. */

import { SimulatedSwitch } from '../sim/network/switch.ts'
import { SimulatedProcess } from '../sim/process.ts'
import type { SeededRandom } from '../sim/seeded-random.ts'
import { UnhashedTrace } from '../sim/trace.ts'
import type { VirtualClock } from '../sim/virtual-clock.ts'
import type { Handlers, Node } from '../src/api/types.ts'
import { CarillonError, isCarillonError } from '../src/errors.ts'
import { invalid } from '../src/model/task/options/schema.ts'
import { Driver } from './driver.ts'
import type { RunLog } from './run-log.ts'
import { type MeshSettings, NODES_MAX } from './settings.ts'
import { SimulatedClient } from './simulated-client.ts'
import { SimulatedInstance } from './simulated-instance.ts'
import { SimulatedNode } from './simulated-node.ts'
import { TestDatabase } from './test-database.ts'
import { type Application, hostNameOf, type ProcessPorts, RANGES, type TestProcess } from './test-process.ts'
import { SETTLE_MS, type UserTimers, WorkTimers } from './timers.ts'
import { type Registration, trackedNode } from './tracked-node.ts'
import type { TestProcessId } from './types.ts'

/** The virtual time allowed for bootstrapping, which is complete when every range has an owner. */
export const BOOTSTRAP_MS_MAX = 120_000
/** Network links have no latency or loss, so that tasks run exactly at their scheduled times. */
const IDEAL_LINK = {
  latencyMs: 0,
  jitterMs: 0,
  loss: 0,
  duplicate: 0,
  late: 0,
  bytesPerMs: Number.POSITIVE_INFINITY,
}

interface FleetPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly log: RunLog
  readonly userTimers: UserTimers
}

/** The code that a process runs, and the object that the test has received from the latest start. */
interface Deployment {
  application: Application
  api?: Node
  /** The handlers, middleware and listeners that the test has added to `api`. */
  registrations: Registration[]
}

export class Fleet {
  readonly driver: Driver
  readonly switch: SimulatedSwitch
  /** Set if the nodes share a database. They then communicate through the database, and not through the switch. */
  readonly database: TestDatabase | undefined
  /** Every node and client, oldest first. */
  readonly processes: TestProcess[] = []
  readonly #ports: FleetPorts
  readonly #settings: MeshSettings
  readonly #workTimers: WorkTimers
  readonly #deployments = new Map<TestProcess, Deployment>()
  readonly #processByApi = new WeakMap<object, TestProcess>()
  readonly #drained = new Set<TestProcess>()
  /** The handlers of the latest deploy, which new nodes get. */
  #handlers: Handlers
  #state: 'bootstrapping' | 'open' | 'closed' = 'bootstrapping'

  constructor(ports: FleetPorts, settings: MeshSettings) {
    const { clock, random } = ports
    this.#ports = ports
    this.#settings = settings
    this.#handlers = settings.handlers
    this.#workTimers = new WorkTimers(clock)
    this.switch = new SimulatedSwitch({ clock, random: random.fork('switch') }, { conditions: IDEAL_LINK })
    this.driver = new Driver(
      {
        ...ports,
        workTimers: this.#workTimers,
        processes: this.processes,
        // A delayed frame can carry work that no timer waits for.
        quietMsMin: () => (this.switch.delaysFrames ? SETTLE_MS : 0),
      },
      { handlerMs: settings.handlerMs, isStandalone: this.isStandalone },
    )
    this.database = settings.store && new TestDatabase(clock, random.fork('database'), this.driver)
  }

  get isStandalone(): boolean {
    return this.#settings.nodes === 1 && this.#settings.store === undefined
  }

  get nodes(): TestProcess[] {
    return this.processes.filter(({ number }) => number >= 0)
  }

  get clients(): TestProcess[] {
    return this.processes.filter(({ number }) => number < 0)
  }

  /** Returns the object from the latest start, or undefined if no start has succeeded yet. */
  apiOf(process: TestProcess): Node | undefined {
    return this.#deploymentOf(process).api
  }

  find(id: TestProcessId, field: string): TestProcess {
    const found =
      typeof id === 'number' ? this.processes.find(({ number }) => number === id) : this.#processByApi.get(id)
    if (found !== undefined) return found
    throw invalid(
      field,
      id,
      `a node index from 0 to ${this.nodes.length - 1}, or a node or client of this test mesh`,
    )
  }

  /** Rejects with the engine's error if a node fails to start. */
  async bootstrap(): Promise<void> {
    await this.database?.open()
    const nodes = Array.from({ length: this.#settings.nodes }, () => this.#createNode(this.#handlers))
    await this.driver.call(Promise.all(nodes.map(node => this.#start(node))))
    const ownedRanges = ({ engine }: TestProcess): number => engine?.mesh?.ranges.status().acting ?? 0
    const isBootstrapped = (): boolean =>
      this.database !== undefined
        ? nodes.every(({ isReady }) => isReady)
        : this.isStandalone || nodes.reduce((sum, node) => sum + ownedRanges(node), 0) === RANGES
    if (!(await this.driver.until(isBootstrapped, this.#ports.clock.now() + BOOTSTRAP_MS_MAX)))
      throw new CarillonError('STUCK', 'The test mesh failed to start. This is a bug in Carillon.')
    this.#state = 'open'
  }

  async add(handlers: Handlers = this.#handlers): Promise<Node> {
    this.requireMesh('add a node')
    if (this.nodes.length - this.#drained.size >= NODES_MAX)
      throw new CarillonError(
        'CONFLICT',
        `Cannot add a node, because the test mesh has ${NODES_MAX} nodes, the maximum. Drain a node first.`,
      )
    const node = this.#createNode(handlers)
    const api = await this.#startLater(node)
    await this.untilReady(node)
    return api
  }

  async addClient(application: Partial<Application>): Promise<Node> {
    this.requireMesh('connect a client')
    const number = -1 - this.clients.length
    const client =
      this.#createInstance(number) ??
      new SimulatedClient(number, this.#portsOf(number), () => this.#addresses)
    const { profile, concurrency } = this.#settings
    this.#register(client, { profile, concurrency, handlers: {}, ...application })
    return this.#startLater(client)
  }

  crash(process: TestProcess, powerCut: boolean): void {
    if (!process.isUp)
      throw new CarillonError('CONFLICT', `Cannot crash ${process.name}, because it is already down.`)
    this.driver.recordFault()
    process.kill(powerCut)
  }

  /** With `registersAgain`, the new process repeats the old one's `handle()`, `use()` and `on()` calls. */
  async restart(
    process: TestProcess,
    options: {
      readonly wipe?: boolean
      readonly handlers?: Handlers | undefined
      readonly registersAgain?: boolean
    },
  ): Promise<Node> {
    if (process.isUp && process.isClosed) await this.driver.call(process.ended)
    if (process.isUp)
      throw new CarillonError(
        'CONFLICT',
        `Cannot restart ${process.name}, because it is still running. Crash or close it first.`,
      )
    if (this.#drained.has(process))
      throw new CarillonError(
        'CONFLICT',
        `Cannot restart ${process.name}, because it has left the mesh. Call add() for a new node.`,
      )
    if (options.wipe === true && process instanceof SimulatedNode) process.wipe()
    if (options.handlers !== undefined) this.#setHandlers(process, options.handlers)
    return this.#startLater(process, options.registersAgain ? this.#deploymentOf(process).registrations : [])
  }

  async drain(node: TestProcess): Promise<void> {
    if (node.number < 0) throw invalid('node', node.name, 'a node. To stop a client, call client.close()')
    this.requireMesh('drain a node')
    if (!node.isUp) throw new CarillonError('CONFLICT', `Cannot drain ${node.name}, because it is down.`)
    this.driver.recordFault()
    await this.apiOf(node)?.drain()
    await this.#untilDown(node, 'drain')
    if (node.isClosed) this.#drained.add(node)
    else throw new CarillonError('ENGINE_STOPPED', `Cannot drain ${node.name}, because it has crashed.`)
  }

  /** Without new handlers, each node restarts with its own handlers and registrations. */
  async deploy(handlers: Handlers | undefined, graceMs: number | undefined, pauseMs: number): Promise<void> {
    const running = this.nodes.filter(({ isUp }) => isUp)
    if (handlers !== undefined) {
      this.#handlers = handlers
      for (const node of this.nodes) this.#setHandlers(node, handlers)
    }
    for (const node of running) {
      if (node !== running[0]) await this.driver.pass(pauseMs)
      if (!node.isUp) continue
      this.driver.recordFault()
      // A failed close stops the engine, which the driver reports.
      this.apiOf(node)
        ?.close({ graceMs })
        .catch(() => undefined)
      await this.#untilDown(node, 'close', graceMs)
      await this.restart(node, { registersAgain: handlers === undefined })
      await this.untilReady(node)
    }
  }

  /** Also resolves if the test crashes the process. */
  untilReady(process: TestProcess): Promise<void> {
    return this.driver.passUntil(
      () => !process.isUp || process.isReady,
      `${process.name} to become ready`,
      `Check that it can reach ${this.database === undefined ? 'a majority of the nodes' : 'the database'}.`,
    )
  }

  /** Whether the process has handlers, from its options or from `handle()`. */
  isWorker(process: TestProcess): boolean {
    const { application, registrations } = this.#deploymentOf(process)
    return (
      Object.keys(application.handlers).length > 0 || registrations.some(([method]) => method === 'handle')
    )
  }

  requireMesh(action: string): void {
    if (this.isStandalone)
      throw new CarillonError(
        'CONFLICT',
        `Cannot ${action}, because a single node is standalone. Create the test mesh with two or more nodes, or with store: 'database'.`,
      )
  }

  async close(): Promise<void> {
    this.#state = 'closed'
    try {
      this.#ports.log.releaseAll()
      for (const group of [this.clients, this.nodes])
        await Promise.all(
          group.filter(({ isUp }) => isUp).map(each => this.apiOf(each)?.close({ graceMs: 0 })),
        )
    } catch (error) {
      // A stuck handler has already been reported to the call that was waiting for it.
      if (!isCarillonError(error, 'STUCK')) throw error
    } finally {
      for (const process of this.processes) process.kill(false)
    }
  }

  get #addresses(): string[] {
    return this.nodes.flatMap(node => (this.#drained.has(node) ? [] : (node.host?.address ?? [])))
  }

  #createNode(handlers: Handlers): TestProcess {
    const { nodes, replicas, partitions, profile, concurrency, middleware, meta } = this.#settings
    const number = this.nodes.length
    const node: TestProcess =
      this.#createInstance(number) ??
      new SimulatedNode(number, this.#portsOf(number), {
        options: () => {
          const expect = this.#state === 'bootstrapping' ? nodes : undefined
          return { join: this.#addresses, expect, replicas, partitions }
        },
        reachable: () => this.#countReachableNodes(node),
      })
    this.#register(node, { handlers, profile, concurrency, middleware, meta })
    return node
  }

  #createInstance(number: number): TestProcess | undefined {
    return this.database && new SimulatedInstance(number, this.#portsOf(number), this.database)
  }

  #portsOf(number: number): ProcessPorts {
    const { clock, random, log, userTimers } = this.#ports
    return {
      clock,
      userTimers,
      workTimers: this.#workTimers,
      random: random.fork(`node ${number}`),
      host:
        this.isStandalone || this.database !== undefined ? undefined : this.switch.host(hostNameOf(number)),
      onActivity: () => this.driver.recordActivity(),
      onEnded: error => {
        log.markNodeLost(number)
        this.driver.recordFault()
        if (error !== undefined) this.driver.fail(error)
      },
    }
  }

  #register(process: TestProcess, application: Application): void {
    this.processes.push(process)
    this.#deployments.set(process, { application, registrations: [] })
  }

  #deploymentOf(process: TestProcess): Deployment {
    return this.#deployments.get(process) as Deployment
  }

  #setHandlers(process: TestProcess, handlers: Handlers): void {
    const deployment = this.#deploymentOf(process)
    deployment.application = { ...deployment.application, handlers }
  }

  #startLater(process: TestProcess, registrations: readonly Registration[] = []): Promise<Node> {
    if (this.#state === 'closed') throw new CarillonError('CLOSED', 'The test mesh was closed.')
    this.driver.recordFault()
    return this.driver.call(this.#start(process, registrations))
  }

  async #start(process: TestProcess, registrations: readonly Registration[] = []): Promise<Node> {
    const { clock, log } = this.#ports
    const { number } = process
    const deployment = this.#deploymentOf(process)
    const { handlers, middleware } = deployment.application
    const started = await process.start(new SimulatedProcess(clock, new UnhashedTrace(clock, {})), {
      ...deployment.application,
      handlers: Object.fromEntries(
        Object.entries(handlers).map(([name, handler]) => [name, log.wrapHandler(number, handler)]),
      ),
      middleware: middleware?.map(each => log.wrapMiddleware(number, each)),
    })
    const made: Registration[] = []
    const api = trackedNode(started as unknown as Node, {
      call: promise => log.awaitMesh(this.driver.call(promise)),
      wait: (promise, what) => log.awaitMesh(this.driver.wait(promise, what)),
      wrapHandler: (handler, takesBatches) => log.wrapHandler(number, handler, takesBatches),
      wrapMiddleware: each => log.wrapMiddleware(number, each),
      registered: registration => made.push(registration),
      skewMs: () => process.skewMs,
    })
    for (const [method, args] of registrations) Reflect.apply(api[method], api, args)
    deployment.api = api
    deployment.registrations = made
    this.#processByApi.set(api, process)
    return api
  }

  #untilDown(process: TestProcess, operation: 'close' | 'drain', graceMs?: number): Promise<void> {
    return this.driver.passUntil(
      () => !process.isUp,
      `${process.name} to ${operation}`,
      'Check that its handlers end, and that it can reach the other nodes.',
      graceMs,
    )
  }

  /** A connection needs both directions of a link. Nodes without a connection can use a third node as a relay. */
  #countReachableNodes(from: TestProcess): number {
    const isOpen = (a: TestProcess, b: TestProcess): boolean =>
      a.host !== undefined && b.host !== undefined && !this.switch.link(a.host, b.host).isBlocked
    const reached = new Set([from])
    for (const one of reached)
      for (const other of this.nodes)
        if (other.isUp && !reached.has(other) && isOpen(one, other) && isOpen(other, one)) reached.add(other)
    return reached.size
  }
}
