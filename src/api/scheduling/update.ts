/**
 * Implements `update()`. The task's owner merges and validates the changes. This process reads the task only for the
 * work that an owner cannot do: checking a payload's schema, choosing a quiet minute and checking dependencies.
 */

import type { TaskCallSequencer } from '../../engine/requests/call-order.ts'
import { isCarillonError } from '../../errors.ts'
import { parseRunId } from '../../model/task/ids/ids.ts'
import { applyChanges, namedOptionsOf, type TaskChanges } from '../../model/task/options/changes.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { checkId } from '../../model/task/options/validate.ts'
import type { Recurring, Schedule } from '../../model/task/schedule/schedule.ts'
import type { TaskView, Updated } from '../../model/task/views.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import type { CallSender } from '../calls/call-sender.ts'
import type { CallOptions, UpdateOptions } from '../contracts/common-calls.ts'
import { checkVersion, toJsonChanges } from '../contracts/update.ts'
import type { HandlerRegistry } from '../handlers/handler-registry.ts'
import type { AutoJitterPlanner } from './quiet-minutes.ts'
import type { DependencyScheduler } from './when.ts'

export interface UpdateParts {
  readonly sender: CallSender
  readonly handlers: HandlerRegistry
  readonly quietMinutes: AutoJitterPlanner
  readonly when: DependencyScheduler
  readonly order: TaskCallSequencer
  readonly now: () => number
  task(id: string, call: CallOptions): Promise<TaskView | null>
}

export async function updateTask(
  { sender, handlers, quietMinutes, when, order, task: read, now }: UpdateParts,
  id: string,
  given: TaskChanges,
  options?: UpdateOptions,
): Promise<Updated> {
  const { ifUnchanged, ...call } = checkedCallOptions(options, ['ifUnchanged', 'signal', 'requestId'])
  if (parseRunId(checkId(id)) !== undefined)
    throw invalid('id', id, 'a task id, because a run has no options')
  checkVersion(ifUnchanged)
  const { payload: value, ...changes } = toJsonChanges(given)
  // A misspelled option is reported even if the task does not exist.
  namedOptionsOf(changes)
  const payload = value === undefined || value === null ? value : JSON.stringify(value)
  const send = async (autoJitterMs?: number, isAtHead?: boolean): Promise<Updated> => {
    const fields = { id, changes, payload, version: ifUnchanged, autoJitterMs }
    const { version, changed } = await sender.change('update', fields, call, isAtHead)
    return { id, version, changed }
  }
  const checksPayload = payload !== undefined && handlers.checksPayloads
  if (!checksPayload && changes.jitter !== 'auto' && changes.when == null) return send()
  const { signal } = call
  return order.change([{ id }], async () => {
    const task = await read(id, { signal })
    if (task === null) return send(undefined, true)
    const { name } = task
    if (checksPayload) handlers.checkPayload({ name, payload: payload ?? undefined }, '')
    const madeAt = now()
    const schedule = scheduleAfter(task, changes, madeAt)
    if (schedule === undefined) return send(undefined, true)
    if (changes.when != null) return when.change({ id, schedule }, () => send(undefined, true), { signal })
    const [placed] = await quietMinutes.assignJitter([{ id, name, schedule, madeAt, isGenerated: false }], {
      signal,
    })
    return send((placed?.schedule as Recurring | undefined)?.autoJitter?.byMs, true)
  })
}

/** Returns undefined for invalid changes. The owner reports those, unless it has already executed this request. */
function scheduleAfter(task: TaskView, changes: TaskChanges, now: number): Schedule | undefined {
  try {
    return applyChanges(task, changes, now).schedule
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return undefined
    throw error
  }
}
