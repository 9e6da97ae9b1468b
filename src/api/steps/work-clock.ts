/**
 * Measures how long an invocation has worked, without the time in which Carillon has waited for other branches. Those
 * waits are multiples of this measurement, so they would otherwise grow with each replay.
 */

import type { StepsHost } from './step-options.ts'

export class WorkClock {
  readonly #host: Pick<StepsHost, 'now'>
  readonly #startedAt: number
  /** The duration of the pauses that have ended. */
  #endedPausesMs = 0
  #pausedAt = 0
  #pauseCount = 0

  constructor(host: Pick<StepsHost, 'now'>) {
    this.#host = host
    this.#startedAt = host.now()
  }

  get ms(): number {
    return this.#host.now() - this.#startedAt - this.pausedMs
  }

  get pausedMs(): number {
    return this.#endedPausesMs + (this.#pauseCount > 0 ? this.#host.now() - this.#pausedAt : 0)
  }

  pause(): void {
    if (this.#pauseCount++ === 0) this.#pausedAt = this.#host.now()
  }

  resume(): void {
    this.#endedPausesMs = this.pausedMs
    this.#pausedAt = this.#host.now()
    this.#pauseCount--
  }
}
