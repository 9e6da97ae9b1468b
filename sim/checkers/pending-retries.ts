/**
 * Checks that replacing the definition of a recurring task, as every deploy does, does not lose the pending retries of
 * its runs.
 */

import type { Attempt, History, TaskLog } from '../history.ts'
import type { Checker } from './checker.ts'
import { describeAttempts, END_MARGIN_MS, exemptionFor, RECOVERY_MS } from './completion.ts'
import { runsOf, type TaskVersion, versionsOf } from './task-log.ts'

export const pendingRetriesChecker: Checker = {
  name: 'owed',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      if (taskLog.parent !== undefined) continue
      const { versions, isWhole } = versionsOf(taskLog)
      const last = versions.at(-1)
      if (last === undefined || versions.length < 2 || !isWhole || !mustFinishAllRuns(taskLog, versions))
        continue
      for (const [runId, attempts] of runsOf(taskLog)) {
        if (isRetryMissing(history, taskLog, last, attempts))
          fail(
            `${runId} started but never ended, although its task still exists: ${describeAttempts(attempts)}`,
          )
      }
    }
  },
}

/** Whether the task was never cancelled, and all its definitions are recurring and let every run finish. */
function mustFinishAllRuns(taskLog: TaskLog, versions: readonly TaskVersion[]): boolean {
  return (
    taskLog.ops.every(({ method }) => method !== 'cancel') &&
    versions.every(
      ({ spec: { schedule, policy } }) =>
        schedule.kind !== 'at' && policy.overlap === 'allow' && policy.guarantee !== 'at-most-once',
    )
  )
}

/** Whether the run's last attempt failed and was never retried, although attempts and time remained. */
function isRetryMissing(
  history: History,
  taskLog: TaskLog,
  last: TaskVersion,
  attempts: readonly Attempt[],
): boolean {
  const latest = attempts.at(-1) as Attempt
  if (latest.end !== 'failed' || latest.endedAt === undefined) return false
  const delayMs = Math.max(
    ...taskLog.ops.map(({ spec }) => spec?.policy.retry.maxDelayMs ?? 0),
    ...taskLog.ops.map(({ spec }) => spec?.policy.retry.baseMs ?? 0),
  )
  const by = history.faultFreeFrom(latest.endedAt + delayMs, RECOVERY_MS) + END_MARGIN_MS
  // An intermediate definition with a lower retry limit may have ended the run.
  const least = Math.min(...taskLog.ops.map(({ spec }) => spec?.policy.retry.max ?? Number.POSITIVE_INFINITY))
  if (by > history.endedAt || latest.attempt >= least) return false
  return exemptionFor(history, taskLog, attempts, last, latest.startedAt) === undefined
}
