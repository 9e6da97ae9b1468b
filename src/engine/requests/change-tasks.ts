/**
 * Implements the commands that change an existing task, such as cancel, pause, resume, skip, trigger and retry. Each
 * command updates the record synchronously. Its response is journaled with the change, so a repeated request gets the
 * same response.
 */

import { CarillonError } from '../../errors.ts'
import type { Update } from '../../model/task/change.ts'
import { hostReportOf } from '../../model/task/host-report.ts'
import { parseRunId } from '../../model/task/ids.ts'
import { isStrict } from '../../model/task/policy.ts'
import { NEVER } from '../../model/task/record.ts'
import { checkRequestedTransition, isRunEnd } from '../../model/task/states.ts'
import { isCleanUp, mismatchBeingRechecked, replayMismatchOf } from '../../model/task/steps/notes.ts'
import { planStepRetry, recheckHeldRun, type StepRetryOptions } from '../../model/task/steps/retry.ts'
import { addManualRun, isExhaustedTombstone, retryManually, setPaused } from '../../model/task/transitions.ts'
import type { CallRequest, MethodOf } from '../../model/wire/calls.ts'
import { isPoison } from '../runs/crash-marks.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import { isPostponed, type LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { skipPausedOccurrences } from '../runs/skips.ts'
import { parseStoredJson } from '../runs/views.ts'
import type { TaskStore } from '../store/task-store.ts'
import { restoreInbox } from './restore-inbox.ts'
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
  readonly rearm: (record: LiveRecord) => void
}

/** Applies a command and returns its response. `record` is undefined if the task does not exist. */
export function applyCommand(
  parts: CommandParts,
  request: CallRequest<Exclude<Command, 'restore'>>,
  record: LiveRecord | undefined,
): object {
  const { method, id } = request
  if (method === 'cancel') return cancel(parts, id, record)
  if (record === undefined || record.cancelled) {
    const verb = method === 'send' ? 'send to' : method
    throw new CarillonError(
      'NOT_FOUND',
      `Cannot ${verb} task "${toTaskId(id)}": the task does not exist or has already finished.`,
    )
  }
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
      return retry(parts, id, record, request)
    case 'restore-inbox':
      return restoreInbox(parts, request, record)
    case 'send':
      return send(parts, request, record)
  }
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

function hasHostReport({ state, body }: LiveRun): boolean {
  return state === 'failed' && hostReportOf({ error: parseStoredJson(body) }) !== undefined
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
function resume(parts: CommandParts, record: LiveRecord): object {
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

function retry(parts: CommandParts, id: string, record: LiveRecord, options: StepRetryOptions): object {
  const parsedRunId = parseRunId(id)
  const run =
    parsedRunId === undefined
      ? record.runs.findLast(
          each => each.state === 'failed' || each.state === 'unknown' || replayMismatchOf(each) !== undefined,
        )
      : record.findRun(parsedRunId.instant)
  if (run === undefined) {
    throw new CarillonError(
      'NOT_FOUND',
      parsedRunId === undefined
        ? `Task "${record.id}" has no failed run to retry${record.definition.recurring ? ' among its recent runs. To retry an older run, pass its run id' : ''}.`
        : `Task "${record.id}" has no failed run ${id} to retry.`,
    )
  }
  const runId = parts.lifecycle.runId(run)
  const isBlocked = replayMismatchOf(run) !== undefined
  if (record.definition.policy.guarantee === 'at-most-once' && (!isBlocked || options.from !== undefined)) {
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry run ${runId}, because it is at-most-once. Schedule a new task instead.`,
    )
  }
  if (record.definition.policy.on !== undefined && hasHostReport(run))
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry run ${runId}, because each host has its own task. Retry the task of a failed host, which the run lists. To run on all hosts again, trigger or schedule the task.`,
    )
  if (mismatchBeingRechecked(run) !== undefined)
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry run ${runId} now, because Carillon is checking whether the handler matches its stored steps. Try again in a few seconds.`,
    )
  // The state machine allows requeuing a running run after a lost attempt, but a caller must not request that.
  if (!isRunEnd(run.state) && !isBlocked)
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry run ${runId}, because it is ${run.state} and has not failed.`,
    )
  checkRequestedTransition(runId, run.state, 'queued')
  const { cleanUps } = parts.lifecycle.steps
  const change = planStepRetry(run, runId, options, cleanUps.canRevokeRollback(run))
  // Clean up the child tasks and result chunks of the steps that will run again.
  const notices =
    options.from !== undefined || (run.steps?.isCompensating === true && !isCleanUp(run.steps))
      ? parts.lifecycle.steps.restartNoticesOf(run)
      : []
  const answer = { id: record.id, run: runId }
  cleanUps.withRollbackRevoked(run, () => {
    change()
    // If the run failed because it repeatedly crashed its process, the task was paused automatically. The retry resumes
    // it.
    const wasPaused = record.paused && isPoison(run)
    const update = isBlocked ? recheckHeldRun(run, parts.now()) : retryManually(record, run)
    parts.store.removeResult(record)
    if (wasPaused) resume(parts, record)
    parts.lifecycle.writer.writeWithFollowUps(run, notices, () => journal(parts, record, update, answer))
  })
  parts.lifecycle.settle(record)
  return answer
}

/** Journals the update together with the request ID and the response. */
function journal(parts: CommandParts, record: LiveRecord, update: Update<LiveRun>, answer: object): void {
  parts.store.updated(record, { ...update, request: { ...parts.request, answer: JSON.stringify(answer) } })
}
