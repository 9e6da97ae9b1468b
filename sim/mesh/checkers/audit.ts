/**
 * The guarantees as users observe them through the public API, checked on the audit workload (sim/mesh/audit). Each rule depends on
 * the guarantee of the task. The only exemptions are a clock that was set back, and `cancel()` on a side that decides alone.
 */

import { isStrict } from '../../../src/model/task/policy/policy.ts'
import { FINAL_TASK_STATES } from '../../../src/model/task/states.ts'
import type { FailureKind } from '../../failures.ts'
import { newTaskLog } from '../../history.ts'
import { type AuditedTask, acksOf, type Invocation, type ReportedEnd } from '../audit/audit-history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import {
  describeEnd,
  fenceViolation,
  findOutcomeConflict,
  isFailure,
  reportedOutcomesByTask,
} from './strict-run.ts'
import { mayBothSidesHaveDecided, scopesOfInvocations, type TaskScope } from './task-faults.ts'
import { formatTimeline, mayBeDelayedByClockReset, replyLines } from './task-log.ts'

interface TaskObservations {
  readonly history: MeshHistory
  readonly plan: MeshPlan
  readonly task: AuditedTask
  /** The invocations of the task itself, without its children and follow-ups. */
  readonly own: readonly Invocation[]
  /** Returns all reported outcomes of the task, or of one of its children or follow-ups. */
  readonly endsOf: (taskId: string) => readonly ReportedEnd[]
}

/** Yields a sentence for each violation. */
type AuditRule = (evidence: TaskObservations) => Iterable<string>

/** Nodes remember the request that created a follow-up for at least this long. */
const DEDUP_WINDOW_MS = 60_000

export const AUDIT_CHECKERS: readonly MeshChecker[] = [
  checkerOf('starts', startViolations),
  checkerOf('results', resultViolations),
  checkerOf('follow-ups', followUpViolations),
  checkerOf('step-results', stepResultViolations),
  checkerOf('triggers', triggerViolations),
  checkerOf('acknowledged', undoneCallViolations),
  checkerOf('completion', completionViolations, 'liveness'),
]

/**
 * A strict one-off task has one run, however often its creation is retried. An at-most-once run starts once. Fencing
 * tokens increase.
 */
function* startViolations({ task, own }: TaskObservations): Iterable<string> {
  const { job, invocations, calls } = task
  const cancelledAt = calls.find(({ method }) => method === 'cancel')?.sentAt ?? Number.POSITIVE_INFINITY
  for (const [taskId, all] of Map.groupBy(invocations.filter(isStrict), each => each.taskId)) {
    const first = all[0] as Invocation
    // An at-least-once parent that runs again may recreate its follow-up after the deduplication window, so only starts
    // within that window are checked.
    const mayRepeat = !isStrict(job) && own.length > 1
    const checked = all.filter(({ at }) => !mayRepeat || at < first.at + DEDUP_WINDOW_MS)
    const runs = Map.groupBy(checked, ({ runId }) => runId)
    if (job.kind === 'lottery' && runs.size > 1)
      yield `${taskId} is ${first.guarantee}, and has ${runs.size} runs`
    for (const [runId, attempts] of runs) {
      if (first.guarantee === 'at-most-once' && attempts.length > 1)
        yield `${runId} is at-most-once, and started ${attempts.length} times`
      // The clean-up after a cancel invokes the handler under the same run id, but is a separate task.
      const violation = fenceViolation(attempts.filter(({ at }) => at < cancelledAt))
      if (violation !== undefined) yield `in ${runId} ${violation}`
    }
  }
}

/** Every reported outcome has a cause. All nodes and APIs always report the same outcome for a strict run. */
function* resultViolations({ task, own, endsOf }: TaskObservations): Iterable<string> {
  const ends = endsOf(task.id)
  for (const end of ends) if (!isOutcomeJustified(task, own, end)) yield `${describeEnd(end)} without a cause`
  if (!isStrict(task.job)) return
  for (const id of new Set([task.id, ...task.invocations.filter(isStrict).map(({ taskId }) => taskId)])) {
    for (const [runId, reports] of Map.groupBy(endsOf(id), end => end.runId)) {
      const conflict = findOutcomeConflict(reports)
      if (conflict !== undefined) yield `${runId} ${conflict}`
    }
  }
  const [end] = ends
  if (task.job.kind !== 'lottery' || end === undefined) return
  // A cancel also removes a task that has failed.
  const states = ends.some(isFailure) ? ['dead', 'cancelled'] : [end.state]
  for (const { value, node } of task.reads)
    if (value && FINAL_TASK_STATES.includes(value.state) && !states.includes(value.state))
      yield `n${node} reports the task as ${value.state}, but ${describeEnd(end)}`
  if (end.state === 'completed' && isCancelled(task)) yield `cancel() returned true, but ${describeEnd(end)}`
}

