/**
 * Checks for duplicate execution. A run may start again only after a failure, a timeout, the loss of its engine or
 * worker, or a manual retry. A run must not start after it was reported as finished.
 */

import type { Attempt, History, TaskLog } from '../history.ts'
import type { Checker } from './checker.ts'
import { formatTime, IN_FLIGHT_MS, mayBeRedriven, runsOf, specOf } from './task-log.ts'

export const duplicatesChecker: Checker = {
  name: 'duplicates',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      for (const [runId, attempts] of runsOf(taskLog)) {
        for (const [i, attempt] of attempts.entries()) {
          if (i > 0) checkRestart(history, taskLog, attempts[i - 1] as Attempt, attempt, fail)
          checkNoStartAfterEnd(taskLog, attempt, fail)
        }
        if (attempts.length > 1) history.count('runs with several attempts')
        if (attempts.filter(each => each.end === 'completed').length > 1) history.count(`completed twice`)
        checkRetryLimit(history, taskLog, runId, attempts, fail)
      }
    }
  },
}

function checkRestart(
  history: History,
  taskLog: TaskLog,
  before: Attempt,
  attempt: Attempt,
  fail: (text: string) => void,
): void {
  const spec = specOf(before)
  const { startedAt } = attempt
  const failed = before.end === 'failed' || before.end === 'fatal'
  if (failed && (before.endedAt as number) <= startedAt) return
  const timeoutMs = spec?.policy.timeoutMs ?? 0
  if (timeoutMs > 0 && startedAt >= before.startedAt + timeoutMs - 2) return
  if (history.hadEngineOrWorkerLoss(before.receivedAt - IN_FLIGHT_MS, startedAt)) return
  if (before.end === 'failed' || mayBeRedriven(taskLog, before.startedAt, startedAt)) return
  const how = before.end ?? 'still running'
  fail(
    `${attempt.runId} was started again at ${formatTime(startedAt)} without a crash or worker loss; the attempt of ${formatTime(before.startedAt)} is ${how}`,
  )
}

function checkNoStartAfterEnd(taskLog: TaskLog, attempt: Attempt, fail: (text: string) => void): void {
  for (const end of taskLog.ends) {
    if (end.runId !== attempt.runId || end.at + IN_FLIGHT_MS >= attempt.startedAt) continue
    // Concurrent calls can replace a one-off task twice, and so restore an occurrence that was cancelled.
    const isRestored = taskLog.ops.some(
      op =>
        op.method === 'schedule' &&
        op.sentAt <= attempt.startedAt &&
        (op.ackAt ?? end.at) >= end.at - IN_FLIGHT_MS,
    )
    if (end.state === 'cancelled' && taskLog.hasConcurrentCalls && isRestored) continue
    if (end.state === 'failed' || end.state === 'unknown') {
      if (mayBeRedriven(taskLog, end.at - 60_000, attempt.startedAt)) continue
    }
    return fail(
      `${attempt.runId} was started at ${formatTime(attempt.startedAt)}, though it was reported ${end.state} at ${formatTime(end.at)}`,
    )
  }
}

/** Checks that a run stays within its retry limit, unless a crash lost some of its attempts. */
function checkRetryLimit(
  history: History,
  taskLog: TaskLog,
  runId: string,
  attempts: readonly Attempt[],
  fail: (text: string) => void,
): void {
  const first = attempts[0] as Attempt
  const spec = specOf(first)
  if (spec === undefined || spec.policy.guarantee !== 'at-least-once') return
  if (taskLog.ops.some(op => op.method === 'retry') || attempts.some(each => specOf(each) !== spec)) return
  const counted = attempts.filter(each => each.end === 'failed' && each.abortReason !== 'disconnected')
  const last = attempts.at(-1) as Attempt
  if (history.hadEngineOrWorkerLoss(first.startedAt, last.startedAt)) return
  if (counted.length > spec.policy.retry.max) {
    fail(
      `${runId} failed ${counted.length} times, but its retry policy allows ${spec.policy.retry.max} attempts`,
    )
  }
  if (attempts.some((each, i) => each.end === 'fatal' && i < attempts.length - 1))
    fail(`${runId} was retried after a fatal error`)
}
