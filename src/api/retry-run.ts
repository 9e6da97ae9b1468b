/** Implements `retry()`: validates the options and chooses between resuming the run and rescheduling its task. */

import { CarillonError } from '../errors.ts'
import { parseRunId } from '../model/task/ids.ts'
import { toExportedTask } from '../model/task/options/export.ts'
import type { TaskOptions } from '../model/task/options/options.ts'
import { invalid } from '../model/task/options/schema.ts'
import { checkId } from '../model/task/options/validate.ts'
import { checkedCallOptions } from './call-options.ts'
import type { CallSender } from './call-sender.ts'
import { type ClientCalls, serializeValue } from './client-calls.ts'
import type { RetryChange, RetryPlan, RetryRunOptions } from './contracts/common-calls.ts'
import {
  changedPayload,
  changesPayload,
  ignoresStepChanges,
  retryPlanOf,
  runToRetry,
} from './contracts/retry.ts'
import type { HandlerRegistry } from './handlers/handler-registry.ts'
import type { Scheduling } from './schedule.ts'
import type { ChangeOptions } from './types.ts'

export interface RetryParts {
  readonly client: Pick<ClientCalls, 'task' | 'runs'> & { readonly scheduleEach: Scheduling['each'] }
  readonly sender: CallSender
  readonly handlers: HandlerRegistry
}

const RETRY_OPTIONS = [
  'payload',
  'merge',
  'from',
  'ignoreStepChanges',
  'asItIs',
  'dryRun',
  'signal',
  'requestId',
] as const

export async function retryRun(
  parts: RetryParts,
  id: string,
  options?: RetryRunOptions & { readonly dryRun?: boolean },
): Promise<string | RetryPlan> {
  const { client, sender } = parts
  const { payload, merge, from, ignoreStepChanges, asItIs, dryRun, ...call } = checkedCallOptions(
    options,
    RETRY_OPTIONS,
  )
  checkRetryOptions({ from, ignoreStepChanges, asItIs, dryRun })
  if (dryRun === true) return retryPlanOf(client, id, from, call)
  // The wire format calls the option `asItIs`.
  const ignores = ignoresStepChanges({ ignoreStepChanges, asItIs })
  const steps = from !== undefined || ignores === true ? { from, asItIs: ignores } : undefined
  if (changesPayload({ payload, merge })) return retryWithPayload(parts, id, { payload, merge }, steps, call)
  return (await sender.change('retry', { id, ...steps }, call)).run
}

/** Throws INVALID. */
export function checkRetryOptions({
  from,
  ignoreStepChanges,
  asItIs,
  dryRun,
}: RetryChange & { readonly dryRun?: boolean | undefined }): void {
  if (from !== undefined && (typeof from !== 'string' || from === ''))
    throw invalid('from', from, 'the name of a step')
  for (const [field, flag] of Object.entries({ ignoreStepChanges, asItIs, dryRun }))
    if (flag !== undefined && typeof flag !== 'boolean') throw invalid(field, flag, 'true or false')
}

/**
 * Retries with a new payload. A workflow resumes after its completed steps, so that their side effects are not repeated.
 * Any other task is scheduled again to run now. A repeated call is rejected, because the task is then no longer failed.
 */
async function retryWithPayload(
  { client, sender, handlers }: RetryParts,
  id: string,
  change: RetryChange,
  steps: Pick<RetryChange, 'from' | 'asItIs'> | undefined,
  call: ChangeOptions,
): Promise<string> {
  const { signal } = call
  const task = await client.task(parseRunId(checkId(id))?.taskId ?? id, { signal })
  if (task === null)
    throw new CarillonError(
      'NOT_FOUND',
      `Cannot retry task "${id}", because it does not exist or has already finished.`,
    )
  const changed = changedPayload(task, change)
  const last = await runToRetry(client, id, call)
  // An at-most-once run is never resumed. Its task gets a new run instead.
  const hasCompletedSteps =
    last.steps?.some(({ state }) => state === 'completed') === true &&
    task.policy.guarantee !== 'at-most-once'
  if (hasCompletedSteps || last.held !== undefined || steps?.from !== undefined) {
    const payload = serializeValue(changed)
    handlers.checkPayload({ name: task.name, payload }, '')
    return (await sender.change('retry', { id, payload, ...steps }, call)).run
  }
  // Remove `keyTtl`, because key deduplication would leave the existing task unchanged.
  const { at: _, keyTtl: _ttl, ...same } = toExportedTask(task)
  const [answer] = await client.scheduleEach([{ ...same, payload: changed } as TaskOptions], call)
  if (answer instanceof Error) throw answer
  // If the new run does not exist yet, return the task ID, which callers can use in the same way.
  return (await client.runs(task.id, { limit: 1, signal }))[0]?.id ?? task.id
}
