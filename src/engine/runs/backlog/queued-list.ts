/**
 * A sorted list of queue entries that knows since when its tasks have been queued, although their records may have left
 * memory. The first entry alone cannot tell, because a retried task is sorted by its original due time. The entry of
 * such a task has the time of the retry as its tag.
 */

import { NEVER } from '../../../model/task/record.ts'
import { queuedSince } from '../../store/counts/group.ts'
import { type ByteString, SortedList } from '../../store/sorted-lists.ts'
import type { LiveRecord } from '../live-run.ts'
import { stampOfEntry, timeOfEntry } from './queue-entry.ts'

export class QueuedList extends SortedList {
  /** When the oldest task was queued, in epoch ms. Meaningless while the list is empty. */
  get queuedSince(): number {
    const first = this.untaggedBound
    return Math.min(first === undefined ? NEVER : dueTimeOf(first), this.tags?.min ?? NEVER)
  }
}

/** Returns the tag for an entry. `requeuedAt` is the result of `requeueTimeOf()`. */
export function requeueTagOf(entry: ByteString, requeuedAt: number): number | undefined {
  return requeuedAt > 0 && requeuedAt > dueTimeOf(entry) ? requeuedAt : undefined
}

/** Returns when a task with an earlier attempt was queued. Returns 0 if the task's entry has that time. */
export function requeueTimeOf(record: LiveRecord): number {
  return record.runs.length === 0 ? 0 : queuedSince(record)
}

/** A task that was scheduled for the past has waited only since its creation. */
export function dueTimeOf(entry: ByteString): number {
  return Math.max(timeOfEntry(entry), stampOfEntry(entry) / 1000)
}