function isOutcomeJustified(
  { job, calls }: AuditedTask,
  own: readonly Invocation[],
  end: ReportedEnd,
): boolean {
  switch (end.state) {
    case 'completed':
      return own.some(({ ticket, returnedAt }) => ticket === end.result && returnedAt !== undefined)
    case 'cancelled':
      return calls.some(({ method }) => method === 'cancel')
    case 'unknown':
      return job.guarantee === 'at-most-once'
    case 'failed':
      return own.length > 0
    default:
      if (isStrict(job) && own.some(({ runId }) => runId === end.runId)) return false
      return job.kind !== 'lottery' || job.startWithinMs !== undefined
  }
}

/**
 * Checks that the follow-up tasks of the attempt that was reported as completed have started. For a strict run, no
 * other attempt's follow-ups may start.
 */
function* followUpViolations({ history, task, own, endsOf }: TaskObservations): Iterable<string> {
  const ends = endsOf(task.id)
  // An at-least-once completion is only known to be durable once result() has reported it.
  const end = isStrict(task.job) ? ends[0] : ends.find(({ source }) => source === 'result()')
  const started = task.invocations.filter(({ origin }) => origin?.role === 'follow-up')
  for (const { taskId, origin } of isStrict(task.job) ? started : [])
    if (origin?.ticket !== end?.result)
      yield `${taskId} follows invocation ${origin?.ticket}, but ${end === undefined ? 'no end is reported' : describeEnd(end)}`
  if (isDelayedByClock(history, task)) return
  for (const id of own.find(({ ticket }) => ticket === end?.result)?.followUps ?? []) {
    history.count('audited follow-ups')
    const isUnknown = endsOf(id).some(({ state }) => state === 'unknown')
    if (!isUnknown && !started.some(({ taskId }) => taskId === id)) yield `the follow-up ${id} never started`
  }
}

/**
 * Checks that a step of a strict run returns the same result in every replay, and that only this result created tasks.
 * Also checks that parents receive their children's real results.
 */
function* stepResultViolations({ task, own, endsOf }: TaskObservations): Iterable<string> {
  const committed = new Map<string, number>()
  for (const [name, value] of own.flatMap(({ steps }) => [...steps])) {
    const before = committed.get(name) ?? value
    committed.set(name, before)
    if (isStrict(task.job) && value !== before)
      yield `the step "${name}" returned ${before}, and later ${value}`
    if (!name.startsWith('child ')) continue
    const child = task.invocations.find(({ ticket }) => ticket === value)
    if (child?.returnedAt === undefined || name !== `${child.origin?.role} ${child.origin?.index}`)
      yield `the parent received ${value}, which ${name} never returned`
    else if (isStrict(task.job) && isStrict(child)) {
      const other = endsOf(child.taskId).find(
        ({ state, result }) => state === 'completed' && result !== value,
      )
      if (other !== undefined) yield `the parent received ${value} from ${name}, but ${describeEnd(other)}`
    }
  }
  const drawn = committed.get('draw')
  if (!isStrict(task.job) || drawn === undefined) return
  for (const { taskId, origin } of task.invocations)
    if (origin !== undefined && origin.role !== 'follow-up' && origin.ticket !== drawn)
      yield `${taskId} comes from the step result ${origin.ticket}, but the step returned ${drawn}`
}

/**
 * Checks that every acknowledged `trigger()` starts a run. For a strict task, all retries of the call must return the
 * same single run.
 */
function* triggerViolations({ history, task, own, endsOf }: TaskObservations): Iterable<string> {
  if (task.job.kind !== 'trigger') return
  const requests = task.calls.filter(({ method }) => method === 'trigger')
  const runs = new Set<unknown>(own.map(({ runId }) => runId))
  for (const { runId, state } of endsOf(task.id)) if (state === 'unknown') runs.add(runId)
  if (isStrict(task.job) && runs.size > requests.length)
    yield `${requests.length} triggers made ${runs.size} runs`
  for (const { replies } of requests) {
    const named = [...new Set(replies.flatMap(({ value }) => value ?? []))]
    if (isStrict(task.job) && named.length > 1) yield `one trigger was answered with ${named.join(' and ')}`
    if (named.length > 0 && !named.some(run => runs.has(run)) && !isDelayedByClock(history, task))
      yield `the triggered run ${named[0]} never started`
  }
}

/**
 * An acknowledged creation, pause, cancellation or skip of a recurring task stays in effect when the creation is
 * retried. `cancel()` never returns false for a task that stays scheduled, unless both sides of a partition decide.
 */
