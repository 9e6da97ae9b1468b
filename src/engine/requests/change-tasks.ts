/**
 * Implements the commands that change an existing task, such as cancel, pause, resume, skip, trigger and retry. Each
 * command updates the record synchronously. Its response is journaled with the change, so a repeated request gets the
 * same response.
 */

import { CarillonError } from '../../errors.ts'
import type { Update } from '../../model/task/change.ts'
import { parseRunId } from '../../model/task/ids.ts'
import { isStrict } from '../../model/task/policy.ts'
import { NEVER } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { addManualRun, isExhaustedTombstone, setPaused } from '../../model/task/transitions.ts'
import type { CallRequest, MethodOf } from '../../model/wire/calls.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import { isPostponed, type LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { skipPausedOccurrences } from '../runs/skips.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { ParentRole } from './actions/relatives.ts'
import { retry } from './actions/retry.ts'
import { restoreInbox } from './restore-inbox.ts'
import type { TaskCreator } from './schedule/task-creator.ts'
import { skip } from './skip.ts'

export type Command = Exclude<MethodOf<'change'>, 'change-setting' | 'backfill'>

export interface CommandParts {
  readonly lifecycle: Lifecycle
  readonly ownership: Ownership
  readonly now: () => number
  /** Returns a new hybrid logical clock timestamp. */
  readonly hlc: () => number
  readonly store: TaskStore<LiveRun>
  /** The call's request ID, which is journaled with the change. */
  readonly request: { readonly caller: string; readonly n: number }
  readonly creator: TaskCreator
  readonly rearm: (record: LiveRecord) => void
}

/** Applies a command and returns its response. `record` is undefined if the task does not exist. */
export function applyCommand(
  parts: CommandParts,
  request: CallRequest<Exclude<Command, 'restore'>>,
  record: LiveRecord | undefined,
  role: ParentRole,
): object {
  const { method, id } = request
  if (method === 'cancel') return cancel(parts, id, record)
  if (record === undefined || record.cancelled)
    throw finishedTaskError(method === 'send' ? 'send to' : method, toTaskId(id))
  switch (method) {
    case 'pause':
      return pause(parts, record)
    case 'resume':
      return resume(parts, record)
    case 'skip': {
      const answer = skip(parts, request, record)
      journal(parts, record, {}, answer)
      parts.lifecycle.settle(record)
      return answer
    }
    case 'trigger':
      return trigger(parts, record)
    case 'retry':
      return retry(parts, request, record, role)
    case 'restore-inbox':
      return restoreInbox(parts, request, record)
    case 'send':
      return send(parts, request, record)
  }
}

export function finishedTaskError(verb: string, id: string): CarillonError {
  return new CarillonError(
    'NOT_FOUND',
    `Cannot ${verb} task "${id}": the task does not exist or has already finished.`,
  )
}

/** Delivers a message to a workflow run. */
function send(
  parts: CommandParts,
  { id, name, value, caller, n }: CallRequest<'send'>,
  record: LiveRecord,
): object {
  const { lifecycle } = parts
  const run = lifecycle.steps.message(record, id, name, value, `${caller}${n}`)
  const answer = { id: record.id, run: lifecycle.runId(run) }
  journal(parts, record, lifecycle.writer.incomingUpdateOf(run), answer)
  lifecycle.settle(record)
  return answer
}

/** Returns the task ID, given a task ID or a run ID. */
export function toTaskId(id: string): string {
  return parseRunId(id)?.taskId ?? id
}

function cancel(parts: CommandParts, id: string, record: LiveRecord | undefined): object {
  const answer = { id }
  const parsedRunId = parseRunId(id)
  if (record === undefined) return { ...answer, cancelled: false }
  if (parsedRunId === undefined) {
    const isFinished = record.nextAt === NEVER && !record.hasOpenRun
    if (isFinished && !record.runs.some(run => run.state === 'failed' || run.state === 'unknown')) {
      return { ...answer, cancelled: false }
    }
    const cancelled = { ...answer, cancelled: true }
    const hlc = parts.lifecycle.actions.command(record, 'cancel', parts.request)
    parts.lifecycle.cancellation.cancelTask(record, hlc, {
      ...parts.request,
      answer: JSON.stringify(cancelled),
    })
    return cancelled
  }
  const run = record.findRun(parsedRunId.instant)
  if (run === undefined || isRunEnd(run.state)) return { ...answer, cancelled: false }
  const cancelled = { ...answer, cancelled: true }
  parts.lifecycle.cancellation.cancelRun(run, 'cancelled', {
    ...parts.request,
    answer: JSON.stringify(cancelled),
  })
  return cancelled
}

/** Stops new occurrences and the pausable runs until the task is resumed. Running attempts continue. */
function pause(parts: CommandParts, record: LiveRecord): object {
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
  journal(parts, record, setPaused(record, true, record.next, hlc, parts.store.actorOf(record)), answer)
  const queued = record.runs.filter(run => run.place !== 'idle' && record.isRunPaused(run))
  for (const run of queued) parts.lifecycle.dispatcher.withdraw(run)
  // A triggered run may have been waiting behind a withdrawn run.
  if (queued.length > 0) parts.lifecycle.settle(record)
  else parts.rearm(record)
  return answer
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

function trigger(parts: CommandParts, record: LiveRecord): object {
  if (isExhaustedTombstone(record))
    throw new CarillonError('NOT_FOUND', `Cannot trigger task "${record.id}": the task has already finished.`)
  let instant = Math.floor(parts.now())
  // The timestamp is part of the run ID, so it must be unique.
  while (record.findRun(instant) !== undefined || instant === record.lastAt || instant === record.next)
    instant++
  const run = new LiveRun(record, instant, true)
  const answer = { id: record.id, run: parts.lifecycle.runId(run) }
  journal(parts, record, addManualRun(record, run), answer)
  parts.lifecycle.settle(record)
  return answer
}

/** Journals the update together with the request ID and the response. */
export function journal(
  parts: CommandParts,
  record: LiveRecord,
  update: Update<LiveRun>,
  answer: object,
): void {
  parts.store.updated(record, { ...update, request: { ...parts.request, answer: JSON.stringify(answer) } })
}
