/** The results of a `schedule` request, and the lookup of a request that was already executed. */

import { type CarillonError, isCarillonError } from '../../../errors.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { requestNumberOf } from '../../../model/task/ids/derived-ids.ts'
import type { ScheduleStatus } from '../../../model/wire/frame.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { KnownRequest } from '../../store/requests/request-log.ts'

export type ScheduleResult = Exclude<ScheduleStatus, 'error'> | CarillonError

export const EXISTS = 'exists'
export const REPLACED = 'replaced'

/**
 * Looks up an earlier request. A request that is too old to check counts as new, because a duplicate follow-up is
 * better than a lost one.
 */
export function findRequest(
  { store, now }: Pick<EngineContext, 'store' | 'now'>,
  definition: Definition,
  isForOutbox: boolean,
): KnownRequest | undefined {
  const { caller, madeAt } = definition
  try {
    return store.requests.find(caller, requestNumberOf(definition, isForOutbox), madeAt, now())
  } catch (error) {
    if (isCarillonError(error, 'TOO_OLD')) return undefined
    throw error
  }
}
