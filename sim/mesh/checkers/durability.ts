/**
 * Checks that acknowledged work is never lost. Every due task, every trigger and every follow-up of a completed run
 * must have run, however late. Future tasks must be on all their replicas.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import { IN_FLIGHT_MS, mustExistAfter, possibleLastChanges, runsOf } from '../../checkers/task-log.ts'
import type { Attempt, Op } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { FORWARDING_MS_MAX, ownersOf, replicationDeadline } from './duplicate-causes.ts'
import { mayHaveDelayedMessages, wasNodeRunning, wasOverloaded } from './fault-queries.ts'
import { isLostManualRun, mayBeLostWithDisk } from './manual-runs.ts'
import { clockCaughtUpAt } from './own-clock.ts'
import { findUnjustifiedPoisonRuns, isPoison } from './poison.ts'
import { hadFault } from './task-faults.ts'
import {
  type FinalTaskState,
  finalStateOf,
  formatTimeline,
  guaranteeOf,
  hasCompleted,
  hasFinished,
  hasPoisonRun,
  poisonRuns,
  scopeOf,
  unknownRunsOf,
} from './task-log.ts'
import { COLLISION_SHIFT_MS, SETTLE_MS } from './timeliness.ts'
import { wrongClocksOf } from './wrong-clocks.ts'

/** Tasks that become due within this time of the simulation's end may still be retrying. */
export const END_MARGIN_MS = 30_000
/** No fault sets a clock further ahead. */
const CLOCK_ERROR_MS_MAX = 1_800_000

export const durabilityChecker: MeshChecker = {
  name: 'durability',
  check(history, plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const taskLog of tasks.stories.values()) {
      const lost = findLostWork(history, tasks, taskLog)
      if (lost !== undefined) fail(`${lost}\n${formatTimeline(history, taskLog)}`)
    }
    for (const text of findUnjustifiedPoisonRuns(history, tasks)) fail(text)
    const { stories, audit, timing, decisions } = tasks
    const counts = [stories.size, audit?.tasks.size, timing?.entries.length, decisions?.tasks.length]
    if (plan.tasks !== undefined && counts.every((count = 0) => count === 0))
      fail('the workload scheduled no tasks')
  },
}

/** Describes the task's lost work, or returns undefined if nothing was lost. */
function findLostWork(history: MeshHistory, tasks: TaskHistory, taskLog: MeshTaskLog): string | undefined {
  if (taskLog.parent !== undefined) return findLostFollowUp(history, tasks, taskLog)
  if (taskLog.hasConcurrentCalls) return findLostKeyedTask(history, tasks, taskLog)
  const finalState = finalStateOf(history, taskLog)
  if (finalState === 'nothing') return findLostTrigger(history, tasks, taskLog)
  if (finalState === 'unknown')
    return findLostUncertainTask(history, tasks, taskLog) ?? findLostTrigger(history, tasks, taskLog)
  const { schedule } = finalState.op.spec as NonNullable<FinalTaskState['op']['spec']>
  if (schedule.kind === 'at')
    return (
      findLostOneOffTask(history, tasks, taskLog, finalState, schedule.at) ??
      findLostTrigger(history, tasks, taskLog)
    )
  if (schedule.max === undefined && !isOnAllReplicas(tasks, taskLog.id)) {
    return `${taskLog.id} is a recurring task, but ${describeReplicas(tasks, taskLog.id)}`
  }
  return findLostTrigger(history, tasks, taskLog)
}

/** Reports a task that is missing or has not run, whichever of its calls took effect, and in whichever order. */
function findLostUncertainTask(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
): string | undefined {
  // Wrong clocks can reverse any two calls.
  const candidates = possibleLastChanges(taskLog, wrongClocksOf(history, taskLog).length === 0)
  const isOpen = (op: Op | undefined): boolean =>
    mustExistAfter(taskLog, op, tasks.wallOffset + history.endedAt + CLOCK_ERROR_MS_MAX)
  if (!candidates.every(isOpen)) return undefined
  if (!isOnAllReplicas(tasks, taskLog.id))
    return `${taskLog.id} exists in every order of its calls, but ${describeReplicas(tasks, taskLog.id)}`
  if (taskLog.ops.some(({ method }) => method === 'pause') || hasPoisonRun(history, taskLog)) return undefined
  const isOverdue = (op: Op | undefined): boolean =>
    op?.spec?.schedule.kind === 'at' &&
    Math.max(tasks.toMonotonic(op.spec.schedule.at), op.ackAt ?? history.endedAt, clockCaughtUpAt(history)) <
      history.endedAt - END_MARGIN_MS
  return candidates.every(isOverdue)
    ? `${taskLog.id} is overdue in every order of its calls, but was not executed`
    : undefined
}

