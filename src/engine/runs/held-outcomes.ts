/**
 * Held outcomes: attempts that end just after this node has slept. Others may have begun their runs again meanwhile, which is heard in a
 * moment; until then it is not known whether these ends count. The end of an older attempt would win over a newer one that runs, as a
 * completion does (model/task/merge.ts), so it must not be written at all.
 */

import { EarliestTimer } from '../../lib/earliest-timer.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import type { LiveRun } from './live-run.ts'

interface HeldOutcomesParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly isInDoubt: (range: number) => boolean
  /** `attempt`: the one that ended so. */
  readonly known: (run: LiveRun, attempt: number, outcome: OutcomeMessage) => void
}

interface Held {
  readonly attempt: number
  readonly outcome: OutcomeMessage
}

/** Between two looks, ms: doubts that no event ends are over after a while. */
const LOOK_MS = 500

export class HeldOutcomes {
  readonly #parts: HeldOutcomesParts
  readonly #held = new Map<LiveRun, Held>()
  readonly #earliestTimer: EarliestTimer

  constructor(parts: HeldOutcomesParts) {
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.settle())
  }

  has(run: LiveRun): boolean {
    return this.#held.size > 0 && this.#held.has(run)
  }

  /** Ends of runs of the range are held. */
  hasSome(range: number): boolean {
    for (const { record } of this.#held.keys()) if (record.range === range) return true
    return false
  }

  /** False: nothing is in doubt. */
  hold(run: LiveRun, outcome: OutcomeMessage): boolean {
    if (!this.#parts.isInDoubt(run.record.range)) return false
    // Its bytes are of a message that is over with this turn.
    const followUps = outcome.followUps.map(each => each.slice())
    const kept = { ...outcome, body: outcome.body.slice(), followUps }
    this.#held.set(run, { attempt: run.attempt, outcome: kept })
    this.#earliestTimer.by(this.#parts.clock.monotonic() + LOOK_MS)
    return true
  }

  /** This node may have heard from the others. */
  settle(): void {
    if (this.#held.size === 0) return
    for (const [run, { attempt, outcome }] of [...this.#held]) {
      if (this.#parts.isInDoubt(run.record.range)) continue
      this.#held.delete(run)
      this.#parts.known(run, attempt, outcome)
    }
    if (this.#held.size > 0) this.#earliestTimer.by(this.#parts.clock.monotonic() + LOOK_MS)
  }

  stop(): void {
    this.#earliestTimer.cancel()
  }
}
