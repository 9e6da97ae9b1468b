/**
 * Checks that a strict task's deduplication key prevents a second run while the task exists, and for `keyTtl`
 * afterwards.
 */

import { runsOf } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { formatTimeline, guaranteeOf } from './task-log.ts'

export const dedupKeysChecker: MeshChecker = {
  name: 'keys',
  check(history, _plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const taskLog of tasks.stories.values()) {
      if (!taskLog.hasConcurrentCalls || guaranteeOf(taskLog) === 'at-least-once') continue
      const runs = [...runsOf(taskLog).values()]
      for (const [index, attempts] of runs.entries()) {
        history.count('runs of strict keys')
        const next = runs[index + 1]?.[0]
        if (next === undefined) continue
        // The run cannot have ended before its last attempt started. The key expires by the wall clock of its owner.
        const last = attempts.toSorted((a, b) => a.attempt - b.attempt).at(-1) as Attempt
        const keyTtlMs = last.version?.spec?.keyTtlMs ?? 0
        const reported = tasks.accepted.find(({ runId }) => runId === last.runId)
        const since = Math.min(last.startedAt, reported?.at ?? last.startedAt)
        if (tasks.highestWall(next.startedAt) >= tasks.lowestWall(since, next.startedAt) + keyTtlMs) continue
        fail(
          `${next.runId} started at ${formatSeconds(next.startedAt)}, while ${last.runId} held the key until ${formatSeconds(since + keyTtlMs)}\n${formatTimeline(history, taskLog)}`,
        )
      }
    }
  },
}
