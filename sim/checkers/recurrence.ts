/**
 * Checks the runs of recurring tasks against the reference calendar. No occurrence may be missing or added, unless the
 * misfire or overlap policy allows it.
 */

import type { Schedule } from '../../src/model/task/schedule/schedule.ts'
import type { Attempt, History, TaskLog } from '../history.ts'
import { expectedOccurrences } from './calendar.ts'
import type { Checker } from './checker.ts'
import {
  DISCARD_WINDOW_MS,
  describeAttempts,
  END_MARGIN_MS,
  exemptionFor,
  isExemptByOverlap,
  RECOVERY_MS,
  runsOfOccurrence,
} from './completion.ts'
import { quarantineEndFor } from './quarantine.ts'
import {
  formatTime,
  manualRuns,
  mayBeManuallyTriggered,
  mayHaveReplacedTask,
  poisonedAt,
  runsOf,
  specOf,
  type TaskVersion,
  versionsOf,
} from './task-log.ts'

export const recurrenceChecker: Checker = {
  name: 'recurrence',
  check(history, fail) {
    for (const taskLog of history.stories.values()) {
      if (taskLog.parent !== undefined) continue
      const { versions } = versionsOf(taskLog)
      checkNoExtraRuns(history, taskLog, fail)
      for (const version of versions) {
        const { schedule } = version.spec
        if (schedule.kind === 'at') continue
        if (schedule.kind === 'every' && schedule.from === 'completion')
          checkIntervalFromCompletion(history, taskLog, version, fail)
        else checkCalendar(history, taskLog, version, fail)
      }
    }
  },
}

/** Checks that every scheduled run is an occurrence of one of the task's schedules. */
function checkNoExtraRuns(history: History, taskLog: TaskLog, fail: (text: string) => void): void {
  const manual = manualRuns(taskLog)
  const specs = taskLog.ops.flatMap(op => (op.spec === undefined ? [] : [{ ...op.spec, op }]))
  const upTo = history.highestWall(history.endedAt) + 5000
  const calendars = specs.map(
    ({ schedule, madeAtWall, op: { outcome, sentAt, ackAt = history.endedAt } }) => {
      if (schedule.kind === 'at') return new Set([schedule.at])
      if (schedule.kind === 'every' && schedule.from === 'completion') return undefined
      // A replacement schedule starts at the caller's time, or at the node's time if the node's clock was set back.
      const actedAtWall = outcome === 'created' ? madeAtWall : history.lowestWall(sentAt, ackAt)
      return new Set(expectedOccurrences(schedule, Math.min(madeAtWall, actedAtWall), upTo))
    },
  )
  if (calendars.includes(undefined)) return
  for (const [runId, [attempt]] of runsOf(taskLog)) {
    const { instant } = attempt as Attempt
    if (manual.has(runId) || mayBeManuallyTriggered(history, taskLog, instant)) continue
    const moved = specs.length > 1 ? 3 : 0
    const known = calendars.some(calendar =>
      Array.from({ length: moved + 1 }, (_, i) => i).some(i => calendar?.has(instant - i)),
    )
    if (!known)
      fail(`${runId} is not an occurrence of its schedule (${JSON.stringify(specs.at(-1)?.schedule)})`)
  }
}

/** Checks a `from: 'completion'` schedule. Its runs must be at least one interval apart, and must not stop. */
function checkIntervalFromCompletion(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  fail: (text: string) => void,
): void {
  const { schedule, policy } = version.spec
  if (schedule.kind !== 'every') return
  const manual = manualRuns(taskLog)
  const until = version.endedBy?.sentAt ?? Number.POSITIVE_INFINITY
  const seen = [...runsOf(taskLog).values()]
    .map(attempts => attempts[0] as Attempt)
    .filter(
      each =>
        each.startedAt >= version.sentAt &&
        each.startedAt < until &&
        !manual.has(each.runId) &&
        !mayBeManuallyTriggered(history, taskLog, each.instant),
    )
  // The new definition also runs occurrences that were already due under the previous one. Exclude those.
  const reachedAt = mayHaveReplacedTask(version) ? history.wallAt(version.ackAt) : Number.NEGATIVE_INFINITY
  const ofVersion = seen.filter(each => belongsToVersion(each, version) && each.instant > reachedAt)
  for (const [i, attempt] of ofVersion.entries()) {
    const before = ofVersion[i - 1]
    if (
      before !== undefined &&
      attempt.instant !== before.instant &&
      attempt.instant < before.instant + schedule.everyMs
    ) {
      fail(`${attempt.runId} follows ${before.runId} by less than ${schedule.everyMs} ms`)
    }
  }
  const bounded = schedule.max !== undefined || schedule.end !== undefined
  if (
    bounded ||
    version.endedBy !== undefined ||
    version.pauses.length > 0 ||
    taskLog.ops.some(op => op.unknown) ||
    poisonedAt(history, taskLog) < history.endedAt
  )
    return
  const last = taskLog.attempts.findLast(each => belongsToVersion(each, version))
  const startsAt = Math.max(version.ackAt, history.whenWallClockReached(schedule.start ?? 0, 0))
  const quietFrom = Math.max(startsAt, last?.startedAt ?? 0)
  const allowed = schedule.everyMs + END_MARGIN_MS + RECOVERY_MS
  const calm = history.faultFreeFrom(quietFrom, RECOVERY_MS)
  if (
    policy.guarantee === 'at-least-once' &&
    history.endedAt - calm > allowed &&
    history.endedAt - history.healedAt > allowed
  ) {
    fail(
      `${taskLog.id} has not run since ${formatTime(quietFrom)}, although its interval is ${schedule.everyMs} ms from completion`,
    )
  }
}

