/** Implements `retry()`: validates the options, and computes a corrected payload. The task's owner decides the rest. */

import { CarillonError, isCarillonError } from '../errors.ts'
import { applyMergePatch } from '../lib/json.ts'
import { parseRunId } from '../model/task/ids/ids.ts'
import { PAYLOAD_BYTES_MAX, serializeJson } from '../model/task/json-value.ts'
import { invalid } from '../model/task/options/schema.ts'
import { checkId } from '../model/task/options/validate.ts'
import type { Precondition } from '../model/wire/bulk.ts'
import type { CallRequest, CallResponses } from '../model/wire/calls.ts'
import { checkedCallOptions } from './calls/call-options.ts'
import type { CallSender } from './calls/call-sender.ts'
import type { CallOptions, RetryChange, RetryPlan, RetryRunOptions } from './contracts/common-calls.ts'
import { changesPayload, toJsonChange } from './contracts/retry.ts'
import type { HandlerRegistry } from './handlers/handler-registry.ts'
import type { ChangeOptions } from './types.ts'

export interface RetryParts {
  readonly sender: CallSender
  readonly handlers: HandlerRegistry
}

const RETRY_OPTIONS = [
  'payload',
  'merge',
  'from',
  'ignoreStepChanges',
  'dryRun',
  'signal',
  'requestId',
] as const

export async function retryRun(
  parts: RetryParts,
  id: string,
  options?: RetryRunOptions & { readonly dryRun?: boolean },
): Promise<string | RetryPlan> {
  const { dryRun, signal, requestId, ...change } = checkedCallOptions(options, RETRY_OPTIONS)
  checkRetryOptions({ ...change, dryRun })
  if (dryRun !== true) return (await sendRetry(parts, id, change, { signal, requestId })).run
  const payload = changesPayload(change) ? await correctedPayload(parts, id, change, { signal }) : undefined
  return parts.sender.query('retry-plan', { id, payload, ...stepFieldsOf(change) }, { signal })
}

/** With `ifUnchanged`, the owner skips a task that has changed since a bulk operation selected it. */
export async function sendRetry(
  parts: RetryParts,
  id: string,
  change: RetryChange,
  call: ChangeOptions,
  ifUnchanged?: Precondition,
): Promise<CallResponses['retry']> {
  const fields = { id, ...stepFieldsOf(change), ...(ifUnchanged && { ifUnchanged }) }
  if (!changesPayload(change)) return parts.sender.change('retry', fields, call)
  let payload: string
  try {
    payload = await correctedPayload(parts, id, change, { signal: call.signal })
  } catch (error) {
    if (!isCarillonError(error, 'NOT_FOUND') || call.requestId === undefined) throw error
    // The first try of this request may have finished the task. The owner then has its response.
    const repeated = await parts.sender.change(
      'retry',
      { ...fields, payload: 'null', ifUnchanged: NO_TASK },
      call,
    )
    if (repeated.skipped === true) throw error
    return repeated
  }
  return parts.sender.change('retry', { ...fields, payload }, call)
}

/** Throws INVALID. */
export function checkRetryOptions({
  from,
  ignoreStepChanges,
  dryRun,
  payload,
  merge,
}: RetryChange & { readonly dryRun?: boolean | undefined }): void {
  if (payload !== undefined && merge !== undefined)
    throw new CarillonError('INVALID', 'payload and merge cannot be combined. Pass only one of them.', {
      field: 'merge',
    })
  toJsonChange({ payload, merge })
  if (from !== undefined && (typeof from !== 'string' || from === ''))
    throw invalid('from', from, 'the name of a step')
  for (const [field, flag] of Object.entries({ ignoreStepChanges, dryRun }))
    if (flag !== undefined && typeof flag !== 'boolean') throw invalid(field, flag, 'true or false')
}

type StepFields = Pick<CallRequest<'retry'>, 'from' | 'asItIs'>

/** No task meets this precondition. */
const NO_TASK: Precondition = { createdAt: 0, revision: 0 }

/** The wire format calls the second option `asItIs`. */
function stepFieldsOf({ from, ignoreStepChanges: asItIs }: RetryChange): StepFields {
  return from !== undefined || asItIs === true ? { from, asItIs } : {}
}

/** Returns the JSON of the new payload. Only this process can check it against the handler's schema. */
async function correctedPayload(
  { sender, handlers }: RetryParts,
  id: string,
  change: RetryChange,
  call: CallOptions,
): Promise<string> {
  const { payload, merge } = toJsonChange(change)
  const taskId = parseRunId(checkId(id))?.taskId ?? id
  const { task, runPayload } = await sender.query('task', { id: taskId, wantsRunPayload: true }, call)
  if (task === null)
    throw new CarillonError(
      'NOT_FOUND',
      `Cannot retry task "${id}", because it does not exist or has already finished.`,
    )
  const current: unknown = typeof runPayload === 'string' ? JSON.parse(runPayload) : task.payload
  const corrected = merge === undefined ? payload : applyMergePatch(current, merge)
  const json = serializeJson(corrected, 'payload', PAYLOAD_BYTES_MAX)
  handlers.checkPayload({ name: task.name, payload: json }, '')
  return json
}
