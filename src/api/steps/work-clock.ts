/**
 * Measures how long an invocation has worked, without the time in which Carillon has waited for other branches. Those
 * waits are multiples of this measurement, so they would otherwise grow with each replay.
 */

import type { StepsHost } from './step-options.ts'

export class WorkClock {
  readonly #host: Pick<StepsHost, 'now'>
  #workedMs = 0
  #resumedAt: number
  #pauseCount = 0

  constructor(host: Pick<StepsHost, 'now'>) {
    this.#host = host
    this.#resumedAt = host.now()
  }

  get ms(): number {
    return this.#workedMs + (this.#pauseCount > 0 ? 0 : this.#host.now() - this.#resumedAt)
  }

  pause(): void {
    this.#workedMs = this.ms
    this.#pauseCount++
  }

  resume(): void {
    if (--this.#pauseCount === 0) this.#resumedAt = this.#host.now()
  }
}
