/** Pauses and resumes a task. */

import { CarillonError } from '../../../errors.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { NEVER } from '../../../model/task/record.ts'
import { setPaused } from '../../../model/task/transitions.ts'
import { isPostponed, type LiveRecord } from '../../runs/live-run.ts'
import { skipPausedOccurrences } from '../../runs/schedules/skips.ts'
import { type CommandParts, journal } from './command-parts.ts'

/** Stops new occurrences and the pausable runs until the task is resumed. Running attempts continue. */
export function pause(parts: CommandParts, record: LiveRecord): object {
  const answer = { id: record.id, paused: true }
  // An interval from completion has a next occurrence, although its time is unknown while a run is open.
  const next = record.definition.recurring && record.hasOpenRun ? record.next : record.nextAt
  if (
    !record.paused &&
    next === NEVER &&
    !record.runs.some(run => run.state === 'waiting' || isPostponed(run))
  ) {
    if (!record.runs.some(run => record.isPausable(run)))
      throw new CarillonError(
        'CONFLICT',
        `Cannot pause task "${record.id}": the task has already ${record.hasOpenRun ? 'started. To stop it, cancel it' : 'finished'}.`,
      )
  }
  const hlc = parts.lifecycle.actions.command(record, 'pause', parts.request)
  // An already paused task normally needs no write. If this node may have missed a resume on another node, write the
  // pause again so that no run starts between the merge and its correction.
  const mayBeResumed = !isStrict(record.definition.policy) && parts.ownership.mayLackChanges(record.range)
  if (record.paused && !mayBeResumed) return answer
  if (!record.paused) openOrderedRun(parts, record)
  journal(parts, record, setPaused(record, true, record.next, hlc, parts.store.actorOf(record)), answer)
  const queued = record.runs.filter(run => run.place !== 'idle' && record.isRunPaused(run))
  for (const run of queued) parts.lifecycle.dispatcher.withdraw(run)
  parts.lifecycle.context.host.recovery.storeSuspicions(record)
  // A triggered run may have been waiting behind a withdrawn run.
  if (queued.length > 0) parts.lifecycle.settle(record)
  else parts.rearm(record)
  return answer
}

/** A paused task keeps its place in a FIFO queue through its open run, so a due task opens the run before the pause. */
function openOrderedRun({ lifecycle, now }: CommandParts, record: LiveRecord): void {
  if (record.definition.policy.inOrder !== true) return
  const dueBy = lifecycle.context.host.recordCache.orderedTasks.dueCheckTimeFor(record, now())
  if (record.nextAt <= dueBy) lifecycle.occurrences.openOneOff(record)
}

/** Resumes a task. A recurring task skips the occurrences of the pause, but an overdue one-off task runs now. */
export function resume(parts: CommandParts, record: LiveRecord): object {
  const answer = { id: record.id, resumed: record.paused }
  const hlc = parts.lifecycle.actions.command(record, 'resume', parts.request)
  if (!record.paused) return answer
  const skipped = skipPausedOccurrences(parts.lifecycle, record, Math.floor(parts.now()))
  if (skipped !== undefined) parts.lifecycle.missedRuns.recordPaused(record, skipped)
  journal(parts, record, setPaused(record, false, record.next, hlc, parts.store.actorOf(record)), answer)
  parts.lifecycle.settle(record)
  return answer
}
