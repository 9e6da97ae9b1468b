/**
 * A clock whose callbacks can't throw into the event loop: what they throw is the engine's own fault, and ends it in
 * an orderly way. After stop() no callback runs any more.
 */

import type { Clock, Timer } from '../ports/clock.ts'

export class GuardedClock implements Clock {
  readonly #clock: Clock
  /** Before each callback that runs. */
  readonly #begins: () => void
  readonly #failed: (error: unknown) => void
  /** After each callback that ran. */
  readonly #turned: () => void
  #stopped = false
  /** Added to the system's wall clock while the majority of the mesh shows that it is wrong, ms. */
  correctionMs = 0

  constructor(
    clock: Clock,
    { begins, failed, turned }: { begins: () => void; failed: (error: unknown) => void; turned: () => void },
  ) {
    this.#clock = clock
    this.#begins = begins
    this.#failed = failed
    this.#turned = turned
  }

  now(): number {
    return this.#clock.now() + this.correctionMs
  }

  /** The same clock without the correction. */
  get uncorrected(): Clock {
    return {
      now: () => this.#clock.now(),
      monotonic: () => this.monotonic(),
      setTimer: (delayMs, callback) => this.setTimer(delayMs, callback),
      defer: callback => this.defer(callback),
    }
  }

  monotonic(): number {
    return this.#clock.monotonic()
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    return this.#clock.setTimer(delayMs, () => this.#run(callback))
  }

  defer(callback: () => void): void {
    this.#clock.defer(() => this.#run(callback))
  }

  stop(): void {
    this.#stopped = true
  }

  #run(callback: () => void): void {
    if (this.#stopped) return
    try {
      this.#begins()
      callback()
    } catch (error) {
      this.#failed(error)
    }
    this.#turned()
  }
}
