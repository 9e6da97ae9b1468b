/** Rejects the changes that would disturb a bulk operation, or that a bulk operation cannot make safely. */

import { CarillonError } from '../../../errors.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { queueStateOf } from '../../store/counts/group.ts'

/** Throws CONFLICT. */
export function checkBulkRules(request: CallRequest, record: LiveRecord, now: number): void {
  const { name, policy } = record.definition
  if (isBulkHandler(name)) throw operationIdError(record.id)
  if (request.method !== 'pause' || request.ifUnchanged === undefined) return
  // The tasks that the operation does not select would overtake the paused ones.
  if (policy.inOrder === true && queueStateOf(record, now) === 'queued')
    throw new CarillonError(
      'CONFLICT',
      `Cannot pause the queued inOrder task "${record.id}" in bulk, because later tasks would overtake it. Use pauseQueue() instead.`,
    )
}

/** Changing an operation's task would bypass the role and the audit entry of `bulk.stop()`. */
export function operationIdError(id: string): CarillonError {
  return new CarillonError(
    'CONFLICT',
    `Cannot change "${id}", because it is a bulk operation. To stop it, use bulk.stop().`,
  )
}
