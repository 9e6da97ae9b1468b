/**
 * Queues API calls until the mesh is ready for the first time, so that an application can start before the other nodes.
 * After that, calls are sent directly and the normal timeouts apply.
 *
 * The queue is in the caller's thread for two reasons. An aborted call must not take effect later. Also, requests must
 * be timestamped when they are sent, because engines reject old requests.
 *
 * - Queued calls are sent in FIFO order.
 * - A call that is aborted in the queue is never sent. Its error explains why the mesh is not ready.
 * - If every other node rejects this node, queued calls fail with the reason, because waiting would not help.
 * - If the node is a member of an existing mesh and cannot reach a quorum, a queued call fails after `ISOLATED_WAIT_MS`.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'

interface ReadinessGateOptions {
  readonly clock: Pick<Clock, 'monotonic'>
  /** True for a standalone node, which has no mesh to wait for, and for a client whose calls must fail without a node. */
  readonly isOpen: boolean
  /** Maximum number of queued tasks and calls. */
  readonly queuedMax: number
  /** Once the queued tasks use this much memory, further tasks are rejected. Undefined means no limit. */
  readonly queuedBytesMax?: number
  /** Called before the queued calls are sent, if the mesh stores its tasks once in a shared database. */
  readonly onSharedDatabase?: () => void
}

/** Long-polls the engine, which responds when the mesh is ready or after `waitMs`. */
type ReadinessQuery = (waitMs: number) => Promise<CallResponses['ready']>

interface QueuedCall {
  /** When the call was made, in monotonic ms. */
  readonly since: number
  readonly count: number
  readonly send: () => void
  readonly reject: (error: CarillonError) => void
}

/** The duration of each long poll, and therefore the maximum age of `notReadyReason`. */
const LONG_POLL_MS = 500
/** How long a call waits on an isolated member. It exceeds the usual deadline, because a whole mesh restarts node by node. */
const ISOLATED_WAIT_MS = 30_000

export class ReadinessGate {
  readonly #query: ReadinessQuery
  readonly #options: ReadinessGateOptions
  readonly #queue = new Set<QueuedCall>()
  #queuedItemCount = 0
  #queuedBytes = 0
  #overloadError: CarillonError | undefined
  #isOpen: boolean
  #isWatching = false
  /** The in-flight readiness query, shared by all waiting calls. */
  #pendingQuery: Promise<CallResponses['ready']> | undefined
  #stopError: CarillonError | undefined
  #notReadyReason: string | null = null
  /** Since when every response has reported isolation, in monotonic ms. */
  #isolatedSince = Number.POSITIVE_INFINITY

