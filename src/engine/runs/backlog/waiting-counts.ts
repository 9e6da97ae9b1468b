/**
 * Counts the waiting tasks for a `waiting` limit. After a restart or a takeover, the queues lack the tasks that the scan
 * has yet to find. The stored counts then decide most calls. Otherwise, the call waits while its own queue is read, until
 * that queue is complete or has reached the limit.
 */

import type { Clock } from '../../../ports/clock.ts'
import type { TaskCounts } from '../../store/counts/task-counts.ts'
import type { LiveRun } from '../live-run.ts'
import type { LaneCursors } from './lane-cursors.ts'

interface WaitingCountsParts {
  readonly clock: Pick<Clock, 'monotonic'>
  /** Returns true once the lanes are part of the dispatcher's counts. */
  readonly hasStarted: () => boolean
  readonly cursors: () => LaneCursors | undefined
  /** Counts the tasks in the queues. Without a tenant, it counts all tasks of the handler. */
  readonly found: (handler: string, tenant?: string) => number
  /** Returns by how much `found` can be too high, because two readers have added the same tasks. */
  readonly excessMax: () => number
  /** Returns the counts of the owned ranges. */
  readonly stored: () => ReturnType<TaskCounts<LiveRun>['byHandler']>
}

interface Bounds {
  /** At least this many of the handler's tasks were waiting. */
  readonly queued: number
  /** At most this many of the handler's tasks are waiting outside the queues. */
  readonly unfoundMax: number
}

/** Reading the stored counts visits every record in memory, so calls share the result for this time. */
const REUSE_MS = 100

export class WaitingCounts {
  readonly #parts: WaitingCountsParts
  #last: { at: number; cursors: LaneCursors; byHandler: Map<string, Bounds> } | undefined

  constructor(parts: WaitingCountsParts) {
    this.#parts = parts
  }

  /**
   * Returns whether at least `limit` tasks are waiting. Returns undefined if that is not known yet, or would be unknown
   * after `adding` more tasks.
   */
  hasReached(limit: number, handler: string, tenant?: string, adding = 0): boolean | undefined {
    const { hasStarted, found } = this.#parts
    if (!hasStarted()) return undefined
    const [count, cursors] = [found(handler, tenant), this.#parts.cursors()]
    if (count >= limit || cursors === undefined) return count >= limit
    const { queued = 0, unfoundMax = 0 } = this.#bounds(cursors).get(handler) ?? {}
    if (count + adding + unfoundMax < limit) return false
    if (tenant === undefined && queued >= limit) return true
    return cursors.readAllOf(handler, tenant) ? false : undefined
  }

  #bounds(cursors: LaneCursors): Map<string, Bounds> {
    const { clock, stored, found, excessMax } = this.#parts
    const [at, last] = [clock.monotonic(), this.#last]
    // Each takeover has new cursors.
    if (last !== undefined && last.cursors === cursors && at < last.at + REUSE_MS) return last.byHandler
    const byHandler = new Map<string, Bounds>()
    for (const [handler, { queued, furtherQueued, scheduled, retrying, sleeping, running }] of stored()) {
      const all = queued + furtherQueued + scheduled + retrying + sleeping + running
      byHandler.set(handler, { queued, unfoundMax: Math.max(0, all - found(handler) + excessMax()) })
    }
    this.#last = { at, cursors, byHandler }
    return byHandler
  }
}
