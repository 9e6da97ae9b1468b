/**
 * Detects a gateway that has stopped responding, long before its lease expires. A gateway that only delays a call, for
 * example while it loads its tasks, still answers a ping.
 */

import type { Clock, Timer } from '../../ports/clock.ts'

interface SilenceWatchHost {
  /** Whether tasks are waiting for the gateway's response. */
  isWaiting(): boolean
  ping(): void
  becameSilent(): void
}

/** Silence is counted in this process's own timers, so a stall of this process does not count against the gateway. */
const TICK_MS = 500
const TICKS_BEFORE_PING = 2
const TICKS_MAX = 4

export class SilenceWatch {
  readonly #clock: Clock
  readonly #host: SilenceWatchHost
  #silentTicks = 0
  #timer: Timer | undefined

  constructor(clock: Clock, host: SilenceWatchHost) {
    this.#clock = clock
    this.#host = host
  }

  get isSilent(): boolean {
    return this.#silentTicks >= TICKS_MAX
  }

  /** Call this when tasks were sent. */
  watch(): void {
    if (!this.isSilent) this.#timer ??= this.#clock.setTimer(TICK_MS, () => this.#tick())
  }

  /** Call this for each frame from the gateway, and when the session ends. */
  reset(): void {
    this.#silentTicks = 0
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #tick(): void {
    this.#timer = undefined
    if (!this.#host.isWaiting()) return this.reset()
    if (++this.#silentTicks === TICKS_BEFORE_PING) this.#host.ping()
    if (this.isSilent) this.#host.becameSilent()
    else this.watch()
  }
}
