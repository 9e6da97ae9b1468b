/** Starts a task now. A recurring or finished task gets an extra run. An unfinished one-off task still runs only once. */

import { CarillonError } from '../../../errors.ts'
import type { Update } from '../../../model/task/change.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { NEVER } from '../../../model/task/record.ts'
import {
  addManualRun,
  advanceSchedule,
  isExhaustedTombstone,
  isTaskFinished,
  retryNow,
} from '../../../model/task/transitions.ts'
import {
  awaitsFirstAttempt,
  isCreatedEarly,
  isPostponed,
  type LiveRecord,
  LiveRun,
} from '../../runs/live-run.ts'
import { type CommandParts, journal } from './command-parts.ts'

export function trigger(parts: CommandParts, record: LiveRecord): object {
  if (isExhaustedTombstone(record))
    throw new CarillonError('NOT_FOUND', `Cannot trigger task "${record.id}": the task has already finished.`)
  const isExtra = record.definition.recurring || isTaskFinished(record)
  const answer = isExtra ? addRun(parts, record, freeInstant(parts, record)) : startOneOff(parts, record)
  parts.lifecycle.settle(record)
  return answer
}

function startOneOff(parts: CommandParts, record: LiveRecord): object {
  const { nextAt, paused, definition } = record
  const open = record.runs.filter(run => record.isOpen(run))
  // Only a triggered run ignores a pause and calendars, so it takes the place of a run that they could hold.
  const mayBeHeld = paused || definition.policy.calendars !== undefined
  if (nextAt !== NEVER) {
    if (!mayBeHeld && nextAt <= parts.now()) return respond(parts, record, nextAt, {})
    // The run with the latest time is the task's outcome, so an earlier run cannot take this run's place.
    if (open.some(isCreatedEarly))
      throw conflict(
        record,
        'its scheduled run already holds messages. Cancel the task, and schedule it again',
      )
    const instant = freeInstant(parts, record)
    advanceSchedule(record, nextAt, NEVER)
    return addRun(parts, record, instant)
  }
  const run = open.at(-1) as LiveRun
  if (mayBeHeld && !run.manual && (isPostponed(run) || awaitsFirstAttempt(run))) return replaceRun(parts, run)
  if (record.isRunPaused(run)) throw conflict(record, 'it was paused after it had started. Resume it instead')
  if (run.state !== 'retrying') return respond(parts, record, run.instant, {})
  retryNow(run, parts.now())
  return respond(parts, record, run.instant, { times: true, runs: [run] })
}

/** Ends an unstarted run, and gives its messages to a triggered run. */
function replaceRun(parts: CommandParts, run: LiveRun): object {
  const { steps, cancellation } = parts.lifecycle
  const { record } = run
  // The parent would take the end of the unstarted run for the child's outcome.
  if (record.definition.extras?.parent !== undefined)
    throw conflict(
      record,
      'its parent awaits the run that a pause or a calendar holds. Resume it, or wait for its time',
    )
  steps.checkMessagesAreMovable(record.id, [run])
  const messages = steps.movableMessagesOf([run])
  const answer = addRun(parts, record, freeInstant(parts, record))
  cancellation.cancelRun(run, 'replaced')
  steps.transferMessages(record, messages)
  return answer
}

function conflict({ id }: LiveRecord, why: string): CarillonError {
  return new CarillonError('CONFLICT', `Cannot trigger task "${id}": ${why}.`)
}

function addRun(parts: CommandParts, record: LiveRecord, instant: number): object {
  return respond(parts, record, instant, addManualRun(record, new LiveRun(record, instant, true)))
}

/** The timestamp is part of the run ID, so it must be unique. */
function freeInstant({ now }: CommandParts, record: LiveRecord): number {
  let instant = Math.floor(now())
  while (record.findRun(instant) !== undefined || instant === record.lastAt || instant === record.next)
    instant++
  return instant
}

function respond(parts: CommandParts, record: LiveRecord, instant: number, update: Update<LiveRun>): object {
  const answer = { id: record.id, run: runIdOf(record.id, record.life, record.firstLife, instant) }
  journal(parts, record, update, answer)
  return answer
}
