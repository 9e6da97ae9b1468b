/** The rules for one strict run that all workloads share. No fault excuses a violation. */

import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import type { ReportedEnd } from '../audit/audit-history.ts'
import type { MeshHistory } from '../history.ts'
import { formatSeconds } from './checker.ts'

interface FencedAttempt {
  readonly attempt: number
  readonly fence: string | undefined
}

/** Returns the outcomes that events and the run history report, by task ID. */
export function reportedOutcomesByTask({
  tasks,
  endedAt,
}: MeshHistory): ReadonlyMap<string | undefined, ReportedEnd[]> {
  const events = (tasks?.accepted ?? []).map((end): ReportedEnd => ({ ...end, source: 'an event' }))
  const listed = (tasks?.pastRuns ?? []).map(
    (run): ReportedEnd => ({ ...run, runId: run.id, at: endedAt, source: 'the run history' }),
  )
  return Map.groupBy([...events, ...listed], ({ runId }) => parseRunId(runId)?.taskId)
}

/**
 * Checks that all reports of a run agree on its outcome, and that neither events nor the run history report it twice.
 */
export function findOutcomeConflict(reported: readonly ReportedEnd[]): string | undefined {
  // A failed run is kept until a user retries or cancels it, so a cancel may follow a failure.
  const ends = reported.some(isFailure) ? reported.filter(({ state }) => state !== 'cancelled') : reported
  const [first] = ends
  if (first === undefined) return undefined
  const other = ends.find(end => outcomeOf(end) !== outcomeOf(first))
  if (other !== undefined) return `has two ends: ${describeEnd(first)}, and ${describeEnd(other)}`
  for (const source of ['an event', 'the run history']) {
    const { length } = ends.filter(end => end.source === source)
    if (length > 1) return `is reported ${length} times by ${source}`
  }
  return undefined
}

export function describeEnd(end: ReportedEnd): string {
  return `${end.source} reports ${outcomeOf(end)} at ${formatSeconds(end.at)}`
}

export function isFailure({ state }: ReportedEnd): boolean {
  return state === 'failed' || state === 'unknown'
}

function outcomeOf({ state, result }: ReportedEnd): string {
  return state === 'completed' ? `the result ${JSON.stringify(result)}` : `the state ${state}`
}

/**
 * Checks that fencing tokens increase. Attempts are compared by number, because the start of a handler can be delayed.
 */
export function fenceViolation(attempts: readonly FencedAttempt[]): string | undefined {
  for (const { attempt, fence } of attempts) {
    if (fence === undefined) return 'an attempt has no fence'
    const earlier = attempts.find(each => each.attempt < attempt && (each.fence ?? '') >= fence)
    if (earlier !== undefined)
      return `attempt ${attempt} has the fence ${fence}, after ${earlier.fence} of attempt ${earlier.attempt}`
  }
  return undefined
}
