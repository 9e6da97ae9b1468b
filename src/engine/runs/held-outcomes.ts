/**
 * Delays the outcomes of attempts that end just after this node resumes from suspension. Another node may have
 * restarted those runs in the meantime, so the outcomes wait until this node has contacted its peers. A stale outcome
 * must not be written, because an ended run wins the merge against a newer running attempt (model/task/merge.ts).
 *
 * The outcomes of workflows also wait here while this node is cut off from the majority (step-barrier.ts).
 */

import { EarliestTimer } from '../../lib/earliest-timer.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import { cloneOutcome } from '../dispatch/attempt-reports.ts'
import type { LiveRun } from './live-run.ts'

interface HeldOutcomesParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly isInDoubt: (run: LiveRun) => boolean
  /** Called with a held outcome once ownership is known. `attempt` is the number of the attempt that produced it. */
  readonly onReleased: (run: LiveRun, attempt: number, outcome: OutcomeMessage) => void
}

interface HeldOutcome {
  readonly attempt: number
  readonly outcome: OutcomeMessage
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

  has(run: LiveRun): boolean {
    return this.#held.size > 0 && this.#held.has(run)
  }

  /** Returns true if any run in the range has a held outcome. */
  hasInRange(range: number): boolean {
    for (const { record } of this.#held.keys()) if (record.range === range) return true
    return false
  }

  /** Holds the outcome if ownership of the run's range is uncertain. Otherwise, returns false. */
  hold(run: LiveRun, outcome: OutcomeMessage): boolean {
    if (!this.#parts.isInDoubt(run)) return false
    this.#held.set(run, { attempt: run.attempt, outcome: cloneOutcome(outcome) })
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
    for (const [run, { attempt, outcome }] of [...this.#held]) {
      if (this.#parts.isInDoubt(run)) continue
      this.#held.delete(run)
      this.#parts.onReleased(run, attempt, outcome)
    }
    if (this.#held.size > 0) this.#earliestTimer.fireBy(this.#parts.clock.monotonic() + POLL_INTERVAL_MS)
  }

  stop(): void {
    this.#earliestTimer.stop()
  }
}
