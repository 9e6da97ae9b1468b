/**
 * The last entry of a cancelled run's handler: it gets what is kept, and where it stood the reason of the cancel is thrown, so its `catch` and
 * `finally` run. No step begins but those with `always`: a `catch` that was meant for a timeout must not ship a cancelled order. Then the
 * steps are undone, as after a failure.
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
  /** The handler has had its time. */
  undo(): void
}

/** So long the handler has until its steps are undone without it, ms. */
const GRACE_MS = 30_000
/** A loop that catches all errors is stopped after so many. */
const THROWS_MAX = 1000

export class CleanUp {
  readonly #parts: CleanUpParts
  readonly #reason: Error
  #throws = 0
  /** Names that were refused: since the last step with `always`, and before it. A loop that comes to one of those again has had its turn. */
  readonly #refused: string[] = []
  readonly #cleanedUp = new Set<string>()

  constructor(parts: CleanUpParts) {
    this.#parts = parts
    this.#reason = errorIn(parts.log.steps.get('failure', '')?.body ?? NO_BODY)
  }

  /** Its signal is aborted only where the handler stood. */
  get #isLate(): boolean {
    return noteOf(this.#parts.log.steps, NOTE.cleanUp) === 'late'
  }

  /** Else it stood right behind its last result. */
  get #hasWaited(): boolean {
    return noteOf(this.#parts.log.steps, NOTE.waited) === true
  }

  /** Enters the handler once the cancel is committed: nothing is undone for one that a crash could still take back. */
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

  /** The handler gets a kept result. */
  gave(): void {
    if (!this.#parts.kept.isBehind && !this.#hasWaited) this.#parts.host.cancel(this.#reason)
  }

  /** The handler asks for a step with `always`. */
  cleansUp(): void {
    for (const name of this.#refused.splice(0)) this.#cleanedUp.add(name)
  }

  /** What the handler gets of all that is not kept: after the kept results, so that a race ends as it did. */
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
   * A handler that looks at its signal may end before it has come to its `finally`, or said how its steps are undone (`lacksUndo`). True: it
   * is to be entered once more, with a signal that is aborted only where it stood.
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

/** A wait that nobody awaits, like the loser of a race, was never meant to throw: that must not end the process. */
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
