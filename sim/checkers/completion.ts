/**
 * Checks completion and durability. Every acknowledged task that became due must have run, or have been ended by its
 * policy. Tasks that are not due yet must still be listed, and finished tasks must not.
 */

import type { TaskView } from '../../src/model/task/views.ts'
import { type Attempt, type History, lastSpecOf, type Op, type TaskLog } from '../history.ts'
import type { Checker } from './checker.ts'
import {
  failuresUpTo,
  formatTime,
  mayHaveReplacedTask,
  mustExistAfter,
  possibleLastChanges,
  runsOf,
  specOf,
  type TaskVersion,
  versionsOf,
} from './task-log.ts'

/** Tasks that become due within this time of the simulation's end need not have finished. */
export const END_MARGIN_MS = 25_000
/** Time that the node may take to recover from a fault. */
export const RECOVERY_MS = 3000
/** A handler with more queued runs than this at the end is overloaded. */
const OVERLOAD_QUEUED_RUNS = 10
/** A handler is busy at the end if it has started a run within this time. */
const BUSY_MS = 5000
/** Lost attempts have their own limit (docs/guides/retries.md). */
export const LOST_ATTEMPTS_MAX = 10
/** The fewest crashes that can fail a run without a failure of its handler. */
const POISON_CRASHES = 3
/** A run may be discarded if its task is replaced or cancelled within this time after the run became due. */
export const DISCARD_WINDOW_MS = 40_000

export const completionChecker: Checker = {
  name: 'completion',
  check(history, fail) {
    const listed = new Map(history.listed.map(task => [task.id, task]))
    for (const taskLog of history.stories.values()) {
      if (taskLog.parent !== undefined) {
        checkFollowUp(history, taskLog, fail)
        continue
      }
      const { versions, isWhole } = versionsOf(taskLog)
      for (const version of versions)
        if (version.spec.schedule.kind === 'at') checkOneShot(history, taskLog, version, listed, fail)
      const last = versions.at(-1)
      checkManualRetries(history, taskLog, fail)
      if (!isWhole) checkUncertainState(history, taskLog, listed.get(taskLog.id), fail)
      if (last === undefined || !isWhole) continue
      const task = listed.get(taskLog.id)
      if (last.endedBy?.method === 'cancel' && task !== undefined && !mayStayDead(taskLog)) {
        fail(`${taskLog.id} was cancelled, but is listed as ${task.state}`)
      }
      checkListed(history, taskLog, last, listed, fail)
    }
  },
}

/**
 * Returns the runs of an occurrence in any task generation, including runs shifted by a few ms to avoid an ID
 * collision.
 */
export function runsOfOccurrence(taskLog: TaskLog, instant: number): Attempt[][] {
  return [...runsOf(taskLog).values()].filter(([first]) => {
    const at = (first as Attempt).instant
    return at >= instant && at <= instant + (taskLog.ops.length > 1 ? 3 : 0)
  })
}

/** Whether the attempt completed without being aborted. The engine ignores the outcome of an aborted attempt. */
function hasCompleted(attempt: Attempt): boolean {
  return attempt.end === 'completed' && attempt.abortReason === undefined
}

/**
 * Returns the reason why the run's outcome is acceptable, or undefined if the run should have completed and did not.
 */
export function exemptionFor(
  history: History,
  taskLog: TaskLog,
  attempts: readonly Attempt[],
  version: TaskVersion,
  due: number,
): string | undefined {
  const { policy } = version.spec
  if (attempts.some(hasCompleted)) return 'completed'
  if (attempts.length > 0 && policy.guarantee === 'at-most-once') return 'started'
  if (
    policy.guarantee === 'at-most-once' &&
    history.hadEngineOrWorkerLoss(due - 5000, history.faultFreeFrom(due, RECOVERY_MS) + DISCARD_WINDOW_MS)
  )
    return 'claimed, and lost'
  if (attempts.some(each => each.end === 'fatal')) return 'fatal'
  // A crash can also lose the record that an attempt started. The run then looks late, and the misfire policy skips it.
  // The same applies to an attempt that had not reached its handler yet.
  const last = attempts.at(-1)
  const recordedAt =
    last === undefined
      ? history.faultFreeFrom(due, RECOVERY_MS) + DISCARD_WINDOW_MS
      : history.faultFreeFrom(last.endedAt ?? history.endedAt, RECOVERY_MS)
  if (policy.misfire.kind === 'skip' && history.hadEngineOrWorkerLoss(last?.receivedAt ?? due, recordedAt))
    return 'lost, and missed'
  const isLastAllowed = (each: Attempt): boolean =>
    each.end === 'failed' || each.abortReason === 'timeout'
      ? failuresUpTo(each) >= policy.retry.max
      : each.attempt >= Math.max(policy.retry.max, LOST_ATTEMPTS_MAX)
  if (attempts.some(isLastAllowed)) return 'out of attempts'
  if (taskLog.ends.some(end => end.state === 'failed' && attempts[0]?.runId === end.runId)) return 'failed'
  if (isStillWaiting(history, taskLog, version, due)) return 'its handler is overloaded'
  return undefined
}

