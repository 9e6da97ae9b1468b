/**
 * Invokes the handler of a cancelled workflow one last time. Recorded steps are replayed, and the cancellation error is
 * thrown where the run had stopped, so that `catch` and `finally` blocks run. Only steps with `always` may start,
 * because a `catch` block meant for a timeout must not ship a cancelled order. Compensations run afterwards.
 */

import { NO_BODY, STEP_ENTRY_DEFAULTS, type StepEntry } from '../../model/task/steps/entries.ts'
import { NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import { hasUnrepeatedTimedOutResult } from '../../model/task/steps/timed-out.ts'
import type { WorkflowAttempt } from './attempt.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NEVER_SETTLES, type StepsHost } from './step-options.ts'
import { decodeStepError } from './step-values.ts'
import type { Waits } from './waits.ts'
import type { WorkClock } from './work-clock.ts'

interface CleanUpParts {
  readonly host: Pick<StepsHost, 'setTimer' | 'cancel'>
  readonly attempt: WorkflowAttempt
  readonly log: StepLog
  readonly history: StepHistory
  readonly waits: Waits
  readonly clock: WorkClock
  /** Starts compensation when the handler's grace period expires. */
  undo(): void
}

/** How long the handler may spend on cleanup before compensation starts anyway. */
const CLEANUP_TIMEOUT_MS = 30_000
/**
 * Maximum number of cancellation errors thrown into one handler. This stops a loop that catches every error and tries
 * again.
 */
const CANCELLATION_ERRORS_MAX = 1000

export class CancellationCleanup {
  readonly #parts: CleanUpParts
  readonly #reason: Error
  #cancellationErrorCount = 0
  /**
   * The names of the calls that received the cancellation error since the last cleanup step (`always: true`). The next
   * cleanup step moves them to `#namesRejectedBeforeCleanup`. A call that repeats one of those names is in a loop and
   * is stopped.
   */
  readonly #rejectedNames: string[] = []
  readonly #namesRejectedBeforeCleanup = new Set<string>()

  constructor(parts: CleanUpParts) {
    this.#parts = parts
    this.#reason = decodeStepError(parts.log.steps.get('failure', '')?.body ?? NO_BODY)
  }

  /** True if `run.signal` aborts only when the replay reaches the point where the run had stopped. */
  get #delaysAbort(): boolean {
    return noteOf(this.#parts.log.steps, NOTE.cleanUp) === 'late'
  }

  /** True if the run was cancelled during a wait, rather than right after its last recorded result. */
  get #wasCancelledDuringWait(): boolean {
    return noteOf(this.#parts.log.steps, NOTE.waited) === true
  }

  /**
   * Invokes the handler once the cancellation is committed, so that a crash cannot revert it after compensation has
   * begun.
   */
  begin(invoke: () => void): void {
    const { host, attempt } = this.#parts
    attempt.beginWork()
    void attempt.commit().then(() => {
      if (!this.#delaysAbort) host.cancel(this.#reason)
      this.#undoAfter(CLEANUP_TIMEOUT_MS)
      invoke()
      attempt.endWork()
    })
  }

  /** The time in which the replay waits for other branches does not count. */
  #undoAfter(ms: number): void {
    const { host, attempt, clock, undo } = this.#parts
    const { pausedMs } = clock
    const timer = host.setTimer(ms, () => {
      const lostMs = Math.floor(clock.pausedMs - pausedMs)
      if (lostMs > 0) this.#undoAfter(lostMs)
      else undo()
    })
    attempt.onEnd = () => timer.cancel()
  }

  /** Called when the handler receives a recorded result. */
  onResultReplayed(): void {
    if (this.#parts.history.hasUndelivered || this.#wasCancelledDuringWait) return
    // The handler must still reach the step that has timed out, because that call has the `undo` function.
    if (!this.#delaysAbort || !hasUnrepeatedTimedOutResult(this.#parts.log.steps))
      this.#parts.host.cancel(this.#reason)
  }

  /** Called when the handler reaches a step with `always`. */
  onAlwaysStep(): void {
    for (const name of this.#rejectedNames.splice(0)) this.#namesRejectedBeforeCleanup.add(name)
  }

  /**
   * Rejects an unrecorded call with the cancellation error. Recorded results are delivered first, so races keep their
   * original winner.
   */
  cancellation(name: string): Promise<never> {
    if (
      ++this.#cancellationErrorCount > CANCELLATION_ERRORS_MAX ||
      this.#namesRejectedBeforeCleanup.has(name)
    )
      return NEVER_SETTLES
    this.#rejectedNames.push(name)
    const { host, waits } = this.#parts
    const cancellation = new HandledPromise<never>((_, reject) => {
      waits.add(PLACEHOLDER_WAIT_ENTRY, () => {
        host.cancel(this.#reason)
        reject(this.#reason)
        return true
      })
    })
    return cancellation.then()
  }

  /**
   * Returns true if a cancelled handler must be invoked again, with `run.signal` aborting later. A handler that sees an
   * aborted signal may exit before it reaches its `finally` block. `lacksUndo` is true if it exited before registering
   * all compensation functions.
   */
  requestReplayIfNeeded(lacksUndo: boolean): boolean {
    const { log, history } = this.#parts
    const isEarly =
      this.#cancellationErrorCount === 0 && (this.#wasCancelledDuringWait || history.hasUndelivered)
    if (this.#delaysAbort || !(isEarly || lacksUndo)) return false
    log.append(noteEntry(log.steps, NOTE.cleanUp, 'late'))
    log.flush()
    return true
  }
}

const PLACEHOLDER_WAIT_ENTRY: StepEntry = {
  ...STEP_ENTRY_DEFAULTS,
  kind: 'wait',
  key: '',
  state: 'open',
  at: Number.POSITIVE_INFINITY,
}

/**
 * A promise that never causes an unhandled rejection. Cancelling a wait that nobody awaits, such as the loser of a
 * race, must not crash the process.
 */
class HandledPromise<T> extends Promise<T> {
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
