/**
 * One node of a test mesh. It runs the production engine and node API in a simulated process, on a simulated host and a
 * disk that survives restarts. Calls, frames and disk writes take no virtual time, so tasks run exactly at their
 * scheduled times.
 */

import { createApiNode } from '../sim/api-node.ts'
import type { SimulatedHost } from '../sim/network/host.ts'
import { SimulatedNetwork } from '../sim/network.ts'
import { ProcessStore, SimulatedProcess } from '../sim/process.ts'
import type { SeededRandom } from '../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../sim/simulated-store.ts'
import { UnhashedTrace } from '../sim/trace.ts'
import type { VirtualClock } from '../sim/virtual-clock.ts'
import type { BaseClientOptions } from '../src/api/base-client.ts'
import type { Handlers, Node } from '../src/api/types.ts'
import { DEFAULT_OPTIONS, type EngineOptions } from '../src/engine/config.ts'
import { Engine } from '../src/engine/engine.ts'
import { Mesh } from '../src/engine/mesh/mesh.ts'
import { CarillonError } from '../src/errors.ts'
import { labelsOfNamedProcess } from '../src/model/task/hosts/hosts.ts'
import { applyChanges } from '../src/model/task/options/changes.ts'
import type { Profile } from '../src/model/task/policy/policy.ts'
import type { Clock } from '../src/ports/clock.ts'
import type { Store } from '../src/ports/store.ts'
import { SETTLE_MS, type UserTimers, type WorkTimers } from './timers.ts'

/**
 * The interval at which the engine reads its clock. Skipping idle time must stop at least this long before the next
 * task is due.
 */
export const CLOCK_POLL_MS = 250
/**
 * How far ahead the engine loads tasks from disk. All tasks due in this period are in memory, so the engine knows the
 * next due time.
 */
export const LOOKAHEAD_MS = 400 * 86_400_000
/** The number of hash ranges. It matches the simulator and is lower than in production. */
export const RANGES = 16
/** A fully replicated mesh counts as idle after this long without activity. */
export const IDLE_AFTER_MS = 600

interface NodeSettings extends Pick<BaseClientOptions, 'middleware' | 'meta'> {
  readonly handlers: Handlers
  readonly concurrency: number
  readonly profile: Profile
  readonly replicas: number
  readonly partitions: 'majority' | 'available'
  /** The addresses of all nodes. Empty for a standalone node. */
  readonly join: readonly string[]
}

interface NodePorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly workTimers: WorkTimers
  readonly userTimers: UserTimers
  /** The node's machine on the simulated network, or undefined for a standalone node. */
  readonly host: SimulatedHost | undefined
}

interface NodeEvents {
  /** Returns the number of running nodes that this node can reach, including itself. */
  reachable(): number
  /** Called on every write and engine event, to signal that the mesh is not idle. */
  onActivity(): void
  /** Called when the node's process ends. `error` is set unless the test ended the process. */
  ended(error: unknown): void
}

export class SimulatedNode {
  readonly number: number
  readonly host: SimulatedHost | undefined
  readonly #ports: NodePorts
  readonly #settings: NodeSettings
  readonly #events: NodeEvents
  #disk: SimulatedDisk
  #diskCount = 0
  #incarnationCount = 0
  #process: SimulatedProcess | undefined
  #reportEngineDeath: ((error: CarillonError) => void) | undefined
  #engine: Engine | undefined
  #skewMs = 0
  /** Set once `node.close()` has finished. Resolves when the process ends, which is slightly later. */
  exiting: Promise<unknown> | undefined

  constructor(number: number, ports: NodePorts, settings: NodeSettings, events: NodeEvents) {
    this.number = number
    this.host = ports.host
    this.#ports = ports
    this.#settings = settings
    this.#events = events
    this.#disk = this.#emptyDisk()
  }

  /** The offset of the node's wall clock from the virtual time. */
  get skewMs(): number {
    return this.#skewMs
  }

  set skewMs(ms: number) {
    const byMs = ms - this.#skewMs
    this.#skewMs = ms
    if (this.isUp) this.#engine?.mesh?.clockSkews.wasSet(byMs)
  }

  get isUp(): boolean {
    return this.#process?.isDead === false
  }

  /** The virtual time, without skew, at which the node's next task is due. Infinity if there is none. */
  get nextDueAt(): number {
    return this.isUp && this.#engine !== undefined
      ? this.#engine.nextDueAt - this.skewMs
      : Number.POSITIVE_INFINITY
  }

  /** True while crash recovery waits for timers, which do not advance when idle time is skipped. */
  get hasCrashSuspects(): boolean {
    return this.isUp && this.#engine?.execution.recovery.hasSuspects === true
  }

