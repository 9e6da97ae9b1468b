/**
 * Counts the waiting tasks for a `waiting` limit. After a restart or a takeover, the queues lack the tasks that the scan
 * has yet to find. The stored counts then decide most calls. Otherwise, the call waits while its own queue is read, until
 * that queue is complete or has reached the limit.
 */

import type { Clock } from '../../ports/clock.ts'
import type { TaskCounts } from '../store/counts/task-counts.ts'
import type { DueScans } from './due-scans.ts'
import type { LiveRun } from './live-run.ts'

interface WaitingCountsParts {
  readonly clock: Pick<Clock, 'monotonic'>
  readonly scans: Pick<DueScans, 'hasUnreadTasks' | 'cursors'>
  /** Counts the tasks in the queues. Without a tenant, it counts all tasks of the handler. */
  readonly found: (handler: string, tenant?: string) => number
  /** Returns the counts of the owned ranges. */
  readonly stored: () => ReturnType<TaskCounts<LiveRun>['byHandler']>
}

interface Bounds {
  /** No fewer of the handler's tasks are waiting. */
  readonly queued: number
  /** No more of the handler's tasks are waiting outside the queues. */
  readonly unfoundMax: number
}

/** Reading the stored counts visits every record in memory, so calls share the result for this time. */
const REUSE_MS = 100

export class WaitingCounts {
  readonly #parts: WaitingCountsParts
  #last: { at: number; cursors: unknown; byHandler: Map<string, Bounds> } | undefined

  constructor(parts: WaitingCountsParts) {
    this.#parts = parts
  }

  /**
   * Returns whether at least `limit` tasks are waiting. Returns undefined if that is not known yet, or would be unknown
   * after `adding` more tasks.
   */
  hasReached(limit: number, handler: string, tenant?: string, adding = 0): boolean | undefined {
    const { scans, found } = this.#parts
    const count = found(handler, tenant)
    if (count >= limit || !scans.hasUnreadTasks) return count >= limit
    if (scans.cursors === undefined) return undefined
    const { queued = 0, unfoundMax = 0 } = this.#bounds().get(handler) ?? {}
    if (count + adding + unfoundMax < limit) return false
    if (tenant === undefined && queued >= limit) return true
    return scans.cursors.readAllOf(handler, tenant) ? false : undefined
  }

  #bounds(): Map<string, Bounds> {
    const { clock, scans, stored, found } = this.#parts
    const [at, { cursors }, last] = [clock.monotonic(), scans, this.#last]
    // Each takeover has new cursors.
    if (last !== undefined && last.cursors === cursors && at < last.at + REUSE_MS) return last.byHandler
    const byHandler = new Map<string, Bounds>()
    for (const [handler, { queued, furtherQueued, scheduled, retrying, sleeping, running }] of stored()) {
      const all = queued + furtherQueued + scheduled + retrying + sleeping + running
      byHandler.set(handler, { queued, unfoundMax: Math.max(0, all - found(handler)) })
    }
    this.#last = { at, cursors, byHandler }
    return byHandler
  }
}
