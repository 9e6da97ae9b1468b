/** Applies a bulk operation's action to one selected task, unless the task has changed since it was selected. */

import type { BulkView } from '../../model/task/bulk.ts'
import { parseRunId } from '../../model/task/ids.ts'
import type { Cutoff, Target } from '../../model/wire/bulk.ts'
import type { ClientCalls } from '../client-calls.ts'
import type { RetryChange } from '../contracts/common-calls.ts'
import { changesPayload } from '../contracts/retry.ts'
import { type RetryParts, retryRun } from '../retry-run.ts'

/** The payload of an operation's task. */
export interface BulkPlan {
  /** The operation as it was at its start. */
  readonly operation: BulkView
  readonly change: RetryChange
  readonly cutoff: Cutoff
  /** The name under which each changed task is recorded in the audit log. Undefined for application code. */
  readonly by?: string | undefined
}

export interface ChangeParts extends RetryParts {
  readonly client: RetryParts['client'] &
    Pick<ClientCalls, 'end' | 'recordChanges'> & { warn(line: string): void }
}

/** Returns false if the task was left unchanged. */
export async function changeTarget(parts: ChangeParts, plan: BulkPlan, target: Target): Promise<boolean> {
  const { operation, change } = plan
  if (changesPayload(change)) return retryWithPayload(parts, plan, target)
  const { action, filter } = operation
  const [id, createdAt, revision] = target
  // A task in a failure group must not be cancelled after somebody has retried it.
  const queueState = filter.failure === undefined || action === 'retry' ? filter.queueState : 'dead'
  const fields = { id, ifUnchanged: { createdAt, revision, state: filter.state, queueState } }
  const response = await (action === 'retry'
    ? parts.sender.change(
        action,
        { ...fields, from: change.from, asItIs: change.ignoreStepChanges },
        undefined,
      )
    : parts.sender.change(action, fields, undefined))
  return response.skipped !== true && !('cancelled' in response && !response.cancelled)
}

/**
 * A new payload can replace the task, and `schedule` takes no precondition. This function therefore checks the task
 * first. The request ID covers an earlier attempt's call that is still in flight.
 */
async function retryWithPayload(
  parts: ChangeParts,
  { operation, change }: BulkPlan,
  [runId, createdAt, revision]: Target,
): Promise<boolean> {
  const task = await parts.client.task(parseRunId(runId)?.taskId ?? runId)
  if (task?.createdAt !== createdAt) return false
  const isBlocked = task.open.some(({ id, held }) => id === runId && held !== undefined)
  if (!isBlocked && (await parts.client.end(runId, { wait: false }))?.attempt !== revision) return false
  await retryRun(parts, task.id, { ...change, requestId: operation.id })
  return true
}
