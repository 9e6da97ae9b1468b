/**
 * The due tasks that wait behind the dispatcher's queues. Each has an entry in a lane (backlog-lanes.ts), so its record
 * can leave memory. A task that finds room in the dispatcher and no lane ahead of it never gets an entry.
 *
 * Invariants, tested by test/node/backlog/backlog-order.slow.test.ts:
 * - A due task of an owned range is in memory, has an entry, or has yet to be read by the due loader.
 * - A task has at most one entry, and a change to the task removes it. The lanes therefore count the waiting tasks.
 *
 * The due-time index remains the durable copy. A restarted node or a new owner rebuilds the lanes from it.
 */

import { InvariantError } from '../../../errors.ts'
import { ChurnMap } from '../../../lib/collections/fast-maps.ts'
import { type PayloadWeigher, weightOf } from '../../../model/task/payload-weight.ts'
import type { DueSummary } from '../../store/indexes/due-summary.ts'
import { type LaneKey, lanePrefixOf } from '../../store/indexes/lane-index.ts'
import type { ByteString } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { Lane, Lanes } from './backlog-lanes.ts'
import type { Overflow, OverflowParts } from './backlog-overflow.ts'
import { BacklogReader, type BacklogReaderParts } from './backlog-reader.ts'
import type { LaneCursors } from './lane-cursors.ts'
import { OverflowCounts } from './overflow-counts.ts'
import { Overflows } from './overflows.ts'
import { queueEntry, weightOfEntry } from './queue-entry.ts'
import { requeueTagOf, requeueTimeOf } from './queued-list.ts'

interface BacklogParts extends Omit<BacklogReaderParts, 'admit' | 'lanes'> {
  readonly store: BacklogReaderParts['store'] & Pick<TaskStore<LiveRun>, 'identity' | 'writesBlockedBy'>
  readonly weigh: PayloadWeigher
  /** Returns true if the due loader has read the range up to this due time. */
  readonly isRead: (range: number, due: number) => boolean
  readonly adopt: (record: LiveRecord) => void
  readonly cursors: () => LaneCursors | undefined
  readonly takeBack: OverflowParts['takeBack']
}

/** Locates the entry of a task whose record is in memory. */
interface Place {
  readonly key: LaneKey
  readonly entry: ByteString
  /** False if the record was only read from the index. The lane then has either this entry or none. */
  readonly wasAdded: boolean
}

/** The share of `backlogMax` for the records that stay in memory while they wait. */
const RESIDENT_SHARE = 1 / 4
/** The number of IDs that startup remembers for each unit of `backlogMax`. It covers the tasks of a full journal. */
const ADDED_BEFORE_SCAN_FACTOR = 8

export class Backlog {
  readonly overflowCounts: OverflowCounts
  readonly #residentWeightMax: number
  readonly #parts: BacklogParts
  readonly #lanes: Lanes
  readonly #overflows: Overflows
  readonly #reader: BacklogReader
  readonly #places = new ChurnMap<string, Place>()
  #residentWeight = 0
  /**
   * The tasks that got an entry during startup, although the scan had not reached them. The scan can add any other task
   * without looking for an earlier entry in the store. Undefined after the first scan, and if there were too many.
   */
  #addedBeforeScan: Set<string> | undefined = new Set()
  readonly #addedBeforeScanMax: number
  /** The task that has left its lane, while it passes through the lifecycle. */
  #admitted: string | undefined

