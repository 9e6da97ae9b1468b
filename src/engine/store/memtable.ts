/**
 * Holds the task records that are in memory. There are four kinds:
 *
 * - A live record is an active task in the range that its ID hashes to.
 * - An outbox record is a follow-up for another range. It waits in the range of the run that created it.
 * - An ended record is a finished task that is retained until all replicas know that it finished.
 * - A tombstone is a dropped record that a flush has yet to delete from the index.
 *
 * A standalone store has only live records and tombstones, and does not group them by range.
 */

import { LastLookupCachingMap, LazyIndex } from '../../lib/collections/fast-maps.ts'
import { rangeOf } from '../../lib/hash.ts'
import { hasEnded } from '../../model/task/merge.ts'
import { RECURRING_OVERHEAD_BYTES } from '../../model/task/payload-weight.ts'
import {
  BEFORE_ALL_TIMES,
  type EndedEntry,
  NEVER,
  type Run,
  type TaskRecord,
} from '../../model/task/record.ts'
import { LiveRecords } from './live-records.ts'

/** What remains of a dropped record until a flush deletes it from the index. */
export type Tombstone = Pick<
  TaskRecord,
  'id' | 'range' | 'life' | 'outbox' | 'indexedDue' | 'indexedGroup' | 'indexedLane' | 'segment' | 'gone'
>

/** Call this when `record` takes the place of `previous`, so that its flush replaces what the index has for the ID. */
export function inheritIndexState(record: Tombstone, previous: Tombstone): void {
  record.indexedDue = previous.indexedDue
  record.indexedGroup = previous.indexedGroup
  record.indexedLane = previous.indexedLane
}

/** The records of one range. */
interface RangeRecords<R extends Run> {
  /** The live records, including the outbox. */
  readonly live: SlotList<TaskRecord<R>>
  readonly outbox: Map<string, TaskRecord<R>>
  /** Live records of the strict commit protocol (model/task/staged.ts). */
  readonly staged: Set<TaskRecord<R>>
  readonly ended: EndedList<R>
  /** Live records whose finished runs or old versions can be pruned once all replicas have them. */
  readonly toPrune: Set<TaskRecord<R>>
}

class EndedRecordEntry<R extends Run> implements EndedEntry<R> {
  readonly record: TaskRecord<R>
  readonly endAt: number
  readonly bytes: number
  isRead: boolean
  slot = -1

  constructor(record: TaskRecord<R>, isRead: boolean) {
    this.record = record
    this.endAt = endTimeOf(record)
    this.bytes = memoryOf(record)
    this.isRead = isRead
  }
}

interface MemtableOptions {
  readonly ranges: number
  readonly replicated: boolean
  /** How long a finished record is retained for replicas that have not seen it finish. */
  readonly endedKeepMs: number
}

export class Memtable<R extends Run> {
  readonly options: MemtableOptions
  readonly live = new LiveRecords<R>()
  readonly tombstones = new Map<string, Tombstone>()
  readonly #ranges = new LastLookupCachingMap<number, RangeRecords<R>>()
  /** The finished records, in the order in which they finished on this replica. */
  readonly #ended = new SlotList<EndedEntry<R>>()
  #outboxCount = 0
  #newestTombstoneSegment = 0
  #newestTombstoneBytes = 0
  /** Caches the last hashed ID, which is often requested several times in a row. The empty string hashes to range 0. */
  #hashedId = ''
  #hashedRange = 0
  endedBytes = 0
  /** Is notified of each record that is read from the index, and of each deleted range. */
  observer: { loaded(record: TaskRecord<R>): void; rangeDeleted(range: number): void } | undefined
  /** Called for each record that is changed or dropped. */
  onChanged: ((record: TaskRecord<R>) => void) | undefined

  constructor(options: MemtableOptions) {
    this.options = options
  }

  get size(): number {
    return this.live.size + this.#outboxCount
  }

  get replicated(): boolean {
    return this.options.replicated
  }

  /** Returns the range of an ID. A caller that already knows the range can pass it to prime the cache. */
  rangeOf(id: string, known = -1): number {
    if (known >= 0) {
      this.#hashedId = id
      this.#hashedRange = known
    } else if (id !== this.#hashedId) {
      this.#hashedId = id
      this.#hashedRange = rangeOf(id, this.options.ranges)
    }
    return this.#hashedRange
  }

  /** Returns the range's partition of the task counts and the dead letter index. A standalone store has only one. */
  partitionOf(range: number): number {
    return this.options.replicated ? range : 0
  }

  isOutbox(range: number, id: string): boolean {
    return this.options.replicated && this.rangeOf(id) !== range
  }

  keyOf(record: Tombstone): string {
    return record.outbox ? outboxKey(record.range, record.id) : record.id
  }

  range(range: number): RangeRecords<R> | undefined {
    return this.#ranges.get(range)
  }

  ranges(): Iterable<readonly [number, RangeRecords<R>]> {
    return this.#ranges
  }

