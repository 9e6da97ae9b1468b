/** The overflows of all handlers and priorities (backlog-overflow.ts). They exist only after the limit on lanes was reached. */

import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import type { LaneKey } from '../../store/indexes/lane-index.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRun } from '../live-run.ts'
import { Overflow, type OverflowParts } from './backlog-overflow.ts'

interface OverflowsParts extends Omit<OverflowParts, 'totals' | 'salt' | 'removed'> {
  readonly store: Pick<TaskStore<LiveRun>, 'identity'>
}

export class Overflows {
  readonly #parts: OverflowsParts
  readonly #byLevel = new Map<string, Overflow>()
  readonly #totals = { tasks: 0, resident: 0 }

  constructor(parts: OverflowsParts) {
    this.#parts = parts
  }

  get isEmpty(): boolean {
    return this.#byLevel.size === 0
  }

  /** Omits the tasks in open lanes. */
  get taskCount(): number {
    return this.#totals.tasks
  }

  get all(): Overflow[] {
    return [...this.#byLevel.values()]
  }

  find({ queue, policy }: LaneKey): Overflow | undefined {
    return this.isEmpty ? undefined : this.#byLevel.get(levelKeyOf(queue, policy.priority))
  }

  ofQueue(queue: string): Overflow[] {
    return this.all.filter(({ name }) => name === queue)
  }

  ofHandler(handler: string): Overflow[] {
    return this.all.filter(({ name }) => handlerOf(name) === handler)
  }

  /** The caller must add a task. An overflow is removed with its last task. */
  create(queue: string, priority: number): Overflow {
    const key = levelKeyOf(queue, priority)
    const overflow = new Overflow(queue, priority, {
      ...this.#parts,
      totals: this.#totals,
      salt: Buffer.from(this.#parts.store.identity.actor.startId).toString('hex'),
      removed: () => this.#byLevel.delete(key),
    })
    this.#byLevel.set(key, overflow)
    return overflow
  }
}

function levelKeyOf(queue: string, priority: number): string {
  return `${priority} ${queue}`
}
