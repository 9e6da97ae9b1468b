/** LoadBalancer: sends each call through the shipped client to a random running node, whether or not that node is partitioned. */

import type { BaseClient } from '../../../src/api/base-client.ts'
import { isCarillonError } from '../../../src/errors.ts'
import { SimulatedProcess } from '../../process.ts'
import { pickOf, type SeededRandom } from '../../seeded-random.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import { createLibraryClient } from '../tasks/application-worker.ts'
import type { TaskNode } from '../tasks/engine-link.ts'
import type { Reply } from './audit-history.ts'

export interface BalancerPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly trace: Trace
  readonly nodes: readonly TaskNode[]
}

export type Request<T> = (client: BaseClient, signal: AbortSignal) => Promise<T>

/**
 * Timeout of one call. It exceeds the time that a node waits for replicas, so that NOT_DURABLE responses are still
 * received.
 */
const TIMEOUT_MS = 7000

export class LoadBalancer {
  readonly #ports: BalancerPorts
  readonly #process: SimulatedProcess
  /** One client per node incarnation. */
  readonly #clients = new Map<string, BaseClient>()

  constructor(ports: BalancerPorts) {
    this.#ports = ports
    this.#process = new SimulatedProcess(ports.clock, ports.trace)
  }

  /** Sends a request to a node chosen with `random`, and returns the response or error code. */
  async send<T>(random: SeededRandom, request: Request<T>, timeoutMs = TIMEOUT_MS): Promise<Reply<T>> {
    const { clock, nodes } = this.#ports
    const running = nodes.filter(({ life }) => life !== undefined)
    const node = pickOf(random, running.length > 0 ? running : nodes)
    const sent = { sentAt: clock.monotonic(), node: node.number }
    const client = this.#clientOf(node)
    if (client === undefined) return { ...sent, at: sent.sentAt, error: 'NOT_CONNECTED', value: undefined }
    const controller = new AbortController()
    const timer = clock.setTimer(timeoutMs, () => controller.abort())
    try {
      const value = await request(client, controller.signal)
      return { ...sent, at: clock.monotonic(), error: undefined, value }
    } catch (error) {
      if (!isCarillonError(error) || error.code === 'INVALID') throw error
      return { ...sent, at: clock.monotonic(), error: error.code, value: undefined }
    } finally {
      timer.cancel()
    }
  }

  #clientOf(node: TaskNode): BaseClient | undefined {
    const { clock, random } = this.#ports
    const worker = `auditor-${node.number}-${node.life}`
    const known = this.#clients.get(worker)
    if (known !== undefined) return known
    const process = this.#process
    const channel = node.attach(process, false)
    if (channel === undefined) return undefined
    const ports = { channel, process, random: random.fork(worker), now: () => clock.now() }
    const { client } = createLibraryClient(ports, { worker, handlers: {} })
    this.#clients.set(worker, client)
    return client
  }
}
