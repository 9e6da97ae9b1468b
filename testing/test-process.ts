/**
 * A node or a client of a test mesh, across all its restarts. Each start creates a simulated process that runs the
 * production code. Calls, frames and disk writes take no virtual time, so tasks run exactly at their scheduled times.
 */

import type { SimulatedHost } from '../sim/network/host.ts'
import type { SimulatedProcess } from '../sim/process.ts'
import type { SeededRandom } from '../sim/seeded-random.ts'
import type { VirtualClock } from '../sim/virtual-clock.ts'
import type { BaseClient, BaseClientOptions } from '../src/api/base-client.ts'
import { DEFAULT_OPTIONS, type EngineOptions } from '../src/engine/config.ts'
import type { Engine } from '../src/engine/engine.ts'
import { CarillonError } from '../src/errors.ts'
import { labelsOfNamedProcess } from '../src/model/task/hosts/hosts.ts'
import type { Clock } from '../src/ports/clock.ts'
import type { UserTimers, WorkTimers } from './timers.ts'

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

export type Application = Omit<BaseClientOptions, 'worker' | 'labels'>

export interface ProcessPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly workTimers: WorkTimers
  readonly userTimers: UserTimers
  /** The machine on the simulated network. Undefined for a standalone node, and on a shared database. */
  readonly host: SimulatedHost | undefined
  /** Called on every write and engine event, to signal that the mesh is not idle. */
  onActivity(): void
  /** Called when the process ends. `error` is set unless the test ended the process. */
  onEnded(error: unknown): void
}

/** The parts of one start. */
export interface Incarnation {
  readonly process: SimulatedProcess
  readonly random: SeededRandom
  /** The clock of the application thread. */
  readonly clock: Clock
  /** Rejects when the test crashes the process. */
  readonly died: Promise<never>
  readonly options: BaseClientOptions
}

export abstract class TestProcess {
  /** Nodes count up from 0, and clients count down from -1. */
  readonly number: number
  readonly host: SimulatedHost | undefined
  /** True from the end of `close()` until the next start. The process ends slightly after `close()`. */
  isClosed = false
  #end = Promise.withResolvers<void>()
  protected readonly ports: ProcessPorts
  #incarnationCount = 0
  #process: SimulatedProcess | undefined
  #reportDeath: ((error: CarillonError) => void) | undefined
  #skewMs = 0

  constructor(number: number, ports: ProcessPorts) {
    this.number = number
    this.host = ports.host
    this.ports = ports
  }

  /** The engine of the latest start. A client and a standby have none. */
  abstract get engine(): Engine | undefined

  /** Whether the process serves calls, and has no data left to receive. */
  abstract get isReady(): boolean

  /** Starts the production code. The subclass calls `exit()` when that code has stopped. */
  protected abstract boot(incarnation: Incarnation): Promise<BaseClient>

  /** The name in messages. */
  get name(): string {
    return nameOf(this.number)
  }

  /** The offset of the wall clock from the virtual time. */
  get skewMs(): number {
    return this.#skewMs
  }

  set skewMs(ms: number) {
    const byMs = ms - this.#skewMs
    this.#skewMs = ms
    if (this.isUp) this.inBackground(() => this.engine?.mesh?.clockSkews.wasSet(byMs))
  }

  get isUp(): boolean {
    return this.#process?.isDead === false
  }

  /** The virtual time, without skew, at which the engine's next task is due. Infinity if there is none. */
  get nextDueAt(): number {
    const { engine } = this
    if (!this.isUp || engine === undefined) return Number.POSITIVE_INFINITY
    return this.inBackground(() => engine.nextDueAt) - this.skewMs
  }

  /** True while crash recovery waits for timers, which do not advance when idle time is skipped. */
  get hasCrashSuspects(): boolean {
    return this.isUp && this.engine?.execution.recovery.hasSuspects === true
  }

  /** How long the mesh must be without writes and events until this process counts as idle. */
  get idleAfterMs(): number {
    return IDLE_AFTER_MS
  }

