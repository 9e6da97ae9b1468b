/**
 * Decides when connections write their queued frames. A write costs far more than a frame, because it is encrypted,
 * needs a system call and wakes the peer.
 *
 * An idle node writes as soon as it has handled the events that are already waiting. A busy node gathers frames for a
 * fraction of the delay of its event loop. Every message already waits for that delay, so gathering adds little latency.
 */

import type { Clock, Timer } from '../../ports/clock.ts'

const SAMPLE_INTERVAL_MS = 50
/** The weight of one sample in the moving average of the event loop's delay. */
const SMOOTHING_FACTOR = 1 / 8
const DELAY_FRACTION = 1 / 4
/** Other processes on the machine also delay the event loop a little. Gathering would then only slow a lone caller. */
const GATHER_MS_MIN = 4
const GATHER_MS_MAX = 10

interface Flushable {
  flush(): void
}

export class WriteBatcher {
  readonly #clock: Clock
  readonly #waiting = new Set<Flushable>()
  #flushedAt = Number.NEGATIVE_INFINITY
  #gatherMs = 0
  #gatherTimer: Timer | undefined
  /** Runs only while frames are sent, so an idle node does not wake for it. */
  #sampleTimer: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Flushes the connection with the next batch. */
  add(connection: Flushable): void {
    const isScheduled = this.#waiting.size > 0
    this.#waiting.add(connection)
    if (isScheduled) return
    const now = this.#clock.monotonic()
    const waitMs = this.#flushedAt + this.#gatherMs - now
    if (this.#gatherMs < GATHER_MS_MIN || waitMs < 1) this.#clock.defer(this.#flush)
    else this.#gatherTimer = this.#clock.setTimer(waitMs, this.#flush)
    if (now - this.#flushedAt < SAMPLE_INTERVAL_MS) this.#sampleDelay(now)
  }

  stop(): void {
    this.#gatherTimer?.cancel()
    this.#sampleTimer?.cancel()
  }

  readonly #flush = (): void => {
    this.#flushedAt = this.#clock.monotonic()
    const connections = [...this.#waiting]
    this.#waiting.clear()
    for (const connection of connections) connection.flush()
  }

  #sampleDelay(now: number): void {
    this.#sampleTimer ??= this.#clock.setTimer(SAMPLE_INTERVAL_MS, () => {
      this.#sampleTimer = undefined
      const delayMs = this.#clock.monotonic() - now - SAMPLE_INTERVAL_MS
      this.#gatherMs +=
        (Math.min(GATHER_MS_MAX, delayMs * DELAY_FRACTION) - this.#gatherMs) * SMOOTHING_FACTOR
    })
  }
}
