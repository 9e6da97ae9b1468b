/**
 * Decides whether a run is retried after an attempt that failed, timed out, was lost or never started.
 * model/task/policy/retry.ts computes the backoff. Manual retries are in requests/change-tasks.ts.
 */

import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import { mayRetry, retryDelayMs } from '../../../model/task/policy/retry.ts'
import { NOTE, noteOf } from '../../../model/task/steps/notes.ts'
import { requeueLost, retryLater, returnUnstarted } from '../../../model/task/transitions.ts'
import type { WireError } from '../../../model/wire/frame.ts'
import { splitRetryHint } from '../../../model/wire/retry-hint.ts'
import { errorMessageOf } from '../attempt-log.ts'
import {
  type AttemptLoss,
  type CrashMark,
  crashMarkOf,
  eraseCrashMark,
  isSlowSuspect,
  lostError,
  lostInIsolationError,
  markAfterLoss,
} from '../crashes/crash-marks.ts'
import { isSlowLossAfterPoison } from '../crashes/poison-schedules.ts'
import type { LiveRun } from '../live-run.ts'
import { countForBreaker } from './breaker-counts.ts'
import type { LifecycleCore } from './core.ts'

/**
 * A run fails after this many consecutive lost attempts, or after `retry.max` if that is higher. This stops a
 * handler that crashes its process slowly. The last attempt is isolated, so that the runs beside it do not fail too.
 */
const LOST_ATTEMPTS_MAX = 10
/** After a poison run, the task's next run is isolated after this many slow losses. One loss may be unrelated. */
const LOSSES_AFTER_POISON = 2
/** The same limit for the deaths of an exactly-once run's dedicated workers. */
const STRICT_WORKER_DEATHS_MAX = 5

/** Schedules the next attempt with backoff. Fails the run if the error is fatal or no attempts are left. */
export function retryOrFail(
  lifecycle: LifecycleCore,
  run: LiveRun,
  at: number,
  error: Uint8Array,
  isFatal: boolean,
  delayMs?: number,
): void {
  const { now, random, host } = lifecycle.context
  const { record } = run
  const policy = host.dispatcher.defaults.policyOf(record.definition)
  run.steps?.endAttempt()
  renewAttempts(run)
  if (isFatal || !mayRetry(run.roundAttempts, policy)) return failPermanently(lifecycle, run, at, error)
  lifecycle.hooks.attemptEnded(run, 'failed', at, errorMessageOf(error))
  const retryAt = now() + (delayMs ?? retryDelayMs(policy.retry, run.roundAttempts - 1, () => random.float()))
  lifecycle.writer.journal(record, retryLater(run, retryAt, error))
  if (record.tenure === undefined) lifecycle.events.retried(run, () => lifecycle.runId(run), retryAt)
  host.recordCache.rearm(record)
  if (retryAt <= now()) lifecycle.settle(record)
}

/** An attempt in which a loop advanced counts as the first attempt, both for the retry limit and for the backoff. */
function renewAttempts(run: LiveRun): void {
  if (run.steps?.isCompensating === false && noteOf(run.steps, NOTE.advanced) === run.attempt)
    run.earlierAttempts = Math.max(run.earlierAttempts, run.attempt - 1)
}

/** Handles a retryable error of a handler, following the worker's retry hint. */
export function retryAfterFailure(
  lifecycle: LifecycleCore,
  run: LiveRun,
  at: number,
  body: Uint8Array,
): void {
  const { error, delayMs, pauseMs } = splitRetryHint(body)
  if (pauseMs === undefined || run.record.definition.policy.guarantee === 'at-most-once') {
    if (pauseMs === undefined) countForBreaker(lifecycle, run, true)
    return retryOrFail(lifecycle, run, at, error, false, delayMs)
  }
  lifecycle.context.host.limits.pauses.holdBack(handlerOf(run.name), run.tenant ?? '', pauseMs)
  run.steps?.endAttempt()
  requeueUnstarted(lifecycle, run)
}

