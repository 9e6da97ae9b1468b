/**
 * A turn is the work that one event causes, such as a frame, a timer or a finished write. Its output is flushed
 * together at the end, as one commit and one frame per client. This batching accounts for most of the engine's speed.
 *
 * The current time is cached for the whole turn, because reading the clock costs more than most operations that use it.
 */

import { microtask } from '../lib/time/microtask.ts'
import type { Clock } from '../ports/clock.ts'
import type { Turn } from './runs/context.ts'

interface TurnHost {
  isStopped(): boolean
  /** The time by which timers fire, epoch ms with a fraction. */
  timerNow(): number
  flush(): void
}

/**
 * Tracks the current turn: caches its clock readings and schedules its flush. The `Turn` members are arrow functions,
 * so they can be copied into the engine's context.
 */
export class Turns implements Turn {
  readonly #clock: Clock
  readonly #host: TurnHost
  #isEndRequested = false
  #now = 0
  #date: number | undefined
  #monotonic: number | undefined
  #hlc = 0

  constructor(clock: Clock, host: TurnHost) {
    this.#clock = clock
    this.#host = host
  }

  /** Reuses the time that a firing timer has already read. */
  setNow(now: number): void {
    this.#now = now
  }

  readonly now = (): number => {
    if (this.#now === 0) {
      this.#now = this.#host.timerNow()
      this.requestTurnEnd()
    }
    return this.#now
  }

  readonly monotonic = (): number => {
    this.requestTurnEnd()
    this.#monotonic ??= this.#clock.monotonic()
    return this.#monotonic
  }

  readonly hlc = (): number => {
    this.requestTurnEnd()
    this.#date ??= this.#clock.now()
    this.#hlc = Math.max(this.#hlc + 1, this.#date * 1000)
    return this.#hlc
  }

  readonly requestTurnEnd = (): void => {
    if (this.#isEndRequested || this.#host.isStopped()) return
    this.#isEndRequested = true
    microtask(() => this.#end())
  }

  #end(): void {
    this.#isEndRequested = false
    this.#now = 0
    this.#date = undefined
    this.#monotonic = undefined
    if (!this.#host.isStopped()) this.#host.flush()
  }
}
