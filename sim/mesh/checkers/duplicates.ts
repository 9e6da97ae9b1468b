/**
 * A run starts again after a failed attempt. After a completion, or while an attempt is under way, a start needs a reason in
 * the faults of the nodes that had the run (repetition.ts). Those are counted.
 */

import { runsOf, UNDER_WAY_MS } from '../../checkers/story.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshStory } from '../tasks/mesh-op.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { reasonForBoth } from './repetition.ts'
import { hasCompleted, timeoutAt, told } from './task-story.ts'
import { busyMs } from './trouble.ts'

/** For the rounding of timers and starts. */
const EARLY_MS = 2

export const duplicates: MeshChecker = {
  name: 'duplicates',
  check(history, _plan, fail) {
    for (const story of history.tasks?.stories.values() ?? []) {
      for (const attempts of runsOf(story).values()) {
        history.count('runs')
        for (const [at, attempt] of attempts.entries()) {
          // At the end all nodes stop, one after the other.
          if (attempt.startedAt > history.endedAt) continue
          const earlier = attempts.slice(0, at)
          const before = rivalOf(history, earlier, attempt)
          if (before !== undefined) judge(history, story, before, attempt, earlier, fail)
        }
      }
    }
  },
}

/** The attempt that forbids this one: a completed one, or the latest that is running. */
function rivalOf(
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

/** Its timeout was over by then: it counts as failed, whatever its handler did after that, or just before on a busy machine. */
function hasTimedOut(history: MeshHistory, attempt: Attempt, at: number): boolean {
  const { client, endedAt } = attempt
  const overAt = timeoutAt(attempt)
  const wayMs = UNDER_WAY_MS + busyMs(history, client, attempt.startedAt, at)
  return at >= overAt - EARLY_MS && (endedAt === undefined || endedAt >= overAt - wayMs)
}

function judge(
  history: MeshHistory,
  story: MeshStory,
  before: Attempt,
  attempt: Attempt,
  earlier: readonly Attempt[],
  fail: (text: string) => void,
): void {
  const reason = reasonForBoth(history, before, attempt, earlier)
  const kind = hasCompleted(before) ? 'completed twice' : 'twice at once'
  if (reason !== undefined) return history.count(`duplicates, ${kind}: ${reason}`)
  fail(
    `${attempt.runId} started on n${attempt.client} at ${seconds(attempt.startedAt)}; the attempt of ${seconds(before.startedAt)} on n${before.client} ${before.end === undefined ? 'still runs' : `is ${before.end}`}, and nothing was the matter\n${told(history, story)}`,
  )
}