/**
 * Whether the run still waits for an overloaded handler at the end. The handler must be busy, and only with runs that
 * have a higher priority or are no younger.
 */
function isStillWaiting(
  history: History,
  taskLog: TaskLog,
  { spec }: Pick<TaskVersion, 'spec'>,
  due: number,
): boolean {
  if (!history.listed.some(({ id }) => id === taskLog.id)) return false
  const queued = history.listed
    .flatMap(({ open }) => open)
    .filter(({ name, state }) => name === spec.name && state === 'queued')
  if (queued.length <= OVERLOAD_QUEUED_RUNS) return false
  const recent = [...history.stories.values()]
    .flatMap(({ attempts }) => attempts)
    .filter(({ startedAt }) => startedAt > history.endedAt - BUSY_MS && startedAt <= history.endedAt)
    .filter(each => specOf(each)?.name === spec.name)
  const overtakes = (each: Attempt): boolean => {
    const priority = specOf(each)?.policy.priority ?? 0
    const isYounger = history.whenWallClockReached(each.instant, 0) > due + DISCARD_WINDOW_MS
    return priority < spec.policy.priority || (priority === spec.policy.priority && isYounger)
  }
  return recent.length > 0 && !recent.some(overtakes)
}

/** Checks that an acknowledged `retry()` starts another attempt, unless a later call may have withdrawn the run. */
function checkManualRetries(history: History, taskLog: TaskLog, fail: (text: string) => void): void {
  for (const { method, outcome, sentAt, ackAt } of taskLog.ops) {
    if (method !== 'retry' || outcome !== 'done' || ackAt === undefined) continue
    const isWithdrawn = taskLog.ops.some(
      op => ['schedule', 'cancel', 'pause'].includes(op.method) && (op.ackAt ?? sentAt) >= sentAt,
    )
    const spec = lastSpecOf(taskLog)
    // The retried run has had an attempt before. A new occurrence does not count.
    const hasEndedAgain = [...runsOf(taskLog).values()].some(attempts => {
      const [first, last] = [attempts[0] as Attempt, attempts.at(-1) as Attempt]
      const isRetried = last.startedAt >= sentAt && (first.startedAt < ackAt || first.attempt > 1)
      const mayBeOver =
        last.end !== 'killed' ||
        spec?.policy.guarantee === 'at-most-once' ||
        spec?.policy.overlap === 'cancel-old'
      return (
        isRetried &&
        (mayBeOver || taskLog.ends.some(end => end.runId === last.runId && end.at >= last.startedAt))
      )
    })
    if (isWithdrawn || spec === undefined || hasEndedAgain) continue
    // A retry does not resume a paused task.
    if (
      spec.schedule.kind === 'at' &&
      versionsOf(taskLog).versions.at(-1)?.pauses.at(-1)?.to === Number.POSITIVE_INFINITY
    )
      continue
    const isClaimLost =
      spec.policy.guarantee === 'at-most-once' &&
      history.hadEngineOrWorkerLoss(sentAt, history.faultFreeFrom(ackAt, RECOVERY_MS) + DISCARD_WINDOW_MS)
    if (!isClaimLost && !isStillWaiting(history, taskLog, { spec }, ackAt))
      fail(`${taskLog.id} was retried manually at ${formatTime(ackAt)}, but no further attempt has ended`)
  }
}

/** After concurrent calls or a call with an unknown effect, some order of the calls must explain the final state. */
function checkUncertainState(
  history: History,
  taskLog: TaskLog,
  task: TaskView | undefined,
  fail: (text: string) => void,
): void {
  const candidates = possibleLastChanges(taskLog)
  const wall = history.highestWall(history.endedAt) + END_MARGIN_MS
  if (task === undefined) {
    if (candidates.every(op => mustExistAfter(taskLog, op, wall)))
      fail(`${taskLog.id} exists in every order of its calls, but is not listed`)
  } else if (!candidates.some(op => op?.spec?.payload === JSON.stringify(task.payload)))
    fail(`${taskLog.id} is listed as ${task.state} with a definition that no order of its calls explains`)
}

