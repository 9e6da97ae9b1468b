/**
 * Checks the run history against what handlers did. It must list every completed run, and no completion that did not
 * happen. It must be sorted by end time and have no duplicates. `explain()` must agree with it.
 */

import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { runsOf } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import { AUDIT_HANDLERS } from '../audit/audit-handlers.ts'
import { DECISION_HANDLERS } from '../decisions/decision-handlers.ts'
import { FLOW_CONTROL_HANDLER_NAMES } from '../flow/flow-handlers.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { TIMED_HANDLER } from '../timing/timing-history.ts'
import type { MeshChecker } from './checker.ts'
import { replicationDeadline } from './duplicate-causes.ts'
import { CATCH_UP_MS } from './fault-queries.ts'
import { mayBeLostWithDisk } from './manual-runs.ts'
import { isWorkflowRun } from './steps.ts'
import { hadFault } from './task-faults.ts'
import { formatTimeline, guaranteeOf, hasCompleted, scopeOf } from './task-log.ts'

export const runHistoryChecker: MeshChecker = {
  name: 'past-runs',
  check(history, _plan, fail) {
    const { tasks } = history
    if (tasks?.pastRuns === undefined) return
    const listed = new Map<string, Set<string>>()
    let before = Number.POSITIVE_INFINITY
    const seen = new Set<string>()
    for (const run of tasks.pastRuns) {
      const { id, state, endedAt, attempt } = run
      const end = `${id} ${state} ${endedAt} ${attempt}`
      if (seen.has(end)) fail(`${id} is listed twice as ${state} at ${endedAt}`)
      seen.add(end)
      if (endedAt === null || endedAt > before)
        fail(`${id} ended at ${endedAt}, but is listed after an older run that ended at ${before}`)
      before = endedAt ?? before
      if (isOfOtherWorkload(run)) {
        if (state === 'completed' && wasInvoked(tasks, run) === false)
          fail(`${id} is listed as completed, but no handler was invoked for it`)
        continue
      }
      const states = listed.get(id)
      if (states === undefined) listed.set(id, new Set([state]))
      else states.add(state)
    }
    const startedRuns = new Set<string>()
    for (const taskLog of tasks.stories.values()) {
      const runs = new Map(runsOf(taskLog))
      for (const [run, own] of runs) {
        startedRuns.add(run)
        const before = withoutGeneration(run)
        const attempts = before === run ? own : [...own, ...(runs.get(before) ?? [])]
        const states = listed.get(run)
        listed.delete(run)
        if (states?.has('completed') === true && !attempts.some(mayHaveCompleted))
          fail(
            `${run} is listed as completed, but no handler completed it\n${formatTimeline(history, taskLog)}`,
          )
        const done = attempts.find(hasCompleted)
        const why = tasks.explanations.get(run)
        if (why !== undefined) history.count('explained runs')
        const isExplainedAsCompleted = why?.verdict === 'ran' && why.reasons[0]?.code === 'completed'
        // A merge can discard an at-least-once run. `explain()` then names the surviving run of the same occurrence.
        const explained = why?.run?.id ?? run
        const isDiscarded =
          states === undefined &&
          guaranteeOf(taskLog) === 'at-least-once' &&
          withoutGeneration(explained) === before
        const surviving = isDiscarded ? (runs.get(explained) ?? []) : []
        // Recurring tasks keep running, so a run may have finished after the history was read.
        const isWrong = isExplainedAsCompleted
          ? ![...attempts, ...surviving].some(mayHaveCompleted)
          : states?.has('completed') === true
        if (why !== undefined && isWrong)
          fail(
            `${run} is explained as ${why.verdict}, ${why.reasons[0]?.text}\n${formatTimeline(history, taskLog)}`,
          )
        if (states === undefined && done !== undefined && mustBeRecorded(history, done)) {
          history.count('past runs missing')
          fail(`${run} completed, but is not listed in the run history\n${formatTimeline(history, taskLog)}`)
        }
      }
    }
    for (const [run, states] of listed)
      if (states.has('completed') && !startedRuns.has(withoutGeneration(run)))
        fail(`${run} is listed as completed, but no handler was invoked for it`)
    for (const id of unlistedCompletions(history, tasks))
      fail(`${id} completed, but is not listed in the run history`)
    history.count('past runs', tasks.pastRuns.length)
  },
}

