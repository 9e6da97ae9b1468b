/** The timers that the driver must respect when it skips idle time. */

import type { Clock, Timer } from '../src/ports/clock.ts'

/**
 * How long a mesh may need to recover from a fault. It is an upper bound on the engine timeouts and retry delays that
 * can lead to visible work.
 */
export const SETTLE_MS = 35_000

/**
 * Tracks the timers that an engine sets while it is working: timeouts, retries and deferred writes. Engine timers do
 * not advance while idle time is skipped, so these must fire first. Heartbeat and polling timers are not tracked.
 */
export class WorkTimers {
  readonly #clock: Clock
  /** The monotonic due time of each tracked timer. */
  readonly #pendingTimers = new Map<Timer, number>()
  /**
   * The timers that were set at the time `#recentAt`. They are tracked only if the engine also did work at that time,
   * which distinguishes them from heartbeats.
   */
  readonly #recentTimers = new Map<Timer, number>()
  #recentAt = Number.NaN
  #lastActivityAt = Number.NaN

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isPending(): boolean {
    this.#promoteRecentTimers()
    return (
      this.#pendingTimers.size > 0 || (this.#lastActivityAt === this.#recentAt && this.#recentTimers.size > 0)
    )
  }

  noteActivity(): void {
    this.#promoteRecentTimers()
    this.#lastActivityAt = this.#clock.monotonic()
  }

  track(timer: Timer, delayMs: number): Timer {
    if (delayMs > SETTLE_MS) return timer
    this.#promoteRecentTimers()
    this.#recentTimers.set(timer, this.#recentAt + delayMs)
    return {
      cancel: () => {
        timer.cancel()
        this.#recentTimers.delete(timer)
        this.#pendingTimers.delete(timer)
      },
    }
  }

  #promoteRecentTimers(): void {
    const now = this.#clock.monotonic()
    if (now === this.#recentAt) return
    if (this.#lastActivityAt === this.#recentAt)
      for (const [timer, at] of this.#recentTimers) this.#pendingTimers.set(timer, at)
    this.#recentTimers.clear()
    this.#recentAt = now
    for (const [timer, at] of this.#pendingTimers) if (at <= now) this.#pendingTimers.delete(timer)
  }
}

interface Deadline {
  /** The due time in epoch milliseconds. */
  readonly at: number
  readonly arm: (delayMs: number) => Timer
  timer: Timer
}

/** Timers on the user's side, such as `mesh.sleep()` and the wait for a batch. Skipped time counts towards them. */
export class UserTimers {
  readonly #now: () => number
  readonly #deadlines = new Set<Deadline>()

  /** `now` returns fractional epoch milliseconds. */
  constructor(now: () => number) {
    this.#now = now
  }

  /** The next due time in epoch milliseconds, or Infinity if no timer is set. */
  get nextAt(): number {
    let next = Number.POSITIVE_INFINITY
    for (const deadline of this.#deadlines) {
      // The timer of a crashed process never fires.
      if (deadline.at < this.#now() - 1) this.#deadlines.delete(deadline)
      else next = Math.min(next, deadline.at)
    }
    return next
  }

  set(clock: Clock, delayMs: number, callback: () => void): Timer {
    const arm = (ms: number): Timer =>
      clock.setTimer(ms, () => {
        this.#deadlines.delete(deadline)
        callback()
      })
    const deadline: Deadline = { at: this.#now() + delayMs, arm, timer: arm(delayMs) }
    this.#deadlines.add(deadline)
    return {
      cancel: () => {
        deadline.timer.cancel()
        this.#deadlines.delete(deadline)
      },
    }
  }

  /** Reschedules all timers for their remaining delay, after the wall clock has jumped over idle time. */
  rearm(): void {
    for (const deadline of this.#deadlines) {
      deadline.timer.cancel()
      deadline.timer = deadline.arm(deadline.at - this.#now())
    }
  }
}
