/** The machines of a lifecycle simulation. It starts and stops their processes, and routes calls to them. */

import type { LocalNode } from '../../src/api/local-node.ts'
import type { Handlers } from '../../src/api/types.ts'
import type { EngineOptions } from '../../src/engine/config.ts'
import { isCarillonError } from '../../src/errors.ts'
import type { SimulatedHost } from '../network/host.ts'
import { SimulatedSwitch } from '../network/switch.ts'
import type { StoreHook } from '../process.ts'
import { pickOf, type SeededRandom } from '../seeded-random.ts'
import { SimulatedDisk } from '../simulated-store.ts'
import type { Trace } from '../trace.ts'
import type { LifecycleHistory } from './history.ts'
import { NodeProcess } from './node-process.ts'

/** The time limit of one step of an operation, such as a start, a drain or a call. */
const STEP_MS_MAX = 180_000

export interface Machine {
  readonly host: SimulatedHost
  readonly disk: SimulatedDisk
  process?: NodeProcess
  /** Set while the node is ready and is not stopping. */
  api?: LocalNode | undefined
}

export interface LifecyclePorts {
  readonly history: LifecycleHistory
  readonly trace: Trace
  readonly random: SeededRandom
  /** Injects the storage bug of a mutant. */
  readonly storeHook: StoreHook | undefined
}

export class Fleet {
  /** The machines in service, oldest first. */
  readonly machines: Machine[] = []
  /** Whether new processes listen on the network. Otherwise they are standalone. */
  isMesh = false
  /** The CPU time that each event of a new process takes. */
  eventMs = 0
  readonly #ports: LifecyclePorts
  readonly #engine: EngineOptions
  readonly #handlersOf: (machine: Machine) => Handlers
  readonly #switch: SimulatedSwitch
  #bootCount = 0

  constructor(ports: LifecyclePorts, engine: EngineOptions, handlersOf: (machine: Machine) => Handlers) {
    this.#ports = ports
    this.#engine = engine
    this.#handlersOf = handlersOf
    this.#switch = new SimulatedSwitch({ clock: ports.history.clock, random: ports.random.fork('switch') })
  }

  /** Returns a random ready node, as a load balancer would. */
  pickNode(): LocalNode | undefined {
    return pickOf(
      this.#ports.random,
      this.machines.flatMap(({ api }) => api ?? []),
    )
  }

  /** Makes a call that must succeed. The call is repeated only if a process has crashed in the meantime. */
  async call<T>(what: string, act: (node: LocalNode) => Promise<T>): Promise<T> {
    const { history } = this.#ports
    for (;;) {
      const { lastCrashAt } = history
      const node = this.pickNode()
      try {
        if (node !== undefined) return await history.within(STEP_MS_MAX, what, act(node))
      } catch (error) {
        if (!isCarillonError(error)) throw error
        if (history.lastCrashAt === lastCrashAt)
          history.fail('calls', `${what} was rejected (${error.code}: ${error.message})`, 'liveness')
      }
      await history.sleep(1000)
    }
  }

  /** Starts a node on a new machine with an empty disk. */
  async add(): Promise<void> {
    const { history, random } = this.#ports
    const host = this.#switch.host(`node-${this.#switch.hosts.length}`)
    const machine = {
      host,
      disk: new SimulatedDisk({ clock: history.clock, random: random.fork(host.name) }),
    }
    this.machines.push(machine)
    history.count('machines')
    await this.start(machine)
  }

  /** Takes a stopped machine out of service. */
  discard(machine: Machine): void {
    this.machines.splice(this.machines.indexOf(machine), 1)
  }

  /** Resolves when the node is ready, or has crashed again. */
  async start(machine: Machine): Promise<void> {
    const { history, trace } = this.#ports
    trace.note(`${machine.host.name} starts`)
    history.count('boots')
    const worker = `${machine.host.name}-${this.#bootCount++}`
    const process = this.#createProcess(machine, worker)
    machine.process = process
    const becomeReady = async (): Promise<void> => {
      const api = await process.start(worker, this.#handlersOf(machine))
      await api.ready()
      if (process.isUp) machine.api = api
    }
    const ready = becomeReady().catch((error: unknown) => {
      if (process.isUp) throw error
    })
    await history.within(STEP_MS_MAX, `starting ${machine.host.name}`, Promise.race([process.exited, ready]))
  }

  async stop(machine: Machine, by: 'close' | 'drain'): Promise<void> {
    const { history, trace } = this.#ports
    const { api, process, host } = machine
    trace.note(`${host.name} ${by}s`)
    history.count(`${by}s`)
    machine.api = undefined
    await history.within(STEP_MS_MAX, `${by}() on ${host.name}`, Promise.all([api?.[by](), process?.exited]))
  }

  crash(machine: Machine, isPowerCut: boolean): void {
    const { history, trace } = this.#ports
    trace.note(`${machine.host.name} ${isPowerCut ? 'loses power' : 'crashes'}`)
    history.count('crashes')
    history.lastCrashAt = history.clock.now()
    machine.api = undefined
    machine.process?.kill(isPowerCut)
  }

  /** Partitions the machine from all others. Returns a function that ends the partition. */
  isolate({ host }: Machine): () => void {
    const { trace } = this.#ports
    const others = this.#switch.hosts.filter(each => each !== host)
    const heal = this.#switch.partition([host], others)
    trace.note(`${host.name} is isolated`)
    return () => {
      trace.note(`${host.name} is reachable again`)
      heal()
    }
  }

  /** Waits until all nodes are ready, agree on which members are live, and have finished moving ranges. */
  async stabilize(): Promise<void> {
    const { history } = this.#ports
    const reasons = (): string[] =>
      this.machines.flatMap(({ api, process, host }) => {
        const reason = api === undefined ? 'not ready' : process?.unstableReason(this.machines.length)
        return reason === undefined ? [] : `${host.name}: ${reason}`
      })
    await history.within(
      STEP_MS_MAX,
      () => `rebalancing (${reasons()[0]})`,
      history.until(() => reasons().length === 0),
    )
  }

  /** Moves all wall clocks forward. As in the test kit, monotonic clocks and timers do not advance. */
  skipTime(ms: number): void {
    this.#ports.history.clock.jump(ms)
    for (const { process } of this.machines) process?.timeSkipped(ms)
  }

  #createProcess(machine: Machine, worker: string): NodeProcess {
    const { history, trace, random, storeHook } = this.#ports
    const { host, disk } = machine
    const join = this.machines.filter(other => other !== machine).map(other => other.host.address)
    const process = new NodeProcess(
      {
        clock: history.clock,
        random: random.fork(worker),
        trace,
        disk,
        storeHook,
        eventMs: this.eventMs,
        host: this.isMesh ? host : undefined,
      },
      { ...this.#engine, mesh: { ...this.#engine.mesh, join } },
    )
    void process.exited.then(error => {
      if (error !== undefined || machine.api !== undefined)
        history.fail(
          'operations',
          `${host.name} stopped by itself (${error instanceof Error ? error.stack : error})`,
        )
    })
    return process
  }
}