  timeSkipped(ms: number): void {
    if (this.isUp) this.inBackground(() => this.engine?.timeSkipped(ms))
  }

  /** Starts a new process. Rejects if the process fails to start, or if the test crashes it first. */
  async start(process: SimulatedProcess, application: Application): Promise<BaseClient> {
    const { random, userTimers } = this.ports
    this.#incarnationCount++
    this.isClosed = false
    this.#end = Promise.withResolvers()
    this.#process = process
    const { promise: died, reject } = Promise.withResolvers<never>()
    this.#reportDeath = reject
    const hostName = hostNameOf(this.number)
    const booted = this.boot({
      process,
      random: random.fork(`life ${this.#incarnationCount}`),
      clock: this.#clockOf(process, (ms, callback) => userTimers.set(process.clock, ms, callback)),
      died,
      options: {
        ...application,
        worker: `${hostName}-${this.#incarnationCount}`,
        labels: labelsOfNamedProcess(hostName),
      },
    })
    booted.catch(() => this.exit(process))
    const api = await Promise.race([booted, died])
    api.ended.then(
      () => {
        if (!process.isDead) this.isClosed = true
      },
      () => undefined,
    )
    return api
  }

  /** Resolves when the latest process ends, which is slightly later than its `close()`. */
  get ended(): Promise<void> {
    return this.#end.promise
  }

  kill(powerCut: boolean): void {
    if (!this.isUp) return
    this.#process?.die(powerCut)
    const name = this.name.replace(/^./, letter => letter.toUpperCase())
    this.#reportDeath?.(new CarillonError('ENGINE_STOPPED', `${name} was crashed by the test.`))
    this.ports.onEnded(undefined)
    this.#end.resolve()
  }

  /** Calls into the code of the background thread. */
  protected inBackground<T>(act: () => T): T {
    return act()
  }

  /** Ends a process whose code has stopped by itself. */
  protected exit(process: SimulatedProcess, error?: unknown): void {
    if (process.isDead) return
    process.die()
    this.ports.onEnded(error)
    this.#end.resolve()
  }

  /** The clock of Carillon's background thread. */
  protected backgroundClockOf(process: SimulatedProcess): Clock {
    return this.#clockOf(process, (ms, callback) =>
      this.ports.workTimers.track(process.clock.setTimer(ms, callback), ms),
    )
  }

  /** Both threads see the same skew. */
  #clockOf({ clock }: SimulatedProcess, setTimer: Clock['setTimer']): Clock {
    return {
      now: () => clock.now() + this.#skewMs,
      monotonic: () => clock.monotonic(),
      setTimer,
      defer: callback => clock.defer(callback),
    }
  }
}

export function nameOf(number: number): string {
  return `${number < 0 ? 'client' : 'node'} ${number}`
}

export function hostNameOf(number: number): string {
  return number < 0 ? `client${number}` : `node-${number}`
}

/** The engine's options under a virtual clock that skips idle time. */
export function testEngineOptions(): Pick<
  EngineOptions,
  'store' | 'timers' | 'lifecycle' | 'dueLoader' | 'mesh'
> {
  const { store, timers, lifecycle, dueLoader, mesh } = DEFAULT_OPTIONS
  return {
    // Sync run outcomes immediately, so that they survive a crash that the test triggers next.
    store: { ...store, ranges: RANGES, journal: { ...store.journal, lazyMs: 0 } },
    // Never group low-precision tasks, because advancing the clock must run every task that is due.
    timers: { ...timers, sleepMsMax: CLOCK_POLL_MS, groupedFromRate: Number.POSITIVE_INFINITY },
    lifecycle: { ...lifecycle, groupedFromRate: Number.POSITIVE_INFINITY },
    dueLoader: { ...dueLoader, aheadMs: LOOKAHEAD_MS },
    // Disable clock step detection, because skipping idle time would trigger it.
    mesh: { ...mesh, requests: { ...mesh.requests, clockStepMsMin: Number.POSITIVE_INFINITY } },
  }
}
