/**
 * A sorted list of queue entries that knows since when its tasks have been queued, although their records may have left
 * memory. The first entry alone cannot tell, because a retried task is sorted by its original due time.
 */

import { queuedSince } from '../store/counts/group.ts'
import { type ByteString, SortedList } from '../store/sorted-lists.ts'
import type { LiveRecord } from './live-run.ts'
import { stampOfEntry, timeOfEntry } from './queue-entry.ts'

export class QueuedList extends SortedList {
  /** No task in the list was queued before this time. */
  #floor = 0

  /** When the oldest task was queued, in epoch ms. Meaningless while the list is empty. */
  get queuedSince(): number {
    return Math.max(dueTimeOf(this.lowerBound), this.#floor)
  }

  /** Call this before each entry is added. `requeuedAt` is the result of `requeueTimeOf()`. */
  beforeAdd(entry: ByteString, requeuedAt = 0): void {
    const since = Math.max(dueTimeOf(entry), requeuedAt)
    this.#floor =
      this.size === 0 ? since : Math.min(since, Math.max(timeOfEntry(this.lowerBound), this.#floor))
  }
}

/** Returns when a task with an earlier attempt was queued. Returns 0 if the task's entry has that time. */
export function requeueTimeOf(record: LiveRecord): number {
  return record.runs.length === 0 ? 0 : queuedSince(record)
}

/** A task that was scheduled for the past has waited only since its creation. */
function dueTimeOf(entry: ByteString): number {
  return Math.max(timeOfEntry(entry), stampOfEntry(entry) / 1000)
}
