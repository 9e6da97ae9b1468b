/**
 * The worker of one mesh node. It registers all handlers with each incarnation of the node's engine. It runs either in
 * the engine's process, as when Carillon is embedded, or in another process on the same machine.
 */

import type { Random } from '../../../src/ports/random.ts'
import { SimulatedProcess } from '../../process.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import { SimulatedWorker } from '../../worker.ts'
import type { MeshHistory } from '../history.ts'
import type { ApplicationWorker } from './application-worker.ts'
import type { TaskNode } from './engine-link.ts'
import type { TaskHistory } from './task-history.ts'

interface MeshWorkerPorts {
  readonly clock: VirtualClock
  readonly random: Random
  readonly trace: Trace
  readonly history: MeshHistory
  readonly tasks: TaskHistory
}

const WORKER_CREDIT_WINDOW = 400
const MESH_HANDLERS = ['quick', 'slow', 'flaky'].map(name => ({
  name,
  window: 120,
  concurrency: 100,
}))

export class MeshWorker {
  readonly isEmbedded: boolean
  readonly #node: TaskNode
  readonly #ports: MeshWorkerPorts
  readonly #worker: SimulatedWorker
  /** Workers with real handlers that share this worker's process. */
  readonly #applications: readonly ApplicationWorker[]
  #process: SimulatedProcess
  /** Whether a fault currently prevents the worker from reconnecting. */
  #isReconnectBlocked = false
  #lagMs = 0

  constructor(
    node: TaskNode,
    ports: MeshWorkerPorts,
    isEmbedded: boolean,
    applications: readonly ApplicationWorker[] = [],
  ) {
    this.isEmbedded = isEmbedded
    this.#applications = applications
    this.#node = node
    this.#ports = ports
    const { clock, random, trace, history, tasks } = ports
    this.#process = new SimulatedProcess(clock, trace)
    this.#worker = new SimulatedWorker(
      {
        clock: { now: () => node.wallNow(), monotonic: () => clock.monotonic() },
        random,
        trace,
        history: {
          get healedAt() {
            return history.healedAt
          },
          get boot() {
            return { number: node.life ?? 0 }
          },
          taskLog: id => tasks.taskLog(id),
          count: what => history.count(what),
          fault: text => history.fault(text),
        },
      },
      { number: node.number, handlers: MESH_HANDLERS, window: WORKER_CREDIT_WINDOW, events: false },
      () => this.#process,
    )
  }

  /** Connects to the node's engine, if it is ready and no fault prevents it. */
  connect(): void {
    if (this.#isReconnectBlocked || this.#worker.channel !== undefined) return
    const channel = this.#node.attach(this.#process, true)
    if (channel === undefined) return
    const onUnexpectedResponse = (): void =>
      this.#ports.history.fault(`the worker of ${this.#node.name} got an answer to nothing`)
    this.#worker.connect(channel, {
      scheduled: onUnexpectedResponse,
      answered: onUnexpectedResponse,
      event: () => {},
      closed: () => {
        this.#onDisconnected()
        // The node may have restarted before the worker noticed the disconnect.
        this.connect()
      },
    })
    for (const each of this.#applications) each.connect(this.#process)
  }

  /**
   * Called when the node's process exits. A worker in another process survives unless the power failed. It receives any
   * runs still in transit, and then sees its connection close.
   */
  nodeEnded(powerCut: boolean): void {
    if (!this.isEmbedded && !powerCut) return
    this.#die()
    this.#onDisconnected()
  }

  pause(paused: boolean): void {
    if (this.isEmbedded) this.#process.stop(paused)
  }

  /** Delays the worker's events, because it shares the node's overloaded machine. */
  lag(ms: number): void {
    this.#lagMs = ms
    this.#process.lag(ms)
  }

  /** Disconnects the worker, and kills it if `dies` is true. Returns a function that reconnects it. */
  lose(dies: boolean): () => void {
    this.#ports.tasks.workerLosses.push({ at: this.#ports.clock.monotonic(), node: this.#node.number })
    this.#isReconnectBlocked = true
    const { channel } = this.#worker
    if (dies) this.#die()
    this.#onDisconnected()
    channel?.close()
    return () => {
      this.#isReconnectBlocked = false
      this.connect()
    }
  }

  #die(): void {
    this.#process.die()
    this.#process = new SimulatedProcess(this.#ports.clock, this.#ports.trace)
    this.#process.lag(this.#lagMs)
    this.#worker.die()
  }

  #onDisconnected(): void {
    this.#worker.disconnected()
    for (const each of this.#applications) each.disconnected()
  }
}
