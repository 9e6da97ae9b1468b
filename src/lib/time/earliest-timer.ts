/**
 * A single timer for an object with many deadlines. It fires at the earliest deadline. An obsolete deadline causes one
 * spurious callback.
 */

import type { Clock, Timer } from '../../ports/clock.ts'

/** Added to each delay, because Node timers can fire this much early. */
const EARLY_FIRING_MARGIN_MS = 1

export class EarliestTimer {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly #onFire: (at: number) => void
  #timer: Timer | undefined
  #deadline = Number.POSITIVE_INFINITY
  #isStopped = false

  /** `onFire` receives the time for which the timer was set. */
  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>, onFire: (at: number) => void) {
    this.#clock = clock
    this.#onFire = onFire
  }

  /** The current deadline in monotonic ms, or Infinity if the timer is not set. */
  get at(): number {
    return this.#deadline
  }

  /** Sets the timer, unless it is set for an earlier time. */
  fireBy(at: number): void {
    if (at < this.#deadline) this.set(at)
  }

  /** Sets the timer, even if that postpones it. */
  set(at: number): void {
    if (this.#isStopped) return
    this.cancel()
    this.#deadline = at
    this.#timer = this.#clock.setTimer(at - this.#clock.monotonic() + EARLY_FIRING_MARGIN_MS, () => {
      this.#deadline = Number.POSITIVE_INFINITY
      this.#timer = undefined
      this.#onFire(at)
    })
  }

  /** Cancels the timer permanently. */
  stop(): void {
    this.#isStopped = true
    this.cancel()
  }

  cancel(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#deadline = Number.POSITIVE_INFINITY
  }
}

// --- Timer coalescing. Periodic checks run on whole seconds of the monotonic clock, so an idle process wakes once for
// all of them. A wake-up costs more than a check.

const SECOND_MS = 1000
/** Timers fire up to this much early. */
const SECOND_MARGIN_MS = 2

/** Returns the last whole second within the next `ms`, or `now + ms` if there is none. Times are monotonic ms. */
export function wholeSecondWithin(ms: number, now: number): number {
  const whole = Math.floor((now + ms + SECOND_MARGIN_MS) / SECOND_MS) * SECOND_MS
  return whole > now + SECOND_MARGIN_MS ? whole : now + ms
}