function* undoneCallViolations({ history, plan, task, own }: TaskObservations): Iterable<string> {
  const { kind } = task.job
  if (kind === 'lottery' || acksOf(task, 'schedule').length === 0) return
  const ack = acksOf(task, kind).find(({ value }) => value !== false)
  for (const { value: view, node, isFinal } of task.reads) {
    if (!isFinal || view === undefined) continue
    if (view === null && kind !== 'cancel') yield `n${node} does not know the acknowledged task`
    if (view === null) continue
    if (ack === undefined) {
      const span = [task.calls[0]?.sentAt ?? 0, acksOf(task, 'cancel').at(-1)?.at ?? 0] as const
      const mustKnowTask =
        isStrict(task.job) || !mayBothSidesHaveDecided(history, plan, scopeOfAudited(task), ...span)
      if (mustKnowTask && acksOf(task, 'cancel').length > 0 && view.state !== 'cancelled')
        yield `cancel() returned false, but n${node} reports the task as ${view.state}`
      continue
    }
    const isUndone = {
      pause: view.state !== 'paused',
      cancel: view.state !== 'cancelled',
      skip: view.nextAt === ack.value,
      trigger: false,
    }[kind]
    if (isUndone)
      yield `the ${kind} of ${formatSeconds(ack.at)} is undone: n${node} reports the task as ${view.state}`
  }
  if (ack === undefined || kind === 'trigger' || !isStrict(task.job)) return
  const late = own.find(({ scheduledAt }) => scheduledAt > (history.tasks?.highestWall(ack.at) ?? 0))
  if (late !== undefined)
    yield `${late.runId} started, but was due after the ${kind} of ${formatSeconds(ack.at)}`
}

/** Liveness: after recovery, reads succeed and every acknowledged one-off task has finished. */
function* completionViolations({ history, task, endsOf }: TaskObservations): Iterable<string> {
  history.count(`audited tasks, ${task.job.guarantee}`)
  const reads = task.reads.filter(({ isFinal }) => isFinal)
  for (const { error, node } of reads) if (error !== undefined) yield `n${node} answers task() with ${error}`
  if (task.job.kind !== 'lottery' || acksOf(task, 'schedule').length === 0) return
  if (isDelayedByClock(history, task)) return
  for (const { value } of reads)
    if (value && !FINAL_TASK_STATES.includes(value.state))
      yield `the task is still ${value.state}, without progress since ${formatSeconds(task.progressAt)}`
  // A task that is cancelled before it is due has no run.
  if (endsOf(task.id).length === 0 && !task.calls.some(({ method }) => method === 'cancel'))
    yield 'no end of the acknowledged task is reported'
}

function scopeOfAudited({ id, job, calls }: AuditedTask): TaskScope {
  const participants = calls.flatMap(({ replies }) => replies.map(({ node }) => node))
  return { id, participants, isStrict: isStrict(job) }
}

function isDelayedByClock(history: MeshHistory, task: AuditedTask): boolean {
  const scopes = [scopeOfAudited(task), ...scopesOfInvocations(task.invocations)]
  return mayBeDelayedByClockReset(history, scopes, task.progressAt)
}

function isCancelled(task: AuditedTask): boolean {
  return acksOf(task, 'cancel').some(({ value }) => value === true)
}

/** Turns a rule into a checker that reports the first violation for each audited task. */
function checkerOf(name: string, rule: AuditRule, kind?: FailureKind): MeshChecker {
  return {
    name,
    check(history, plan, fail) {
      const published = reportedOutcomesByTask(history)
      for (const task of history.tasks?.audit?.tasks.values() ?? []) {
        const own = task.invocations.filter(({ origin }) => origin === undefined)
        const endsOf = (id: string): ReportedEnd[] => [
          ...(id === task.id ? task.ends : []),
          ...(published.get(id) ?? []),
        ]
        const evidence = { history, plan, task, own, endsOf }
        const [violation] = rule(evidence)
        if (violation !== undefined)
          fail(`${task.id} (${task.job.guarantee}): ${violation}\n${timelineOf(evidence)}`, kind)
      }
    },
  }
}

function timelineOf({ history, task, endsOf }: TaskObservations): string {
  const invocations = task.invocations.flatMap(
    ({ at, node, ticket, runId, attempt, origin, steps, returnedAt }) => {
      const details = JSON.stringify({ ...origin, ...Object.fromEntries(steps) })
      const start = { at, text: `invocation ${ticket} on n${node}: ${runId} attempt ${attempt} ${details}` }
      return returnedAt === undefined
        ? [start]
        : [start, { at: returnedAt, text: `invocation ${ticket} returns` }]
    },
  )
  const ends = endsOf(task.id).map(end => ({
    at: end.at,
    text: `${end.runId}: ${describeEnd(end)} ${end.error?.message ?? ''}`,
  }))
  return `      ${JSON.stringify(task.job)}\n${formatTimeline(history, newTaskLog(task.id), [...replyLines(task.calls), ...invocations, ...ends])}`
}
