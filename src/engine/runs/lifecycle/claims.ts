/**
 * Commits the start (claim) of an at-most-once or exactly-once run before its handler is invoked. After a crash, an
 * at-most-once run with a claim but no outcome becomes `unknown`. An exactly-once run is claimed again, with a higher
 * fencing token and the same key.
 */

import { requeue, startAttempt } from '../../../model/task/transitions.ts'
import { outcomeWithoutResult } from '../../../model/wire/worker-protocol.ts'
import type { RunGate } from '../../dispatch/due-run.ts'
import type { LiveRun } from '../live-run.ts'
import { wasSkipped } from '../schedules/schedule-exceptions.ts'
import type { AttemptEvent } from '../strict/report.ts'
import type { LifecycleCore } from './core.ts'
import { requeueUnstarted } from './retries.ts'

const UNSTARTED_EVENT: AttemptEvent = { kind: 'outcome', outcome: outcomeWithoutResult(0, 'unstarted') }

export class ClaimGate implements RunGate<LiveRun> {
  readonly #lifecycle: LifecycleCore
  #isClaimExpected = false

  constructor(lifecycle: LifecycleCore) {
    this.#lifecycle = lifecycle
  }

  /**
   * Called when a run is queued or frees its worker, so that a claim may follow at the end of the turn. In a mesh, a
   * turn's strict changes already share one proposal.
   */
  expectClaim(run: LiveRun): void {
    if (run.isFenced && run.record.tenure === undefined) this.#isClaimExpected = true
  }

  /** Returns true if `expectClaim` has noted a run since the previous call. */
  takeIsClaimExpected(): boolean {
    const isExpected = this.#isClaimExpected
    this.#isClaimExpected = false
    return isExpected
  }

  appliesTo(run: LiveRun): boolean {
    // Crash recovery calls `enter` itself for a suspect.
    return run.isFenced && run.precaution === 'none'
  }

  enter(run: LiveRun, done: (mayStart: boolean) => void): void {
    const { context, writer, events } = this.#lifecycle
    const { record } = run
    if (!context.ownership().ownsTask(record)) return done(false)
    startAttempt(run, context.now())
    const claimed = writer.nextFence(record)
    run.fence = claimed
    run.dispatchedFence = claimed
    writer.writeRunAndTimes(run)
    context.store.journal.syncNext()
    const decided = (isCommitted: boolean): void => {
      const isOurs = run.state === 'running' && run.fence === claimed
      // A skip may have arrived while the claim waited for its commit.
      const mayStart = isCommitted && isOurs && !(run.attempt === 1 && wasSkipped(run))
      const isWanted = run.place === 'claiming'
      if (mayStart && isWanted) events.started(run)
      done(mayStart)
      if (mayStart && isWanted) return
      // The handler will not be invoked, but the start may already be committed. Record the attempt as unstarted, so
      // that the run is queued again.
      if (record.tenure !== undefined && context.host.diverts(run, UNSTARTED_EVENT, claimed)) return
      if (!isOurs || record.gone || !record.isOpen(run)) return
      if (mayStart || record.tenure !== undefined) return requeueUnstarted(this.#lifecycle, run)
      requeue(run)
      this.#lifecycle.settle(record)
    }
    if (record.tenure !== undefined) return record.tenure.after(fate => decided(fate === 'committed'), true)
    const log = context.commitLog()
    log.committed(log.position(record), error => decided(error === undefined))
  }

  leave(): void {}
}