function findLostOneOffTask(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
  finalState: FinalTaskState,
  instant: number,
): string | undefined {
  const due = Math.max(tasks.toMonotonic(instant), finalState.ackAt, finalState.resumedAt ?? 0)
  const { op } = finalState
  const attempts = taskLog.attempts.filter(each => each.version === op)
  if (hasFinished(attempts)) return undefined
  const isThisRun = (runId: string): boolean =>
    attempts.some(each => each.runId === runId) ||
    // A triggered run takes the place of the scheduled run.
    taskLog.ops.some(
      each => each.method === 'trigger' && each.sentAt >= op.sentAt && (each.answer?.run ?? runId) === runId,
    ) ||
    Math.abs((parseRunId(runId)?.instant ?? 0) - instant) <= COLLISION_SHIFT_MS
  if (unknownRunsOf(tasks, taskLog).some(isThisRun)) return undefined
  if (finalState.isPaused || due > history.endedAt + 5000) {
    if (attempts.length > 0 || isOnAllReplicas(tasks, taskLog.id)) return undefined
    if (mayHaveMisfired(history, tasks, taskLog, finalState, instant)) return undefined
    return `${taskLog.id} was acknowledged at ${formatSeconds(finalState.ackAt)} and is not due yet, but ${describeReplicas(tasks, taskLog.id)}`
  }
  if (due > history.endedAt - END_MARGIN_MS) return undefined
  const triedAt = lastAttemptEndedAt(tasks, attempts)
  if (triedAt > history.endedAt - END_MARGIN_MS) {
    if (isOnAllReplicas(tasks, taskLog.id)) return undefined
    return `${taskLog.id} awaits a retry after ${formatSeconds(triedAt)}, but ${describeReplicas(tasks, taskLog.id)}`
  }
  const misfire = op.spec?.policy.misfire
  // A task that is resumed after its misfire threshold also counts as missed.
  const isMissed = misfire !== undefined && due > tasks.toMonotonic(instant) + misfire.afterMs
  if (
    misfire?.kind === 'skip' &&
    (isMissed || hadFault(history, scopeOf(taskLog), due - SETTLE_MS, due + misfire.afterMs))
  )
    return undefined
  if (mayHaveMisfired(history, tasks, taskLog, finalState, instant)) return undefined
  if (
    poisonRuns(history).some(({ id, task }) => task === taskLog.id && isThisRun(id)) &&
    isOnAllReplicas(tasks, taskLog.id)
  )
    return undefined
  return `${taskLog.id} was acknowledged at ${formatSeconds(finalState.ackAt)} and due at ${formatSeconds(due)}, but was not executed`
}

/**
 * Returns the time from which the retry delay counts. It uses the worker's wall clock, so a fast clock postpones the
 * retry.
 */
function lastAttemptEndedAt(tasks: TaskHistory, attempts: MeshTaskLog['attempts']): number {
  return Math.max(...attempts.map(({ endedWall }) => tasks.toMonotonic(endedWall ?? 0)))
}

/** Whether a node may have skipped the run as a misfire, because its clock was fast or it had not received a pause. */
function mayHaveMisfired(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
  finalState: FinalTaskState,
  instant: number,
): boolean {
  const { op, isPaused, isPauseFirm } = finalState
  const misfire = op.spec?.policy.misfire
  if (misfire?.kind !== 'skip' || (isPaused && isPauseFirm)) return false
  const lateAt = tasks.toMonotonic(instant + misfire.afterMs)
  if (isPaused && lateAt < history.endedAt && hadFault(history, scopeOf(taskLog), lateAt, history.endedAt))
    return true
  return wrongClocksOf(history, taskLog).some(({ from, to, node, ms }) => {
    const since = Math.max(from, op.sentAt, lateAt - ms)
    return since < to && wasNodeRunning(history, node, since, to)
  })
}