/** Whether the overlap policy may have skipped or cancelled this run because another run was unfinished. */
export function isExemptByOverlap(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  each: { readonly instant: number; readonly due: number; readonly handled: number },
  attempts: readonly Attempt[],
): boolean {
  const { overlap } = version.spec.policy
  if (overlap === 'allow') return false
  const others = [...runsOf(taskLog).values()].filter(other => !attempts.includes(other[0] as Attempt))
  if (overlap === 'cancel-old') {
    const runId = new RegExp(`@${each.instant}$`)
    if (taskLog.ends.some(end => end.state === 'cancelled' && runId.test(end.runId))) return true
    const last = attempts.at(-1)
    const until =
      last === undefined ? each.handled + 2000 : (last.abortedAt ?? last.endedAt ?? Number.POSITIVE_INFINITY)
    return others.some(([other]) => {
      const first = other as Attempt
      const opened = history.whenWallClockReached(first.instant, version.sentAt)
      return first.instant > each.instant && opened <= until + 60_000
    })
  }
  return others.some(other => {
    const first = other[0] as Attempt
    const last = other.at(-1) as Attempt
    const endedAt = last.endedAt ?? Number.POSITIVE_INFINITY
    return (
      history.whenWallClockReached(first.instant, version.sentAt) <= each.handled + 100 &&
      endedAt >= each.due - 100
    )
  })
}

/** Returns the trigger calls that may have reached this version of the task. */
function triggersOf({ ops }: TaskLog, { sentAt, endedBy }: TaskVersion): Op[] {
  return ops.filter(
    op =>
      op.method === 'trigger' && (op.ackAt ?? sentAt) >= sentAt && op.sentAt <= (endedBy?.ackAt ?? op.sentAt),
  )
}

function hasStarted({ attempts }: TaskLog, { spec }: TaskVersion): boolean {
  return attempts.some(({ version }) => version?.spec?.payload === spec.payload)
}

function checkOneShot(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  listed: ReadonlyMap<string, { readonly state: string }>,
  fail: (text: string) => void,
): void {
  const { schedule, policy } = version.spec
  if (schedule.kind !== 'at') return
  // The clock may have been set back while the call was in flight.
  const from = history.hadFault(version.sentAt, version.ackAt, 'clock-jump') ? version.ackAt : version.sentAt
  const due = Math.max(history.whenWallClockReached(schedule.at, from), from)
  if (due > history.endedAt - END_MARGIN_MS) return
  const handled = history.faultFreeFrom(Math.max(due, version.ackAt), RECOVERY_MS)
  const endsAt = version.endedBy === undefined ? Number.POSITIVE_INFINITY : version.endedBy.sentAt
  if (endsAt < handled + DISCARD_WINDOW_MS) return
  const pause = version.pauses.at(-1)
  if (pause?.to === Number.POSITIVE_INFINITY) return
  const resumed =
    pause === undefined ? handled : Math.max(handled, history.faultFreeFrom(pause.to, RECOVERY_MS))
  if (resumed > history.endedAt - END_MARGIN_MS || resumed + DISCARD_WINDOW_MS > endsAt) return
  const attempts = runsOfOccurrence(taskLog, schedule.at).flat()
  // If the replaced schedule had already reached a later time, the run is moved just past that time. Match it by
  // payload.
  // A triggered run takes the place of the occurrence, and has another time too.
  const [trigger] = triggersOf(taskLog, version)
  if (mayHaveReplacedTask(version) || trigger !== undefined)
    attempts.push(...taskLog.attempts.filter(each => each.version?.spec?.payload === version.spec.payload))
  const late = history.wallAt(resumed) - schedule.at
  if (attempts.length === 0 && policy.misfire.kind === 'skip' && late > policy.misfire.afterMs - RECOVERY_MS)
    return
  // A clock jump can make the run late enough to be skipped.
  if (
    attempts.length === 0 &&
    policy.misfire.kind === 'skip' &&
    history.hadFault(version.sentAt, resumed + 1000, 'clock-jump')
  )
    return
  const why =
    exemptionFor(history, taskLog, attempts, version, due) ??
    (trigger && exemptionFor(history, taskLog, attempts, version, trigger.ackAt ?? trigger.sentAt))
  if (
    why !== undefined ||
    isExemptByOverlap(history, taskLog, version, { instant: schedule.at, due, handled }, attempts)
  )
    return
  // A run can exhaust its attempts without reaching a handler, if every attempt is lost in transit.
  if (
    listed.get(taskLog.id)?.state === 'dead' &&
    history.countEngineOrWorkerLosses(version.sentAt, history.endedAt) >=
      (policy.guarantee === 'at-most-once' ? 1 : POISON_CRASHES)
  )
    return
  fail(
    `${taskLog.id} was acknowledged at ${formatTime(version.ackAt)} and due at ${formatTime(due)}, but has not completed: ${describeAttempts(attempts)}`,
  )
}

