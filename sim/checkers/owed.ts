/**
 * Checks that replacing the definition of a recurring task, as every deploy does, does not lose the pending retries of
 * its runs.
 */

import type { Attempt, History, Story } from '../history.ts'
import type { Checker } from './checker.ts'
import { CALM_MS, excuse, TAIL_MS, told } from './completion.ts'
import { runsOf, type Version, versionsOf } from './story.ts'

export const owed: Checker = {
  name: 'owed',
  check(history, fail) {
    for (const story of history.stories.values()) {
      if (story.loose || story.parent !== undefined) continue
      const { versions, isWhole } = versionsOf(story)
      const last = versions.at(-1)
      if (last === undefined || versions.length < 2 || !isWhole || !isPlain(story, versions)) continue
      for (const [runId, attempts] of runsOf(story)) {
        if (isOwed(history, story, last, attempts))
          fail(`${runId} was begun, and never ended, though its task lives on: ${told(attempts)}`)
      }
    }
  },
}

/** Whether the task was never cancelled, and all its definitions are recurring and let every run finish. */
function isPlain(story: Story, versions: readonly Version[]): boolean {
  return (
    story.ops.every(({ method }) => method !== 'cancel') &&
    versions.every(
      ({ spec: { schedule, policy } }) =>
        schedule.kind !== 'at' && policy.overlap === 'allow' && policy.guarantee !== 'at-most-once',
    )
  )
}

/** Whether the run's last attempt failed and was never retried, although attempts and time remained. */
function isOwed(history: History, story: Story, last: Version, attempts: readonly Attempt[]): boolean {
  const latest = attempts.at(-1) as Attempt
  if (latest.end !== 'failed' || latest.endedAt === undefined) return false
  const delayMs = Math.max(
    ...story.ops.map(({ spec }) => spec?.policy.retry.maxDelayMs ?? 0),
    ...story.ops.map(({ spec }) => spec?.policy.retry.baseMs ?? 0),
  )
  const by = history.calmFrom(latest.endedAt + delayMs, CALM_MS) + TAIL_MS
  // An intermediate definition with a lower retry limit may have ended the run.
  const least = Math.min(...story.ops.map(({ spec }) => spec?.policy.retry.max ?? Number.POSITIVE_INFINITY))
  if (by > history.endedAt || latest.attempt >= least) return false
  return excuse(history, story, attempts, last, latest.startedAt) === undefined
}
