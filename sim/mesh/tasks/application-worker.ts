/**
 * Runs real handlers through the real client library (src/api), as an application thread would, on the clock of a
 * simulated process.
 */

import { BaseClient, type BaseClientOptions } from '../../../src/api/base-client.ts'
import type { Handlers } from '../../../src/api/types.ts'
import { CarillonError } from '../../../src/errors.ts'
import type { HandlerLimit } from '../../../src/model/task/controls/limits.ts'
import type { WorkerChannel } from '../../../src/ports/worker-channel.ts'
import type { SimulatedProcess } from '../../process.ts'
import type { SeededRandom } from '../../seeded-random.ts'
import type { TaskNode } from './engine-link.ts'

export interface Application {
  readonly name: string
  /** Creates the handlers. `sleep` uses the clock of the worker's process. */
  readonly handlers: (sleep: (ms: number) => Promise<void>) => Handlers
  readonly limits?: ReadonlyMap<string, HandlerLimit>
  /** Called on a disconnect. Running handlers continue, but their outcomes are not reported. */
  readonly lost?: () => void
}

export class ApplicationWorker {
  readonly #node: TaskNode
  readonly #random: SeededRandom
  readonly #application: Application
  #connectionCount = 0
  /** Closes the current connection. It is undefined while disconnected. */
  #closeSession: (() => void) | undefined

  constructor(node: TaskNode, random: SeededRandom, application: Application) {
    this.#node = node
    this.#random = random
    this.#application = application
  }

  connect(process: SimulatedProcess): void {
    if (this.#closeSession !== undefined) return
    const channel = this.#node.attach(process, true)
    if (channel === undefined) return
    const { name, handlers, limits } = this.#application
    const random = this.#random.fork(`life ${++this.#connectionCount}`)
    this.#closeSession = createLibraryClient(
      { channel, process, random, now: () => this.#node.wallNow() },
      {
        worker: `${name}-${this.#node.number}-${this.#connectionCount}`,
        limits,
        handlers: handlers(ms => new Promise(resolve => void process.clock.setTimer(ms, resolve))),
      },
    ).end
  }

  /** Notifies the application and its client that the connection was lost. */
  disconnected(): void {
    if (this.#closeSession !== undefined) this.#application.lost?.()
    this.#closeSession?.()
    this.#closeSession = undefined
  }
}

interface ClientPorts {
  readonly channel: WorkerChannel
  readonly process: SimulatedProcess
  readonly random: SeededRandom
  /** The wall clock of the client's machine. */
  readonly now: () => number
}

/**
 * Creates the real library client in a simulated process. Call `end` to notify the client that its session was lost.
 */
export function createLibraryClient(
  { channel, process: { clock }, random, now }: ClientPorts,
  options: Pick<BaseClientOptions, 'worker' | 'handlers' | 'limits'>,
): { readonly client: BaseClient; readonly end: () => void } {
  const { promise: died, reject } = Promise.withResolvers<never>()
  const client = new BaseClient(
    {
      channel,
      random,
      clock: {
        now,
        monotonic: () => clock.monotonic(),
        defer: callback => clock.defer(callback),
        setTimer: (ms, callback) => clock.setTimer(ms, callback),
      },
      // The client needs its engine thread only to close gracefully, which never happens here.
      thread: undefined as never,
      died,
    },
    { ...options, profile: 'balanced', concurrency: 100 },
    { what: 'client', events: {}, isStandalone: true },
  )
  return { client, end: () => reject(new CarillonError('CLOSED', 'the session was lost')) }
}
