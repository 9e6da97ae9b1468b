/**
 * Checks for duplicate execution. A run may start again after a failed attempt. A start after a completion, or during
 * another attempt, must be explained by a fault of the nodes involved (duplicate-causes.ts). Explained duplicates are
 * counted.
 */

import { IN_FLIGHT_MS, runsOf } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { explainDuplicate } from './duplicate-causes.ts'
import { overloadDelayMs } from './fault-queries.ts'
import { formatTimeline, hasCompleted, timeoutAt } from './task-log.ts'

/** Tolerance for the rounding of timers and start times. */
const ROUNDING_TOLERANCE_MS = 2

export const duplicatesChecker: MeshChecker = {
  name: 'duplicates',
  check(history, _plan, fail) {
    for (const taskLog of history.tasks?.stories.values() ?? []) {
      for (const attempts of runsOf(taskLog).values()) {
        history.count('runs')
        for (const [at, attempt] of attempts.entries()) {
          // Ignore attempts caused by the final shutdown.
          if (attempt.startedAt > history.endedAt) continue
          const earlier = attempts.slice(0, at)
          const before = conflictingAttempt(history, earlier, attempt)
          if (before !== undefined) checkDuplicate(history, taskLog, before, attempt, earlier, fail)
        }
      }
    }
  },
}

/**
 * Returns the earlier attempt that makes this one a duplicate: a completed attempt, or else the latest that had not
 * failed.
 */
function conflictingAttempt(
  history: MeshHistory,
  before: readonly Attempt[],
  { startedAt }: Attempt,
): Attempt | undefined {
  const earlier = before.filter(each => !hasTimedOut(history, each, startedAt))
  return (
    earlier.find(hasCompleted) ??
    earlier.findLast(({ end, endedAt }) => {
      const hasFailed = (end === 'failed' || end === 'fatal') && (endedAt as number) <= startedAt
      return !hasFailed
    })
  )
}

/**
 * Whether the attempt had timed out by `at`. It then counts as failed, even if its outcome was in transit or came
 * later.
 */
function hasTimedOut(history: MeshHistory, attempt: Attempt, at: number): boolean {
  const { client, endedAt } = attempt
  const overAt = timeoutAt(attempt)
  const transitMs = IN_FLIGHT_MS + overloadDelayMs(history, client, attempt.startedAt, at)
  return at >= overAt - ROUNDING_TOLERANCE_MS && (endedAt === undefined || endedAt >= overAt - transitMs)
}

function checkDuplicate(
  history: MeshHistory,
  taskLog: MeshTaskLog,
  before: Attempt,
  attempt: Attempt,
  earlier: readonly Attempt[],
  fail: (text: string) => void,
): void {
  const reason = explainDuplicate(history, before, attempt, earlier)
  const kind = hasCompleted(before) ? 'completed twice' : 'twice at once'
  if (reason !== undefined) return history.count(`duplicates, ${kind}: ${reason}`)
  fail(
    `${attempt.runId} started on n${attempt.client} at ${formatSeconds(attempt.startedAt)}; the attempt of ${formatSeconds(before.startedAt)} on n${before.client} ${before.end === undefined ? 'still runs' : `is ${before.end}`}, and no fault explains the duplicate\n${formatTimeline(history, taskLog)}`,
  )
}
