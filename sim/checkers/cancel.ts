/**
 * Checks that no run starts after an acknowledged cancellation, and that no run starts if it became due after an
 * acknowledged pause. Both rules hold across restarts.
 */

import type { Checker } from './checker.ts'
import { formatTime, IN_FLIGHT_MS, manualRuns, mayBeManuallyTriggered, mayBeRedriven } from './task-log.ts'

export const cancelChecker: Checker = {
  name: 'cancel',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      if (taskLog.hasConcurrentCalls) continue
      const manual = manualRuns(taskLog)
      for (const [i, op] of taskLog.ops.entries()) {
        if (
          op.ackAt === undefined ||
          op.outcome !== 'done' ||
          (op.method !== 'cancel' && op.method !== 'pause')
        )
          continue
        const from = op.ackAt + IN_FLIGHT_MS
        const ending = op.method === 'cancel' ? ['schedule'] : ['schedule', 'resume', 'cancel']
        const to =
          taskLog.ops.slice(i + 1).find(later => ending.includes(later.method))?.sentAt ??
          Number.POSITIVE_INFINITY
        for (const attempt of taskLog.attempts) {
          if (attempt.startedAt <= from || attempt.startedAt >= to) continue
          if (op.method === 'pause') {
            if (history.whenWallClockReached(attempt.instant, 0) <= from || manual.has(attempt.runId))
              continue
            if (
              mayBeManuallyTriggered(history, taskLog, attempt.instant) ||
              mayBeRedriven(taskLog, 0, attempt.startedAt)
            )
              continue
          }
          fail(
            `${attempt.runId} started at ${formatTime(attempt.startedAt)}, though a ${op.method} was acknowledged at ${formatTime(op.ackAt)}`,
          )
          break
        }
      }
    }
  },
}
