/** Stores the response to a request that changes no task, so that a repetition of the request has no effect either. */

import type { RequestDedupEntry } from '../../model/task/change.ts'
import type { LogPosition } from '../runs/commit-log.ts'
import type { EngineContext } from '../runs/context.ts'

type JournalParts = Pick<EngineContext, 'store' | 'ownership' | 'commitLog' | 'requestTurnEnd'>

/** For a cancellation that has found no task. The response depends on the changes at `position`. */
export function journalResponse(
  { store, ownership, commitLog, requestTurnEnd }: JournalParts,
  taskId: string,
  request: RequestDedupEntry,
  position: LogPosition,
): void {
  const range = store.rangeOf(taskId)
  if (store.writesBlockedBy !== undefined) return
  if (position.strict.size === 0) return position.addAll(range, [store.journalRequest(range, request)])
  // The response is valid only if the end of the strict task commits.
  commitLog().committed(position, error => {
    if (error === undefined && ownership().owns(range)) store.journalRequest(range, request)
    requestTurnEnd()
  })
}