/**
 * Whether the attempt ran under this definition of its task. Payloads are compared instead of calls, because a later
 * call may have sent the same definition.
 */
function belongsToVersion(attempt: Attempt, version: TaskVersion): boolean {
  return attempt.version?.spec?.payload === version.spec.payload
}

interface DueOccurrence {
  /** The scheduled time of the following occurrence. */
  readonly next: number
  readonly instant: number
  readonly due: number
  /** The time by which the node must have processed the occurrence. */
  readonly handled: number
  readonly late: boolean
}

function checkCalendar(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  fail: (text: string) => void,
): void {
  const { schedule, policy, madeAtWall } = version.spec
  if (schedule.kind === 'at') return
  const upTo = history.highestWall(history.endedAt)
  const instants = expectedOccurrences(schedule, madeAtWall, upTo)
  checkMaxOccurrences(history, taskLog, version, fail)
  // Runs of earlier definitions also count towards `max`, and the checker cannot know how many were stored.
  const isFirst = taskLog.ops.find(({ method }) => method === 'schedule') === version.op
  if (schedule.max !== undefined && !(isFirst && version.op.sendCount === 1)) return
  const endsAt = Math.min(
    version.endedBy?.sentAt ?? Number.POSITIVE_INFINITY,
    history.endedAt - END_MARGIN_MS,
    poisonedAt(history, taskLog),
  )
  const margin = version.endedBy === undefined ? 0 : DISCARD_WINDOW_MS
  let missedSome = false
  const earlier = taskLog.attempts.filter(each => each.startedAt < version.ackAt + 1000)
  // After the clock is set back, occurrences that had already passed under the same schedule do not repeat.
  const shown = history.highestWall(version.ackAt, scheduleUnchangedSince(taskLog, version))
  const reached = Math.max(shown, ...earlier.map(each => each.instant))
  const batches = new Map<number, DueOccurrence[]>()
  for (const [i, instant] of instants.entries()) {
    if (schedule.max !== undefined && (i >= schedule.max || missedSome)) break
    const due = Math.max(history.whenWallClockReached(instant, version.sentAt), version.sentAt)
    const handled = history.faultFreeFrom(Math.max(due, version.ackAt), RECOVERY_MS)
    if (handled + margin >= endsAt) break
    // A replacement schedule starts after the last occurrence that the previous schedule reached.
    if (mayHaveReplacedTask(version) && (due < version.ackAt || instant <= reached)) {
      missedSome = true
      continue
    }
    const isPaused = version.pauses.some(({ from, to }) => due >= from - 2000 && due <= to + RECOVERY_MS)
    const held = version.pauses.some(({ from, to }) => handled >= from - 2000 && handled <= to + RECOVERY_MS)
    if (isPaused || held) {
      missedSome = true
      continue
    }
    const late =
      history.wallAt(handled) - instant > policy.misfire.afterMs - RECOVERY_MS ||
      history.hadFault(due - 2000, handled, 'clock-jump')
    if (late) missedSome = true
    const batch = batches.get(handled)
    const each = { instant, due, handled, late, next: instants[i + 1] ?? upTo }
    if (batch === undefined) batches.set(handled, [each])
    else batch.push(each)
  }
  for (const batch of batches.values()) checkOccurrenceBatch(history, taskLog, version, batch, fail)
}

/** Returns the time since which the task has had this version's schedule, ignoring `max` and `end`. */
function scheduleUnchangedSince({ ops }: TaskLog, { op, spec, sentAt }: TaskVersion): number {
  const patternOf = (schedule: Schedule): string =>
    JSON.stringify({ ...schedule, max: undefined, end: undefined })
  let since = sentAt
  for (const before of ops.slice(0, ops.indexOf(op)).reverse()) {
    if (before.method === 'cancel') break
    if (before.spec === undefined) continue
    if (patternOf(before.spec.schedule) !== patternOf(spec.schedule)) break
    since = before.sentAt
  }
  return since
}

/**
 * Checks occurrences that the node processed together. The misfire policy applies if they are late or more than one.
 * Otherwise the occurrence must have run.
 */
