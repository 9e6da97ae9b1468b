/** Rejects the changes that would disturb a bulk operation. */

import { CarillonError } from '../../../errors.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import type { LiveRecord } from '../../runs/live-run.ts'

/** Throws CONFLICT. */
export function checkBulkRules({ id, definition }: LiveRecord): void {
  if (isBulkHandler(definition.name)) throw operationIdError(id)
}

/** Changing an operation's task would bypass the role and the audit entry of `bulk.stop()`. */
export function operationIdError(id: string): CarillonError {
  return new CarillonError(
    'CONFLICT',
    `Cannot change "${id}", because it is a bulk operation. To stop it, use bulk.stop().`,
  )
}
