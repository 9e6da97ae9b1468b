/**
 * The rejection of a call that needs the tasks which an engine is still loading. On a shared database, the forwarder
 * retries such a call without a deadline (docs/internals/instances.md#handover).
 */

import { CarillonError } from '../../errors.ts'

const MESSAGE = 'The responsible node is still loading its tasks. Retry the call.'

export function stillLoadingError(): CarillonError {
  return new CarillonError('NOT_OWNER', MESSAGE)
}

/**
 * Compares the message, because only an error's code and message cross the network. A call that was rejected to keep
 * its order has the earlier call's message at its end.
 */
export function isStillLoading({ message }: CarillonError): boolean {
  return message.endsWith(MESSAGE)
}
