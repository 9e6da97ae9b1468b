/**
 * Makes the calls of simulated users, and records every response. A call is retried with the same `requestId` or `key`
 * through the shipped client, so each retry has new timestamps and may reach another node. Most acknowledged calls are
 * sent again too, as by a proxy that lost the response.
 */

import { below } from '../../seeded-random.ts'
import type { Call, CallLog, Reply } from './audit-history.ts'
import { type BalancerPorts, LoadBalancer, type Request } from './load-balancer.ts'

/** Nodes remember a `requestId` for a minute. Retries stop early enough to arrive within that time. */
const RETRY_WINDOW_MS = 40_000
const RESEND_SHARE = 0.6

export class Callers {
  readonly balancer: LoadBalancer
  /** Set when the simulation ends, to stop all retries. */
  isOver = false
  readonly #ports: BalancerPorts
  #pendingWorkCount = 0

  constructor(ports: BalancerPorts) {
    this.#ports = ports
    this.balancer = new LoadBalancer(ports)
  }

  /** Whether any user is still retrying a call or waiting for a result. */
  get isPending(): boolean {
    return this.#pendingWorkCount > 0
  }

  /** Resolves with the first acknowledgement, or with undefined if the retry window ends without one. */
  async call<Method extends string>(
    task: CallLog<Method>,
    method: Method,
    request: Request<unknown>,
  ): Promise<Reply | undefined> {
    const { clock, trace } = this.#ports
    const random = this.#ports.random.fork(`${task.id} call ${task.calls.length}`)
    const call: Call<Method> = { method, sentAt: clock.monotonic(), replies: [] }
    task.calls.push(call)
    const mayRetry = (): boolean => !this.isOver && clock.monotonic() < call.sentAt + RETRY_WINDOW_MS
    const send = async (): Promise<Reply> => {
      const reply = await this.balancer.send(random, request)
      call.replies.push(reply)
      task.progressAt = reply.at
      trace.note(`${method} ${task.id} at n${reply.node}: ${reply.error ?? 'acknowledged'}`)
      return reply
    }
    const resend = async (): Promise<void> => {
      while (random.float() < RESEND_SHARE) {
        await this.sleep(below(random, 12_000))
        if (!mayRetry()) return
        await send()
      }
    }
    for (; mayRetry(); await this.sleep(below(random, 1000 * call.replies.length))) {
      const reply = await send()
      if (reply.error !== undefined) continue
      this.track(resend())
      return reply
    }
    return undefined
  }

  /** Counts pending work. A rejection is deliberately left unhandled, so that it fails the simulation. */
  track(work: Promise<void>): void {
    this.#pendingWorkCount++
    void work.finally(() => this.#pendingWorkCount--)
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.#ports.clock.setTimer(ms, resolve))
  }
}