export function retryAfterTimeout(lifecycle: LifecycleCore, run: LiveRun): void {
  countForBreaker(lifecycle, run, true)
  const { defaults } = lifecycle.context.host.dispatcher
  const { definition } = run.record
  const { timeoutMs, guarantee } = defaults.policyOf(definition)
  const message = `the handler did not end within ${timeoutMs} ms`
  if (guarantee === 'at-most-once' && defaults.of(definition.queue)?.callsService === true)
    return lifecycle.end(run, 'unknown', lifecycle.context.now(), lostError(message))
  const error: WireError = { name: 'TimeoutError', message, code: 'TIMEOUT' }
  retryOrFail(lifecycle, run, lifecycle.context.now(), Buffer.from(JSON.stringify(error)), false)
}

/**
 * Requeues a run without backoff when the outcome of its attempt is unknown, if the guarantee allows that. The caller
 * settles the record.
 */
export function retryLostAttempt(lifecycle: LifecycleCore, run: LiveRun, loss: AttemptLoss): void {
  const { now, ownership, host } = lifecycle.context
  const { record } = run
  const { guarantee, retry } = host.dispatcher.defaults.policyOf(record.definition)
  const { why, hasWorkerDied = false } = loss
  if (hasWorkerDied) countForBreaker(lifecycle, run, true)
  if (guarantee === 'at-most-once') return lifecycle.end(run, 'unknown', now(), lostError(why))
  if (!hasWorkerDied) host.recovery.onProcessLost()
  run.steps?.endAttempt()
  renewAttempts(run)
  const lossesMax = Math.max(retry.max, LOST_ATTEMPTS_MAX)
  const mark = markAfterLoss(
    run,
    loss,
    now(),
    isSlowLossAfterPoison(run) ? LOSSES_AFTER_POISON : lossesMax - 1,
  )
  if (hasWorkerDied) {
    const isTooOften =
      mark.losses >= lossesMax ||
      (run.isFenced && mark.workerDeaths >= Math.max(retry.max, STRICT_WORKER_DEATHS_MAX))
    if (isTooOften) return failPermanently(lifecycle, run, now(), lostError(why))
  } else if (isCulprit(crashMarkOf(run), mark, lossesMax)) {
    host.recovery.onCulpritFound(mark)
    return failPermanently(lifecycle, run, now(), lostInIsolationError(why))
  }
  lifecycle.hooks.attemptEnded(run, 'lost', now(), why)
  requeueLost(run, lostError(why, mark))
  // Journal the loss if it needs a Raft commit, if the run will wait, or if another node must restart the run.
  if (record.tenure !== undefined || mark.stage === 'quarantined' || !ownership().ownsTask(record))
    lifecycle.writer.writeRunAndTimes(run)
  else run.hasUnwrittenLoss = true
}

/** A slow suspect after a poison run is isolated earlier. It fails only if its process is known to have died. */
function isCulprit(before: CrashMark, after: CrashMark, lossesMax: number): boolean {
  return (
    before.stage === 'isolated' &&
    (after.losses >= lossesMax || (isSlowSuspect(before) && after.lostIn === true))
  )
}

/** Requeues the run without using up an attempt. A strict run is then claimed again with a greater fence. */
export function requeueUnstarted(lifecycle: LifecycleCore, run: LiveRun): void {
  // A stored start must be reverted, or it would count as a lost attempt after a restart. A flush can store a start that
  // was never journaled.
  const isWritten = run.journaledAttempts >= run.attempt || run.record.indexedGroup?.state === 'running'
  if (isWritten) lifecycle.steps.saveProgress(run)
  returnUnstarted(run, isWritten)
  if (crashMarkOf(run).losses === 0) eraseCrashMark(run)
  if (isWritten) lifecycle.writer.writeRunAndTimes(run)
  lifecycle.settle(run.record)
}

/** Ends the run as failed. If it has workflow steps to compensate, it is first requeued to run the compensation. */
function failPermanently(lifecycle: LifecycleCore, run: LiveRun, at: number, error: Uint8Array): void {
  // The compensation has its own count of lost attempts.
  eraseCrashMark(run)
  if (lifecycle.steps.startCompensation(run, error)) lifecycle.settle(run.record)
  else lifecycle.end(run, 'failed', at, error)
}
