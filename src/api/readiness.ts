/**
 * ReadyWait: calls that need the mesh wait here, in the thread of their caller, until the mesh takes work for the first time: a
 * program that starts before the other nodes must not fail for that. From then on calls pass, and the deadlines of
 * the nodes apply.
 *
 * They wait here and not at the engine for two reasons: a call that was given up must have no effect later, and a request
 * gets its time when it is sent, as engines refuse old ones.
 *
 * Rules
 * - Calls go on in the order in which they came.
 * - A call that is given up here was not sent; its error says so, and says what is missing.
 * - If every node refuses this one, which does not pass by itself, calls are refused with the reason.
 */

import { CarillonError, isCarillonError } from '../errors.ts'
import { waitUntil } from '../lib/try-again.ts'
import type { CallAnswers } from '../model/wire/calls.ts'
import { unsupportedVersionText } from '../model/wire/capabilities.ts'
import type { Clock } from '../ports/clock.ts'

interface ReadyWaitOptions {
  /** There is no mesh to wait for. */
  readonly isOpen: boolean
  /** Most tasks and calls that may wait. */
  readonly heldMax: number
}

/** Asks the engine, which answers as soon as the mesh takes work, and after `waitMs` in any case. */
type AskReadiness = (waitMs: number) => Promise<CallAnswers['ready']>

interface Held {
  readonly count: number
  readonly go: () => void
  readonly refuse: (error: CarillonError) => void
}

/** The longest time between two answers about what is missing, ms. */
const ASK_MS = 500

export class ReadyWait {
  readonly #ask: AskReadiness
  readonly #options: ReadyWaitOptions
  readonly #held = new Set<Held>()
  #count = 0
  #isOpen: boolean
  #isWatching = false
  /** The current question, shared by all waiting calls. */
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

  /** To be called once. It watches for the mesh to take work, even if no call comes before that. */
  look(): void {
    void this.#watch()
  }

  /** Makes the call, at once or when the mesh takes work. `count`: the tasks in it. */
  pass<T>(act: () => Promise<T>, count: number, signal: AbortSignal | undefined): Promise<T> {
    // A call that can't succeed reports its own error.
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
   * Resolves when the mesh takes work now. Rejects with ABORTED, with NOT_OWNER if every node refuses this one, or with the
   * error that ended the engine.
   */
  async ready(signal: AbortSignal | undefined): Promise<void> {
    const aborted = Promise.withResolvers<never>()
    aborted.promise.catch(() => undefined)
    const abort = (): void => aborted.reject(givenUp(signal as AbortSignal, this.#missing))
    if (signal?.aborted === true) throw givenUp(signal, this.#missing)
    signal?.addEventListener('abort', abort, { once: true })
    try {
      // The first question is answered at once, so that an early abort has a reason, too.
      for (let waitMs = 0; ; waitMs = ASK_MS) {
        const answer = await Promise.race([this.#asked(waitMs), aborted.promise])
        if (answer.ready) return
        if (answer.isShutOut) throw rejected(answer.missing)
      }
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** The reason why the mesh takes no work, by the last answer. */
  get missing(): string {
    return this.#missing ?? 'no node has answered yet'
  }

  /** Resolves once no call waits here, and after `ms` at the latest. Undefined: none does. */
  passed(clock: Pick<Clock, 'monotonic' | 'setTimer'>, ms: number): Promise<unknown> | undefined {
    const isOver = (): boolean => this.#held.size === 0
    return isOver() ? undefined : waitUntil(clock, isOver, { pauseMs: 20, forMs: ms })
  }

  /** The engine ends, or is closed: waiting calls are not sent. */
  stop(error: CarillonError): void {
    if (this.#stopped !== undefined) return
    this.#stopped = error
    for (const held of [...this.#held]) held.refuse(error)
  }

  /** Asks until the mesh takes work. If every node refuses this one it stops, and the next call starts it again. */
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
      // The error that ended the engine ends the waiting calls, too.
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
      // A client that has lost its node and finds no other for now.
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
    // In their order, and before any later call.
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
