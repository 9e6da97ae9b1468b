/**
 * Delays the outcomes of attempts that end just after this node resumes from suspension. Another node may have
 * restarted those runs in the meantime, so the outcomes wait until this node has contacted its peers. A stale outcome
 * must not be written, because an ended run wins the merge against a newer running attempt (model/task/merge.ts).
 *
 * The outcomes of workflows and final failures also wait here for contact with a majority (step-barrier.ts).
 */

import { EarliestTimer } from '../../lib/time/earliest-timer.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import { cloneOutcome } from '../dispatch/remote/attempt-reports.ts'
import type { LiveRun } from './live-run.ts'

interface HeldOutcomesParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly isInDoubt: (run: LiveRun) => boolean
  /** Called with a held outcome once ownership is known. `attempt` is the number of the attempt that produced it. */
  readonly onReleased: (run: LiveRun, attempt: number, outcome: OutcomeMessage | undefined) => void
}

interface HeldOutcome {
  readonly attempt: number
  /** Undefined if the attempt has timed out. */
  readonly outcome: OutcomeMessage | undefined
}

/** Held outcomes are also polled, because uncertainty about ownership can expire without an event. */
const POLL_INTERVAL_MS = 500

export class HeldOutcomes {
  readonly #parts: HeldOutcomesParts
  readonly #held = new Map<LiveRun, HeldOutcome>()
  readonly #earliestTimer: EarliestTimer

  constructor(parts: HeldOutcomesParts) {
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.releaseResolved())
  }

  get size(): number {
    return this.#held.size
  }

  has(run: LiveRun): boolean {
    return this.#held.size > 0 && this.#held.has(run)
  }

  /** Returns true if any run in the range has a held outcome. */
  hasInRange(range: number): boolean {
    for (const { record } of this.#held.keys()) if (record.range === range) return true
    return false
  }

  /** Holds the outcome if ownership of the run's range is uncertain. Otherwise, returns false. */
  hold(run: LiveRun, outcome: OutcomeMessage | undefined): boolean {
    if (!this.#parts.isInDoubt(run)) return false
    this.#held.set(run, { attempt: run.attempt, outcome: outcome && cloneOutcome(outcome) })
    this.#earliestTimer.fireBy(this.#parts.clock.monotonic() + POLL_INTERVAL_MS)
    return true
  }

  /** Removes and returns the run's held outcome. */
  take(run: LiveRun): HeldOutcome | undefined {
    const held = this.#held.get(run)
    this.#held.delete(run)
    return held
  }

  /** Releases the outcomes of ranges whose ownership is now known. */
  releaseResolved(): void {
    if (this.#held.size === 0) return
    for (const run of [...this.#held.keys()]) this.releaseIfResolved(run)
    if (this.#held.size > 0) this.#earliestTimer.fireBy(this.#parts.clock.monotonic() + POLL_INTERVAL_MS)
  }

  releaseIfResolved(run: LiveRun): void {
    const held = this.#held.get(run)
    if (held === undefined || this.#parts.isInDoubt(run)) return
    this.#held.delete(run)
    this.#parts.onReleased(run, held.attempt, held.outcome)
  }

  stop(): void {
    this.#earliestTimer.stop()
  }
}