function checkOccurrenceBatch(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  batch: readonly DueOccurrence[],
  fail: (text: string) => void,
): void {
  const { policy, schedule } = version.spec
  const jumped = batch.some(({ due, handled }) => history.hadFault(due - 2000, handled, 'clock-jump'))
  if (batch.length > 1 || batch.some(each => each.late)) {
    if (
      policy.misfire.kind === 'skip' ||
      policy.overlap !== 'allow' ||
      (schedule.kind !== 'at' && schedule.max !== undefined) || // The catch-up run may be for a later, unchecked occurrence.
      jumped ||
      policy.guarantee === 'at-most-once'
    )
      return
    if (version.pauses.length > 0) return
    const some = batch.some(({ instant }) => runsOfOccurrence(taskLog, instant).length > 0)
    const { instant, handled } = batch.at(-1) as DueOccurrence
    if (!some)
      fail(
        `${taskLog.id} missed ${batch.length} occurrences up to ${instant}, but had no catch-up run (the misfire was handled at ${formatTime(handled)} at the latest)`,
      )
    return
  }
  for (const each of batch) {
    const attempts = runsOfOccurrence(taskLog, each.instant).flat()
    const why = exemptionFor(history, taskLog, attempts, version, each.due)
    if (why !== undefined || isExemptByOverlap(history, taskLog, version, each, attempts)) continue
    if (attempts.length === 0 && taskLog.missed > 0 && waitedInFullQueue(history, version, each)) continue
    // A quarantine skips the occurrence, or delays it until the misfire policy applies.
    const mayBeSkipped = attempts.length === 0 && (policy.overlap !== 'allow' || taskLog.missed > 0)
    if (mayBeSkipped && quarantineEndFor(history, taskLog, each.instant, each.due) !== undefined) continue
    fail(
      `${taskLog.id}@${each.instant} was due at ${formatTime(each.due)}, and has not completed: ${describeAttempts(attempts)}; its schedule is ${JSON.stringify(version.spec.schedule)}`,
    )
  }
}

/**
 * Whether runs ahead of the occurrence were still waiting when the next occurrence became due. A recurring task holds one
 * place in a full queue, because its open runs would otherwise need unbounded memory.
 */
function waitedInFullQueue(
  history: History,
  { spec }: TaskVersion,
  { instant, due, next }: DueOccurrence,
): boolean {
  const isAhead = (attempt: Attempt): boolean => {
    const other = specOf(attempt)
    if (other?.name !== spec.name || attempt.startedAt < due + next - instant) return false
    return (
      attempt.instant <= (other.policy.priority > spec.policy.priority ? next : instant) &&
      attempt.attempt === 1
    )
  }
  return history.hasSmallQueue && [...history.stories.values()].some(({ attempts }) => attempts.some(isAhead))
}

/** Checks that the task ran at most `max` occurrences. */
function checkMaxOccurrences(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  fail: (text: string) => void,
): void {
  const { schedule } = version.spec
  if (schedule.kind === 'at' || schedule.max === undefined) return
  if (taskLog.ops.filter(op => op.spec?.payload === version.spec.payload).length > 1) return
  const manual = manualRuns(taskLog)
  const runs = new Map(
    taskLog.attempts
      .filter(
        each =>
          each.instant > version.spec.madeAtWall &&
          belongsToVersion(each, version) &&
          !manual.has(each.runId) &&
          !mayBeManuallyTriggered(history, taskLog, each.instant),
      )
      .map(each => [each.runId, each.instant]),
  )
  const replaced = versionsOf(taskLog).versions.find(({ endedBy }) => endedBy === version.op)
  const inherited =
    replaced === undefined ? 0 : inheritedCount(history, replaced, version, [...runs.values()])
  // The count continues only if the replaced definition had a `max` too.
  const wasCounted = replaced?.spec.schedule.kind !== 'at' && replaced?.spec.schedule.max !== undefined
  const allowed = wasCounted ? Math.max(schedule.max, inherited) : schedule.max + inherited
  // A run that started just before a crash may not have been counted.
  const until = version.endedBy?.ackAt ?? history.endedAt
  const lost = history.countEngineOrWorkerLosses(version.sentAt, until)
  // The run count could not be stored while the disk was full.
  if (lost > 0 && history.hadFault(version.sentAt, until, 'disk-full')) return
  if (runs.size > allowed + lost)
    fail(`${taskLog.id} has ${runs.size} occurrences, but its max is ${schedule.max}`)
}

/**
 * Counts the occurrences of the replaced schedule that became due while the replacing call was in flight. Their runs
 * remain, and get the payload of the new definition.
 */
function inheritedCount(
  history: History,
  { spec: { schedule, madeAtWall } }: TaskVersion,
  version: TaskVersion,
  instants: readonly number[],
): number {
  if (!mayHaveReplacedTask(version)) return 0
  const replacedBy = history.highestWall(version.ackAt, version.sentAt)
  const early = instants.filter(instant => instant <= replacedBy)
  if (schedule.kind === 'at') return early.filter(instant => instant === schedule.at).length
  // Such a schedule has only one pending occurrence, whose time depends on the previous run.
  if (schedule.kind === 'every' && schedule.from === 'completion') return Math.min(1, early.length)
  const occurrences = new Set(expectedOccurrences(schedule, madeAtWall, replacedBy))
  return early.filter(instant => occurrences.has(instant)).length
}
