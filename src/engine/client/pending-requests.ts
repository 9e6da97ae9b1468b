/**
 * A client's pending requests, in the order sent. The original bytes are retained so that a node can deduplicate a
 * resent request.
 */

import { ChurnMap } from '../../lib/collections/fast-maps.ts'

export interface PendingRequest {
  readonly call: number
  readonly kind: 'schedule' | 'call'
  /** The number of expected results, which is one per task for `schedule`. */
  readonly count: number
  /** True for calls that may wait indefinitely, such as a wait for a run's result. */
  readonly hasNoDeadline: boolean
  readonly isLongPoll?: boolean
  readonly isStatus?: boolean
  readonly bytes: Uint8Array
  /** When the request was made, in monotonic ms. */
  readonly since: number
}

interface PendingRequestLimits {
  readonly countMax: number
  readonly bytesMax: number
}

export class PendingRequests implements Iterable<PendingRequest> {
  readonly #options: PendingRequestLimits
  readonly #messages = new ChurnMap<number, PendingRequest>()
  /** The requests that have a deadline, oldest first. */
  readonly #withDeadline = new ChurnMap<number, PendingRequest>()
  #bytes = 0

  constructor(options: PendingRequestLimits) {
    this.#options = options
  }

  get size(): number {
    return this.#messages.size
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Whether a closing client has a response to wait for. */
  get hasAwaited(): boolean {
    for (const { isLongPoll } of this.#withDeadline.values()) if (isLongPoll !== true) return true
    return false
  }

  get hasSchedule(): boolean {
    for (const { kind } of this.#withDeadline.values()) if (kind === 'schedule') return true
    return false
  }

  /** Returns false without adding the request if a limit is reached or the call number is in use. */
  add(message: PendingRequest): boolean {
    const { countMax, bytesMax } = this.#options
    // A single request may exceed the byte limit, because the sender already limits its size.
    const isFull = this.size >= countMax || (this.size > 0 && this.#bytes + message.bytes.length > bytesMax)
    if (isFull || this.#messages.has(message.call)) return false
    this.#messages.set(message.call, message)
    if (!message.hasNoDeadline) this.#withDeadline.set(message.call, message)
    this.#bytes += message.bytes.length
    return true
  }

  get(call: number): PendingRequest | undefined {
    return this.#messages.get(call)
  }

  /** Removes a request that received a response or was cancelled. */
  settle(call: number): void {
    const message = this.#messages.get(call)
    if (message === undefined) return
    this.#messages.delete(call)
    this.#withDeadline.delete(call)
    this.#bytes -= message.bytes.length
  }

  /** When the oldest request with a deadline was made. */
  get oldestSince(): number | undefined {
    for (const { since } of this.#withDeadline.values()) return since
    return undefined
  }

  /** Removes and returns the requests with a deadline that were made at or before `until`. */
  expire(until: number): PendingRequest[] {
    const expired: PendingRequest[] = []
    for (const message of this.#withDeadline.values()) {
      if (message.since > until) break
      expired.push(message)
    }
    for (const { call } of expired) this.settle(call)
    return expired
  }

  /** Iterates from oldest to newest. */
  [Symbol.iterator](): IterableIterator<PendingRequest> {
    return this.#messages.values()
  }
}