  /**
   * How long the node must be without writes and events to count as idle. Infinity while a state change is pending,
   * such as an unreachable member that will be declared gone.
   */
  get idleAfterMs(): number {
    if (!this.isUp || this.host === undefined) return IDLE_AFTER_MS
    const mesh = this.#engine?.mesh
    if (mesh?.membership.isAdmitted !== true) return Number.POSITIVE_INFINITY
    const { stores } = mesh.status()
    if (stores.some(({ state, suspect }) => state === 'away' || suspect)) return Number.POSITIVE_INFINITY
    // The node may not have detected a crash or partition yet.
    if (stores.filter(({ state }) => state === 'live').length !== this.#events.reachable())
      return Number.POSITIVE_INFINITY
    if (mesh.ranges.watched > 0) return Number.POSITIVE_INFINITY
    const { unsure, waiting } = mesh.ranges.status()
    // Wait longer while ranges are being acquired or copied. The wait must be finite, because an isolated node may
    // never confirm that it owns its ranges.
    return unsure > 0 || waiting > 0 || mesh.ranges.copying > 0 ? SETTLE_MS : IDLE_AFTER_MS
  }

  /** Returns the number of ranges that the node owns, which is 0 while it is down. */
  ownedRanges(): number {
    return this.isUp ? (this.#engine?.mesh?.ranges.status().acting ?? 0) : 0
  }

  timeSkipped(ms: number): void {
    if (this.isUp) this.#engine?.timeSkipped(ms)
  }

  wipe(): void {
    this.#disk = this.#emptyDisk()
  }

  /** Starts a new process. Rejects if its engine does not start. */
  async start(expect: number | undefined): Promise<Node> {
    const { clock, random, host, workTimers, userTimers } = this.#ports
    this.#incarnationCount++
    this.exiting = undefined
    const process = new SimulatedProcess(clock, new UnhashedTrace(clock, {}))
    this.#process = process
    const processRandom = random.fork(`life ${this.#incarnationCount}`)
    const store = this.#observeWrites(new ProcessStore(new SimulatedStore(this.#disk), process))
    const network = host && new SimulatedNetwork(host, process, { self: host.name })
    const engineClock = this.#withClockSkew(process.clock, (ms, callback) =>
      workTimers.track(process.clock.setTimer(ms, callback), ms),
    )
    const engine = new Engine(
      { clock: engineClock, random: processRandom, store, network, Mesh, applyChanges },
      this.#engineOptions(expect),
    )
    // Skipping idle time causes `clock-jump` events, so they do not count as activity.
    engine.events.subscribe({ read: ({ type }) => type === 'clock-jump' || this.#events.onActivity() })
    this.#engine = engine
    const exited = engine.stopped.then(
      () => this.#onEngineStopped(process, undefined),
      (error: unknown) => this.#onEngineStopped(process, error),
    )
    await store.open()
    await engine.start()
    await engine.loaded
    const userClock = this.#withClockSkew(process.clock, (ms, callback) =>
      userTimers.set(process.clock, ms, callback),
    )
    const node = this.#createApiNode(engine, process, processRandom, userClock)
    node.closed.then(
      () => {
        if (!process.isDead) this.exiting = exited
      },
      () => undefined,
    )
    return node
  }

  kill(powerCut: boolean): void {
    const process = this.#process
    if (process === undefined || process.isDead) return
    process.die(powerCut)
    this.#disk.crash({ powerCut })
    this.#reportEngineDeath?.(
      new CarillonError('ENGINE_STOPPED', `Node ${this.number} was crashed by the test.`),
    )
    this.#events.ended(undefined)
  }

  /** Applies the node's skew to a clock. The engine and the application thread see the same skew. */
  #withClockSkew(clock: Clock, setTimer: Clock['setTimer']): Clock {
    return {
      now: () => clock.now() + this.skewMs,
      monotonic: () => clock.monotonic(),
      setTimer,
      defer: callback => clock.defer(callback),
    }
  }

  #createApiNode(engine: Engine, process: SimulatedProcess, random: SeededRandom, clock: Clock): Node {
    const died = new Promise<never>((_, reject) => {
      this.#reportEngineDeath = reject
    })
    died.catch(() => undefined)
    const { concurrency, profile, handlers, middleware, meta } = this.#settings
    const worker = `node-${this.number}-${this.#incarnationCount}`
    const labels = labelsOfNamedProcess(`node-${this.number}`)
    return createApiNode(
      { engine, process, random, virtualClock: this.#ports.clock, clock, died },
      { worker, labels, profile, concurrency, handlers, middleware, meta },
    ) as unknown as Node
  }

  #onEngineStopped(process: SimulatedProcess, error: unknown): void {
    if (process.isDead) return
    if (error !== undefined) this.#disk.crash({ powerCut: false })
    process.die()
    this.#events.ended(error)
  }

  #engineOptions(expect: number | undefined): Partial<EngineOptions> {
    const { store, timers, lifecycle, dueLoader, mesh } = DEFAULT_OPTIONS
    const { join, replicas, partitions } = this.#settings
    return {
      // Sync run outcomes immediately, so that they survive a crash that the test triggers next.
      store: { ...store, ranges: RANGES, journal: { ...store.journal, lazyMs: 0 } },
      // Never group low-precision tasks, because advancing the clock must run every task that is due.
      timers: { ...timers, sleepMsMax: CLOCK_POLL_MS, groupedFromRate: Number.POSITIVE_INFINITY },
      lifecycle: { ...lifecycle, groupedFromRate: Number.POSITIVE_INFINITY },
      dueLoader: { ...dueLoader, aheadMs: LOOKAHEAD_MS },
      mesh: {
        ...mesh,
        join,
        expect,
        replicas,
        partitions,
        // Disable clock step detection, because skipping idle time would trigger it.
        requests: { ...mesh.requests, clockStepMsMin: Number.POSITIVE_INFINITY },
      },
    }
  }

  #observeWrites(store: Store): Store {
    const write = store.write.bind(store)
    store.write = (ops, options) => {
      this.#events.onActivity()
      return write(ops, options)
    }
    return store
  }

  #emptyDisk(): SimulatedDisk {
    const { clock, random } = this.#ports
    return new SimulatedDisk(
      { clock, random: random.fork(`disk ${this.#diskCount++}`) },
      { latencyMs: () => 0 },
    )
  }
}
