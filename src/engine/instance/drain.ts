/** Answers the `drain` call. A scheduler without a standby moves its tasks to other schedulers. Any other instance only finishes its runs. */

import { waitUntil } from '../../lib/time/try-again.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { GatewayClient } from '../client/gateway-client.ts'
import type { Engine } from '../engine.ts'

interface DrainHost {
  engine(): Engine | undefined
  hasSuccessor(): boolean
  clients(): readonly GatewayClient[]
  drained(): void
}

/** How long a drained instance keeps responding, so that callers who wait for the drain see its end. */
const LINGER_MS = 1000
/** How long a drain waits for a member whose slot is changing its holder. */
const RESTART_MS_MAX = 5000
const POLL_MS = 20

export class InstanceDrain {
  readonly #clock: Clock
  readonly #host: DrainHost
  #stage: 'none' | 'tasks' | 'runs' = 'none'

  constructor(clock: Clock, host: DrainHost) {
    this.#clock = clock
    this.#host = host
  }

  get isRequested(): boolean {
    return this.#stage !== 'none'
  }

  /** Begins the drain, or reports its progress. */
  async request(): Promise<CallResponses['drain']> {
    if (this.#stage === 'none' && this.#awaitsMember)
      await waitUntil(this.#clock, () => !this.#awaitsMember, { pauseMs: POLL_MS, forMs: RESTART_MS_MAX })
    const mesh = this.#host.engine()?.mesh
    if (mesh !== undefined && this.#stage !== 'runs' && (mesh.isDraining || !this.#host.hasSuccessor())) {
      const drain = mesh.departure.beginDrain(() => this.#refuseRunsIfBusy())
      this.#stage = 'tasks'
      return { drain }
    }
    if (this.#stage !== 'runs') this.#finishRuns()
    const running = this.runningCount
    return { drain: { step: running === 0 ? 'left' : 'runs', acting: 0, running, holding: 0 } }
  }

  /** True if the only schedulers that could take the tasks are between two holders of their slots. */
  get #awaitsMember(): boolean {
    const mesh = this.#host.engine()?.mesh
    if (mesh === undefined || mesh.hasFailoverNode || this.#host.hasSuccessor()) return false
    const { isKeptOnce, stores } = mesh.membership.view
    return isKeptOnce === true && stores.length > 1
  }

  /** An engine that fails during its drain leaves its tasks to the slot's next holder. */
  engineEnded(): void {
    if (this.#stage === 'tasks') this.#finishRuns()
  }

  /** Returns the number of runs. Another scheduler could otherwise keep a gateway client busy forever. */
  #refuseRunsIfBusy(): number {
    const { runningCount } = this
    if (runningCount > 0) for (const client of this.#host.clients()) client.refuseRuns()
    return runningCount
  }

  get runningCount(): number {
    return this.#host.clients().reduce((sum, client) => sum + client.runningCount, 0)
  }

  /** A drained instance closes without a grace period, so its outcomes must be confirmed first. */
  #areOutcomesConfirmed(): boolean {
    if (this.runningCount > 0) return false
    const unconfirmed = this.#host.clients().filter(client => client.awaitsConfirmation())
    for (const client of unconfirmed) client.flush()
    return unconfirmed.length === 0
  }

  #finishRuns(): void {
    this.#stage = 'runs'
    for (const client of this.#host.clients()) client.refuseRuns()
    const wasIdle = this.runningCount === 0
    // The response arrives during the pause.
    this.#areOutcomesConfirmed()
    this.#clock.setTimer(LINGER_MS, () => {
      if (wasIdle && this.#areOutcomesConfirmed()) this.#host.drained()
      else this.#finishRuns()
    })
  }
}
