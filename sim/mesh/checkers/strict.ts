/**
 * Checks strict tasks, with no exemption for any fault. An at-most-once run invokes its handler at most once. An
 * exactly-once run commits one completion, and no attempt starts after it. Fencing tokens increase. Events and the run
 * history report the same outcome, and only a completion has follow-ups.
 */

import { IN_FLIGHT_MS, runsOf } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import type { ReportedEnd } from '../audit/audit-history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { describeEnd, fenceViolation, findOutcomeConflict, reportedOutcomesByTask } from './strict-run.ts'
import { formatTimeline, guaranteeOf } from './task-log.ts'

export const strictChecker: MeshChecker = {
  name: 'strict',
  check(history, _plan, fail) {
    const accepted = completionTimes(history)
    const published = reportedOutcomesByTask(history)
    for (const taskLog of history.tasks?.stories.values() ?? []) {
      const guarantee = guaranteeOf(taskLog)
      if (guarantee === 'at-least-once') continue
      for (const [runId, attempts] of runsOf(taskLog)) {
        history.count(`strict runs, ${guarantee}`)
        const ends = (published.get(taskLog.id) ?? []).filter(end => end.runId === runId)
        const why =
          checkAttempts(guarantee, attempts, accepted.get(runId) ?? []) ??
          checkOutcome(history, taskLog, attempts, ends)
        if (why !== undefined)
          fail(`${runId} is ${guarantee}, and ${why}\n${formatTimeline(history, taskLog)}`)
      }
    }
  },
}

/** Returns the times at which each run was reported as completed. */
function completionTimes(history: MeshHistory): ReadonlyMap<string, readonly number[]> {
  const ends = new Map<string, number[]>()
  for (const { runId, at, state } of history.tasks?.accepted ?? [])
    if (state === 'completed') ends.set(runId, [...(ends.get(runId) ?? []), at])
  return ends
}

function checkAttempts(
  guarantee: string,
  attempts: readonly Attempt[],
  accepted: readonly number[],
): string | undefined {
  const fences = attempts.map(({ fence }) => fence)
  const violation = fenceViolation(attempts)
  if (violation !== undefined) return violation
  if (new Set(fences).size < fences.length) return 'two attempts have the same fence'
  if (guarantee === 'at-most-once')
    return attempts.length > 1 ? `was started ${attempts.length} times` : undefined
  // A failed run can be retried manually, but a completed run cannot.
  if (accepted.length > 1)
    return `completed ${accepted.length} times, at ${accepted.map(formatSeconds).join(', ')}`
  const [endedAt = Number.POSITIVE_INFINITY] = accepted
  const late = attempts.find(({ startedAt }) => startedAt > endedAt + IN_FLIGHT_MS)
  if (late === undefined) return undefined
  return `started on n${late.client} at ${formatSeconds(late.startedAt)}, although its outcome was committed at ${formatSeconds(endedAt)}`
}

function checkOutcome(
  history: MeshHistory,
  taskLog: MeshTaskLog,
  attempts: readonly Attempt[],
  reported: readonly ReportedEnd[],
): string | undefined {
  // retry() reopens a failed run, which then ends again.
  const isRetried = taskLog.ops.some(({ method }) => method === 'retry')
  const ends = reported.filter(({ state }) => !isRetried || state !== 'failed')
  const [end] = ends
  const conflict = findOutcomeConflict(ends)
  if (end === undefined || conflict !== undefined) return conflict
  if (end.state === 'completed') {
    const isReturned = attempts.some(({ result }) => result === JSON.stringify(end.result))
    return isReturned ? undefined : `${describeEnd(end)}, which no attempt returned`
  }
  const followUp = history.tasks?.stories.get(`${end.runId}/0`)
  return followUp?.attempts[0] && `its follow-up started, although ${describeEnd(end)}`
}
