/**
 * Checks that no run starts before the clock of one of its nodes has reached its due time. A run also starts promptly
 * unless a fault affects a node that it needs.
 */

import { SUSPICION_MS } from '../../../src/engine/runs/crashes/crash-marks.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { runsOf } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { ownersOf } from './duplicate-causes.ts'
import { decidesOnBothSides, isGraceful } from './fault-queries.ts'
import { faultsDelaying } from './start-dependencies.ts'
import { countLosses } from './task-faults.ts'
import { formatTimeline, scopeOf } from './task-log.ts'
import { largestErrorMs, type WrongClock, wrongClocksOf } from './wrong-clocks.ts'

/** Maximum start delay without faults. Tasks have a precision of one second. */
export const START_DELAY_MS_MAX = 1500
/** Maximum start delay while nodes restart gracefully, join or leave. */
const HANDOVER_DELAY_MS_MAX = 8000
/** A misfire policy may still skip a run for this long after a fault, because a takeover may wait for unresponsive nodes. */
export const SETTLE_MS = 30_000
const QUARANTINE_LOSSES = 2
/** A node counts its clock as wrong from this error on (docs/internals/mesh.md). */
const UNCORRECTED_SKEW_MS_MAX = 5000
/** Maximum shift of a run's timestamp to avoid a collision with another run, after a trigger or replacement. */
export const COLLISION_SHIFT_MS = 5

export const timelinessChecker: MeshChecker = {
  name: 'timeliness',
  check(history, plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const taskLog of tasks.stories.values()) {
      const early = findEarlyStart(history, tasks, taskLog)
      const found = early ?? findLateStart(history, tasks, taskLog, plan)
      if (found !== undefined)
        fail(`${found}\n${formatTimeline(history, taskLog)}`, early === undefined ? 'liveness' : 'safety')
    }
  },
}

function findEarlyStart(history: MeshHistory, tasks: TaskHistory, taskLog: MeshTaskLog): string | undefined {
  const grace = taskLog.ops.length > 1 ? COLLISION_SHIFT_MS : 0
  const clocks = wrongClocksOf(history, taskLog)
  for (const { runId, instant, client, startedAt } of taskLog.attempts) {
    const wall = Math.floor(tasks.wallOffset + highestClockReading(clocks, startedAt))
    if (instant > wall + grace)
      return `${runId} started on n${client} at ${formatSeconds(startedAt)}, ${instant - wall} ms before its scheduled time`
  }
  return undefined
}

/** The latest time that a clock has shown until `at`. A run that became due by a fast clock stays due. */
function highestClockReading(clocks: readonly WrongClock[], at: number): number {
  return Math.max(at, ...clocks.map(({ from, to, ms }) => (from > at ? at : Math.min(to, at) + ms)))
}

function findLateStart(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
  plan: MeshPlan,
): string | undefined {
  // Otherwise, a graceful restart is downtime for some tasks.
  const hasSpareNodes =
    plan.isKeptOnce !== true && plan.nodes.filter(each => each.isReserve !== true).length >= 3
  const needsMajority = plan.isKeptOnce !== true && !decidesOnBothSides(plan)
  for (const [runId, attempts] of runsOf(taskLog)) {
    const first = attempts[0] as Attempt
    const due = Math.max(
      dueOnOwnersClock(history, tasks, taskLog, first),
      runKnownSince(taskLog, first),
      quarantineEndBefore(history, tasks, taskLog, first),
    )
    const late = first.startedAt - due
    if (late <= 0) continue
    const faults = faultsDelaying(history, taskLog, first, due, needsMajority)
    if (faults.length === 0 && !wasMeshForming(history, taskLog, due)) {
      history.recordMax('lateness max, ms', Math.ceil(late))
      if (late > START_DELAY_MS_MAX)
        return `${runId} started ${late.toFixed(0)} ms late without a recent fault`
    } else if (faults.every(fault => hasSpareNodes && isGraceful(history, fault))) {
      history.recordMax('lateness max in a graceful operation, ms', Math.ceil(late))
      if (late > HANDOVER_DELAY_MS_MAX)
        return `${runId} started ${late.toFixed(0)} ms late during a graceful operation`
    } else {
      const afterFaults = first.startedAt - Math.max(due, ...faults.map(({ to }) => to))
      history.recordMax('lateness max after the last fault, ms', Math.max(0, Math.ceil(afterFaults)))
      // A run whose time came from a fast clock waits until the corrected clocks have reached that time.
      const skewMs = largestErrorMs(wrongClocksOf(history, taskLog, first.startedAt))
      if (afterFaults > SETTLE_MS + skewMs)
        return `${runId} started ${afterFaults.toFixed(0)} ms after the last fault had ended`
    }
  }
  return undefined
}

