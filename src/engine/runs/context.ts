/** The services that all parts of one engine share. */

import type { ZoneLookup } from '../../model/task/schedule/zone.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { Events } from '../events/events.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { CommitLog } from './commit-log.ts'
import type { LiveRun } from './live-run.ts'
import type { Ownership } from './ownership.ts'

/** The engine's current turn (engine/turn.ts). The clocks are read at most once per turn. */
export interface Turn {
  /** Returns the current time in fractional epoch ms. */
  readonly now: () => number
  readonly monotonic: () => number
  /** Returns a new timestamp of the hybrid logical clock. */
  readonly hlc: () => number
  /** Schedules the flush of buffered writes and messages, after the current event. */
  readonly requestTurnEnd: () => void
}

export interface EngineContext extends Turn {
  readonly store: TaskStore<LiveRun>
  readonly clock: Clock
  readonly random: Random
  readonly events: Events
  readonly zones: ZoneLookup | undefined
  /** Ownership and the commit log are functions, because a mesh replaces both when the engine starts. */
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  /** Stops the engine because of an unrecoverable error. */
  readonly failed: (error: unknown) => void
}
