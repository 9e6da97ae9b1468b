/**
 * Invokes the handler of a cancelled workflow one last time. Recorded steps are replayed, and the cancellation error is
 * thrown where the run had stopped, so that `catch` and `finally` blocks run. Only steps with `always` may start,
 * because a `catch` block meant for a timeout must not ship a cancelled order. Compensations run afterwards.
 */

import { NO_BODY, STEP_ENTRY, type StepEntry } from '../../model/task/steps/entries.ts'
import { NOTE, noted, noteOf } from '../../model/task/steps/notes.ts'
import type { Attempt } from './attempt.ts'
import type { KeptSteps } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NOTHING, type StepsHost } from './step-options.ts'
import { errorIn } from './step-values.ts'
import type { Waits } from './waits.ts'

interface CleanUpParts {
  readonly host: Pick<StepsHost, 'setTimer' | 'cancel'>
  readonly attempt: Attempt
  readonly log: StepLog
  readonly kept: KeptSteps
  readonly waits: Waits
  /** Starts compensation when the handler's grace period expires. */
  undo(): void
}

/** How long the handler may spend on cleanup before compensation starts anyway. */
const GRACE_MS = 30_000
/** Stops a loop that catches every error after this many cancellation errors. */
const THROWS_MAX = 1000

export class CleanUp {
  readonly #parts: CleanUpParts
  readonly #reason: Error
  #throws = 0
  /**
   * The names of calls rejected since the last `always` step. Earlier names are in `#cleanedUp`, and a loop that
   * repeats one of those is stopped.
   */
  readonly #refused: string[] = []
  readonly #cleanedUp = new Set<string>()

  constructor(parts: CleanUpParts) {
    this.#parts = parts
    this.#reason = errorIn(parts.log.steps.get('failure', '')?.body ?? NO_BODY)
  }

  /** True if `run.signal` aborts only when the replay reaches the point where the run had stopped. */
  get #isLate(): boolean {
    return noteOf(this.#parts.log.steps, NOTE.cleanUp) === 'late'
  }

  /** True if the run was cancelled during a wait, rather than right after its last recorded result. */
  get #hasWaited(): boolean {
    return noteOf(this.#parts.log.steps, NOTE.waited) === true
  }

  /**
   * Invokes the handler once the cancellation is committed, so that a crash cannot revert it after compensation has
   * begun.
   */
  begin(enter: () => void): void {
    const { host, attempt, undo } = this.#parts
    attempt.began()
    void attempt.keep().then(() => {
      if (!this.#isLate) host.cancel(this.#reason)
      const timer = host.setTimer(GRACE_MS, undo)
      attempt.onEnd = () => timer.cancel()
      enter()
      attempt.ended()
    })
  }

  /** Called when the handler receives a recorded result. */
  gave(): void {
    if (!this.#parts.kept.isBehind && !this.#hasWaited) this.#parts.host.cancel(this.#reason)
  }

  /** Called when the handler reaches a step with `always`. */
  cleansUp(): void {
    for (const name of this.#refused.splice(0)) this.#cleanedUp.add(name)
  }

  /**
   * Rejects an unrecorded call with the cancellation error. Recorded results are delivered first, so races keep their
   * original winner.
   */
  refusal(name: string): Promise<never> {
    if (++this.#throws > THROWS_MAX || this.#cleanedUp.has(name)) return NOTHING
    this.#refused.push(name)
    const { host, waits } = this.#parts
    const refusal = new Unwatched<never>((_, reject) => {
      waits.add(WAIT, () => {
        host.cancel(this.#reason)
        reject(this.#reason)
        return true
      })
    })
    return refusal.then()
  }

  /**
   * A handler that checks its signal may exit before it reaches its `finally` block or registers its compensations
   * (`lacksUndo`). Returns true if the handler must be invoked again with a delayed abort.
   */
  entersAgain(lacksUndo: boolean): boolean {
    const { log, kept } = this.#parts
    const isEarly = this.#throws === 0 && (this.#hasWaited || kept.isBehind)
    if (this.#isLate || !(isEarly || lacksUndo)) return false
    log.take(noted(log.steps, NOTE.cleanUp, 'late'))
    log.say()
    return true
  }
}

const WAIT: StepEntry = { ...STEP_ENTRY, kind: 'wait', key: '', state: 'open', at: Number.POSITIVE_INFINITY }

/**
 * A promise that never causes an unhandled rejection. Cancelling a wait that nobody awaits, such as the loser of a
 * race, must not crash the process.
 */
class Unwatched<T> extends Promise<T> {
  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then<A = T, B = never>(
    done?: ((value: T) => A | PromiseLike<A>) | null,
    failed?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const next = super.then(done, failed)
    Promise.prototype.then.call(next, undefined, () => undefined)
    return next
  }
}
