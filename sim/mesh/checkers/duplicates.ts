/**
 * Checks for duplicate execution. A run may start again after a failed attempt. A start after a completion, or during
 * another attempt, must be explained by a fault of the nodes involved (repetition.ts). Explained duplicates are
 * counted.
 */

import { runsOf, UNDER_WAY_MS } from '../../checkers/story.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshStory } from '../tasks/mesh-op.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { reasonForBoth } from './repetition.ts'
import { hasCompleted, timeoutAt, told } from './task-story.ts'
import { busyMs } from './trouble.ts'

/** Tolerance for the rounding of timers and start times. */
const EARLY_MS = 2

export const duplicates: MeshChecker = {
  name: 'duplicates',
  check(history, _plan, fail) {
    for (const story of history.tasks?.stories.values() ?? []) {
      for (const attempts of runsOf(story).values()) {
        history.count('runs')
        for (const [at, attempt] of attempts.entries()) {
          // Ignore attempts caused by the final shutdown.
          if (attempt.startedAt > history.endedAt) continue
          const earlier = attempts.slice(0, at)
          const before = rivalOf(history, earlier, attempt)
          if (before !== undefined) judge(history, story, before, attempt, earlier, fail)
        }
      }
    }
  },
}

/**
 * Returns the earlier attempt that makes this one a duplicate: a completed attempt, or else the latest that had not
 * failed.
 */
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

/**
 * Whether the attempt had timed out by `at`. It then counts as failed, even if its outcome was in transit or came
 * later.
 */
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