/**
 * Returns when the owner's clock first showed the run's time. A slow clock gets there late, or jumps past that time when
 * it is set. A mesh corrects only an error of several seconds.
 */
function dueOnOwnersClock(
  history: MeshHistory,
  tasks: TaskHistory,
  { id }: MeshTaskLog,
  { instant, startedAt }: Attempt,
): number {
  const due = tasks.toMonotonic(instant)
  if (tasks.skews.length === 0) return due
  const owners = ownersOf(history, rangeOf(id, RANGES), startedAt, startedAt)
  const reached = tasks.skews.map(({ at, node, ms }, i) => {
    const end = tasks.skewEnd(i) ?? Number.POSITIVE_INFINITY
    // An error that began and ended while the run was already late excuses nothing.
    const applies = at <= (end > startedAt ? startedAt : due)
    return applies && owners.includes(node) && -ms < UNCORRECTED_SKEW_MS_MAX ? Math.min(due - ms, end) : due
  })
  return Math.max(due, ...reached)
}

/**
 * Returns the end of the last quarantine that the run had to wait for, which is its own or that of an earlier run of its
 * task. A run is quarantined after two losses. It restarts after a minute without a crash, and is isolated for up to a
 * minute. Without that wait, a poison task would crash a process at every occurrence.
 */
function quarantineEndBefore(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
  first: Attempt,
): number {
  const ends = [...runsOf(taskLog).values()].flatMap(attempts =>
    attempts.flatMap((isolated, i) => {
      const { instant, attempt, startedAt, end, endedAt } = isolated
      if (attempt === 1 || startedAt > first.startedAt || (instant >= first.instant && isolated !== first))
        return []
      const dueAt = Math.min(tasks.toMonotonic(instant), (attempts[0] as Attempt).startedAt)
      if (startedAt - (attempts[i - 1]?.startedAt ?? dueAt) < SUSPICION_MS) return []
      if (countLosses(history, scopeOf(taskLog), dueAt, startedAt) < QUARANTINE_LOSSES) return []
      const returnedAt = end === 'completed' || end === 'failed' ? endedAt : undefined
      return Math.min(startedAt + SUSPICION_MS, returnedAt ?? Number.POSITIVE_INFINITY)
    }),
  )
  return Math.max(0, ...ends)
}

/** Whether the task's range had yet to get its first owner. The nodes were then still joining. */
function wasMeshForming({ ownershipChanges }: MeshHistory, { id }: MeshTaskLog, at: number): boolean {
  const range = rangeOf(id, RANGES)
  return at < (ownershipChanges.find(each => each.range === range)?.at ?? at)
}

/** Returns the latest time at which the mesh may have learned of the run, or of a call that released it. */
function runKnownSince(taskLog: MeshTaskLog, first: Attempt): number {
  if (taskLog.parent !== undefined) {
    const ends = taskLog.parent.attempts.map(({ endedAt }) => endedAt ?? 0)
    return Math.max(...ends)
  }
  const mayRelease = ({ method, answer, sendCount }: MeshOp): boolean =>
    method === 'trigger'
      ? answer === undefined || answer.run === first.runId || sendCount > 1
      : method !== 'pause' && method !== 'cancel'
  const known = taskLog.ops
    .filter(mayRelease)
    .flatMap(({ ackAt, sends }) => [ackAt ?? 0, ...sends.map(({ at }) => at)])
  return Math.max(0, ...known.filter(at => at <= first.startedAt))
}
