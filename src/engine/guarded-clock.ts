/**
 * A clock wrapper that catches exceptions from timer callbacks. Such an exception is an engine bug, so it stops the
 * engine cleanly instead of crashing the process. No callback runs after `stop()`.
 */

import type { Clock, Timer } from '../ports/clock.ts'

export class GuardedClock implements Clock {
  readonly #clock: Clock
  readonly #beforeCallback: () => void
  readonly #onError: (error: unknown) => void
  readonly #afterCallback: () => void
  #stopped = false
  /** The offset in ms that is added to the system clock while it disagrees with the majority of the mesh. */
  correctionMs = 0

  constructor(
    clock: Clock,
    { begins, failed, turned }: { begins: () => void; failed: (error: unknown) => void; turned: () => void },
  ) {
    this.#clock = clock
    this.#beforeCallback = begins
    this.#onError = failed
    this.#afterCallback = turned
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
      this.#beforeCallback()
      callback()
    } catch (error) {
      this.#onError(error)
    }
    this.#afterCallback()
  }
}
