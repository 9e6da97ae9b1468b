/** The members of the engine that every assembly step can use. */

import type { EngineOptions, EnginePorts } from '../config.ts'
import type { Events } from '../events/events.ts'
import type { GuardedClock } from '../guarded-clock.ts'
import type { Mesh } from '../mesh/mesh.ts'
import type { Turns } from '../turn.ts'

export interface EngineBase {
  readonly options: EngineOptions
  readonly ports: EnginePorts
  readonly clock: GuardedClock
  readonly events: Events
  readonly turns: Turns
  /** Undefined on a standalone node, and before the engine starts. */
  readonly mesh: Mesh | undefined
  failed(error: unknown): void
}
