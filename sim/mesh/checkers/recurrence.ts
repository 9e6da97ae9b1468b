/**
 * Checks recurring tasks against the reference calendar (checkers/calendar.ts). Every scheduled run must be an
 * occurrence of one of its task's schedules. No occurrence of the final schedule may be missing in a fault-free period.
 * With `misfire: 'all'`, none may be missing under faults either.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import type { CronSchedule, EverySchedule } from '../../../src/model/task/schedule/schedule.ts'
import { runsOf } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { Calendars } from './calendars.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { explainSplitBrain, ownersOf } from './duplicate-causes.ts'
import { END_MARGIN_MS } from './durability.ts'
import { mayBeManualRun } from './manual-runs.ts'
import { hadFault, type TaskScope } from './task-faults.ts'
import {
  type FinalTaskState,
  finalStateOf,
  formatTimeline,
  guaranteeOf,
  hasFinished,
  pausedByPoisonAt,
  poisonRuns,
  scopeOf,
  unknownRunsOf,
} from './task-log.ts'
import { COLLISION_SHIFT_MS, SETTLE_MS, START_DELAY_MS_MAX } from './timeliness.ts'
import { largestErrorMs, type WrongClock, wrongClocksOf } from './wrong-clocks.ts'

/** Longest time for which a range can have no owner. It bounds the number of occurrences to catch up. */
const OUTAGE_MS_MAX = 300_000

export const recurrenceChecker: MeshChecker = {
  name: 'recurrence',
  check(history, _plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const taskLog of tasks.stories.values()) {
      if (taskLog.parent !== undefined) continue
      const found =
        findExtraRun(history, tasks, taskLog) ??
        findMissedOccurrence(history, tasks, taskLog) ??
        findExcessRuns(history, tasks, taskLog)
      if (found !== undefined) fail(`${found}\n${formatTimeline(history, taskLog)}`)
    }
  },
}

/** Reports a scheduled run whose time is not an occurrence in any calendar. */
function findExtraRun(history: MeshHistory, tasks: TaskHistory, taskLog: MeshTaskLog): string | undefined {
  const specs = taskLog.ops.flatMap(op => (op.spec === undefined ? [] : [{ ...op.spec, op }]))
  if (!specs.some(({ schedule }) => schedule.kind !== 'at')) return undefined
  const upTo =
    tasks.wallOffset + history.endedAt + largestErrorMs(wrongClocksOf(history, taskLog)) + COLLISION_SHIFT_MS
  const known = new Set<number>()
  for (const { schedule, madeAtWall, op } of specs) {
    if (schedule.kind === 'at') {
      known.add(schedule.at)
      continue
    }
    // A replacement schedule starts at the current time on either the caller's or the owner's clock.
    const { outcome, sentAt, ackAt = history.endedAt } = op
    const actedAtWall = outcome === 'created' ? madeAtWall : tasks.lowestWall(sentAt, ackAt)
    const since = Math.min(madeAtWall, actedAtWall)
    for (const instant of new Calendars(tasks, schedule, since, upTo).all) known.add(instant)
  }
  // A replacement schedule shifts an occurrence that would collide with an existing run.
  const moved = specs.length > 1 ? COLLISION_SHIFT_MS : 0
  for (const [runId, [first]] of runsOf(taskLog)) {
    const { instant } = first as Attempt
    if (mayBeManualRun(history, tasks, taskLog, runId, instant)) continue
    let isKnown = false
    for (let by = 0; by <= moved; by++) isKnown ||= known.has(instant - by)
    if (!isKnown)
      return `${runId} is not an occurrence of its schedule ${JSON.stringify(specs.at(-1)?.schedule)}`
  }
  return undefined
}

