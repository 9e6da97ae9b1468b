/**
 * The rejections of an owner that works, but needs more time. On a shared database, the forwarder retries the call
 * without a deadline (docs/internals/instances.md#overload).
 */

import { CarillonError } from '../../errors.ts'

const LOADING_MESSAGE = 'The responsible node is still loading its tasks. Retry the call.'
const SLOW_COMMIT_MESSAGE = 'The responsible node is waiting for a slow commit. Retry the call.'

export function stillLoadingError(): CarillonError {
  return new CarillonError('NOT_OWNER', LOADING_MESSAGE)
}

export function slowCommitError(): CarillonError {
  return new CarillonError('NOT_OWNER', SLOW_COMMIT_MESSAGE)
}

/**
 * Compares the message, because only an error's code and message cross the network. A call that was rejected to keep
 * its order has the earlier call's message at its end.
 */
export function isBusyOwnerError({ message }: CarillonError): boolean {
  return message.endsWith(LOADING_MESSAGE) || message.endsWith(SLOW_COMMIT_MESSAGE)
}
