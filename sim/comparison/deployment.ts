/** What a comparison needs from the processes that run its program. */

import type { Node } from '../../src/api/types.ts'
import type { Random } from '../../src/ports/random.ts'

export interface CallOptions {
  /** The call uses a process that never stops, because `close()` rejects the requests that follow it. */
  readonly hasManyRequests: boolean
}

export interface Target {
  start(): Promise<void>
  /** Makes a call in any process that is up, as a load balancer would. */
  call<T>(act: (node: Node) => Promise<T>, options?: CallOptions): Promise<T>
}

export interface Deployment extends Target {
  /** Stories and operations begin during this time. */
  readonly programMs: number
  readonly random: Random
  /** The graceful operations, by name. */
  readonly operations: Readonly<Record<string, () => Promise<unknown>>>
  /** Whether an operation can leave no node running. */
  readonly hasDowntime: boolean
  /** The name and the current size appear in the trace. */
  readonly name: string
  readonly size: string
  /** Restores the shared objects that `start()` has replaced. */
  dispose?(): void
}