  /** Returns all live, outbox and ended records. */
  records(): TaskRecord<R>[] {
    const others = [...this.#ranges.values()].flatMap(({ outbox, ended }) => [
      ...outbox.values(),
      ...ended.values(),
    ])
    return [...this.live.values(), ...others]
  }

  /** The ended record of an id, in the id's own range. */
  findEndedRecord(id: string): TaskRecord<R> | undefined {
    return this.#ended.size === 0 ? undefined : this.#ranges.get(this.rangeOf(id))?.ended.find(id)
  }

  /** The live or ended record of a range. */
  find(range: number, id: string): TaskRecord<R> | undefined {
    if (!this.options.replicated) return this.live.get(id)
    const records = this.#ranges.get(range)
    if (records === undefined) return undefined
    return (this.isOutbox(range, id) ? records.outbox.get(id) : this.live.get(id)) ?? records.ended.find(id)
  }

  /** The tombstone does not reference the record, so the payload is released long before the segment is flushed. */
  addTombstone(record: TaskRecord<R>): void {
    const { id, range, life, outbox, indexedDue, indexedGroup, indexedLane, segment } = record
    this.tombstones.set(this.keyOf(record), {
      id,
      range,
      life,
      outbox,
      indexedDue,
      indexedGroup,
      indexedLane,
      segment,
      gone: true,
    })
    this.#newestTombstoneBytes =
      this.tombstoneBytesOf(segment) + TOMBSTONE_BYTES + memoryOf(record) * DROPPED_RECORD_SHARE
    this.#newestTombstoneSegment = segment
  }

  /** Returns how much the tombstones count towards the memory of the current segment. */
  tombstoneBytesOf(currentSegment: number): number {
    return currentSegment === this.#newestTombstoneSegment ? this.#newestTombstoneBytes : 0
  }

  tombstoneOf(range: number, id: string): Tombstone | undefined {
    return this.tombstones.get(this.isOutbox(range, id) ? outboxKey(range, id) : id)
  }

  /** Whether this exact object is in the memtable, as a live or finished record. */
  has(record: TaskRecord<R>): boolean {
    if (!this.options.replicated) return !record.gone && this.live.get(record.id) === record
    const records = this.#ranges.get(record.range)
    return records !== undefined && (records.live.has(record) || records.ended.has(record))
  }

  /**
   * Files a record according to its state. Its range must not have another record with the same ID. `matchesIndex`
   * means that the record was just read from the index.
   */
  put(record: TaskRecord<R>, matchesIndex = false): void {
    if (matchesIndex) this.observer?.loaded(record)
    if (!this.options.replicated) {
      this.live.set(record.id, record)
      return
    }
    if (record.slot < 0) record.outbox = this.rangeOf(record.id) !== record.range
    const records = this.#getOrCreateRange(record.range)
    if (hasEnded(record)) {
      this.#unlink(records, record)
      record.gone = true
      records.ended.add(record)
      this.#trackEnded(record, matchesIndex)
      return
    }
    if (record.gone) this.#unlink(records, record)
    record.gone = false
    if (!records.live.has(record)) records.live.add(record)
    if (matchesIndex) this.markPrunable(record)
    if (record.definition.kind === 'staged') records.staged.add(record)
    if (record.outbox) {
      if (records.outbox.get(record.id) === undefined) this.#outboxCount++
      records.outbox.set(record.id, record)
    } else this.live.set(record.id, record)
  }

  /** Removes a live or finished record. */
  remove(record: TaskRecord<R>): void {
    if (!this.options.replicated) {
      if (this.live.get(record.id) === record) this.live.delete(record.id)
      return
    }
    const records = this.#ranges.get(record.range)
    if (records === undefined) return
    this.#unlink(records, record)
    if (records.live.size === 0 && records.ended.size === 0) this.#ranges.delete(record.range)
  }

  /** Marks the record for pruning once all replicas have its changes. */
  markPrunable(record: TaskRecord<R>): void {
    if (!record.gone && record.isPrunable) this.#getOrCreateRange(record.range).toPrune.add(record)
  }

  /** True if the record must not leave memory. */
  mustRetain(record: TaskRecord<R>): boolean {
    if (!this.options.replicated) return false
    if (record.gone) return record.endedEntry?.isRead !== true
    return record.outbox || record.definition.kind === 'staged'
  }

  /** Returns the timestamp of the record's entry in the due-time index. */
  dueOf(record: TaskRecord<R>): number {
    if (!this.options.replicated) return record.dueAt
    if (hasEnded(record)) return endTimeOf(record) + this.options.endedKeepMs
    return record.outbox ? 0 : record.dueAt
  }

  /** Returns the finished records, oldest first. */
  ended(): Iterable<EndedEntry<R>> {
    return this.#ended.values()
  }

  #getOrCreateRange(range: number): RangeRecords<R> {
    let records = this.#ranges.get(range)
    if (records === undefined) {
      records = {
        live: new SlotList(),
        outbox: new Map(),
        staged: new Set(),
        ended: new EndedList(),
        toPrune: new Set(),
      }
      this.#ranges.set(range, records)
    }
    return records
  }

  /** Removes the record from the finished or the live collections, depending on `record.gone`. */
  #unlink(records: RangeRecords<R>, record: TaskRecord<R>): void {
    if (!(record.gone ? records.ended : records.live).delete(record)) return
    const { id } = record
    if (record.gone) {
      const entry = record.endedEntry as EndedEntry<R>
      record.endedEntry = undefined
      this.endedBytes -= entry.bytes
      this.#ended.delete(entry)
      return
    }
    if (records.toPrune.size > 0) records.toPrune.delete(record)
    if (records.staged.size > 0) records.staged.delete(record)
    if (record.outbox) {
      records.outbox.delete(id)
      this.#outboxCount--
    } else this.live.delete(id)
  }

  #trackEnded(record: TaskRecord<R>, isRead: boolean): void {
    const entry = new EndedRecordEntry(record, isRead)
    record.endedEntry = entry
    this.#ended.add(entry)
    this.endedBytes += entry.bytes
  }
}

