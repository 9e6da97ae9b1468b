/**
 * The rejections of an owner that works, but needs more time. The forwarder retries the call without a deadline
 * (docs/internals/instances.md#overload).
 */

import { BusyOwnerError } from '../../model/wire/busy-owner-error.ts'

export function stillLoadingError(scope?: BusyOwnerError['scope']): BusyOwnerError {
  return new BusyOwnerError('The responsible node is still loading its tasks. Retry the call.', scope)
}

export function slowCommitError(): BusyOwnerError {
  return new BusyOwnerError('The responsible node is waiting for a slow commit. Retry the call.')
}
