/** The parts of the engine that the handling of strict runs uses. */

import type { CallAnswers, CallRequest, TaskRequest } from '../../../model/wire/calls.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRun } from '../live-run.ts'

export interface StrictParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** The runs of this node's tasks that are with a worker. */
  readonly running: () => readonly LiveRun[]
  /** Creates a follow-up task of a run in that range, unless it was created before. */
  readonly followUp: (definition: Uint8Array, range: number) => void
  /** Asks the owner of the request's id. */
  readonly ask: <M extends 'attempt' | 'outbox'>(
    request: CallRequest<M> & TaskRequest,
  ) => Promise<CallAnswers[M]>
}
