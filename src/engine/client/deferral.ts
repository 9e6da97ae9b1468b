/**
 * Stores a gateway client's calls in the database's inbox if no scheduler answers them promptly (docs/internals/inbox.md).
 *
 * A call stays among the gateway client's pending requests until its row is stored. Meanwhile, it also goes to the session ahead
 * of any later request, which therefore cannot overtake it. Schedulers deduplicate the two copies.
 */

import type { CarillonError } from '../../errors.ts'
import { ChurnMap } from '../../lib/collections/fast-maps.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { DEFERRED_ROW_PREFIX, type DeferredCancel } from '../../model/wire/inbox-row.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { GatewaySession } from './gateway-session.ts'
import type { PendingRequest } from './pending-requests.ts'

/** Stores requests without a gateway. */
export interface ClientInbox {
  /** Whether tasks should go to the inbox instead of waiting for a gateway. */
  readonly isPreferred: boolean
  /** Whether no gateway is expected, so that even the tasks that were sent to one should stop waiting. */
  readonly isOnlyOption: boolean
  /** Whether the schedulers would execute deferred calls. */
  readonly acceptsCalls: boolean
  /** Returns undefined if the `schedule` message needs a gateway. With `wasSent`, a gateway may have executed it. */
  store(message: Uint8Array, wasSent: boolean): Promise<void> | undefined
  /** Stores a `schedule` message or a cancellation, after all earlier ones. */
  defer(request: Uint8Array | DeferredCancel, process: string): Promise<void>
}

interface DeferralHost {
  session(): GatewaySession | undefined
  processName(): string
  unavailableError(waitedMs: number): CarillonError
  /** Answers the request as deferred, or with the error. */
  settle(request: PendingRequest, wasSent: boolean, error?: CarillonError): void
}

interface WaitingRequest {
  readonly request: PendingRequest
  /** Undefined for `schedule`. */
  readonly decoded: CallRequest | undefined
}

/** How long the oldest request waits for a response. */
const DEFER_AFTER_MS = 1000
/** A scheduler may have executed an older request, and could forget it before the row arrives. */
const AGE_MS_MAX = 30_000

export class Deferral {
  readonly #clock: Clock
  readonly #inbox: ClientInbox
  readonly #host: DeferralHost
  /** The requests that a scheduler may still answer, oldest first. */
  readonly #waiting = new ChurnMap<number, WaitingRequest>()
  /** The calls whose rows are being written. */
  readonly #storing = new Set<number>()
  /** The requests among them that the session has not received. A late scheduler must not get every call twice. */
  readonly #unsent = new Set<PendingRequest>()
  /** Since when the first waiting request has been the first. A scheduler that works through a burst is not late. */
  #firstSince = 0
  /** True from a missed response until a scheduler has caught up with the inbox. New requests do not wait then. */
  #isLate = false
  #probedSession: GatewaySession | undefined
  #timer: Timer | undefined

  constructor(clock: Clock, inbox: ClientInbox, host: DeferralHost) {
    this.#clock = clock
    this.#inbox = inbox
    this.#host = host
  }

  get isStoring(): boolean {
    return this.#storing.size > 0
  }

  /** Whether a new request is stored without waiting. The gateway client does not send such a request. */
  get isImmediate(): boolean {
    return (this.#isLate || this.#inbox.isPreferred) && this.#canDefer
  }

  /** A request is deferred only together with all earlier ones. */
  get #canDefer(): boolean {
    const oldest = this.#waiting.values().next().value?.request
    return (
      this.#inbox.acceptsCalls &&
      (oldest === undefined || this.#clock.monotonic() - oldest.since < AGE_MS_MAX)
    )
  }

  /** Returns the requests that the gateway client must send before any other request. */
  takeUnsent(): readonly PendingRequest[] {
    const unsent = [...this.#unsent]
    if (unsent.length > 0) this.#unsent.clear()
    return unsent
  }

  willStore(call: number): boolean {
    return this.#storing.has(call) || (this.#waiting.has(call) && this.#canDefer)
  }

  /** `isSent` is false if the gateway client has withheld the request because of `isImmediate`. */
  add(request: PendingRequest, decoded: CallRequest | undefined, isSent: boolean): void {
    if (this.#waiting.size === 0) this.#firstSince = this.#clock.monotonic()
    this.#waiting.set(request.call, { request, decoded })
    if (isSent) return this.update()
    this.#unsent.add(request)
    this.#probe()
    this.#deferAll()
  }

  /**
   * Returns true if the gateway client may answer the call. Once a row is being written, even a scheduler's rejection is not the
   * call's outcome.
   */
  release(call: number): boolean {
    if (this.#waiting.size > 0 && this.#waiting.values().next().value?.request.call === call)
      this.#firstSince = this.#clock.monotonic()
    this.#waiting.delete(call)
    return !this.#storing.has(call)
  }

  /** Call this whenever the session or the inbox's state may have changed. */
  update(): void {
    this.#probe()
    if (this.#waiting.size === 0) return
    if (this.isImmediate) return this.deferWaiting()
    const dueInMs = this.#isLate
      ? DEFER_AFTER_MS
      : this.#firstSince + DEFER_AFTER_MS - this.#clock.monotonic()
    this.#timer ??= this.#clock.setTimer(Math.max(1, dueInMs), () => this.#onTimer())
  }

  deferWaiting(): void {
    if (this.#canDefer) this.#deferAll()
  }

  #deferAll(): void {
    const waiting = [...this.#waiting.values()]
    for (const { request } of waiting) this.#waiting.delete(request.call)
    for (const { request, decoded } of waiting) {
      // `schedule()` continues without the answer to its lookup.
      if (decoded !== undefined && decoded.method !== 'cancel')
        this.#settleAfter(request, Promise.reject(this.#host.unavailableError(DEFER_AFTER_MS)))
      else this.#settleAfter(request, this.#inbox.defer(decoded ?? request.bytes, this.#host.processName()))
    }
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #onTimer(): void {
    this.#timer = undefined
    this.#isLate ||= this.#waiting.size > 0 && this.#clock.monotonic() - this.#firstSince >= DEFER_AFTER_MS
    this.update()
  }

  #settleAfter(request: PendingRequest, stored: Promise<void>): void {
    this.#storing.add(request.call)
    const settle = (error?: CarillonError): void => {
      this.#storing.delete(request.call)
      this.#host.settle(request, !this.#unsent.delete(request), error)
    }
    stored.then(() => settle(), settle)
  }

  /** A scheduler answers a query only after it has executed the deferred calls. */
  #probe(): void {
    const session = this.#host.session()
    if (!this.#isLate || session === undefined || session === this.#probedSession) return
    this.#probedSession = session
    session.sendInternalCall({ method: 'task', id: DEFERRED_ROW_PREFIX }, undefined, () => {
      this.#isLate = false
      this.#probedSession = undefined
    })
  }
}
