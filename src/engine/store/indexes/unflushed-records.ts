/**
 * Tracks the records whose latest state is only in the journal, and the memory that they use. They are grouped by the
 * oldest segment that changed them, because that segment's flush must write them. Each group is an intrusive doubly
 * linked list, so removal is O(1) and creates no garbage.
 */

import { InvariantError } from '../../../errors.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import { memoryOf } from '../memtable.ts'

interface SegmentRecords<R extends Run> {
  head: TaskRecord<R> | undefined
  bytes: number
}

export class UnflushedRecords<R extends Run> {
  readonly #segments = new LastLookupCachingMap<number, SegmentRecords<R>>()
  /** The memory of all listed records. A record that grows while it is listed fills the journal instead. */
  bytes = 0

  bytesOf(segment: number): number {
    return this.#segments.get(segment)?.bytes ?? 0
  }

  /** Adds the record to this segment's list, unless it is already listed for the same or an older segment. */
  add(record: TaskRecord<R>, segment: number): void {
    if (record.segment !== 0 && record.segment <= segment) return
    this.remove(record)
    let list = this.#segments.get(segment)
    if (list === undefined) {
      list = { head: undefined, bytes: 0 }
      this.#segments.set(segment, list)
    }
    record.segment = segment
    record.unflushedNext = list.head
    record.unflushedBytes = memoryOf(record)
    if (list.head !== undefined) list.head.unflushedPrev = record
    list.head = record
    list.bytes += record.unflushedBytes
    this.bytes += record.unflushedBytes
  }

  remove(record: TaskRecord<R>): void {
    const { segment, unflushedPrev, unflushedNext, unflushedBytes } = record
    record.segment = 0
    if (unflushedBytes === 0) return
    const list = this.#segments.get(segment) as SegmentRecords<R>
    if (unflushedPrev !== undefined) unflushedPrev.unflushedNext = unflushedNext
    else list.head = unflushedNext
    if (unflushedNext !== undefined) unflushedNext.unflushedPrev = unflushedPrev
    if (list.head === undefined) this.#segments.delete(segment)
    list.bytes -= unflushedBytes
    this.bytes -= unflushedBytes
    record.unflushedPrev = undefined
    record.unflushedNext = undefined
    record.unflushedBytes = 0
  }

  /** The records of the oldest segment. */
  recordsOfSegment(segment: number): TaskRecord<R>[] {
    for (const other of this.#segments.keys())
      if (other < segment)
        throw new InvariantError(`journal segment ${segment} was flushed before the older segment ${other}`)
    const records: TaskRecord<R>[] = []
    for (let at = this.#segments.get(segment)?.head; at !== undefined; at = at.unflushedNext) records.push(at)
    return records
  }
}
