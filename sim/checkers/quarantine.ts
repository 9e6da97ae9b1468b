/**
 * While a run is quarantined, the task's other runs wait or are skipped (docs/guides/dead-letters.md). An engine cannot
 * know yet whether the task caused the crashes. Starting those runs would break the limit on crashes per task.
 */

import type { History, TaskLog } from '../history.ts'
import { runsOf } from './task-log.ts'

/** A quarantined run waits until its node has seen no crash for this long. */
const STABLE_MS = 60_000

/**
 * If earlier runs of the task were quarantined when an occurrence became due, returns when their last isolated attempt
 * ended. A run counts as quarantined if two crashes occurred while it was open, and the run then waited
 * for a minute.
 */
export function quarantineEndFor(
  history: History,
  taskLog: TaskLog,
  instant: number,
  due: number,
): number | undefined {
  const ends: number[] = []
  for (const attempts of runsOf(taskLog).values()) {
    for (const [i, next] of attempts.entries()) {
      const lost = attempts[i - 1]
      if (next.instant >= instant || next.attempt === 1) continue
      const openedAt = Math.min(attempts[0]!.startedAt, history.whenWallClockReached(next.instant, 0))
      const since = lost?.startedAt ?? openedAt
      const until = next.endedAt ?? next.startedAt
      if (due < since || due > until || next.startedAt - since < STABLE_MS) continue
      const wasInterrupted = history.hadEngineOrWorkerLoss(since, next.startedAt - STABLE_MS)
      if (
        wasInterrupted &&
        history.countEngineOrWorkerLosses(downSince(history, openedAt), next.startedAt - STABLE_MS) >= 2
      )
        ends.push(until)
    }
  }
  return ends.length === 0 ? undefined : Math.max(...ends)
}

/**
 * Returns the start of the downtime that includes `at`, or else `at`. A restarted engine does not know when it crashed, so
 * it must assume that the runs which became due in the meantime had started.
 */
function downSince({ boots }: History, at: number): number {
  return Math.min(at, boots.findLast(({ startedAt }) => startedAt <= at)?.endedAt ?? at)
}
