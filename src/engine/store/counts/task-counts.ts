/**
 * Counts tasks by handler and state without reading them, and maintains the dead letter index and the lane index.
 *
 * Invariant: the stored counts and entries match the records in the index, because one batch writes them all. Each
 * record and tombstone in memory remembers the group of its stored version. A flush therefore needs no read, and a
 * query can replace the stored version's count with the current one.
 */

import { InvariantError } from '../../../errors.ts'
import { NO_TASKS, QUEUE_STATES, type QueueState } from '../../../model/task/controls/queues.ts'
import { NEVER, type Run, type TaskRecord } from '../../../model/task/record.ts'
import type { CountGroup } from '../../../model/task/states.ts'
import { deadRunOf } from '../../../model/task/transitions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { deadLetterOf, putDeadLetter } from '../dead-letters/entry.ts'
import { laneEntryOf, moveLaneEntry, tryDecodeStored } from '../indexes/lane-index.ts'
import { deadLetterKey, keysWithPrefix, OLD_CHECKPOINT_KEY } from '../keys.ts'
import type { Memtable, Tombstone } from '../memtable.ts'
import type { StoreMeta } from '../meta.ts'
import { pagesOf } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import {
  FAMILIES,
  furtherRunsOf,
  groupOf,
  INTERNAL_DEAD_LETTERS,
  isStillQueued,
  queuedSince,
  queueStateOf,
} from './group.ts'
import { OverdueCounts } from './overdue-counts.ts'
import type { RecountProgress } from './recount-progress.ts'
import { INVALIDATE_COUNTS, StoredCounts } from './stored-counts.ts'

interface HandlerCounts extends Record<QueueState, number> {
  /** The stored counts cover only one run per task. */
  furtherQueued: number
  furtherRunning: number
  /** When the oldest queued task in memory became due, or NEVER. */
  queuedSince: number
}

type CountsByHandler = Map<string, HandlerCounts>

export class TaskCounts<R extends Run> {
  readonly overdue = new OverdueCounts()
  readonly #memory: Memtable<R>
  /** Includes the batch in flight. A failed batch is either retried unchanged or stops the engine. */
  readonly #stored: StoredCounts
  /** The further queued runs of the recurring tasks that a backlog has evicted, by task ID. Startup loads all such tasks. */
  readonly #evictedRuns = new Map<string, { range: number; name: string; count: number }>()

  constructor(memory: Memtable<R>, { lanesFrom, summariesFrom }: StoreMeta) {
    this.#memory = memory
    this.#stored = new StoredCounts({ lanesFrom, summariesFrom, replicated: memory.replicated })
  }

