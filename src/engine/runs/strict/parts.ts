/** The parts of the engine that the handling of strict runs uses. */

import type { CallAnswers, CallRequest, TaskRequest } from '../../../model/wire/calls.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { Events } from '../../events/events.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { CommitLog } from '../commit-log.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRun } from '../live-run.ts'
import type { Ownership } from '../ownership.ts'

export interface StrictParts {
  readonly clock: Clock
  readonly store: TaskStore<LiveRun>
  readonly events: Events
  readonly lifecycle: Lifecycle
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  /** The runs of this node's tasks that are with a worker. */
  readonly running: () => readonly LiveRun[]
  /** Creates a follow-up task of a run in that range, unless it was created before. */
  readonly followUp: (definition: Uint8Array, range: number) => void
  /** Asks the owner of the request's id. */
  readonly ask: <M extends 'attempt' | 'outbox'>(
    request: CallRequest<M> & TaskRequest,
  ) => Promise<CallAnswers[M]>
}
