/**
 * One user of the timing workload, with its own random stream. Like a CLI command, each call connects a new real client
 * to a random node.
 */

import { BaseClient } from '../../../src/api/base-client.ts'
import { CarillonError, isCarillonError } from '../../../src/errors.ts'
import { sleep } from '../../../src/lib/time/try-again.ts'
import type { TaskOptions } from '../../../src/model/task/options/options.ts'
import { streamOf } from '../../../src/ports/random.ts'
import type { SimulatedProcess } from '../../process.ts'
import { below, pickOf, type SeededRandom } from '../../seeded-random.ts'
import type { MeshHistory } from '../history.ts'
import type { TaskNode } from '../tasks/engine-link.ts'
import { TIMED_HANDLER } from './timing-history.ts'

interface UserPorts {
  readonly random: SeededRandom
  readonly history: MeshHistory
  readonly nodes: readonly TaskNode[]
}

const CALL_TIMEOUT_MS = 20_000
const RETRY_POLICY = { kind: 'fixed', base: 200, max: 1000 } as const

export class TimingUser {
  readonly random: SeededRandom
  readonly #ports: UserPorts
  readonly #process: SimulatedProcess
  readonly #name: string
  #callCount = 0

  constructor(ports: UserPorts, process: SimulatedProcess, name: string) {
    this.random = ports.random.fork(name)
    this.#ports = ports
    this.#process = process
    this.#name = name
  }

  task(id: string, guarantee: TaskOptions['guarantee']): TaskOptions {
    return { id, name: TIMED_HANDLER, guarantee, retry: RETRY_POLICY, payload: this.payload() }
  }

  payload(): { ms: number } {
    return { ms: 10 + below(this.random, 400) }
  }

  pause(leastMs: number, mostMs: number): Promise<void> {
    return sleep(this.#process.clock, leastMs + this.random.float() * (mostMs - leastMs))
  }

  async callUntilSuccess<T>(act: (client: BaseClient) => Promise<T>): Promise<T> {
    for (;;) {
      const answer = await this.call(act)
      if (answer !== undefined) return answer
      await this.pause(200, 1000)
    }
  }

  /** Makes one call. Resolves with undefined if the call is rejected or times out. */
  async call<T>(
    act: (client: BaseClient) => Promise<T>,
    timeoutMs = CALL_TIMEOUT_MS,
  ): Promise<T | undefined> {
    const { nodes, history } = this.#ports
    const { random } = this
    const { clock } = this.#process
    const node = pickOf(streamOf(random, 'nodes'), nodes)
    const channel = node.attach(this.#process, false)
    if (channel === undefined) return undefined
    const { promise: died, reject: die } = Promise.withResolvers<never>()
    const client = new BaseClient(
      {
        channel,
        died,
        random: random.fork(`call ${++this.#callCount}`),
        thread: undefined as never,
        clock: {
          now: () => node.wallNow(),
          monotonic: () => clock.monotonic(),
          defer: callback => clock.defer(callback),
          setTimer: (ms, callback) => clock.setTimer(ms, callback),
        },
      },
      { worker: `${this.#name}-${this.#callCount}`, profile: 'balanced', concurrency: 1, handlers: {} },
      { what: 'client', events: {}, isStandalone: false },
    )
    const end = (): void => die(new CarillonError('CLOSED', 'the command has ended'))
    const timer = clock.setTimer(timeoutMs, end)
    try {
      return await Promise.race([act(client), died])
    } catch (error) {
      if (!isCarillonError(error) || error.code === 'INVALID') throw error
      history.count(`calls refused: ${error.code}`)
      return undefined
    } finally {
      timer.cancel()
      end()
    }
  }
}
