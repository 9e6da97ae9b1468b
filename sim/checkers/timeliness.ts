/**
 * Checks timing. No run starts before its due time, and no retry starts before its backoff has elapsed. After all
 * faults have ended, due runs start promptly while a worker has room.
 */

import type { Attempt, History } from '../history.ts'
import type { Checker } from './checker.ts'
import { quarantineEndFor } from './quarantine.ts'
import { formatTime, runsOf, specOf } from './task-log.ts'

/** Maximum start delay after all faults have ended. */
const LATE_MS_MAX = 1500
const JUMP_DETECTION_MS = 1100
const SETTLE_MS = 30_000

export const timelinessChecker: Checker = {
  name: 'timeliness',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      // Manual runs and replaced schedules are shifted by a millisecond if another run has the same timestamp.
      const grace = taskLog.id.startsWith('m.') ? 0 : 5
      for (const [runId, attempts] of runsOf(taskLog)) {
        for (const attempt of attempts) {
          const wall = history.highestWall(attempt.startedAt)
          // The engine reads the wall clock once per second, so it may not have noticed a jump yet.
          const unseen = history.hadFault(
            attempt.receivedAt - JUMP_DETECTION_MS,
            attempt.receivedAt,
            'clock-jump',
          )
          if (attempt.instant > wall + grace && !unseen) {
            fail(
              `${runId} started at ${formatTime(attempt.startedAt)}, ${attempt.instant - wall} ms before its scheduled time`,
            )
          }
        }
        for (const [i, attempt] of attempts.entries())
          if (i > 0) checkBackoff(history, attempts[i - 1] as Attempt, attempt, fail)
        checkStartDelay(history, attempts[0] as Attempt, fail)
      }
    }
  },
}

function checkBackoff(
  history: History,
  before: Attempt,
  attempt: Attempt,
  fail: (text: string) => void,
): void {
  const spec = specOf(before)
  if (
    spec === undefined ||
    before.end !== 'failed' ||
    before.endedAt === undefined ||
    before.abortReason !== undefined
  )
    return
  const { retry } = spec.policy
  if (retry.jitter || retry.kind === 'immediate' || before.boot !== attempt.boot) return
  if (attempt.attempt !== before.attempt + 1) return
  if (
    before.story.ops.some(op => op.method === 'retry') ||
    before.story.ops.some(op => op.method === 'schedule' && (op.ackAt ?? 0) > before.startedAt) || // The policy may have changed.
    history.hadFault(before.startedAt, attempt.startedAt)
  )
    return
  // Lost attempts do not increase the backoff. Each process loss can have cost the run one attempt.
  const dueAt = history.whenWallClockReached(before.instant, before.story.ops[0]?.sentAt ?? 0)
  const firstAt = before.story.attempts.find(({ runId }) => runId === before.runId)?.receivedAt ?? dueAt
  const lost = history.countEngineOrWorkerLosses(Math.min(dueAt, firstAt), before.startedAt)
  const step =
    retry.kind === 'fixed' ? retry.baseMs : retry.baseMs * 2 ** Math.max(0, before.attempt - 1 - lost)
  const waited = attempt.startedAt - before.endedAt
  const least = Math.min(step, retry.maxDelayMs)
  // The retry time is stored as wall-clock time in whole milliseconds, so allow for rounding.
  if (waited < least - 2)
    fail(
      `${attempt.runId} was retried after ${waited.toFixed(1)} ms, but its retry policy requires at least ${least} ms`,
    )
}

function checkStartDelay(history: History, attempt: Attempt, fail: (text: string) => void): void {
  const spec = specOf(attempt)
  if (spec === undefined || spec.policy.overlap === 'queue-one' || spec.name !== 'quick') return
  if (attempt.story.ops.some(op => op.method === 'resume')) return
  const madeAt = attempt.story.parent?.attempts.find(each => each.end === 'completed')?.endedAt ?? 0
  const due = Math.max(madeAt, history.whenWallClockReached(attempt.instant, history.healedAt))
  if (due < history.healedAt + SETTLE_MS || due > history.endedAt || attempt.startedAt < due) return
  const from = quarantineEndFor(history, attempt.story, attempt.instant, due) ?? due
  const waited = attempt.startedAt - from
  const late = waited > LATE_MS_MAX ? longestWaitWithRoom(history, attempt, from) : waited
  history.recordMax('lateness max', Math.ceil(late))
  if (late > LATE_MS_MAX)
    fail(`${attempt.runId} started ${late.toFixed(0)} ms late, long after all faults ended`)
}

/**
 * Returns the longest part of the run's wait in which one worker had room throughout, or already held the run. Every
 * worker has the `quick` handler.
 */
function longestWaitWithRoom(history: History, waiting: Attempt, from: number): number {
  const { startedAt: until, heldSince = until } = waiting
  const attempts = [...history.stories.values()].flatMap(each => each.attempts)
  let longest = until - Math.max(from, heldSince)
  for (const [client, window] of history.workerWindows.entries()) {
    const changes = attempts
      .filter(each => each.client === client && each !== waiting && (each.endedAt ?? until) > from)
      .flatMap(each => [
        { at: Math.max(from, each.heldSince ?? each.startedAt), by: 1 },
        { at: each.endedAt ?? until, by: -1 },
      ])
      .filter(({ at }) => at < until)
      .sort((a, b) => a.at - b.at || a.by - b.by)
    let held = 0
    let freeSince = from
    for (const { at, by } of [...changes, { at: until, by: 0 }]) {
      if (held < window) longest = Math.max(longest, at - freeSince)
      else freeSince = at
      held += by
    }
  }
  return longest
}