/** Whether the run has a real handler, whose invocations are not in a task log. */
function isOfOtherWorkload(run: RunView): boolean {
  const names = [...FLOW_CONTROL_HANDLER_NAMES, TIMED_HANDLER, ...AUDIT_HANDLERS, ...DECISION_HANDLERS]
  return isWorkflowRun(run) || names.includes(run.name)
}

/** Returns the runs or tasks of the other workloads that completed without a fault, but have no entry in the history. */
function unlistedCompletions(
  history: MeshHistory,
  { flow, timing, steps, decisions, pastRuns = [] }: TaskHistory,
): string[] {
  const listed = new Set(pastRuns.flatMap(({ id, task }) => [withoutGeneration(id), task]))
  const completions = [
    ...(flow?.entries ?? []).flatMap(({ taskId, node, endedAt, isCompleted }) =>
      isCompleted ? { key: taskId, id: taskId, node, at: endedAt } : [],
    ),
    ...(timing?.entries ?? []).map(({ run, task, node, completedAt }) => ({
      key: withoutGeneration(run),
      id: parseRunId(run)?.taskId ?? task,
      node,
      at: completedAt,
    })),
    // A probe's handler returns immediately.
    ...[...(decisions?.probeStarts ?? [])].map(([id, { node, at }]) => ({ key: id, id, node, at })),
    ...(decisions?.keys ?? []).flatMap(({ id, starts }) =>
      starts.flatMap(({ runId, node, endedAt }) =>
        endedAt === undefined ? [] : { key: withoutGeneration(runId), id, node, at: endedAt },
      ),
    ),
    ...(steps?.entries ?? []).flatMap(({ taskId, node, notes }) =>
      notes.flatMap(({ kind, at }) => (kind === 'returns' ? { key: taskId, id: taskId, node, at } : [])),
    ),
  ]
  return completions
    .filter(({ key, at }) => !listed.has(key) && at + CATCH_UP_MS < history.endedAt)
    .filter(
      ({ id, node, at }) =>
        !hadFault(history, { id, participants: [node], isStrict: false }, at, at + CATCH_UP_MS),
    )
    .map(({ key }) => key)
}

/** Returns undefined for the audit workload, whose `results` checker makes this comparison. */
function wasInvoked(
  { flow, timing, steps, decisions }: TaskHistory,
  { id, task, name }: RunView,
): boolean | undefined {
  const isThis = (runId: string): boolean => withoutGeneration(runId) === withoutGeneration(id)
  if (AUDIT_HANDLERS.includes(name)) return undefined
  if (name === TIMED_HANDLER) return timing?.entries.some(({ run }) => isThis(run))
  if (FLOW_CONTROL_HANDLER_NAMES.includes(name)) return flow?.entries.some(({ taskId }) => taskId === task)
  if (name === 'probe') return decisions?.probeStarts.has(task)
  if (name === 'coalesced')
    return decisions?.keys.some(({ starts }) => starts.some(({ runId }) => isThis(runId)))
  return steps?.entries.some(({ runId }) => isThis(runId))
}

/**
 * Removes the task's generation from a run ID: `a~2@1000` becomes `a@1000`. A handler receives the short form if the
 * owner did not yet know that the task ID had been used before.
 */
function withoutGeneration(run: string): string {
  return run.replace(/~\d+@/, '@')
}

/** Whether the attempt completed, or ended during a crash or disconnect. */
function mayHaveCompleted({ end }: Attempt): boolean {
  return end === 'completed' || end === 'killed' || end === 'orphaned'
}

/** Whether the attempt's outcome must have reached the owner and been replicated. */
function mustBeRecorded(history: MeshHistory, attempt: Attempt): boolean {
  const { client, endedAt = 0, abortReason } = attempt
  const until = replicationDeadline(history, scopeOf(attempt.story as MeshTaskLog), endedAt)
  if (abortReason !== undefined || until > history.endedAt) return false
  const died = history.ends.some(({ node, at }) => node === client && at >= attempt.startedAt && at <= until)
  // Cancelling or replacing the task may have ended the run first.
  const changes = (attempt.story as MeshTaskLog).ops.filter(({ method }) => method !== 'trigger')
  return !died && !mayBeLostWithDisk(history, attempt) && changes.length <= 1
}
