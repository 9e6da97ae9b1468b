/**
 * Clock: the only source of time and of timers. The system clock (adapters/) and virtual time (sim/) keep the same contract,
 * checked by one conformance suite.
 *
 * - `now()` is the wall clock: it may jump in either direction (NTP, an operator, a leap second).
 * - `monotonic()` never goes back, and can't be set; its zero has no meaning. It includes the time in which the machine was
 *   suspended, so a node notices that it slept. Timers may leave that time out, and fire as much later.
 * - A timer runs its callback once, at least `delayMs` later on the monotonic clock as far as the platform can promise: Node
 *   fires up to a millisecond early, so a caller that waits for an instant has to check it. A delay beyond 2^31-1 ms is
 *   clamped to that, below 0 to 0. Callbacks never run inside setTimer().
 * - `defer` runs the callback soon, after I/O that is already waiting: long work is split this way.
 */

export interface Timer {
  /** Stops the timer; without effect once it has fired. */
  cancel(): void
}

export interface Clock {
  /** Wall clock, epoch milliseconds (an integer). */
  now(): number
  /** Monotonic clock, milliseconds with a fraction. */
  monotonic(): number
  setTimer(delayMs: number, callback: () => void): Timer
  defer(callback: () => void): void
}

/**
 * Smaller clock skew is ignored. On a busy machine or a slow link, the message that compares the clocks can take this
 * long.
 */
export const CLOCK_SKEW_TOLERANCE_MS = 500