/** Reports an acknowledged trigger that never ran, unless the task was later replaced or cancelled. */
function findLostTrigger(history: MeshHistory, tasks: TaskHistory, taskLog: MeshTaskLog): string | undefined {
  const runs = runsOf(taskLog)
  for (const [at, op] of taskLog.ops.entries()) {
    if (op.method !== 'trigger' || op.outcome !== 'done' || op.ackAt === undefined) continue
    const changed = taskLog.ops
      .slice(at + 1)
      .some(({ method }) => method === 'schedule' || method === 'cancel')
    const run = String(op.answer?.run)
    const due = Math.max(op.ackAt, clockCaughtUpAt(history), lastAttemptEndedAt(tasks, runs.get(run) ?? []))
    // The trigger of a task that is already due names the scheduled run, which findLostOneOffTask checks.
    if (
      taskLog.ops.some(
        ({ spec }) => spec?.schedule.kind === 'at' && spec.schedule.at === parseRunId(run)?.instant,
      )
    )
      continue
    if (changed || due > history.endedAt - END_MARGIN_MS) continue
    if (hasFinished(runs.get(run) ?? []) || isPoison(history, run)) continue
    if (unknownRunsOf(tasks, taskLog).includes(run)) continue
    return `${run} was triggered manually and acknowledged at ${formatSeconds(op.ackAt)}, but was not executed`
  }
  return undefined
}

/** Reports a task with a deduplication key that was acknowledged as created and never ran. */
function findLostKeyedTask(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
): string | undefined {
  if (unknownRunsOf(tasks, taskLog).length > 0 || hasPoisonRun(history, taskLog)) return undefined
  for (const op of taskLog.ops) {
    const { outcome, sentAt, ackAt, spec } = op
    if (outcome !== 'created' || ackAt === undefined || spec?.schedule.kind !== 'at') continue
    if (spec.policy.misfire.kind === 'skip') continue
    // Two owners can each create the task, and the merge keeps only one of the tasks.
    const mayBeMerged = hadFault(history, scopeOf(taskLog), sentAt, ackAt)
    const attempts = taskLog.attempts.filter(
      ({ version, startedAt }) => mayBeMerged || version === op || startedAt >= sentAt,
    )
    const due = Math.max(tasks.toMonotonic(spec.schedule.at), ackAt, lastAttemptEndedAt(tasks, attempts))
    if (due <= history.endedAt - END_MARGIN_MS && !hasFinished(attempts))
      return `${taskLog.id} was created at ${formatSeconds(ackAt)}, but was never executed`
  }
  return undefined
}

/**
 * Reports a follow-up that never ran. Follow-ups are stored with the parent's completion, and a parent whose completion
 * is lost runs again.
 */
function findLostFollowUp(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
): string | undefined {
  const parentAttempts = taskLog.parent?.attempts ?? []
  if (taskLog.attempts.length > 0 && !parentAttempts.some(hasCompleted))
    return `${taskLog.id} started, but no run scheduled it as a follow-up`
  const [parentAttempt] = parentAttempts
  const ofRun = parentAttempt?.story.attempts.filter(({ runId }) => runId === parentAttempt.runId) ?? []
  const last = ofRun
    .filter(hasCompleted)
    .toSorted((a, b) => a.startedAt - b.startedAt)
    .at(-1)
  if (last === undefined || !parentAttempts.includes(last)) return undefined
  if (
    hasFinished(taskLog.attempts) ||
    hasPoisonRun(history, taskLog) ||
    unknownRunsOf(tasks, taskLog).length > 0
  )
    return undefined
  const isSuperseded = ofRun.some(({ startedAt }) => startedAt > last.startedAt)
  if (!isCommitted(tasks, last) && (isSuperseded || mayBeUncommitted(history, tasks, last))) return undefined
  // The due time came from the clock of the parent's node, which may have been wrong.
  const schedule = taskLog.parent?.spec.schedule
  const instant = schedule?.kind === 'at' ? tasks.toMonotonic(schedule.at) : 0
  const due = Math.max(last.endedAt as number, instant)
  if (due > history.endedAt + 5000 && taskLog.attempts.length === 0) {
    if (isOnAllReplicas(tasks, taskLog.id)) return undefined
    return `${taskLog.id} is a follow-up of ${last.runId} and is not due yet, but ${describeReplicas(tasks, taskLog.id)}`
  }
  if (due > history.endedAt - END_MARGIN_MS) return undefined
  return `${taskLog.id} is a follow-up of ${last.runId}, which completed at ${formatSeconds(last.endedAt as number)}, but was not executed`
}

/**
 * Whether users were reliably informed that the run completed. If so, no fault excuses the loss of its follow-up tasks.
 */
function isCommitted({ accepted, pastRuns = [] }: TaskHistory, { story: taskLog, runId }: Attempt): boolean {
  if (pastRuns.some(({ id, state }) => id === runId && state === 'completed')) return true
  // A completion event proves nothing for an at-least-once run, because the event may be emitted before the outcome is
  // replicated.
  if (guaranteeOf(taskLog as MeshTaskLog) === 'at-least-once') return false
  return accepted.some(each => each.runId === runId && each.state === 'completed')
}

