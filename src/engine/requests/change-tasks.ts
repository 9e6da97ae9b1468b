/**
 * Implements the commands that change an existing task, such as cancel, pause, resume, skip, trigger and retry. Each
 * command updates the record synchronously. Its response is journaled with the change, so a repeated request gets the
 * same response.
 */

import { parseRunId, toTaskId } from '../../model/task/ids/ids.ts'
import { NEVER } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import type { LiveRecord } from '../runs/live-run.ts'
import type { Command } from './actions/command-parts.ts'
import { type CommandParts, finishedTaskError, journal } from './actions/command-parts.ts'
import { pause, resume } from './actions/pause.ts'
import type { ParentRole } from './actions/relatives.ts'
import { retry } from './actions/retry.ts'
import { trigger } from './actions/trigger.ts'
import { update } from './actions/update.ts'
import { restoreNotices } from './backup/restore-notices.ts'
import { skip } from './skip.ts'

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
    case 'update':
      return update(parts, request, record)
    case 'trigger':
      return trigger(parts, record)
    case 'retry':
      return retry(parts, request, record, role)
    case 'restore-inbox':
      return restoreNotices(parts, request, record)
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
