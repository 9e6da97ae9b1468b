/**
 * Slows down callers that send a new `requestId` with each call, so that the request log stays within its limit. The first
 * half of the limit is free. Beyond it, responses are spaced so that old requests expire before the second half is used.
 */

/** A forwarded call must be answered within 5 seconds. Callers that this delay does not slow down get TOO_MANY. */
export const PACING_DELAY_MS_MAX = 3000
/** Expired requests are discarded four times per window. */
const RETENTION_WINDOWS = 1.25

export class RequestPacer {
  readonly #freeBytes: number
  readonly #msPerByte: number
  /** When the last delayed response is due, in monotonic ms. */
  #lastDueAt = Number.NEGATIVE_INFINITY

  constructor(windowMs: number, bytesMax = Number.POSITIVE_INFINITY) {
    this.#freeBytes = bytesMax / 2
    this.#msPerByte = (RETENTION_WINDOWS * windowMs) / this.#freeBytes
  }

  isPacing(usedBytes: number): boolean {
    return usedBytes > this.#freeBytes
  }

  /** Returns the delay in ms for a call that has added `addedBytes` to the log. */
  delayOf(usedBytes: number, addedBytes: number, now: number): number {
    if (addedBytes <= 0 || !this.isPacing(usedBytes)) return 0
    const dueAt = Math.max(now, this.#lastDueAt) + addedBytes * this.#msPerByte
    this.#lastDueAt = Math.min(dueAt, now + PACING_DELAY_MS_MAX)
    return this.#lastDueAt - now
  }
}