/** Whether the mesh may never have recorded the attempt's completion, although its handler returned. */
function mayBeUncommitted(history: MeshHistory, tasks: TaskHistory, last: Attempt): boolean {
  // Cancelling or replacing the task ends its run, whatever the handler reports afterwards.
  const isChanged = (last.story as MeshTaskLog).ops.some(
    ({ method, sentAt, ackAt, answers }) =>
      (method === 'cancel' || method === 'schedule') &&
      // The outcome takes longer to reach the owner if the worker is on another node.
      sentAt <=
        (last.endedAt as number) +
          (answers.at(-1)?.node === last.client ? IN_FLIGHT_MS : FORWARDING_MS_MAX) &&
      (ackAt ?? history.endedAt) >= last.startedAt,
  )
  if (isChanged || last.abortReason !== undefined) return true
  // A strict run has one outcome. If another outcome was reported, this completion was not committed.
  if (guaranteeOf(last.story as MeshTaskLog) !== 'at-least-once')
    return (
      tasks.accepted.some(({ runId }) => runId === last.runId) ||
      (tasks.pastRuns ?? []).some(({ id }) => id === last.runId)
    )
  // A run whose completion was lost normally runs again. It does not if it has another recorded outcome, its task was
  // changed, or its misfire policy skips it.
  const isListed = tasks.pastRuns?.some(({ id }) => id === last.runId) === true
  if ((isListed || wasWithdrawn(last) || mayBeSkipped(last)) && mayHaveLostOutcome(history, last)) return true
  return isLostManualRun(history, tasks, last)
}

/**
 * Whether the attempt's outcome may have been lost with a process or disk, or delayed on its way to the task's owner.
 */
function mayHaveLostOutcome(history: MeshHistory, attempt: Attempt): boolean {
  const { client, story: taskLog, receivedAt, endedAt = 0 } = attempt
  const owners = ownersOf(history, rangeOf(taskLog.id, RANGES), receivedAt - FORWARDING_MS_MAX, receivedAt)
  const nodes = owners.includes(client) ? [client] : [client, ...owners]
  const until = replicationDeadline(history, scopeOf(taskLog as MeshTaskLog), endedAt)
  const died = history.ends.some(({ node, at }) => nodes.includes(node) && at >= receivedAt && at <= until)
  const isDelayed =
    (nodes.length > 1 && mayHaveDelayedMessages(history, nodes, endedAt, endedAt + FORWARDING_MS_MAX)) ||
    nodes.some(node => wasOverloaded(history, node, endedAt, endedAt))
  return died || isDelayed || mayBeLostWithDisk(history, attempt)
}

/** Whether a later call cancelled, replaced or paused the task definition that the attempt executed. */
function wasWithdrawn({ story: taskLog, version }: Attempt): boolean {
  const later = taskLog.ops
    .slice(version === undefined ? 1 : taskLog.ops.indexOf(version) + 1)
    .filter(({ outcome }) => outcome !== 'exists' && outcome !== 'NOT_FOUND')
  return (
    later.some(({ method }) => method === 'cancel' || method === 'schedule') ||
    later.findLast(({ method }) => method === 'pause' || method === 'resume')?.method === 'pause'
  )
}

/** Whether the misfire policy may skip a repeat of the run. It may not if the run's ID was returned to a caller. */
function mayBeSkipped({ story: taskLog, runId, version }: Attempt): boolean {
  if (taskLog.ops.some(({ answer }) => answer?.run === runId)) return false
  const { misfire } = version?.spec?.policy ?? {}
  return misfire?.kind === 'skip' || (misfire?.kind === 'once' && version?.spec?.schedule.kind !== 'at')
}

/** Whether every replica of the task's range has its record. Also true if no replica was inspected. */
function isOnAllReplicas({ inspections }: TaskHistory, id: string): boolean {
  const holder = inspections.find(({ records }) => records.has(id))
  if (holder === undefined) return inspections.length === 0
  return inspections.every(
    ({ range, isListed, records }) => range !== holder.range || !isListed || records.has(id),
  )
}

function describeReplicas({ inspections }: TaskHistory, id: string): string {
  const holders = inspections.filter(({ records }) => records.has(id))
  if (holders.length === 0) return 'no member stores it'
  const { range } = holders[0] as (typeof holders)[0]
  const listed = inspections.filter(each => each.range === range && each.isListed)
  return `of the replicas n${listed.map(({ node }) => node).join(' n')}, only n${holders.map(({ node }) => node).join(' n')} store it`
}
