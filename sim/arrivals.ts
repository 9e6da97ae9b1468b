/** A Poisson process: calls `act` at random times, on average once every `gapMs`, until it is stopped. */

import { type Random, streamOf } from '../src/ports/random.ts'
import type { VirtualClock } from './virtual-clock.ts'

interface ArrivalsParts {
  readonly clock: Pick<VirtualClock, 'setTimer'>
  readonly random: Random
  readonly gapMs: number
  readonly act: () => void
}

export class Arrivals {
  readonly #parts: ArrivalsParts
  #isStopped = false

  constructor(parts: ArrivalsParts) {
    this.#parts = parts
  }

  get isStopped(): boolean {
    return this.#isStopped
  }

  start(): void {
    this.#isStopped = false
    this.#scheduleNextArrival()
  }

  stop(): void {
    this.#isStopped = true
  }

  #scheduleNextArrival(): void {
    const { clock, gapMs, act } = this.#parts
    const random = streamOf(this.#parts.random, 'arrivals')
    // Arrival times have their own random stream. `act` draws a varying amount of random numbers, which would otherwise
    // shift later arrivals.
    clock.setTimer(-Math.log(1 - random.float()) * gapMs, () => {
      if (this.#isStopped) return
      act()
      this.#scheduleNextArrival()
    })
  }
}