/** A list in insertion order. Each item stores its own index, so adding and removing need no lookup. */
class SlotList<T extends { slot: number }> {
  #slots: Array<T | undefined> = []
  size = 0

  has(item: T): boolean {
    return item.slot >= 0 && this.#slots[item.slot] === item
  }

  add(item: T): void {
    item.slot = this.#slots.push(item) - 1
    this.size++
  }

  delete(item: T): boolean {
    if (!this.has(item)) return false
    this.#slots[item.slot] = undefined
    item.slot = -1
    this.size--
    if (this.#slots.length > EMPTY_SLOTS_MAX + 2 * this.size) {
      const items = this.values()
      for (let slot = 0; slot < items.length; slot++) (items[slot] as T).slot = slot
      this.#slots = items
    }
    return true
  }

  /** Returns a copy of the current items. */
  values(): T[] {
    // `filter()` would grow its result repeatedly.
    const items = new Array<T>(this.size)
    let count = 0
    for (const item of this.#slots) if (item !== undefined) items[count++] = item
    return items
  }
}

/** The finished records of a range. They are indexed by ID lazily, because most are never looked up. */
class EndedList<R extends Run> extends SlotList<TaskRecord<R>> {
  readonly #index = new LazyIndex(() => this.values())

  find(id: string): TaskRecord<R> | undefined {
    return this.size === 0 ? undefined : this.#index.get(id)
  }

  override add(record: TaskRecord<R>): void {
    super.add(record)
    this.#index.added(record)
  }

  override delete(record: TaskRecord<R>): boolean {
    if (!super.delete(record)) return false
    if (this.size > 0) this.#index.deleted(record)
    else this.#index.emptied()
    return true
  }
}

/** A list is compacted when its empty slots outnumber its items by more than this. */
const EMPTY_SLOTS_MAX = 256

/** The approximate memory overhead of a record and of a run, excluding their encoded data. */
export const RECORD_OVERHEAD_BYTES = 400
const RUN_OVERHEAD_BYTES = 200
const ACTION_BYTES = 160
/** The memory of a tombstone, including the deletions that its flush writes in one batch. */
const TOMBSTONE_BYTES = 600
/** A dropped record uses no memory, but replay reads it again. Counting this share of its size bounds the startup time. */
const DROPPED_RECORD_SHARE = 1 / 8

/** Estimates the memory of a record, in bytes. */
export function memoryOf({ definition, runs, actions: log }: TaskRecord): number {
  let bytes = RECORD_OVERHEAD_BYTES + definition.end - definition.start
  if (definition.recurring) bytes += RECURRING_OVERHEAD_BYTES
  for (const { body, steps } of runs) bytes += RUN_OVERHEAD_BYTES + body.length + (steps?.recordBytes ?? 0)
  if (log === undefined) return bytes
  for (const { definition: earlier = definition } of log.actions)
    bytes += ACTION_BYTES + (earlier === definition ? 0 : earlier.end - earlier.start)
  return bytes
}

/**
 * Returns the map key of an outbox record. It cannot collide with a task ID, because IDs contain no control characters.
 */
function outboxKey(range: number, id: string): string {
  return `${range}\u0001${id}`
}

/** Derives the end time from the record's own fields, so that all replicas agree on it. */
function endTimeOf(record: TaskRecord): number {
  // Hybrid logical clock values are in microseconds.
  const stamp = Math.max(record.hlc, record.cancelVersion?.hlc ?? BEFORE_ALL_TIMES) / 1000
  let at = Math.max(record.life, Math.floor(stamp))
  for (const run of record.runs) if (run.endedAt > at) at = run.endedAt
  return Math.min(at, NEVER)
}
