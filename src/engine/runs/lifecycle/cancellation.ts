/** Cancels runs and tasks, and aborts their attempts. */

import type { RequestDedupEntry } from '../../../model/task/change.ts'
import { NO_BYTES } from '../../../model/task/record.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { wasCompensated } from '../../../model/task/steps/retry.ts'
import { hasUndoableStep } from '../../../model/task/steps/rollback.ts'
import { cancelTask, deadRunOf, isTaskFinished } from '../../../model/task/transitions.ts'
import { ROLLED_BACK_FENCE } from '../../../model/task/versions.ts'
import type { AbortReason } from '../../../model/wire/worker-protocol.ts'
import { onceCommitted } from '../commit-log.ts'
import { type LiveRecord, LiveRun } from '../live-run.ts'
import type { LifecycleCore } from './core.ts'

export class Cancellation {
  readonly #lifecycle: LifecycleCore

  constructor(lifecycle: LifecycleCore) {
    this.#lifecycle = lifecycle
  }

  cancelRun(run: LiveRun, reason: 'cancelled' | 'overlap' | 'replaced', request?: RequestDedupEntry): void {
    this.#withdraw(run, reason)
    this.#lifecycle.end(run, 'cancelled', this.#lifecycle.context.now(), NO_BYTES, request)
  }

  /** Cancels the task and all its open runs. */
  cancelTask(record: LiveRecord, hlc: number, request?: RequestDedupEntry): void {
    const { context, hooks, steps, writer } = this.#lifecycle
    for (const run of record.runs) if (!isRunEnd(run.state)) this.#withdraw(run, 'cancelled')
    const sweeps = isTaskFinished(record) ? steps.discardNoticesOf(record) : []
    const makeRun = (instant: number, manual: boolean): LiveRun => new LiveRun(record, instant, manual)
    hooks.taskCancelling(record)
    const update = cancelTask(record, context.now(), hlc, context.store.actorOf(record), makeRun)
    for (const run of update.runs) writer.stampEpoch(run)
    context.store.removeResult(record)
    const last = update.runs.at(-1)
    const followUps = [...sweeps, ...hooks.taskCancelled(record, update.runs)]
    const write = (): void => writer.journal(record, update, request)
    if (last === undefined || followUps.length === 0) write()
    else writer.writeWithFollowUps(last, followUps, write)
    for (const run of update.runs) hooks.runEnded(run, run === last)
    context.host.recordCache.rearm(record)
  }

  /** Ends a child that its parent no longer wants. A dead child is discarded, because a retry of it could repeat its work. */
  cancelChild(record: LiveRecord): void {
    const { isDetached } = record.definition.extras ?? {}
    const dead = deadRunOf(record)
    // A rollback can crash like its poison run. The dead letter is the only record of the steps that remain to be undone.
    const owesUndo = dead?.steps !== undefined && hasUndoableStep(dead.steps) && !wasCompensated(dead.steps)
    const isDiscarded = dead?.state === 'failed' && isDetached === false && !owesUndo
    if (isDiscarded || (!isTaskFinished(record) && isDetached !== true))
      this.cancelTask(record, this.#lifecycle.context.hlc())
  }

  /**
   * Dequeues or aborts the run. Also records where an attempt may still be running, because the run's cleanup must wait
   * for that attempt.
   */
  #withdraw(run: LiveRun, reason: AbortReason): void {
    const isElsewhere = this.#mayRunElsewhere(run)
    if (this.#overridesCompletion(run)) run.fence = ROLLED_BACK_FENCE
    const isHere = run.place === 'sent' && this.#abort(run, reason)
    if (isHere) this.#lifecycle.hooks.attemptCancelling(run)
    if (run.place !== 'sent') this.#lifecycle.withdrawRun(run, reason)
    this.#lifecycle.steps.cleanUps.beforeCancel(
      run,
      reason,
      isHere ? 'here' : isElsewhere ? 'elsewhere' : undefined,
    )
  }

  #mayRunElsewhere(run: LiveRun): boolean {
    const { attempts } = this.#lifecycle
    if (run.state !== 'running' || run.place !== 'idle') return false
    return !attempts.heldOutcomes.has(run) || attempts.isRestartedElsewhere(run)
  }

  /** If both sides of a partition decide, a rollback wins the merge against a completion on the other side. */
  #overridesCompletion({ steps, isFenced }: LiveRun): boolean {
    if (steps === undefined || isFenced || !hasUndoableStep(steps)) return false
    return this.#lifecycle.context.ownership().mayBothSidesDecide
  }

  /**
   * Aborts the attempt. If the cancellation needs a Raft commit, the abort waits for that commit. Returns false if the
   * worker never received the run.
   */
  #abort(run: LiveRun, reason: AbortReason): boolean {
    const { context, hooks, steps } = this.#lifecycle
    const { dispatcher } = context.host
    if (run.record.tenure === undefined) return dispatcher.abort(run, reason)
    onceCommitted(run.record, () => {
      const wasSent = run.place === 'sent'
      const isExecuting = wasSent && dispatcher.abort(run, reason)
      if (wasSent && !isExecuting) steps.cleanUps.attemptEnded(run)
      if (!isExecuting) hooks.attemptReleased(run)
      this.#lifecycle.settle(run.record)
    })
    return true
  }
}
