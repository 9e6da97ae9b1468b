/**
 * Estimates how many tasks the other members receive, so that the application can keep its lists of tasks on this node
 * without unbalancing the mesh (api/calls/list-placement.ts). A member sees the changes of every range that it
 * replicates, so the estimate needs no messages.
 */

import { LOAD_DECAY, LOCAL_LOAD_FACTOR_MAX } from '../../../model/wire/frame.ts'
import type { Replica } from '../../../protocols/replication/range/replica.ts'

/** A short task is created and completed. */
const CHANGES_PER_TASK = 2

export class PeerLoad {
  /** Each range's number of changes at the previous sample. */
  #totals = new Map<number, number>()
  /** Moving averages of the changes per range and second. */
  #ownChanges = 0
  #otherChanges = 0

  /**
   * Call this once per second. Returns the tasks per second of other members, scaled to this member's number of ranges.
   * Returns 0 if this member already receives more than its share.
   */
  sample(replicas: Iterable<Pick<Replica, 'range' | 'role' | 'ready' | 'synced'>>): number {
    const before = this.#totals
    this.#totals = new Map()
    const own = { ranges: 0, changes: 0 }
    const other = { ranges: 0, changes: 0 }
    for (const { range, role, ready, synced } of replicas) {
      // The changes that arrive in a copy of a range are not recent.
      if (!ready || (role !== 'owner' && role !== 'replica')) continue
      const { total } = synced
      const sum = role === 'owner' ? own : other
      sum.ranges++
      sum.changes += total - (before.get(range) ?? total)
      this.#totals.set(range, total)
    }
    this.#ownChanges = averaged(this.#ownChanges, own)
    this.#otherChanges = averaged(this.#otherChanges, other)
    if (this.#ownChanges > LOCAL_LOAD_FACTOR_MAX * this.#otherChanges) return 0
    return Math.floor((this.#otherChanges * own.ranges) / CHANGES_PER_TASK)
  }
}

function averaged(before: number, { ranges, changes }: { ranges: number; changes: number }): number {
  return before * LOAD_DECAY + (changes / Math.max(1, ranges)) * (1 - LOAD_DECAY)
}
