/** Applies a bulk operation's action to one selected task, unless the task has changed since it was selected. */

import { isCarillonError } from '../../errors.ts'
import type { BulkView } from '../../model/task/bulk.ts'
import { isDeadLetterGroup } from '../../model/task/bulk.ts'
import type { Cutoff, Target } from '../../model/wire/bulk.ts'
import type { ClientCalls } from '../client-calls.ts'
import type { RetryChange } from '../contracts/common-calls.ts'
import { type RetryParts, sendRetry } from '../retry-run.ts'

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
  readonly client: Pick<ClientCalls, 'recordChanges'> & { warn(line: string): void }
}

/** Returns false if the task was left unchanged. */
export async function changeTarget(parts: ChangeParts, plan: BulkPlan, target: Target): Promise<boolean> {
  const { action, filter } = plan.operation
  const [id, createdAt, revision] = target
  // A task in a failure group must not be cancelled after somebody has retried it.
  const queueState = action !== 'retry' && isDeadLetterGroup(filter) ? 'dead' : filter.queueState
  const ifUnchanged = { createdAt, revision, state: filter.state, queueState }
  if (action !== 'retry') {
    const response = await parts.sender.change(action, { id, ifUnchanged }, undefined)
    return response.skipped !== true && !('cancelled' in response && !response.cancelled)
  }
  try {
    return (await sendRetry(parts, id, plan.change, {}, ifUnchanged)).skipped !== true
  } catch (error) {
    // The task has finished, so it has no payload to correct.
    if (isCarillonError(error, 'NOT_FOUND')) return false
    throw error
  }
}
