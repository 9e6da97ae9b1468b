/** What handlers with limits, and those of tasks in order, did: the judge of flow control knows no more of a run. */

import type { MeshStory } from '../tasks/mesh-op.ts'

/** One handler has limits, and the tasks of the other run in order, for each tenant. */
export type FlowHandler = 'paced' | 'sequence'

export interface FlowTask {
  readonly story: MeshStory
  readonly handler: FlowHandler
  readonly tenant: string
}

/** A handler was entered. */
export interface FlowEntry {
  readonly handler: FlowHandler
  readonly tenant: string
  readonly taskId: string
  readonly attempt: number
  readonly node: number
  readonly at: number
  endedAt: number
  isCompleted: boolean
  /** From then on nobody hears of it. */
  lostAt: number
}

export class FlowHistory {
  readonly #now: () => number
  readonly tasks: FlowTask[] = []
  /** In the order of their instants. */
  readonly entries: FlowEntry[] = []

  constructor(now: () => number) {
    this.#now = now
  }

  enter(entry: Omit<FlowEntry, 'at' | 'endedAt' | 'isCompleted' | 'lostAt'>): FlowEntry {
    const never = Number.POSITIVE_INFINITY
    const entered = { ...entry, at: this.#now(), endedAt: never, isCompleted: false, lostAt: never }
    this.entries.push(entered)
    return entered
  }

  leave(entry: FlowEntry, isCompleted: boolean): void {
    entry.endedAt = this.#now()
    entry.isCompleted = isCompleted
  }

  /**
   * Tasks of the limited handler that are not carried out yet. While a run waits for a permit, only its owner knows that its
   * instant was reached.
   */
  get waiting(): ReadonlySet<string> {
    const done = new Set(this.entries.filter(({ isCompleted }) => isCompleted).map(({ taskId }) => taskId))
    const ids = this.tasks.filter(({ handler }) => handler === 'paced').map(({ story }) => story.id)
    return new Set(ids.filter(id => !done.has(id)))
  }

  /** The session of the node's handlers was lost. */
  lost(node: number): void {
    for (const entry of this.entries)
      if (entry.node === node && entry.endedAt === Number.POSITIVE_INFINITY)
        entry.lostAt = Math.min(entry.lostAt, this.#now())
  }
}
