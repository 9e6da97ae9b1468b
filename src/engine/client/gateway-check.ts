/**
 * The client's counterpart of dispatch/remote/owner-check.ts. A stalled connection can deliver an at-most-once or exactly-once
 * run after its cancellation was acknowledged, so such a run waits until the connection is known to be current.
 *
 * A session delivers messages in order. The response to a recent call therefore proves that every older abort has
 * arrived. While strict runs keep arriving, pings renew that proof in advance, and no run waits.
 *
 * An at-least-once run waits only after a stall. The gateway may have given up on this process, and the run and its
 * successors may have finished elsewhere.
 *
 * Tested by test/engine/client/delayed-runs.test.ts.
 */

import type { Clock } from '../../ports/clock.ts'
import type { GatewaySession } from './gateway-session.ts'

/** A run starts immediately if it cannot have been in transit for longer. A lower value needs more pings. */
const STALE_MS_MAX = 500
/** Runs must still start over a link that is always slow, so a run waits for at most this many new pings. */
const PINGS_MAX = 2

export class GatewayCheck {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #session: GatewaySession
  readonly #stallEndedAt: () => number
  /** In order of arrival. */
  #waiting: Array<{ readonly lastPing: number; readonly start: () => void }> = []
  #sentPings = 0
  #answeredPings = 0
  #hasNewRuns = false

  constructor(
    clock: Pick<Clock, 'monotonic'>,
    session: GatewaySession,
    stallEndedAt = () => Number.NEGATIVE_INFINITY,
  ) {
    this.#clock = clock
    this.#session = session
    this.#stallEndedAt = stallEndedAt
  }

  /** Whether a run that arrives now may have been sent before a stall ended. Every such run must wait. */
  followsStall(): boolean {
    const now = this.#clock.monotonic()
    return this.#session.staleMs(now) > now - this.#stallEndedAt()
  }

  /** Whether a strict run that arrives now must wait. */
  mustWait(): boolean {
    return this.#waiting.length > 0 || this.#session.staleMs(this.#clock.monotonic()) > STALE_MS_MAX
  }

  /** Reports the arrival of a strict run, or of any run after a stall. Pass `start` if the run waits. */
  arrived(start?: () => void): void {
    this.#hasNewRuns = true
    if (start !== undefined) this.#waiting.push({ lastPing: this.#sentPings + PINGS_MAX, start })
  }

  /** Calls `done` once the gateway has received every message that was written so far. */
  afterDelivery(done: () => void): void {
    this.#session.ping(this.#clock.monotonic(), done)
  }

  /** Starts the runs whose wait is over. Call it after a whole frame, in which aborts follow the responses. */
  frameReceived(): void {
    if (!this.#hasNewRuns && this.#waiting.length === 0) return
    this.#hasNewRuns = false
    const now = this.#clock.monotonic()
    const staleMs = this.#session.staleMs(now)
    const ready = this.#waiting.filter(
      ({ lastPing }) => staleMs <= STALE_MS_MAX || lastPing <= this.#answeredPings,
    )
    this.#waiting = this.#waiting.slice(ready.length)
    for (const { start } of ready) start()
    if (staleMs <= STALE_MS_MAX / 2 || this.#sentPings > this.#answeredPings) return
    this.#sentPings++
    this.#session.ping(now, () => this.#answeredPings++)
  }
}
