/**
 * Tracks the order in which a handler makes its calls and receives their results during one invocation.
 *
 * Replay delivers results in their original order. A call that directly follows a result therefore has the same predecessor in each
 * invocation. A call that follows I/O or a timer outside of steps may not.
 */

import type { StepEntry, StepKind } from '../../model/task/steps/entries.ts'
import { countRounds, currentRound } from './microtask-rounds.ts'

export interface TrackedCall {
  readonly kind: StepKind
  readonly key: string
  /** The entry that an earlier invocation of the handler stored for this call, or undefined if the call is new. */
  readonly known: StepEntry | undefined
  /** True if the user passed `added: true`, which declares that a deploy inserted this call. */
  readonly added: boolean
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

export class CallOrder {
  /** The latest result. */
  last: DeliveredResult | undefined
  /** True if the current call is the first, or follows a result with no timer or I/O in between. */
  followsResultDirectly = true
  /** True if `followsResultDirectly` was true for every call so far. */
  isDeterministic = true
  /** True if the handler awaited a timer or I/O outside of steps just before the current call. */
  followsOutsideWork = false
  callCount = 0
  resultCount = 0
  /** A call from this microtask round on may have followed I/O or a timer. */
  #directUntil = 0
  readonly #onResult: (received: DeliveredResult) => void

  constructor(onResult: (received: DeliveredResult) => void) {
    this.#onResult = onResult
  }

  /** Registers the start of a call. */
  recordCall(): void {
    this.followsOutsideWork = this.callCount++ > 0 && currentRound() >= this.#directUntil
    if (this.followsOutsideWork) this.followsResultDirectly = this.isDeterministic = false
    this.#directUntil = countRounds(MICROTASKS_AFTER_CALL)
  }

  track<T>(call: TrackedCall, result: Promise<T>): Promise<T> {
    const madeAfter = this.resultCount
    return result.then(
      value => {
        this.#recordResult({ call, madeAfter, hasFailed: false })
        return value
      },
      (error: unknown) => {
        this.#recordResult({ call, madeAfter, hasFailed: true })
        throw error
      },
    )
  }

  #recordResult(received: DeliveredResult): void {
    this.resultCount++
    this.last = received
    this.followsResultDirectly = true
    this.#onResult(received)
    this.#directUntil = countRounds(MICROTASKS_AFTER_RESULT)
  }
}
