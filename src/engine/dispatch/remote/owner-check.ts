/**
 * A gate for forwarded runs. A stalled connection can deliver an at-most-once or exactly-once run seconds after its
 * owner sent it, and the owner may have acknowledged a cancellation in the meantime. The gate therefore waits for a
 * round trip to the owner. A session delivers messages in order, so an earlier abort arrives before the response.
 *
 * An at-least-once run waits only if its link may have stalled. The owner may have given up on this node, and the run
 * and its successors may have finished elsewhere. The owner has then closed the link, and never responds.
 *
 * Invariant: a strict run goes to a worker only after this engine has read every abort that the owner sent before the
 * run arrived. Tested by test/engine/mesh/delayed-runs.test.ts.
 */

import type { Clock } from '../../../ports/clock.ts'
import type { GateDecision, RunGate } from '../due-run.ts'
import type { ForwardedRun } from './forwarded-run.ts'

/**
 * After a slower round trip, the response may have been stalled too, so the gate asks again. It does that only once,
 * because runs must still start over a link that is always slow.
 */
const ROUND_TRIP_MS_MAX = 500

export class OwnerCheck implements RunGate<ForwardedRun> {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #waiting = new Map<ForwardedRun, (decision: GateDecision) => void>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  appliesTo(run: ForwardedRun): boolean {
    return run.isFenced || run.origin?.followsStall() === true
  }

  enter(run: ForwardedRun, answer: (decision: GateDecision) => void): void {
    const askedAt = this.#clock.monotonic()
    this.#waiting.set(run, answer)
    run.origin?.afterRoundTrip(() => {
      if (this.#clock.monotonic() - askedAt <= ROUND_TRIP_MS_MAX) this.#decide(run, true)
      else run.origin?.afterRoundTrip(() => this.#decide(run, true))
    })
  }

  /** Frees the worker's capacity immediately if the run is withdrawn, because the owner may never respond. */
  leave(run: ForwardedRun): void {
    this.#decide(run, false)
  }

  #decide(run: ForwardedRun, mayStart: boolean): void {
    const answer = this.#waiting.get(run)
    this.#waiting.delete(run)
    answer?.(mayStart)
  }
}
