/**
 * Decides whether a run is retried after an attempt that failed, timed out, was lost or never started.
 * model/task/retry.ts computes the backoff. Manual retries are in requests/change-tasks.ts.
 */

import { handlerOf } from '../../../model/task/policy-text.ts'
import { NEVER } from '../../../model/task/record.ts'
import { mayRetry, retryDelayMs } from '../../../model/task/retry.ts'
import { requeue, retryLater, returnUnstarted } from '../../../model/task/transitions.ts'
import type { WireError } from '../../../model/wire/frame.ts'
import { splitRetryHint } from '../../../model/wire/retry-hint.ts'
import { errorMessageOf } from '../attempt-log.ts'
import { LOST_ATTEMPTS_MAX, lostError } from '../crash-marks.ts'
import type { LiveRun } from '../live-run.ts'
import type { LifecycleCore } from './core.ts'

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
  const { policy } = record.definition
  run.steps?.endAttempt()
  if (isFatal || !mayRetry(run.roundAttempts, policy)) return failPermanently(lifecycle, run, at, error)
  lifecycle.hooks.attemptEnded(run, 'failed', at, errorMessageOf(error))
  const retryAt = now() + (delayMs ?? retryDelayMs(policy.retry, run.roundAttempts - 1, () => random.float()))
  lifecycle.writer.journal(record, retryLater(run, retryAt, error))
  if (record.tenure === undefined) lifecycle.events.retried(run, () => lifecycle.runId(run), retryAt)
  host.recordCache.rearm(record)
  if (retryAt <= now()) lifecycle.settle(record)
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
    countForBreaker(lifecycle, run, true)
    return retryOrFail(lifecycle, run, at, error, false, delayMs)
  }
  lifecycle.context.host.limits.pauses.holdBack(handlerOf(run.name), pauseMs)
  run.steps?.endAttempt()
  requeueUnstarted(lifecycle, run)
}

/** Reports an attempt to its handler's circuit breaker. The clean-up of a cancelled run does not count. */
export function countForBreaker(lifecycle: LifecycleCore, run: LiveRun, hasFailed: boolean): void {
  const { pauses } = lifecycle.context.host.limits
  if (pauses.hasBreakers && run.record.definition.extras?.cleansUp === undefined)
    pauses.recordAttempt(handlerOf(run.name), hasFailed)
}

export function retryAfterTimeout(lifecycle: LifecycleCore, run: LiveRun): void {
  countForBreaker(lifecycle, run, true)
  const message = `the handler did not end within ${run.record.definition.policy.timeoutMs} ms`
  const error: WireError = { name: 'TimeoutError', message, code: 'TIMEOUT' }
  retryOrFail(lifecycle, run, lifecycle.context.now(), Buffer.from(JSON.stringify(error)), false)
}

/**
 * Requeues a run without backoff when the outcome of its attempt is unknown, if the guarantee allows that. The caller
 * settles the record. `hasWorkerDied`: the worker died during the attempt, but this node survived.
 */
export function retryLostAttempt(
  lifecycle: LifecycleCore,
  run: LiveRun,
  why: string,
  hasWorkerDied = false,
): void {
  const { now, ownership, host } = lifecycle.context
  const { record } = run
  const { guarantee, retry } = record.definition.policy
  const error = lostError(why)
  if (hasWorkerDied) countForBreaker(lifecycle, run, true)
  if (guarantee === 'at-most-once') return lifecycle.end(run, 'unknown', now(), error)
  // A crash is rarely the run's own fault, so it must not exhaust a small attempt limit.
  const max = retry.max > 1 || hasWorkerDied ? Math.max(retry.max, LOST_ATTEMPTS_MAX) : NEVER
  run.steps?.endAttempt()
  const lost = lifecycle.steps.attemptsWithoutProgress(run)
  if (lost === 0) host.recovery.excuseLoss(run)
  // A run that compensates its steps gets extra attempts for the compensation.
  const isTooOften = lost >= (run.steps?.isCompensating === true ? max + LOST_ATTEMPTS_MAX : max)
  if (isTooOften && (guarantee === 'at-least-once' || hasWorkerDied))
    return failPermanently(lifecycle, run, now(), error)
  lifecycle.hooks.attemptEnded(run, 'lost', now(), why)
  requeue(run)
  run.body = error
  // Journal the loss if it needs a Raft commit or another node owns the task. The owner must learn of the loss to
  // restart the run.
  if (record.tenure !== undefined || !ownership().ownsTask(record)) lifecycle.writer.writeRunAndTimes(run)
}

/** Requeues the run without using up an attempt. A strict run is then claimed again with a greater fence. */
export function requeueUnstarted(lifecycle: LifecycleCore, run: LiveRun): void {
  // A journaled start must be reverted, or it would count as a lost attempt after a restart.
  const isWritten = run.journaledAttempts >= run.attempt
  if (isWritten) lifecycle.steps.saveProgress(run)
  returnUnstarted(run, isWritten)
  if (isWritten) lifecycle.writer.writeRunAndTimes(run)
  lifecycle.settle(run.record)
}

/** Ends the run as failed. If it has workflow steps to compensate, it is first requeued to run the compensation. */
function failPermanently(lifecycle: LifecycleCore, run: LiveRun, at: number, error: Uint8Array): void {
  if (lifecycle.steps.startCompensation(run, error)) lifecycle.settle(run.record)
  else lifecycle.end(run, 'failed', at, error)
}
