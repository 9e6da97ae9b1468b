/**
 * Slows down callers that send a new `requestId` with each call, so that the request log stays within its limit. The first
 * half of the limit is free. Beyond it, responses are spaced so that old requests expire before the second half is used.
 */

import type { Clock } from '../../../ports/clock.ts'
import type { TaskStoreOptions } from '../task-store-contract.ts'
import type { Requests } from './request-log.ts'

interface RequestPacerParts {
  readonly store: { readonly requests: Requests; readonly options: TaskStoreOptions }
  readonly clock: Pick<Clock, 'monotonic'>
  /** Returns the time in epoch ms. */
  readonly now: () => number
}

/** A forwarded call must be answered within 5 seconds. Callers that this delay does not slow down get TOO_MANY. */
export const PACING_DELAY_MS_MAX = 3000
/** Expired requests are discarded four times per window. */
const RETENTION_WINDOWS = 1.25

export class RequestPacer {
  readonly #parts: RequestPacerParts
  readonly #freeBytes: number
  readonly #msPerByte: number
  /** When the last delayed response is due, in monotonic ms. */
  #lastDueAt = Number.NEGATIVE_INFINITY

  constructor(parts: RequestPacerParts) {
    const { requestWindowMs, unflushedBytesMax = Number.POSITIVE_INFINITY } = parts.store.options
    this.#parts = parts
    this.#freeBytes = unflushedBytesMax / 2
    this.#msPerByte = (RETENTION_WINDOWS * requestWindowMs) / this.#freeBytes
  }

  /** Returns the delay in ms for a call that adds `addedBytes` to the log. */
  delayOf(addedBytes: number): number {
    const { requests } = this.#parts.store
    if (requests.callerBytes <= this.#freeBytes) return 0
    // Otherwise, requests expire only during a flush, which slow calls rarely cause.
    requests.sweep(this.#parts.now())
    if (addedBytes <= 0 || requests.callerBytes <= this.#freeBytes) return 0
    const now = this.#parts.clock.monotonic()
    const dueAt = Math.max(now, this.#lastDueAt) + addedBytes * this.#msPerByte
    this.#lastDueAt = Math.min(dueAt, now + PACING_DELAY_MS_MAX)
    return this.#lastDueAt - now
  }
}