  constructor(backlogMax: number, parts: BacklogParts) {
    this.#residentWeightMax = backlogMax * RESIDENT_SHARE
    this.#addedBeforeScanMax = backlogMax * ADDED_BEFORE_SCAN_FACTOR
    this.#parts = parts
    this.#lanes = new Lanes(backlogMax, parts)
    this.#overflows = new Overflows({ ...parts, lanes: this.#lanes, lanesMax: backlogMax })
    this.overflowCounts = new OverflowCounts(this.#overflows, parts)
    this.#reader = new BacklogReader(backlogMax, {
      ...parts,
      lanes: this.#lanes,
      admit: record => {
        this.#admitted = record.id
        parts.adopt(record)
        this.#admitted = undefined
      },
    })
  }

  get size(): number {
    return this.#lanes.taskCount + this.#overflows.taskCount
  }

  /** True if any record in memory may have an entry. */
  get hasRecords(): boolean {
    return this.#places.size > 0
  }

  isTurnOf({ id }: LiveRecord): boolean {
    return this.#admitted === id
  }

  /** Returns the lane or the overflow in which tasks with this handler, priority and tenant may be waiting, if any. */
  laneOf(key: LaneKey): Lane | Overflow | undefined {
    return (this.#lanes.count === 0 ? undefined : this.#lanes.find(key)) ?? this.#overflows.find(key)
  }

  /** Returns true if a task with this handler, priority and tenant must enter a lane, because others may precede it. */
  mayPrecede(key: LaneKey): boolean {
    const lane = this.laneOf(key)
    if (lane instanceof Lane || lane?.mayHold(key.tenant ?? '') === true) return true
    const cursors = this.#parts.cursors()
    return cursors !== undefined && !(cursors.isOpen && cursors.isExhausted(lanePrefixOf(key)))
  }

  /** True if the records of further waiting tasks would not stay in memory. */
  get isLarge(): boolean {
    return this.size > this.#residentWeightMax || this.#residentWeight > this.#residentWeightMax
  }

  /** Omits the lanes that belong to an overflow. */
  lanesOf(queue: string): Iterable<Lane> {
    return this.#lanes.of(queue)
  }

  overflowsOf(queue: string): Overflow[] {
    return this.#overflows.ofQueue(queue)
  }

  /** Counts the tenant's tasks that are ahead of this task in the lane. */
  async countAhead(lane: Lane | Overflow, record: LiveRecord): Promise<number> {
    const entry = this.#entryOf(record)
    return lane instanceof Lane
      ? lane.loading + (await this.#parts.lists.countBelow(lane.list, entry))
      : lane.countAhead(record.definition.tenant ?? '', entry)
  }

  has({ id }: LiveRecord): boolean {
    return this.#places.has(id)
  }

  add(record: LiveRecord): void {
    this.remove(record)
    const { definition } = record
    const entry = this.#entryOf(record)
    this.#places.set(record.id, { key: definition, entry, wasAdded: true })
    if ((this.#addedBeforeScan?.add(record.id).size ?? 0) > this.#addedBeforeScanMax) this.rescanning()
    this.#residentWeight += weightOfEntry(entry)
    // The lane may still have this entry, if the task's range was deleted and then copied here again.
    this.#addEntry(definition, entry, false, requeueTagOf(entry, requeueTimeOf(record)))
  }

  /** Adds a task whose record is only in the index. */
  addStored(id: string, due: number, summary: DueSummary): void {
    const weight = this.#parts.weigh(summary.payloadBytes)
    const entry = queueEntry(due, summary.hlc, weight, id)
    this.#addEntry(summary, entry, this.#addedBeforeScan?.has(id) === false)
  }

  /** Called when the due loader has adopted the task. */
  scanned({ id }: LiveRecord): void {
    this.#addedBeforeScan?.delete(id)
  }

  /** Called when the scan at startup has ended, or when a scan begins that may pass the same tasks. */
  rescanning(): void {
    this.#addedBeforeScan = undefined
  }

  remove(record: LiveRecord): void {
    const place = this.#places.size === 0 || record.outbox ? undefined : this.#places.get(record.id)
    // The entry may belong to a newer task with the same ID.
    if (place === undefined || (record.gone && this.#parts.store.inMemory(record.id) !== undefined)) return
    this.evicted(record)
    const lane = this.laneOf(place.key)
    if (lane instanceof Lane) this.#parts.lists.delete(lane.list, place.entry)
    else lane?.delete(place.key.tenant ?? '', place.entry)
  }

  /** Called when a record has been read from the index. After a change, the record no longer leads to its entry. */
  loaded(record: LiveRecord): void {
    if (this.laneOf(record.definition) === undefined) return
    this.evicted(record)
    this.#places.set(record.id, { key: record.definition, entry: this.#entryOf(record), wasAdded: false })
  }

  /** Called when a record has left memory. Its entry remains. */
  evicted({ id }: LiveRecord): void {
    const place = this.#places.size === 0 ? undefined : this.#places.get(id)
    if (place === undefined) return
    this.#places.delete(id)
    if (place.wasAdded) this.#residentWeight -= weightOfEntry(place.entry)
    if (this.#places.size === 0 && this.#residentWeight !== 0)
      throw new InvariantError(
        `the backlog has no record in memory, but counts a weight of ${this.#residentWeight}`,
      )
  }

  isEvictable(record: LiveRecord): boolean {
    const place = this.#places.size === 0 ? undefined : this.#places.get(record.id)
    if (place === undefined) return false
    if (place.wasAdded) return this.#residentWeight > this.#residentWeightMax
    // The due loader expects the records that it has yet to adopt to stay in memory.
    return this.hasWaited(record)
  }

  /** Returns true if the task has been in a lane since its last change. */
  hasWaited(record: LiveRecord): boolean {
    const place = this.#places.get(record.id)
    if (place === undefined || place.entry !== this.#entryOf(record)) return false
    return place.wasAdded || this.#admitted === record.id || this.#parts.isRead(record.range, record.dueAt)
  }

  unthrottle(handler: string, tenant: string): void {
    if (this.#overflows.isEmpty) return
    for (const overflow of this.#overflows.ofHandler(handler)) overflow.unpark(tenant)
  }

  removeExhaustedLanes(): void {
    this.#lanes.removeExhausted()
  }

  refill(): void {
    this.overflowCounts.releaseBlockedCallers()
    this.#reader.refill()
  }

  /** Queues the first tasks of every lane. Called once those tasks are known. */
  start(): void {
    for (const lane of this.#lanes.start()) this.#reader.admitLoaded(lane)
    for (const overflow of this.#overflows.all) overflow.update()
  }

  stop(): Promise<void> {
    this.overflowCounts.stop()
    return this.#reader.stop()
  }

  /** `isNew` promises that the task has no entry. */
  #addEntry(key: LaneKey, entry: ByteString, isNew: boolean, tag?: number): void {
    const { queue, policy, tenant = '' } = key
    const lane =
      this.laneOf(key) ??
      (this.#lanes.hasRoom(queue, policy.priority)
        ? this.#lanes.create(key, weightOfEntry(entry))
        : this.#createOverflow(key))
    if (lane instanceof Lane) this.#parts.lists.add(lane.list, entry, isNew, tag)
    else lane.add(tenant, entry, isNew, tag)
  }

  #createOverflow({ queue, policy }: LaneKey): Overflow {
    const overflow = this.#overflows.create(queue, policy.priority)
    this.overflowCounts.created(overflow)
    return overflow
  }

  #entryOf({ dueAt, hlc, definition, id }: LiveRecord): ByteString {
    return queueEntry(dueAt, hlc, weightOf(definition, this.#parts.weigh), id)
  }
}