/** Reports an occurrence of the final schedule that never ran. */
function findMissedOccurrence(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
): string | undefined {
  const finalState = finalRecurringState(history, taskLog)
  if (finalState === undefined) return undefined
  const { op, ackAt, resumedAt, isPaused, schedule } = finalState
  if (isPaused) return undefined
  const until = history.endedAt - END_MARGIN_MS
  const scope = scopeOf(taskLog)
  // With `max`, the expected occurrences depend on how many were skipped during faults.
  if (schedule.max !== undefined && hadFault(history, scope, op.sentAt - SETTLE_MS, until)) return undefined
  // Runs of an earlier definition also count towards `max`.
  if (schedule.max !== undefined && taskLog.ops.find(({ method }) => method === 'schedule') !== op)
    return undefined
  const from = Math.max(ackAt, resumedAt ?? 0) + 1000
  const { policy, madeAtWall } = op.spec as NonNullable<typeof op.spec>
  const { kind, max } = policy.misfire
  const calendars = new Calendars(tasks, schedule, madeAtWall, tasks.wallOffset + until)
  // With `max`, the last expected occurrence is unknown if the nodes' time zone data disagree, so skip the check.
  if (schedule.max !== undefined && !calendars.allAgree) return undefined
  const all = calendars.instants
  const ran = new Set<number>()
  for (const attempts of runsOf(taskLog).values())
    if (hasFinished(attempts)) ran.add((attempts[0] as Attempt).instant)
  // An at-most-once run that was claimed and ended as `unknown` counts as executed.
  for (const { instant } of unknownRunsOf(tasks, taskLog).flatMap(id => parseRunId(id) ?? []))
    ran.add(instant)
  // A clock that jumps forwards adds to the period that must be caught up.
  const clocks = wrongClocksOf(history, taskLog)
  const awayMs = OUTAGE_MS_MAX + Math.max(0, ...clocks.map(({ ms }) => ms))
  // A second poison run pauses its task. Occurrences that were still open then may wait too.
  for (const { task, scheduledAt } of poisonRuns(history)) if (task === taskLog.id) ran.add(scheduledAt)
  const pausedFrom = pausedByPoisonAt(history, taskLog.id) - END_MARGIN_MS
  const reached = previousSchedulePosition(clocks, tasks, taskLog, op, ackAt)
  for (const [at, instant] of all.slice(0, schedule.max).entries()) {
    const due = tasks.toMonotonic(instant)
    if (due < from || instant <= reached) continue
    const isCaughtUp = kind === 'all' && resumedAt === undefined && occurrenceSpanMs(all, at, max) > awayMs
    const wasDisturbed =
      hadFault(history, scope, due - SETTLE_MS, due + START_DELAY_MS_MAX) ||
      wasSkippedByClockJump(history, clocks, due, policy.misfire.afterMs)
    if (wasDisturbed && !isCaughtUp) continue
    let hasRun =
      !calendars.isInAllCalendars(instant) &&
      !areAllAlternativesMissing(history, tasks, scope, calendars, { instant, from, ran })
    for (let by = 0; by <= COLLISION_SHIFT_MS; by++) hasRun ||= ran.has(instant + by)
    if (!hasRun && instant < pausedFrom) {
      const how = wasDisturbed ? 'never caught up' : 'skipped'
      return `${taskLog.id} was due at ${formatSeconds(due)}, but that occurrence was ${how}; its schedule is ${JSON.stringify(schedule)}`
    }
  }
  return undefined
}

/** Returns the time covered by `count` occurrences from index `at`, extrapolating beyond the end of the list. */
function occurrenceSpanMs(all: readonly number[], at: number, count: number): number {
  const [first = 0, next] = [all[at], all[at + count]]
  if (next !== undefined) return next - first
  const [start = 0, end = 0] = [all[0], all.at(-1)]
  return all.length < 2 ? Number.POSITIVE_INFINITY : (count * (end - start)) / (all.length - 1)
}

/**
 * Returns the latest time that the previous definition had processed. The new definition starts after it. The time can
 * be in the future if a fast clock was corrected.
 */