  /** Call this before the journal is replayed. `isDamaged` means that the store may have lost data. */
  async open(store: RetryingStore, isDamaged: boolean, progress: RecountProgress): Promise<void> {
    if (isDamaged || !(await this.#stored.load(store))) await this.#recount(store, progress)
  }

  /**
   * Rebuilds the counts and both indexes from the records. The counts are invalid from the first write to the last, so the
   * next startup repeats an interrupted recount.
   */
  async #recount(store: RetryingStore, progress: RecountProgress): Promise<void> {
    await store.write([INVALIDATE_COUNTS, { type: 'del', key: OLD_CHECKPOINT_KEY }], true)
    await store.clear(keysWithPrefix('b'))
    await store.clear(keysWithPrefix('f'))
    await store.clear(keysWithPrefix('l'))
    const ops: StoreOp[] = []
    for await (const page of pagesOf(store, keysWithPrefix('t'))) {
      for (const [key, value] of page) {
        // A corrupt record is reported when the engine loads its task.
        const record = tryDecodeStored(key, value, this.#memory)
        if (record !== undefined) this.put(record, ops)
      }
      if (ops.length > 0) await store.write(ops.splice(0), false)
      progress.add(page.length)
    }
    this.#stored.takeOps(ops)
    await store.write(ops, false)
    progress.finish()
  }

  // --- reading

  /** Only a mesh member may pass `ranges`. The result includes INTERNAL_DEAD_LETTERS, but no drafts or deferred changes. */
  byHandler(now: number, ranges?: ReadonlySet<number>): CountsByHandler {
    const memory = this.#memory
    const result: CountsByHandler = new Map()
    const add = (name: string, state: QueueState, amount: number): HandlerCounts => {
      let counts = result.get(name)
      if (counts === undefined) {
        counts = { ...NO_TASKS, furtherQueued: 0, furtherRunning: 0, queuedSince: NEVER }
        result.set(name, counts)
      }
      counts[state] += amount
      return counts
    }
    const subtractStored = ({ indexedGroup, range }: Tombstone): void => {
      if (indexedGroup !== undefined && ranges?.has(range) !== false)
        add(indexedGroup.name, indexedGroup.state, -1)
    }
    const addCurrent = (record: TaskRecord): void => {
      // During a backlog, most records in memory are already counted correctly, and are not the oldest.
      const known = isStillQueued(record) ? result.get((record.indexedGroup as CountGroup).name) : undefined
      if (known !== undefined && record.indexedDue >= known.queuedSince) return
      subtractStored(record)
      const state = queueStateOf(record, now)
      if (state === undefined) {
        if (groupOf(record) === INTERNAL_DEAD_LETTERS) add(INTERNAL_DEAD_LETTERS.name, 'dead', 1)
        return
      }
      const counts = add(record.definition.name, state, 1)
      const furtherQueued = furtherRunsOf(record, 'queued', now)
      counts.furtherQueued += furtherQueued
      counts.furtherRunning += furtherRunsOf(record, 'running', now)
      if (state === 'queued' || furtherQueued > 0)
        counts.queuedSince = Math.min(counts.queuedSince, queuedSince(record))
    }
    for (const [range, { name, state }, count] of this.#stored.entries())
      if (ranges?.has(range) !== false && name !== FAMILIES.name) add(name, state, count)
    for (const [range, { name, state }, count] of this.overdue.entries(now))
      if (ranges?.has(range) !== false) add(name, state, -count).queued += count
    for (const { range, name, count } of this.#evictedRuns.values())
      if (ranges?.has(range) !== false) add(name, 'queued', 0).furtherQueued += count
    for (const tombstone of memory.tombstones.values()) subtractStored(tombstone)
    if (!memory.replicated) for (const record of memory.live.values()) addCurrent(record)
    for (const [range, { live, ended }] of memory.ranges()) {
      if (ranges?.has(range) === false) continue
      for (const record of live.values()) addCurrent(record)
      for (const record of ended.values()) subtractStored(record)
    }
    for (const [name, counts] of result)
      if (QUEUE_STATES.every(state => counts[state] === 0)) result.delete(name)
    return result
  }

  /** The number of dead letters, including internal records. */
  get dead(): number {
    const memory = this.#memory
    let count = 0
    for (let partition = memory.partitionOf(memory.options.ranges - 1); partition >= 0; partition--)
      count += this.storedDeadIn(partition)
    if (count > 0) for (const { indexedGroup } of this.#overlay()) if (indexedGroup?.state === 'dead') count--
    for (const record of memory.live.recurringOrFailed()) if (deadRunOf(record) !== undefined) count++
    return count
  }

  hasStoredFamilies(range: number): boolean {
    return this.#stored.has(range, FAMILIES)
  }

  storedDeadIn(partition: number): number {
    return this.#stored.total(partition, 'dead')
  }

  /** Yields everything in memory that can supersede a counted record of the index. */
  *#overlay(): Generator<Tombstone> {
    yield* this.#memory.live.values()
    yield* this.#memory.tombstones.values()
    for (const { record } of this.#memory.ended()) yield record
  }

  // --- notifications from the memtable

  loaded(record: TaskRecord<R>): void {
    record.indexedGroup = groupOf(record)
    record.indexedLane = laneEntryOf(record)
    this.overdue.loaded(record)
    if (this.#evictedRuns.size > 0) this.#evictedRuns.delete(record.id)
  }

  evicted(record: TaskRecord<R>): void {
    this.overdue.evicted(record)
    // A queued run is queued at any time.
    const count = furtherRunsOf(record, 'queued', 0)
    if (count > 0)
      this.#evictedRuns.set(record.id, { range: record.range, name: record.definition.name, count })
  }

  /** The next batch stores this. Until then, the deletion is in the journal, and replay repeats it. */
  rangeDeleted(range: number): void {
    this.#stored.clear(range)
    this.overdue.rangeDeleted(range)
    for (const [id, runs] of this.#evictedRuns) if (runs.range === range) this.#evictedRuns.delete(id)
  }

  // --- flushing (make all calls for a batch in the turn that encodes its records)

  /** Counts a record that the batch `ops` writes. */
  put(record: TaskRecord, ops: StoreOp[]): void {
    const group = groupOf(record)
    this.#move(record, group, ops)
    moveLaneEntry(record, laneEntryOf(record), ops)
    if (group?.state !== 'dead') return
    const deadLetter = deadLetterOf(record)
    if (deadLetter === undefined)
      throw new InvariantError(`task "${record.id}" is counted as dead without a failed run`)
    ops.push(putDeadLetter(this.#memory.partitionOf(record.range), deadLetter))
  }

  /** Stops counting a record that the batch `ops` deletes. */
  delete(tombstone: Tombstone, ops: StoreOp[]): void {
    this.#move(tombstone, undefined, ops)
    moveLaneEntry(tombstone, undefined, ops)
  }

  finishBatch(ops: StoreOp[]): void {
    if (this.#stored.hasChanges) this.#stored.takeOps(ops)
  }

  #move(record: Tombstone, to: CountGroup | undefined, ops: StoreOp[]): void {
    const from = record.indexedGroup
    record.indexedGroup = to
    if (from?.hasFamily !== to?.hasFamily && this.#memory.replicated)
      this.#stored.add(record.range, FAMILIES, to?.hasFamily === true ? 1 : -1)
    if (from?.name === to?.name && from?.state === to?.state) return
    const partition = this.#memory.partitionOf(record.range)
    if (from !== undefined) this.#stored.add(partition, from, -1)
    if (to !== undefined) this.#stored.add(partition, to, 1)
    if (from?.state === 'dead' && to?.state !== 'dead')
      ops.push({ type: 'del', key: deadLetterKey(partition, record.id) })
  }
}
