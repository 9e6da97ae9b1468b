/** The engine components needed to execute strict (at-most-once and exactly-once) runs. */

import type { CallRequest, CallResponses, TaskRequest } from '../../../model/wire/calls.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRun } from '../live-run.ts'

export interface StrictParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** Returns the runs that this node has dispatched to workers. */
  readonly running: () => readonly LiveRun[]
  /** Creates a follow-up task of a run in that range, unless it was created before. */
  readonly followUp: (definition: Uint8Array, range: number) => void
  /** Sends the request to the node that owns its `id`. */
  readonly ask: <M extends 'attempt' | 'outbox'>(
    request: CallRequest<M> & TaskRequest,
  ) => Promise<CallResponses[M]>
}