  constructor(query: ReadinessQuery, options: ReadinessGateOptions) {
    this.#query = query
    this.#options = options
    this.#isOpen = options.isOpen
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** Whether a call is sent now. A call that may be deferred needs no ready mesh, but must not overtake a queued call. */
  admits(mayDefer = false): boolean {
    return this.#isOpen || (mayDefer && this.#queue.size === 0)
  }

  /** The error that further `schedule()` calls share while the queued tasks fill their memory. */
  get overloadError(): CarillonError | undefined {
    const { queuedBytesMax = Number.POSITIVE_INFINITY } = this.#options
    if (this.#queuedBytes < queuedBytesMax) return undefined
    this.#overloadError ??= this.#queueFullError(`${this.#queuedBytes} bytes`, queuedBytesMax)
    return this.#overloadError
  }

  /** Starts polling for readiness, even if no call is queued yet. Call this once. */
  start(): void {
    void this.#pollUntilReady()
  }

  /** Calls `act` now if the gate is open, and otherwise queues it. The call has `count` tasks that use `bytes` of memory. */
  runWhenReady<T>(
    act: () => Promise<T>,
    count: number,
    signal: AbortSignal | undefined,
    bytes = 0,
  ): Promise<T> {
    // After a stop or an abort, `act` rejects with the appropriate error itself.
    if (this.#isOpen || this.#stopError !== undefined || signal?.aborted === true) return act()
    const { queuedMax } = this.#options
    if (this.#queuedItemCount + count > queuedMax)
      return Promise.reject(this.#queueFullError(`${this.#queuedItemCount}`, queuedMax))
    if (bytes > 0 && this.overloadError !== undefined) return Promise.reject(this.overloadError)
    return new Promise<T>((resolve, reject) => {
      const dequeue = (): void => {
        this.#queue.delete(queued)
        this.#queuedItemCount -= count
        this.#queuedBytes -= bytes
        this.#overloadError = undefined
        signal?.removeEventListener('abort', abort)
      }
      const queued: QueuedCall = {
        since: this.#options.clock.monotonic(),
        count,
        send: () => {
          dequeue()
          act().then(resolve, reject)
        },
        reject: error => {
          dequeue()
          reject(error)
        },
      }
      const abort = (): void =>
        queued.reject(abortedWhileWaiting(signal as AbortSignal, this.#notReadyReason))
      signal?.addEventListener('abort', abort, { once: true })
      this.#queue.add(queued)
      this.#queuedItemCount += count
      this.#queuedBytes += bytes
      void this.#pollUntilReady()
    })
  }

  /**
   * Resolves once a new query shows that the mesh is ready. Rejects with ABORTED, with NOT_OWNER if every other node
   * rejects this node, or with the error that stopped the engine.
   */
  ready(signal: AbortSignal | undefined): Promise<void> {
    return this.#waitUntilReady(signal, () => false)
  }

  /** Like `ready`, but with the deadline of a queued call. */
  readyForCall(signal: AbortSignal | undefined): Promise<void> {
    const since = this.#options.clock.monotonic()
    return this.#waitUntilReady(signal, () => this.#isOverdue(since))
  }

  #isOverdue(since: number): boolean {
    return this.#options.clock.monotonic() - Math.max(since, this.#isolatedSince) >= ISOLATED_WAIT_MS
  }

  async #waitUntilReady(signal: AbortSignal | undefined, isOverdue: () => boolean): Promise<void> {
    const aborted = Promise.withResolvers<never>()
    aborted.promise.catch(() => undefined)
    const abort = (): void => aborted.reject(abortedWhileWaiting(signal as AbortSignal, this.#notReadyReason))
    if (signal?.aborted === true) throw abortedWhileWaiting(signal, this.#notReadyReason)
    signal?.addEventListener('abort', abort, { once: true })
    try {
      // The first query does not wait, so that even an early abort can report why the mesh is not ready.
      for (let waitMs = 0; ; waitMs = LONG_POLL_MS) {
        const response = await Promise.race([this.#sharedPoll(waitMs), aborted.promise])
        if (response.ready) return
        if (response.isShutOut) throw joinRejectedError(response.missing)
        if (isOverdue()) throw isolatedError(response.missing)
      }
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Why the mesh is not ready, according to the last response. */
  get notReadyReason(): string {
    return this.#notReadyReason ?? 'no node has answered yet'
  }

  /** Resolves when the queue is empty or after `ms`. Returns undefined if the queue is already empty. */
  whenQueueEmpty(clock: Pick<Clock, 'monotonic' | 'setTimer'>, ms: number): Promise<unknown> | undefined {
    const isOver = (): boolean => this.#queue.size === 0
    return isOver() ? undefined : waitUntil(clock, isOver, { pauseMs: 20, forMs: ms })
  }

  /** Rejects all queued calls, because the engine has stopped or is closing. */
  stop(error: CarillonError): void {
    if (this.#stopError !== undefined) return
    this.#stopError = error
    for (const queued of [...this.#queue]) queued.reject(error)
  }

  /** Polls until the mesh is ready. If every other node rejects this node, polling stops until the next call. */
  async #pollUntilReady(): Promise<void> {
    if (this.#isWatching || this.#isOpen) return
    this.#isWatching = true
    try {
      for (let waitMs = 0; !this.#isOpen && this.#stopError === undefined; waitMs = LONG_POLL_MS) {
        const { isShutOut, isIsolated, missing: notReadyReason } = await this.#sharedPoll(waitMs)
        if (isIsolated) this.#rejectOverdue(isolatedError(notReadyReason))
        if (!isShutOut) continue
        for (const queued of [...this.#queue]) queued.reject(joinRejectedError(notReadyReason))
        break
      }
    } catch (error) {
      // Reject the queued calls with the error that stopped the engine.
      const why = isCarillonError(error) ? error : new CarillonError('ENGINE_STOPPED', String(error))
      for (const queued of [...this.#queue]) queued.reject(why)
    } finally {
      this.#isWatching = false
    }
  }

  #rejectOverdue(error: CarillonError): void {
    for (const queued of this.#queue) {
      if (!this.#isOverdue(queued.since)) return
      queued.reject(error)
    }
  }

  #sharedPoll(waitMs: number): Promise<CallResponses['ready']> {
    this.#pendingQuery ??= this.#poll(waitMs).finally(() => {
      this.#pendingQuery = undefined
    })
    return this.#pendingQuery
  }

  async #poll(waitMs: number): Promise<CallResponses['ready']> {
    let response: CallResponses['ready']
    try {
      response = await this.#query(waitMs)
    } catch (error) {
      // A client or standby that is temporarily disconnected keeps waiting.
      if (
        (isCarillonError(error, 'NOT_CONNECTED') || isCarillonError(error, 'STORE_UNREACHABLE')) &&
        !this.#options.isOpen
      )
        response = { ready: false, missing: error.message, isShutOut: false }
      else throw error
    }
    this.#notReadyReason = response.missing
    this.#isolatedSince = response.isIsolated
      ? Math.min(this.#isolatedSince, this.#options.clock.monotonic())
      : Number.POSITIVE_INFINITY
    if (response.isKeptOnce === true) this.#options.onSharedDatabase?.()
    if (response.ready) this.#open()
    return response
  }

  #open(): void {
    if (this.#isOpen) return
    // Send the queued calls in order before any new call can overtake them.
    for (const queued of [...this.#queue]) queued.send()
    this.#isOpen = true
  }

  #queueFullError(queued: string, limit: number): CarillonError {
    return new CarillonError(
      'TOO_MANY',
      `Too many requests are queued until the mesh is ready (${queued} queued, limit ${limit}). Await ready() first. The mesh is not ready: ${this.notReadyReason}`,
    )
  }
}

function abortedWhileWaiting(signal: AbortSignal, missing: string | null): CarillonError {
  const why = missing === null ? '' : `: ${missing}`
  return new CarillonError(
    'ABORTED',
    `The call was cancelled by its AbortSignal and had no effect. The mesh was not ready${why || '.'}`,
    { cause: signal.reason },
  )
}

function isolatedError(missing: string | null): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    `The call had no effect, because the node did not reach the rest of its mesh within ${ISOLATED_WAIT_MS / 1000} s: ${missing}. Retry later, or await ready() first.`,
  )
}

function joinRejectedError(missing: string | null): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    `The call had no effect, because this node could not join the mesh: ${missing}`,
  )
}
