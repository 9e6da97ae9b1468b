/**
 * One timer for an object with many due times. The earliest time wins; a time that is no longer needed costs one
 * needless call.
 */

import type { Clock, Timer } from '../ports/clock.ts'

/** Timers fire up to this much early; the callback then checks again. */
const EARLY_MS = 1

export class EarliestTimer {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly #ring: (at: number) => void
  #timer: Timer | undefined
  #at = Number.POSITIVE_INFINITY
  #isStopped = false

  /** `ring` gets the instant that the timer was set for. */
  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>, ring: (at: number) => void) {
    this.#clock = clock
    this.#ring = ring
  }

  /** The time it is set for, monotonic ms; Infinity: not set. */
  get at(): number {
    return this.#at
  }

  /** Sets the timer, unless it is set for an earlier time. */
  by(at: number): void {
    if (at < this.#at) this.set(at)
  }

  /** Sets the timer, also to a later time. */
  set(at: number): void {
    if (this.#isStopped) return
    this.cancel()
    this.#at = at
    this.#timer = this.#clock.setTimer(at - this.#clock.monotonic() + EARLY_MS, () => {
      this.#at = Number.POSITIVE_INFINITY
      this.#timer = undefined
      this.#ring(at)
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
    this.#at = Number.POSITIVE_INFINITY
  }
}

// --- Whole seconds of the monotonic clock. Periodic checks without an instant of their own run at these, so that an idle
// process wakes up once for all of them: a wake-up costs more than a check.

const SECOND_MS = 1000
/** Timers fire up to this much early. */
const SECOND_MARGIN_MS = 2

/** The last whole second that is at most `ms` away, or exactly that far if there is none; monotonic ms. */
export function wholeSecondWithin(ms: number, now: number): number {
  const whole = Math.floor((now + ms + SECOND_MARGIN_MS) / SECOND_MS) * SECOND_MS
  return whole > now + SECOND_MARGIN_MS ? whole : now + ms
}
