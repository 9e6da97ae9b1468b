/** Decides whether a task is still as a bulk operation selected it. Each action makes its own precondition false. */

import type { BulkFilter } from '../../../model/task/bulk.ts'
import { parseRunId } from '../../../model/task/ids/ids.ts'
import { isFailed } from '../../../model/task/states.ts'
import { mismatchBeingRechecked, replayMismatchOf } from '../../../model/task/steps/notes.ts'
import { deadRunOf, isTaskFinished } from '../../../model/task/transitions.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { stateOf } from '../../runs/views.ts'
import { isCountedAs } from '../../store/counts/group.ts'

/** Returns true for a request without a precondition. */
export function meetsPrecondition(
  request: CallRequest,
  record: LiveRecord | undefined,
  now: number,
): boolean {
  const { method } = request
  if (method !== 'cancel' && method !== 'pause' && method !== 'resume' && method !== 'retry') return true
  const { id, ifUnchanged } = request
  if (ifUnchanged === undefined) return true
  if (record === undefined || record.cancelled || record.definition.madeAt !== ifUnchanged.createdAt)
    return false
  if (!isInState(record, ifUnchanged, now)) return false
  if (method === 'cancel') {
    const wasDead = ifUnchanged.state === 'dead' || ifUnchanged.queueState === 'dead'
    return wasDead ? failureRevisionOf(record) === ifUnchanged.revision : deadRunOf(record) === undefined
  }
  // A task with a key keeps its record after it has completed. The pause of a dead task is rejected instead.
  if (method === 'pause' && isTaskFinished(record) && deadRunOf(record) === undefined) return false
  if (method !== 'retry') return pauseRevisionOf(record) === ifUnchanged.revision
  const run = record.findRun(parseRunId(id)?.instant ?? Number.NaN)
  if (run === undefined) return false
  if (isFailed(run) || ifUnchanged.queueState === 'retrying') return run.attempt === ifUnchanged.revision
  return (replayMismatchOf(run) ?? mismatchBeingRechecked(run)) !== undefined
}

export function isInState(record: LiveRecord, { state, queueState }: BulkFilter, now: number): boolean {
  if (state !== undefined && stateOf(record) !== state) return false
  // Unlike isCountedAs(), this includes the failed clean-ups of cancelled workflows.
  if (queueState === 'dead') return deadRunOf(record) !== undefined
  return queueState === undefined || isCountedAs(record, queueState, now)
}

export function pauseRevisionOf({ pausedVersion }: LiveRecord): number {
  return pausedVersion?.rev ?? 0
}

/** Grows when a dead task fails again: a retry adds attempts, and a trigger adds a later run. */
export function failureRevisionOf(record: LiveRecord): number {
  const run = deadRunOf(record)
  return run === undefined ? 0 : run.instant + run.attempt
}
