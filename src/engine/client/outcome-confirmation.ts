/**
 * Lets a gateway client that takes no more runs learn that the owners have received its outcomes (requests/outcome-check.ts).
 * A single outcome is never acknowledged, and the retained outcomes end with the process.
 */

import type { CallResponses } from '../../model/wire/calls.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { GatewaySession } from './gateway-session.ts'
import type { ProxiedRuns } from './proxied-runs.ts'

/** The pause between two queries while a scheduler is changing. */
const RETRY_MS = 50

interface ConfirmationHost {
  readonly runs: Pick<ProxiedRuns, 'sentOutcomeCount'>
  /** How long the gateway may take to respond, in ms. The gateway client does not wait for a silent gateway. */
  readonly responseMs: number
  /** Identifies the gateway client's current registration. */
  registration(): { readonly worker: string; readonly session: number }
  changed(): void
}

interface Query {
  readonly session: GatewaySession
  /** The number of outcomes that were sent before the query. */
  readonly outcomeCount: number
  isSettled: boolean
}

export class OutcomeConfirmation {
  readonly #clock: Pick<Clock, 'setTimer'>
  readonly #host: ConfirmationHost
  #query: Query | undefined
  #timer: Timer | undefined

  constructor(clock: Pick<Clock, 'setTimer'>, host: ConfirmationHost) {
    this.#clock = clock
    this.#host = host
  }

  /** Returns true if an owner may lack a retained outcome. Queries the gateway if necessary, so flush the session afterwards. */
  isPending(session: GatewaySession): boolean {
    const { runs } = this.#host
    if (this.#query?.session !== session || this.#query.outcomeCount !== runs.sentOutcomeCount)
      this.#ask(session)
    return this.#query?.isSettled !== true
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #ask(session: GatewaySession): void {
    const { runs, responseMs, registration } = this.#host
    const query: Query = { session, outcomeCount: runs.sentOutcomeCount, isSettled: false }
    this.#query = query
    this.#after(responseMs, () => {
      query.isSettled = true
    })
    session.sendInternalCall({ method: 'confirm-outcomes', ...registration() }, undefined, response => {
      if (this.#query !== query) return
      this.#timer?.cancel()
      // A call that has failed is not repeated.
      query.isSettled = (response as CallResponses['confirm-outcomes'] | undefined)?.isConfirmed !== false
      if (query.isSettled) return
      this.#after(RETRY_MS, () => {
        this.#query = undefined
      })
    })
  }

  #after(ms: number, change: () => void): void {
    this.#timer?.cancel()
    this.#timer = this.#clock.setTimer(ms, () => {
      change()
      this.#host.changed()
    })
  }
}
