/** Records the handler invocations of the flow-control workload for its checker. */

import type { RangeInspection } from '../../../src/engine/mesh/ranges/range-inspection.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'

/** The handlers that use the shared limit. */
export const SHARING_HANDLERS = ['fixed-cost', 'computed-cost', 'limited-step'] as const

/** `paced` has concurrency and rate limits. `sequence` runs each tenant's tasks in order. */
export type FlowHandler = 'paced' | 'sequence' | (typeof SHARING_HANDLERS)[number]

export interface FlowTask {
  readonly story: MeshTaskLog
  readonly handler: FlowHandler
  readonly tenant: string
}

/** One invocation of a handler. */
export interface FlowInvocation {
  readonly handler: FlowHandler
  readonly tenant: string
  readonly taskId: string
  readonly attempt: number
  readonly node: number
  readonly at: number
  endedAt: number
  isCompleted: boolean
  /** When the worker disconnected during this invocation, or Infinity. */
  lostAt: number
}

export class FlowHistory {
  readonly #now: () => number
  readonly tasks: FlowTask[] = []
  /** All invocations in chronological order. */
  readonly entries: FlowInvocation[] = []
  /** The requests under the shared limit in chronological order. A request appears once per unit of its cost. */
  readonly requests: FlowInvocation[] = []

  constructor(now: () => number) {
    this.#now = now
  }

  recordStart(entry: Omit<FlowInvocation, 'at' | 'endedAt' | 'isCompleted' | 'lostAt'>): FlowInvocation {
    const never = Number.POSITIVE_INFINITY
    const entered = { ...entry, at: this.#now(), endedAt: never, isCompleted: false, lostAt: never }
    this.entries.push(entered)
    return entered
  }

  recordRequest(entry: FlowInvocation, cost: number): void {
    for (let i = 0; i < cost; i++) this.requests.push({ ...entry, at: this.#now() })
  }

  recordEnd(entry: FlowInvocation, isCompleted: boolean): void {
    entry.endedAt = this.#now()
    entry.isCompleted = isCompleted
  }

  /**
   * IDs of the unfinished tasks of the rate-limited handlers. Their replicas may differ, because only the owner's record
   * shows that a run is due while it waits for a permit. A run whose completion was lost is queued on its owner again.
   */
  waitingIn(replicas: readonly Pick<RangeInspection, 'queued'>[]): ReadonlySet<string> {
    const done = new Set(this.entries.filter(({ isCompleted }) => isCompleted).map(({ taskId }) => taskId))
    const ids = this.tasks.filter(({ handler }) => handler !== 'sequence').map(({ story }) => story.id)
    return new Set(ids.filter(id => !done.has(id) || replicas.some(({ queued }) => queued.has(id))))
  }

  /** Marks a node's running invocations as lost, because its worker disconnected. */
  recordDisconnect(node: number): void {
    for (const entry of this.entries)
      if (entry.node === node && entry.endedAt === Number.POSITIVE_INFINITY)
        entry.lostAt = Math.min(entry.lostAt, this.#now())
  }
}
