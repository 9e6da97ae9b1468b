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
 */

import { CarillonError, isCarillonError } from '../errors.ts'
import { waitUntil } from '../lib/try-again.ts'
import type { CallAnswers } from '../model/wire/calls.ts'
import { unsupportedVersionText } from '../model/wire/capabilities.ts'
import type { Clock } from '../ports/clock.ts'

interface ReadyWaitOptions {
  /** True for a standalone node, which has no mesh to wait for. */
  readonly isOpen: boolean
  /** Maximum number of queued tasks and calls. */
  readonly heldMax: number
}

/** Long-polls the engine, which responds when the mesh is ready or after `waitMs`. */
type AskReadiness = (waitMs: number) => Promise<CallAnswers['ready']>

interface Held {
  readonly count: number
  readonly go: () => void
  readonly refuse: (error: CarillonError) => void
}

/** The duration of each long poll, and therefore the maximum age of `notReadyReason`. */
const ASK_MS = 500

export class ReadyWait {
  readonly #ask: AskReadiness
  readonly #options: ReadyWaitOptions
  readonly #held = new Set<Held>()
  #count = 0
  #isOpen: boolean
  #isWatching = false
  /** The in-flight readiness query, shared by all waiting calls. */
  #question: Promise<CallAnswers['ready']> | undefined
  #stopped: CarillonError | undefined
  #missing: string | null = null

  constructor(ask: AskReadiness, options: ReadyWaitOptions) {
    this.#ask = ask
    this.#options = options
    this.#isOpen = options.isOpen
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** Starts polling for readiness, even if no call is queued yet. Call this once. */
  look(): void {
    void this.#watch()
  }

  /** Calls `act` now if the gate is open, and otherwise queues it. `count` is the number of tasks in the call. */
  pass<T>(act: () => Promise<T>, count: number, signal: AbortSignal | undefined): Promise<T> {
    // After a stop or an abort, `act` rejects with the appropriate error itself.
    if (this.#isOpen || this.#stopped !== undefined || signal?.aborted === true) return act()
    if (this.#count + count > this.#options.heldMax) return Promise.reject(this.#tooMany())
    return new Promise<T>((resolve, reject) => {
      const leave = (): void => {
        this.#held.delete(held)
        this.#count -= count
        signal?.removeEventListener('abort', abort)
      }
      const held: Held = {
        count,
        go: () => {
          leave()
          act().then(resolve, reject)
        },
        refuse: error => {
          leave()
          reject(error)
        },
      }
      const abort = (): void => held.refuse(givenUp(signal as AbortSignal, this.#missing))
      signal?.addEventListener('abort', abort, { once: true })
      this.#held.add(held)
      this.#count += count
      void this.#watch()
    })
  }

  /**
   * Resolves once a new query shows that the mesh is ready. Rejects with ABORTED, with NOT_OWNER if every other node
   * rejects this node, or with the error that stopped the engine.
   */
  async ready(signal: AbortSignal | undefined): Promise<void> {
    const aborted = Promise.withResolvers<never>()
    aborted.promise.catch(() => undefined)
    const abort = (): void => aborted.reject(givenUp(signal as AbortSignal, this.#missing))
    if (signal?.aborted === true) throw givenUp(signal, this.#missing)
    signal?.addEventListener('abort', abort, { once: true })
    try {
      // The first query does not wait, so that even an early abort can report why the mesh is not ready.
      for (let waitMs = 0; ; waitMs = ASK_MS) {
        const answer = await Promise.race([this.#asked(waitMs), aborted.promise])
        if (answer.ready) return
        if (answer.isShutOut) throw rejected(answer.missing)
      }
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Why the mesh is not ready, according to the last response. */
  get missing(): string {
    return this.#missing ?? 'no node has answered yet'
  }

  /** Resolves when the queue is empty or after `ms`. Returns undefined if the queue is already empty. */
  passed(clock: Pick<Clock, 'monotonic' | 'setTimer'>, ms: number): Promise<unknown> | undefined {
    const isOver = (): boolean => this.#held.size === 0
    return isOver() ? undefined : waitUntil(clock, isOver, { pauseMs: 20, forMs: ms })
  }

  /** Rejects all queued calls, because the engine has stopped or is closing. */
  stop(error: CarillonError): void {
    if (this.#stopped !== undefined) return
    this.#stopped = error
    for (const held of [...this.#held]) held.refuse(error)
  }

  /** Polls until the mesh is ready. If every other node rejects this node, polling stops until the next call. */
  async #watch(): Promise<void> {
    if (this.#isWatching || this.#isOpen) return
    this.#isWatching = true
    try {
      for (let waitMs = 0; !this.#isOpen && this.#stopped === undefined; waitMs = ASK_MS) {
        const { isShutOut, missing } = await this.#asked(waitMs)
        if (!isShutOut) continue
        for (const held of [...this.#held]) held.refuse(rejected(missing))
        break
      }
    } catch (error) {
      // Reject the queued calls with the error that stopped the engine.
      const why = isCarillonError(error) ? error : new CarillonError('ENGINE_STOPPED', String(error))
      for (const held of [...this.#held]) held.refuse(why)
    } finally {
      this.#isWatching = false
    }
  }

  #asked(waitMs: number): Promise<CallAnswers['ready']> {
    this.#question ??= this.#answered(waitMs).finally(() => {
      this.#question = undefined
    })
    return this.#question
  }

  async #answered(waitMs: number): Promise<CallAnswers['ready']> {
    let answer: CallAnswers['ready']
    try {
      answer = await this.#ask(waitMs)
    } catch (error) {
      // A client that is temporarily disconnected keeps waiting.
      if (isCarillonError(error, 'NOT_CONNECTED'))
        answer = { ready: false, missing: error.message, isShutOut: false }
      else if (isCarillonError(error, 'INVALID') && error.field === 'method')
        throw new CarillonError('OTHER_VERSION', `${unsupportedVersionText('The connected node')}.`)
      else throw error
    }
    this.#missing = answer.missing
    if (answer.ready) this.#open()
    return answer
  }

  #open(): void {
    if (this.#isOpen) return
    // Send the queued calls in order before any new call can overtake them.
    for (const held of [...this.#held]) held.go()
    this.#isOpen = true
  }

  #tooMany(): CarillonError {
    return new CarillonError(
      'TOO_MANY',
      `Too many requests are queued until the mesh is ready (${this.#count} queued, limit ${this.#options.heldMax}). Await ready() first. The mesh is not ready: ${this.missing}`,
    )
  }
}

function givenUp(signal: AbortSignal, missing: string | null): CarillonError {
  const why = missing === null ? '' : `: ${missing}`
  return new CarillonError(
    'ABORTED',
    `The call was cancelled by its AbortSignal and had no effect. The mesh was not ready${why || '.'}`,
    { cause: signal.reason },
  )
}

function rejected(missing: string | null): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    `The call had no effect, because this node could not join the mesh: ${missing}`,
  )
}
