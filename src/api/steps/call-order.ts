/**
 * Tracks the order in which a handler makes its calls and receives their results during one invocation.
 *
 * Replay delivers results in their original order. A call that directly follows a result therefore has the same predecessor in each
 * invocation. A call that follows I/O or a timer outside of steps may not.
 */

import type { StepEntry, StepKind } from '../../model/task/steps/entries.ts'
import { countRounds, currentRound } from './microtask-rounds.ts'
import type { WorkClock } from './work-clock.ts'

export interface TrackedCall {
  readonly kind: StepKind
  readonly key: string
  /** The entry that an earlier invocation of the handler stored for this call, or undefined if the call is new. */
  readonly known: StepEntry | undefined
  /** True if the user passed `added: true`, which declares that a deploy inserted this call. */
  readonly added: boolean
}

/**
 * The start of the handler, or the end of some I/O or timer outside of steps. A call has the origin of the result or call
 * that it directly follows. The calls of one origin have the same order in every invocation.
 */
export interface CallOrigin {
  /** True if the handler was awaiting this code, so that only the branches of a `Promise.all` run beside it. */
  readonly isAwaited: boolean
  /** The time since the previous origin or result, ms. */
  readonly gapMs: number
  /** The sources of the functions that made the first call. Empty if `isAwaited`. */
  readonly sources: readonly string[]
  /** How many results the calls of this origin have returned. */
  resultCount: number
}

export interface DeliveredResult {
  readonly call: TrackedCall
  /** The number of results that the handler had received when it made the call. */
  readonly madeAfter: number
  readonly hasFailed: boolean
}

/**
 * Detects whether a handler awaited I/O or a timer between a step's result and its next workflow call. A call within
 * this many microtasks of the result cannot have done so.
 */
const MICROTASKS_AFTER_RESULT = 48
/**
 * After a workflow call, another call within this many microtasks counts as part of the same burst, with no I/O or
 * timer in between.
 */
const MICROTASKS_AFTER_CALL = 4
const NO_SOURCES: readonly string[] = []

export class CallOrder {
  /** The latest result. */
  last: DeliveredResult | undefined
  /** True if the current call is the first, or follows a result with no timer or I/O in between. */
  followsResultDirectly = true
  /** True if `followsResultDirectly` was true for every call so far. */
  isDeterministic = true
  /** The origin of the current call. */
  origin: CallOrigin = { isAwaited: true, gapMs: 0, sources: NO_SOURCES, resultCount: 0 }
  /** The latest call that was made or has returned. */
  latestCall: TrackedCall | undefined
  callCount = 0
  resultCount = 0
  /** A call from this microtask round on may have followed I/O or a timer. */
  #directUntil = 0
  /** A call from this microtask round on has a new origin. */
  #originUntil = 0
  readonly #onResult: (received: DeliveredResult) => void
  readonly clock: WorkClock
  /** The `clock` reading at the latest origin or result. */
  #lastEventAt: number

  constructor(clock: WorkClock, onResult: (received: DeliveredResult) => void) {
    this.clock = clock
    this.#lastEventAt = clock.ms
    this.#onResult = onResult
  }

  /** The `gapMs` of an origin that begins now. */
  get gapMs(): number {
    return Math.ceil(Math.max(0, this.clock.ms - this.#lastEventAt))
  }

  /** Registers the start of a call. Returns true if it directly follows no other call or result. */
  recordCall(): boolean {
    const round = currentRound()
    if (this.callCount++ > 0 && round >= this.#directUntil)
      this.followsResultDirectly = this.isDeterministic = false
    this.#directUntil = countRounds(MICROTASKS_AFTER_CALL)
    const hasNoOrigin = round >= this.#originUntil
    this.#originUntil = Math.max(this.#originUntil, this.#directUntil)
    return hasNoOrigin
  }

  beginOrigin(origin: CallOrigin): void {
    this.#lastEventAt = this.clock.ms
    this.origin = origin
    this.#originUntil = countRounds(MICROTASKS_AFTER_RESULT)
  }

  track<T>(call: TrackedCall, result: Promise<T>): Promise<T> {
    const { origin, resultCount: madeAfter } = this
    this.latestCall = call
    return result.then(
      value => {
        this.#recordResult({ call, madeAfter, hasFailed: false }, origin)
        return value
      },
      (error: unknown) => {
        this.#recordResult({ call, madeAfter, hasFailed: true }, origin)
        throw error
      },
    )
  }

  #recordResult(received: DeliveredResult, origin: CallOrigin): void {
    origin.resultCount++
    this.#lastEventAt = this.clock.ms
    this.origin = origin
    this.resultCount++
    this.last = received
    this.latestCall = received.call
    this.followsResultDirectly = true
    this.#onResult(received)
    this.#directUntil = this.#originUntil = countRounds(MICROTASKS_AFTER_RESULT)
  }
}
