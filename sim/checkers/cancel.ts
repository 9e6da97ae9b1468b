/**
 * Checks that no run starts after an acknowledged cancellation, and that no run starts if it became due after an
 * acknowledged pause. Both rules hold across restarts.
 */

import type { Op } from '../history.ts'
import type { Checker } from './checker.ts'
import { formatTime, IN_FLIGHT_MS, manualRuns, mayBeManuallyTriggered, mayBeRedriven } from './task-log.ts'

export const cancelChecker: Checker = {
  name: 'cancel',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      const manual = manualRuns(taskLog)
      for (const op of taskLog.ops) {
        if (
          op.ackAt === undefined ||
          op.outcome !== 'done' ||
          (op.method !== 'cancel' && op.method !== 'pause')
        )
          continue
        const from = op.ackAt + IN_FLIGHT_MS
        const ending = op.method === 'cancel' ? ['schedule'] : ['schedule', 'resume', 'cancel']
        // A concurrent call may have taken effect after this one.
        const mayFollow = ({ method, ackAt, unknown }: Op): boolean =>
          ending.includes(method) && (ackAt === undefined || unknown || ackAt > op.sentAt)
        const others = taskLog.hasConcurrentCalls
          ? taskLog.ops
          : taskLog.ops.slice(taskLog.ops.indexOf(op) + 1)
        const to = others.find(mayFollow)?.sentAt ?? Number.POSITIVE_INFINITY
        for (const attempt of taskLog.attempts) {
          if (attempt.startedAt <= from || attempt.startedAt >= to) continue
          // The task had already ended, and a later call has retried one of its failed runs.
          if (op.answer?.cancelled === false && mayBeRedriven(taskLog, op.sentAt, attempt.startedAt)) continue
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
