/**
 * Debounce and throttle. Calls with the same key or ID are coalesced into one run with the latest payload. The owner
 * picks the run time, because only the owner sees all calls.
 *
 * - A queued run takes the new payload but is not postponed. Otherwise, a steady stream of calls could starve it while
 *   workers are busy.
 * - A run that is in progress continues with its own payload, even after a crash.
 *   The next run waits for its end.
 */

import { type Definition, withTimes } from '../../../model/task/definition.ts'
import { NEVER } from '../../../model/task/record.ts'
import { isCreatedEarly, isPostponed, type LiveRecord, type LiveRun } from '../live-run.ts'

export function isCoalesced({ policy }: Definition): boolean {
  return policy.debounce !== undefined || policy.throttleMs !== undefined
}

/** Returns true if a handler may have received the run. Such a run keeps its payload, so it cannot serve a new call. */
function hasBegun({ state, place, startCount, startedAt, steps }: LiveRun): boolean {
  const isFirstClaim = state === 'running' && place === 'claiming' && startCount === 1
  return (startedAt > 0 && !isFirstClaim) || (steps?.version ?? 0) > 0
}

/** Returns true if a new call lets the run continue. A run that waits for its retry delay is cancelled instead. */
export function outlivesNewCall(run: LiveRun): boolean {
  return !run.manual && run.state !== 'retrying' && run.record.isOpen(run) && hasBegun(run)
}

/** Returns true if another run of a debounced or throttled task must end first. Triggered runs neither wait nor block. */
export function waitsForEarlierCall(run: LiveRun): boolean {
  const { record } = run
  if (record.runs.length < 2 || run.manual || !isCoalesced(record.definition)) return false
  return record.runs.some(
    other =>
      other !== run &&
      !other.manual &&
      record.isOpen(other) &&
      !isCreatedEarly(other) &&
      (other.instant < run.instant || other.state === 'running'),
  )
}

/** Adjusts the definition's run time for debounce or throttle, based on the existing record. */
export function withDebounce(record: LiveRecord | undefined, definition: Definition): Definition {
  return record === undefined || !isCoalesced(definition) ? definition : coalescedWith(record, definition)
}

/** This is a separate function, so that its closure causes no allocation for ordinary tasks. */
function coalescedWith(record: LiveRecord, definition: Definition): Definition {
  const { debounce, throttleMs } = definition.policy
  const before = record.definition
  if (before.recurring) return definition
  const isAhead = record.nextAt !== NEVER
  const last = isAhead ? undefined : record.runs.findLast(run => !run.manual && record.isOpen(run))
  const isDue = last !== undefined && (last.state === 'queued' || isPostponed(last)) && !hasBegun(last)
  if (isDue) return withTimes(definition, before.at, definition.madeAt)
  if (throttleMs !== undefined) {
    const at = isAhead ? before.at : Math.max(definition.at, record.lastAt + throttleMs)
    return withTimes(definition, at, definition.madeAt)
  }
  // The pending definition's `madeAt` is the time of the first coalesced call, from which `maxMs` is measured.
  if (!isAhead || debounce?.maxMs === undefined) return definition
  const at = Math.max(definition.madeAt, Math.min(definition.at, before.madeAt + debounce.maxMs))
  return withTimes(definition, at, before.madeAt)
}
