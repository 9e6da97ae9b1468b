/**
 * Checks deduplication keys. While a task exists, and for `keyTtl` afterwards, its key must not create another task.
 */

import type { Attempt } from '../history.ts'
import type { Checker } from './checker.ts'
import { formatTime, runsOf } from './task-log.ts'

const KEY_EXPIRY_TOLERANCE_MS = 1000

export const dedupKeysChecker: Checker = {
  name: 'keys',
  check(history, fail) {
    if (history.wallClockOffsets.length > 1) return // A clock jump changes when keys expire.
    for (const taskLog of history.stories.values()) {
      if (!taskLog.id.startsWith('key-')) continue
      let before: readonly Attempt[] | undefined
      for (const [runId, attempts] of runsOf(taskLog)) {
        const payloads = new Set(attempts.map(each => each.version?.spec?.payload))
        if (payloads.size > 1) fail(`${runId} was started with ${payloads.size} payloads`)
        const first = attempts[0] as Attempt
        if (before !== undefined) {
          const completed = before.find(each => each.end === 'completed')
          const until =
            (completed?.endedAt ?? Number.POSITIVE_INFINITY) + (first.version?.spec?.keyTtlMs ?? 0)
          // A request that was retried after its response may have taken effect only on the retry.
          const repeated = (first.version?.sendCount ?? 2) > 1
          const madeBy = repeated ? first.startedAt : (first.version?.ackAt ?? first.startedAt)
          if (Math.min(madeBy, first.startedAt) + KEY_EXPIRY_TOLERANCE_MS < until) {
            fail(
              `${runId} started at ${formatTime(first.startedAt)}, while ${(before[0] as Attempt).runId} had the key until ${formatTime(until)}`,
            )
          }
        }
        before = attempts
      }
    }
  },
}
