/** Helpers for checkers that reconstruct a task's definitions, pauses and runs from its recorded calls and attempts. */

import { LATENCY_MS_MAX } from '../channel.ts'
import type { Attempt, History, Op, TaskLog, TaskSpec } from '../history.ts'

/**
 * A run that was already dispatched can reach its handler up to this long after a response or event reaches the client.
 */
export const IN_FLIGHT_MS = 2 * LATENCY_MS_MAX + 1

/** One definition of a task. It took effect at some time between `sentAt` and `ackAt`. */
export interface TaskVersion {
  readonly op: Op
  readonly spec: TaskSpec
  readonly sentAt: number
  readonly ackAt: number
  /** The call that replaced or cancelled this version, if any. */
  endedBy: Op | undefined
  /**
   * The periods in which the task may have been paused, from sending the pause to the acknowledgement of the resume.
   * `to` is Infinity if there was no resume.
   */
  readonly pauses: Array<{ readonly from: number; to: number }>
}

/**
 * Returns the task's certain versions. After a call that has an unknown effect or overlaps another call, the next version
 * begins with the next certain definition. `isWhole` is true if there is no such call.
 */
export function versionsOf(taskLog: TaskLog): { versions: TaskVersion[]; isWhole: boolean } {
  const versions: TaskVersion[] = []
  let isWhole = true
  let current: TaskVersion | undefined
  let pausedBefore = false
  // A trigger or a retry changes no definition, so its order does not matter.
  const changes = taskLog.ops.filter(({ method }) => method !== 'trigger' && method !== 'retry')
  for (const [i, op] of changes.entries()) {
    const earlier = changes.slice(0, i)
    const followsOpenCall = earlier.some(({ ackAt }) => ackAt === undefined || ackAt > op.sentAt)
    if (
      op.ackAt === undefined ||
      op.unknown ||
      followsOpenCall ||
      (changes[i + 1]?.sentAt ?? op.ackAt) < op.ackAt
    ) {
      // The call may or may not have taken effect, so the current version is certain only up to here.
      if (current !== undefined) current.endedBy ??= op
      isWhole = false
      current = undefined
      continue
    }
    const paused: TaskVersion['pauses'][number] | undefined = current?.pauses.at(-1)
    if (op.method === 'schedule' && op.spec !== undefined) {
      if (op.outcome !== 'created' && op.outcome !== 'replaced') continue
      const same = (current === undefined ? earlier : [current]).some(
        ({ spec }) => spec && op.spec && sameContent(spec, op.spec),
      )
      if (current !== undefined) current.endedBy ??= op
      if (same && op.sendCount > 1) {
        isWhole = false // The response to a retry does not show whether it created a new generation.
        current = undefined
        continue
      }
      pausedBefore =
        current === undefined && !isWhole
          ? earlier.some(({ method }) => method === 'pause')
          : paused?.to === Number.POSITIVE_INFINITY
      current = { op, spec: op.spec, sentAt: op.sentAt, ackAt: op.ackAt, endedBy: undefined, pauses: [] }
      // Whether a replaced task stays paused is not checked here.
      if (pausedBefore) current.pauses.push({ from: op.sentAt, to: Number.POSITIVE_INFINITY })
      versions.push(current)
    } else if (current === undefined) continue
    else if (op.method === 'cancel' && op.outcome === 'done') current.endedBy ??= op
    else if (op.method === 'pause' && op.outcome === 'done') {
      if (paused === undefined || paused.to !== Number.POSITIVE_INFINITY) {
        current.pauses.push({ from: op.sentAt, to: Number.POSITIVE_INFINITY })
      }
    } else if (op.method === 'resume' && op.outcome === 'done' && paused !== undefined) {
      if (paused.to === Number.POSITIVE_INFINITY) paused.to = op.ackAt
    }
  }
  return { versions, isWhole }
}

/**
 * Returns the calls that may have been the last to define or cancel the task. The list includes undefined if the task
 * may never have existed. With `isOrdered`, a call overrides the calls that had their response before it was sent.
 */
export function possibleLastChanges({ ops }: TaskLog, isOrdered = true): Array<Op | undefined> {
  const isCertain = ({ method, outcome, unknown, answer }: Op): boolean =>
    !unknown &&
    (method === 'cancel' ? answer?.cancelled === true : outcome === 'created' || outcome === 'replaced')
  // A resent call may have taken effect, whatever its response says.
  const changes = ops.filter(
    op =>
      (op.method === 'schedule' || op.method === 'cancel') &&
      (isCertain(op) || op.unknown || op.ackAt === undefined || op.sendCount > 1),
  )
  const overrides = (later: Op, op: Op): boolean =>
    isOrdered && isCertain(later) && !op.unknown && later.sentAt > (op.ackAt ?? Number.POSITIVE_INFINITY)
  const last = changes.filter(op => !changes.some(later => overrides(later, op)))
  return changes.some(isCertain) ? last : [undefined, ...last]
}