function previousSchedulePosition(
  clocks: readonly WrongClock[],
  tasks: TaskHistory,
  { attempts, ops }: MeshTaskLog,
  op: MeshOp,
  ackAt: number,
): number {
  const first = ops.find(({ method }) => method === 'schedule')
  if (first === undefined || first === op) return Number.NEGATIVE_INFINITY
  const shown = clocks.map(({ from, to, ms }) => {
    const until = Math.min(to, ackAt)
    const isFast = ms > 0 && from < until && until > first.sentAt
    return isFast ? tasks.wallOffset + until + ms : Number.NEGATIVE_INFINITY
  })
  const before = attempts.filter(({ version, startedAt }) => version !== op && startedAt <= ackAt)
  return Math.max(...shown, ...before.map(({ instant }) => instant))
}

/** Whether an occurrence ran at none of its possible times. It has several if the nodes' time zone data disagree. */
function areAllAlternativesMissing(
  history: MeshHistory,
  tasks: TaskHistory,
  scope: TaskScope,
  calendars: Calendars,
  {
    instant,
    from,
    ran,
  }: { readonly instant: number; readonly from: number; readonly ran: ReadonlySet<number> },
): boolean {
  const span = calendars.enclosingAgreedOccurrences(instant)
  if (span === undefined || tasks.toMonotonic(span[0]) < from) return false
  const [before, after] = span
  if (
    hadFault(
      history,
      scope,
      tasks.toMonotonic(before) - SETTLE_MS,
      tasks.toMonotonic(after) + START_DELAY_MS_MAX,
    )
  )
    return false
  return ![...ran].some(at => at > before && at < after)
}

/**
 * Whether a fast clock may have skipped the occurrence as a misfire, either when it jumped or when its node acquired a
 * range. The occurrence stays skipped after the clock is corrected.
 */
function wasSkippedByClockJump(
  history: MeshHistory,
  clocks: readonly WrongClock[],
  due: number,
  afterMs: number,
): boolean {
  return clocks.some(({ from: at, to: until, node, ms }) => {
    if (ms < afterMs || at >= due) return false
    const begun = history.ownershipChanges.filter(each => each.acts && each.node === node && each.at < until)
    return [at, ...begun.map(each => each.at)].some(from => from >= at && from < due && due <= from + ms)
  })
}

/**
 * Reports more runs than `max`. Two owners of an at-least-once task may count separately around a partition, or
 * around the crash of an owner.
 */
function findExcessRuns(history: MeshHistory, tasks: TaskHistory, taskLog: MeshTaskLog): string | undefined {
  const finalState = finalRecurringState(history, taskLog)
  if (finalState === undefined || finalState.schedule.max === undefined) return undefined
  const { op, schedule } = finalState
  if (guaranteeOf(taskLog) === 'at-least-once') {
    const until = taskLog.attempts.at(-1)?.startedAt ?? op.sentAt
    const nodes = taskLog.attempts.map(({ client }) => client)
    const owners = ownersOf(history, rangeOf(taskLog.id, RANGES), op.sentAt, until)
    const hasOwnerCrashed = history.ends.some(
      ({ at, node, isOrderly }) =>
        isOrderly !== true && owners.includes(node) && at >= op.sentAt && at <= until,
    )
    if (hasOwnerCrashed || explainSplitBrain(history, nodes, op.sentAt, until, [taskLog.id]) !== undefined)
      return undefined
  }
  let count = 0
  for (const [runId, [first]] of runsOf(taskLog)) {
    const { version, instant } = first as Attempt
    // An occurrence that the replaced schedule had reached runs with the new payload, but belongs to the old schedule.
    if (op.outcome === 'replaced' && instant <= tasks.wallOffset + finalState.ackAt) continue
    if (version === op && !mayBeManualRun(history, tasks, taskLog, runId, instant)) count++
  }
  const { max } = schedule
  return max !== undefined && count > max
    ? `${taskLog.id} has ${count} occurrences, but its max is ${max}`
    : undefined
}

function finalRecurringState(
  history: MeshHistory,
  taskLog: MeshTaskLog,
): (FinalTaskState & { readonly schedule: CronSchedule | EverySchedule }) | undefined {
  const finalState = finalStateOf(history, taskLog)
  if (finalState === 'nothing' || finalState === 'unknown') return undefined
  const schedule = finalState.op.spec?.schedule
  return schedule === undefined || schedule.kind === 'at' ? undefined : { ...finalState, schedule }
}
