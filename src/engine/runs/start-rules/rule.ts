/** One condition for the start of a due run. rules.ts lists the conditions. */

import type { Reason } from '../../../model/task/views.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

/** The subject of a forecast. `run` is undefined if the occurrence has not been opened. */
export interface PendingStart {
  readonly record: LiveRecord
  readonly run: LiveRun | undefined
  readonly scheduledAt: number
}

/** A rule with `expires` or `blocks` must agree with `isUnrestricted` in rules.ts. */
export interface StartRule {
  /** If the run must never start, describes why it is missed. `cause` returns what has delayed the run. */
  readonly expires?: (run: LiveRun, now: number, cause: (run: LiveRun) => string) => string | undefined
  /** Whether the run must wait outside its queue. */
  readonly blocks?: (run: LiveRun) => boolean
  /** Arranges the next check of a blocked run. By default, the end of another run of the task causes that check. */
  readonly postpone?: (run: LiveRun) => void
  /** Explains the wait, if this rule delays the run now. */
  readonly reason?: (run: LiveRun, now: number) => Reason | undefined
  /** If this rule has delayed the run, completes the sentence "The run had to start, but ...". */
  readonly cause?: (run: LiveRun, now: number) => string | undefined
  /** Returns the first time from `at` on that this rule allows, or NEVER. */
  readonly allowsAt?: (start: PendingStart, at: number) => number
}