/** Whether the call defines a task that cannot have finished by the given wall-clock time. */
function outlasts(op: Op | undefined, wall: number): boolean {
  const schedule = op?.spec?.schedule
  if (schedule === undefined) return false
  return schedule.kind === 'at'
    ? schedule.at > wall
    : schedule.max === undefined && schedule.end === undefined
}

/**
 * Whether the task must still exist if the call defined it last. That holds if it cannot have finished by the given
 * wall-clock time, or if it is a one-off task that has not started and that no policy can drop.
 */
export function mustExistAfter({ attempts, ops }: TaskLog, op: Op | undefined, wall: number): boolean {
  // A trigger starts a one-off task before its time.
  const mayStartEarly = op?.spec?.schedule.kind === 'at' && ops.some(({ method }) => method === 'trigger')
  if (!mayStartEarly && outlasts(op, wall)) return true
  if (op?.spec?.schedule.kind !== 'at') return false
  const { policy, payload } = op.spec
  if (policy.misfire.kind === 'skip' || policy.guarantee === 'at-most-once') return false
  return !attempts.some(({ version }) => version?.spec?.payload === payload || policy.overlap !== 'allow')
}

/** Returns the most failures that the run can have had up to this attempt. An attempt whose worker died is no failure. */
export function failuresUpTo(last: Attempt): number {
  const earlier = last.story.attempts.filter(
    ({ runId, attempt }) => runId === last.runId && attempt < last.attempt,
  )
  // A crash can make an engine reuse an attempt's number. An engine can also time out an attempt whose worker has died.
  const lost = [...Map.groupBy(earlier, ({ attempt }) => attempt).values()].filter(same =>
    same.every(each => each.end === 'killed' && specOf(each)?.policy.timeoutMs === 0),
  )
  return last.attempt - lost.length
}

/** Whether the version may have replaced another. The response to a retried request does not show that. */
export function mayHaveReplacedTask({ op }: TaskVersion): boolean {
  return op.outcome === 'replaced' || op.sendCount > 1
}

/** The attempts of each run, oldest first. */
export function runsOf(taskLog: TaskLog): Map<string, Attempt[]> {
  const inOrder = taskLog.attempts.toSorted((a, b) => a.startedAt - b.startedAt)
  return Map.groupBy(inOrder, ({ runId }) => runId)
}

/**
 * Returns the earliest time at which a second run may have failed as poison, which pauses a recurring task, or Infinity.
 * Each run needs an interrupted handler, two process losses that are a minute apart, and no later attempt.
 */
export function poisonedAt(history: History, taskLog: TaskLog): number {
  const ends = [
    ...history.boots.flatMap(({ endedAt }) => endedAt ?? []),
    ...history.workersLost.map(({ at }) => at),
  ].sort((a, b) => a - b)
  const found = [...runsOf(taskLog).values()].flatMap(attempts => {
    if (attempts.some(({ end }) => end === 'completed')) return []
    const lost = attempts.find(({ end }) => end === 'killed' || end === 'orphaned')
    if (lost === undefined) return []
    const latestAt = (attempts.at(-1) as Attempt).startedAt
    const dueAt = Math.min(
      lost.receivedAt,
      history.whenWallClockReached(lost.instant, taskLog.ops[0]?.sentAt ?? lost.receivedAt),
    )
    return (
      ends.filter(at => at >= dueAt).find((at, _, [first = at]) => at >= first + 60_000 && at >= latestAt) ??
      []
    )
  })
  return found.sort((a, b) => a - b)[1] ?? Number.POSITIVE_INFINITY
}

/** Returns the IDs of the manually triggered runs that were reported to a caller. */
export function manualRuns(taskLog: TaskLog): Set<string> {
  const runs = new Set<string>()
  for (const op of taskLog.ops) if (op.method === 'trigger') runs.add(String(op.answer?.run))
  return runs
}

/** Whether a trigger call whose first response is unknown could have created a run with this timestamp. */
export function mayBeManuallyTriggered(history: History, taskLog: TaskLog, instant: number): boolean {
  return taskLog.ops.some(
    op =>
      op.method === 'trigger' &&
      (op.answer === undefined || op.sendCount > 1) &&
      instant >= history.wallAt(op.sentAt) - 120_000 &&
      instant <= history.highestWall(op.ackAt ?? history.endedAt) + 5,
  )
}

/** Returns the task definition under which the attempt ran. */
export function specOf(attempt: Attempt): TaskSpec | undefined {
  return attempt.version?.spec ?? attempt.story.parent?.spec
}

/** Whether a `retry` call may have restarted one of the task's runs in [from, to]. */
export function mayBeRedriven(taskLog: TaskLog, from: number, to: number): boolean {
  return taskLog.ops.some(op => op.method === 'retry' && op.sentAt <= to && (op.ackAt ?? to) >= from)
}

function sameContent(a: TaskSpec, b: TaskSpec): boolean {
  return a.payload === b.payload && JSON.stringify(a.schedule) === JSON.stringify(b.schedule)
}

export function formatTime(at: number): string {
  return at.toFixed(3)
}
