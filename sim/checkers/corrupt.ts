/** Checks that handlers receive the payload that was sent, and that every reported result came from a handler. */

import type { Checker } from './checker.ts'
import { formatTime } from './task-log.ts'

export const corruptionChecker: Checker = {
  name: 'corrupt',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      for (const attempt of taskLog.attempts) {
        if (attempt.payloadFault !== undefined) {
          fail(
            `${attempt.runId} at ${formatTime(attempt.startedAt)} received a payload that no client sent: ${attempt.payloadFault}`,
          )
        }
        if (taskLog.ops.length === 0 && taskLog.parent === undefined)
          fail(`${attempt.runId} belongs to a task that was never scheduled`)
      }
      for (const end of taskLog.ends) {
        if (end.state !== 'completed') continue
        const results = taskLog.attempts.filter(each => each.runId === end.runId).map(each => each.result)
        const result = JSON.stringify(end.result)
        if (results.some(each => each !== undefined && JSON.stringify(JSON.parse(each)) === result)) continue
        fail(
          `${end.runId} is reported completed with ${result}; its handlers returned ${JSON.stringify(results)}`,
        )
      }
    }
  },
}