/** Checks that future and recurring tasks are listed, and that completed tasks are not. */
function checkListed(
  history: History,
  taskLog: TaskLog,
  version: TaskVersion,
  listed: ReadonlyMap<string, { readonly state: string; readonly nextAt: number | null }>,
  fail: (text: string) => void,
): void {
  const { schedule } = version.spec
  if (version.endedBy !== undefined || taskLog.ops.at(-1)?.method === 'cancel') return
  const task = listed.get(taskLog.id)
  if (schedule.kind === 'at') {
    const due = history.whenWallClockReached(schedule.at, version.sentAt)
    const paused = version.pauses.at(-1)?.to === Number.POSITIVE_INFINITY
    if (due > history.endedAt + 5000) {
      const triggers = triggersOf(taskLog, version)
      if (task?.nextAt === schedule.at) {
        if (triggers.some(op => op.outcome === 'done' && op.sentAt > version.ackAt))
          fail(`${taskLog.id} was triggered, but is still listed as due at ${schedule.at}`)
        return
      }
      if (triggers.length > 0 && (task !== undefined || hasStarted(taskLog, version))) return
      if (task === undefined) fail(`${taskLog.id} is due at ${schedule.at}, but is not listed`)
      else fail(`${taskLog.id} is due at ${schedule.at}, but is listed as due at ${task.nextAt}`)
      return
    }
    if (paused || taskLog.ops.length > 1) return
    // A task is also listed as scheduled during the backoff after an attempt.
    const waitsSince = Math.max(due, taskLog.attempts.at(-1)?.receivedAt ?? due)
    if (task !== undefined && task.state === 'scheduled' && waitsSince < history.endedAt - END_MARGIN_MS) {
      fail(`${taskLog.id} was due at ${formatTime(due)}, but is still listed as scheduled`)
    }
    const completed = taskLog.attempts.some(
      each => hasCompleted(each) && (each.endedAt as number) < history.endedAt - 5000,
    )
    if (
      task !== undefined &&
      completed &&
      version.spec.keyTtlMs === 0 &&
      task.state !== 'dead' &&
      !history.hadEngineOrWorkerLoss(version.sentAt, history.endedAt)
    ) {
      fail(`${taskLog.id} has completed, but is listed as ${task.state}`)
    }
    return
  }
  const ends = schedule.max !== undefined || schedule.end !== undefined
  if (!ends && task === undefined) fail(`${taskLog.id} is a recurring task, but is not listed`)
}

/** Checks that the follow-ups of completed runs have run, and that no other follow-ups have. */
function checkFollowUp(history: History, taskLog: TaskLog, fail: (text: string) => void): void {
  const { parent } = taskLog
  if (parent === undefined) return
  const completedParents = parent.attempts.filter(hasCompleted)
  const parentLog = history.stories.get((parent.attempts[0] as Attempt).story.id)
  // Match the attempt number, because another attempt may have used a definition without follow-ups.
  const accepted = parentLog?.ends.find(
    ({ runId, state, attempt }) =>
      runId === parent.runId &&
      state === 'completed' &&
      completedParents.some(each => each.attempt === attempt),
  )
  const done = taskLog.attempts.some(hasCompleted)
  if (taskLog.attempts.length > 0 && completedParents.length === 0)
    fail(`${taskLog.id} started, but no run scheduled it as a follow-up`)
  if (accepted !== undefined && accepted.at < history.endedAt - END_MARGIN_MS && !done) {
    fail(
      `${taskLog.id} is a follow-up of a run that was reported completed at ${formatTime(accepted.at)}, but has not completed`,
    )
  }
}

/**
 * Whether the task's last call was a cancel that returned false. The task may then still be listed as dead (permanently
 * failed).
 */
function mayStayDead(taskLog: TaskLog): boolean {
  return taskLog.ops.at(-1)?.answer?.cancelled === false
}

export function describeAttempts(attempts: readonly Attempt[]): string {
  if (attempts.length === 0) return 'it never started'
  return attempts
    .map(each => `${each.attempt} at ${formatTime(each.startedAt)} ${each.end ?? 'runs'}`)
    .join(', ')
}
