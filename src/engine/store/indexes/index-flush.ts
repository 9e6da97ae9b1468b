/**
 * Flushes the live records of the oldest journal segment to the index, and then deletes the segment. The order matters:
 *
 * - Segments are flushed oldest first.
 * - A record is written only after its changes are synced, so the index is never ahead of the journal.
 * - A record's t/ key, its d/ and l/ keys, the deletions of its old keys and the task counts are in one batch.
 * - The last batch contains the version vector and is synced. The store port guarantees that this syncs earlier batches
 *   too.
 * - The blobs are deleted last.
 *
 * Records are written in chunks, so that journal commits can run in between. A crash between chunks leaves the index
 * ahead of its version vector. That is safe, because replay skips the changes that a record already includes.
 */

import { type CarillonError, InvariantError, isTransientStoreError, storeFailed } from '../../../errors.ts'
import { ByteWriter } from '../../../lib/bytes.ts'
import { NEVER, type Run, type TaskRecord } from '../../../model/task/record.ts'
import type { Dot } from '../../../model/task/versions.ts'
import { PLACEHOLDER_VALUE, type StoreOp } from '../../../ports/store.ts'
import type { TaskCounts } from '../counts/task-counts.ts'
import type { RecentResults } from '../history/recent-results.ts'
import type { Journal, JournalSegment } from '../journal/journal.ts'
import { dueKey, journalKey, keysOfRange, META_KEY, rangeDeletionKey, taskKey } from '../keys.ts'
import { inheritIndexState, type Memtable, type Tombstone } from '../memtable.ts'
import { encodeMeta, type StoreMeta } from '../meta.ts'
import { encodeSnapshot } from '../record-codec.ts'
import { trimDots } from '../record-dots.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { encodeDueSummary } from './due-summary.ts'
import type { IndexedIdBounds, NextDueBounds } from './index-bounds.ts'
import { clearLaneEntries } from './lane-index.ts'
import type { UnflushedRecords } from './unflushed-records.ts'

const CHUNK_RECORDS = 500
const CHUNK_BYTES = 1024 * 1024
const HISTORY_SLICE_BYTES = 512 * 1024
/** The number of recent chunks whose records are tracked. An index read that overlaps more chunks is repeated. */
const TRACKED_CHUNKS_MAX = 8

interface IndexFlusherParts<R extends Run> {
  readonly store: RangeClearer
  readonly journal: Journal
  readonly unflushed: UnflushedRecords<R>
  readonly memory: Memtable<R>
  readonly history: RecentResults
  readonly counts: TaskCounts<R>
  readonly meta: StoreMeta
  readonly clearing: PendingRangeDeletions
  readonly newest: IndexedIdBounds
  readonly nextDue: NextDueBounds
  /** Returns true if this segment and all older ones have no deferred changes. Otherwise starts applying them. */
  isSegmentApplied(segment: number): boolean
  /** Returns the writes for actors that are not on disk yet, because a batch may refer to them. */
  actorOps(): StoreOp[]
  /** Returns the writes that persist the version vectors and the request log before the segment is deleted. */
  segmentOps(segment: JournalSegment): StoreOp[]
  /** Returns true if a completed flush covers the change, so that replay never applies it. */
  isFlushed(range: number, dot: Dot): boolean
  /** Called after a record was written to the index. The record may have changed since it was encoded. */
  onFlushed(record: TaskRecord<R>): void
  failed(error: CarillonError): void
  /** Called when a flush ends, so that the next one can start and waiting callers can resume. */
  done(): void
}

export class IndexFlusher<R extends Run> {
  readonly #parts: IndexFlusherParts<R>
  readonly #out = new ByteWriter(4096)
  #flushInFlight: Promise<void> | undefined
  #stopped = false
  #isReplaying = false
  #recordsBeingWritten: Set<TaskRecord<R>> = new Set()
  /** The chunk or the last batch that is being written. */
  #batchInFlight: Promise<unknown> | undefined
  /** The records of the most recent consecutive chunks. The last one is batch number `count`. */
  #recentChunks: Array<readonly TaskRecord<R>[]> = []
  /** The number of batches written. Readers compare it to detect a concurrent flush. */
  count = 0

  constructor(parts: IndexFlusherParts<R>) {
    this.#parts = parts
  }

  get busy(): boolean {
    return this.#flushInFlight !== undefined
  }

  /** True while a chunk with this record is being written. */
  isWriting(record: TaskRecord<R>): boolean {
    return this.#recordsBeingWritten.has(record)
  }

  /** Whether a flush may have written any of these records since `this.count` had the given value. */
  mayHaveChanged(count: number, places: ReadonlyArray<{ readonly id: string }>): boolean {
    if (count === this.count) return false
    const ids = new Set(places.map(({ id }) => id))
    return this.mayHaveWritten(count, ({ id }) => ids.has(id))
  }

  /** Whether a flush may have written a matching record since `this.count` had the given value. */
  mayHaveWritten(count: number, matches: (record: TaskRecord<R>) => boolean): boolean {
    const since = this.count - count
    if (since === 0) return false
    return (
      since > this.#recentChunks.length || this.#recentChunks.slice(-since).some(chunk => chunk.some(matches))
    )
  }

  /** Resolves when the batch in flight is written, so that readers need not wait for a whole segment. */
  async batchWritten(): Promise<void> {
    await this.#batchInFlight?.catch(() => undefined)
  }

  /** Starts a flush if one is due and none is running. */
  start(): void {
    const { clearing, history, journal } = this.#parts
    if (this.#flushInFlight !== undefined || this.#stopped || journal.hasFailed) return
    if (!clearing.isDue && !history.needsFlush && this.#nextSegment() === undefined) return
    this.#flushInFlight = this.#run()
      .catch((error: unknown) => {
        if (this.#stopped && isTransientStoreError(error)) return
        this.#parts.failed(storeFailed('Cannot write tasks from memory to storage', error))
      })
      .finally(() => {
        this.#flushInFlight = undefined
        this.#batchInFlight = undefined
        this.#parts.done()
      })
  }

  /** Writes records during replay, so that they can leave memory (replay-records.ts). */
  async writeReplayed(records: readonly TaskRecord<R>[]): Promise<void> {
    // The previous process may have ended before it synced its last blobs.
    if (this.count === 0) await this.#parts.store.write([], true)
    this.#isReplaying = true
    for (let at = 0; at < records.length; ) at = await this.#writeChunk(records, at)
    this.#isReplaying = false
  }

  #nextSegment(): JournalSegment | undefined {
    const { journal, isSegmentApplied } = this.#parts
    const segment = journal.oldestFlushable
    return segment !== undefined && isSegmentApplied(segment.number) ? segment : undefined
  }

  /** Resolves when no flush is running. */
  async idle(): Promise<void> {
    while (this.#flushInFlight !== undefined) await this.#flushInFlight
  }

  /** Prevents further chunks from being written. */
  stop(): void {
    this.#stopped = true
  }

  /** Flushes a single segment. */
  async #run(): Promise<void> {
    const { unflushed } = this.#parts
    if (this.#parts.history.needsFlush && !this.#parts.clearing.isDue) await this.#writeHistoryEarly()
    await this.#clearDeletedRanges()
    const segment = this.#nextSegment()
    if (segment === undefined || this.#stopped) return
    await this.#drainJournal()
    const records = unflushed.recordsOfSegment(segment.number)
    for (let at = 0; at < records.length && !this.#stopped; )
      at = await this.#trackBatch(this.#writeChunk(records, at))
    // Ranges deleted meanwhile are cleared before this segment's last batch.
    await this.#clearDeletedRanges()
    if (this.#stopped) return
    await this.#trackBatch(this.#writeLastBatch(segment))
  }

  #trackBatch<T>(batch: Promise<T>): Promise<T> {
    this.#batchInFlight = batch
    return batch
  }

  /** Records a completed batch. Without `chunk`, the batch may have changed any record. */
  #onBatchWritten(chunk?: readonly TaskRecord<R>[]): void {
    this.count++
    this.#recentChunks =
      chunk === undefined ? [] : [...this.#recentChunks.slice(1 - TRACKED_CHUNKS_MAX), chunk]
  }

  /** Clears deleted ranges before any later record is written. */
  async #clearDeletedRanges(): Promise<void> {
    const { clearing, store, memory } = this.#parts
    while (clearing.isDue && !this.#stopped) {
      const ranges = clearing.pending
      await this.#writeRunHistory(Array.from(ranges, ([range, seq]) => deletionMarker(range, seq)))
      await clearing.clearRanges(ranges, async range => {
        await clearRange(store, memory, range)
        this.#onBatchWritten()
      })
    }
  }

  /**
   * Syncs the journal and writes the run history. This must precede clearing a range, because replay needs the records
   * to rebuild the history. `otherOps` share the history's synced write.
   */
  async #writeRunHistory(otherOps: readonly StoreOp[] = []): Promise<void> {
    const { store, journal, history } = this.#parts
    const { runHistory } = history
    if (runHistory === undefined) {
      await this.#drainJournal()
      if (otherOps.length > 0) await store.write(otherOps, true)
      return
    }
    await runHistory.load()
    const { runOps, ops, stored } = runHistory.takeOps(journal.appendedSeq)
    await this.#drainJournal()
    await store.write([...(await this.#writeLeadingSlices(runOps)), ...ops, ...otherOps], true)
    stored()
  }

  /** Frees the memory of finished runs. The size of a segment does not bound it, because an outcome omits the payload. */
  async #writeHistoryEarly(): Promise<void> {
    const { store, history } = this.#parts
    const { ops, stored } = history.takeOps(this.#out, 0, true)
    await this.#writeRunHistory()
    await store.write(await this.#writeLeadingSlices(ops), false)
    stored()
  }

  /**
   * Writes finished runs in slices, and returns the last slice for the caller's batch. They need not be atomic with that
   * batch, because replay restores them. Each of LevelDB's threads would retain the memory of one large batch.
   */
  async #writeLeadingSlices(ops: readonly StoreOp[]): Promise<StoreOp[]> {
    let slice: StoreOp[] = []
    let bytes = 0
    for (const op of ops) {
      // A run of the history has two keys, which stay together.
      if (bytes >= HISTORY_SLICE_BYTES && slice.length % 2 === 0) {
        await this.#parts.store.write([...this.#parts.actorOps(), ...slice], false)
        slice = []
        bytes = 0
      }
      slice.push(op)
      bytes += op.key.length + (op.type === 'put' ? op.value.length : 0)
    }
    return slice
  }

  /** Waits for the journal to sync. Unlike API calls, a flush does not time out on a full disk. */
  async #drainJournal(): Promise<void> {
    if (this.#isReplaying) return
    for (;;) {
      try {
        return await this.#parts.journal.drain()
      } catch (error) {
        if (this.#stopped || this.#parts.journal.hasFailed || !isTransientStoreError(error)) throw error
      }
    }
  }

  /** Writes a chunk of the records, and returns where the next begins. */
  async #writeChunk(records: readonly TaskRecord<R>[], from: number): Promise<number> {
    const { store, unflushed, memory, counts, actorOps, onFlushed } = this.#parts
    const ops: StoreOp[] = []
    const chunk: TaskRecord<R>[] = []
    let bytes = 0
    let at = from
    for (; at < records.length && chunk.length < CHUNK_RECORDS && bytes < CHUNK_BYTES; at++) {
      const record = records[at] as TaskRecord<R>
      if (!memory.has(record)) continue
      unflushed.remove(record)
      bytes += this.#addRecordOps(record, ops)
      chunk.push(record)
    }
    if (chunk.length === 0) return at
    this.#recordsBeingWritten = new Set(chunk)
    counts.finishBatch(ops)
    await this.#drainJournal()
    await store.write([...actorOps(), ...ops], false)
    this.#onBatchWritten(chunk)
    this.#recordsBeingWritten = new Set()
    for (const record of chunk) onFlushed(record)
    return at
  }

  /** Adds the operations that bring the index's copy of a record up to date. Returns their size, roughly. */
  #addRecordOps(record: TaskRecord<R>, ops: StoreOp[]): number {
    const { range, id } = record
    this.#parts.newest.raiseBound(range, id)
    this.#takeOverTombstone(record)
    const { indexedDue } = record
    trimDots(record, this.#parts.isFlushed)
    const value = encodeSnapshot(this.#out, record)
    const due = this.#parts.memory.dueOf(record)
    ops.push({ type: 'put', key: taskKey(range, id), value })
    if (due !== indexedDue && Number.isFinite(indexedDue))
      ops.push({ type: 'del', key: dueKey(range, indexedDue, id) })
    const summary = encodeDueSummary(this.#out, record, this.#parts.meta)
    if (due !== NEVER) {
      if (due !== indexedDue) this.#parts.nextDue.lowerBound(range, due)
      ops.push({ type: 'put', key: dueKey(range, due, id), value: summary })
    }
    record.indexedDue = due
    this.#parts.counts.put(record, ops)
    // The due loader does not load a task with a summary, so the task would never be counted as overdue.
    if (summary !== PLACEHOLDER_VALUE && record.indexedGroup?.isTimed === true)
      throw new InvariantError(
        `task "${id}" waits in the backlog, but is counted as ${record.indexedGroup.state}`,
      )
    return value.length + 64
  }

  /** In a mesh, a dropped record can return, and then takes over its tombstone's keys. */
  #takeOverTombstone(record: TaskRecord<R>): void {
    const { memory } = this.#parts
    if (!memory.replicated) return
    const key = memory.keyOf(record)
    const tombstone = memory.tombstones.get(key)
    if (tombstone === undefined) return
    memory.tombstones.delete(key)
    inheritIndexState(record, tombstone)
  }

  /**
   * Writes the last batch, with deletions, recent results, run history, the version vector and the new start of the
   * journal.
   */
  async #writeLastBatch(segment: JournalSegment): Promise<void> {
    const { store, journal, memory, history, counts, meta } = this.#parts
    const { tombstones } = memory
    const ops: StoreOp[] = []
    const ended: Tombstone[] = []
    await history.runHistory?.load()
    for (const record of tombstones.values()) {
      if (record.segment > segment.number) continue
      ended.push(record)
      ops.push({ type: 'del', key: taskKey(record.range, record.id) })
      if (Number.isFinite(record.indexedDue)) {
        ops.push({ type: 'del', key: dueKey(record.range, record.indexedDue, record.id) })
      }
      // Both keys are being deleted, so a new record with this ID must write them again.
      record.indexedDue = Number.NaN
      counts.delete(record, ops)
    }
    const results = history.takeOps(this.#out, segment.number)
    const past = history.runHistory?.takeOps(journal.appendedSeq)
    ops.push(...(past?.ops ?? []))
    const journalFrom = segment.lastSeq + 1
    ops.push(...this.#parts.segmentOps(segment))
    ops.push({ type: 'put', key: META_KEY, value: encodeMeta({ ...meta, journalFrom }) })
    counts.finishBatch(ops)
    await this.#drainJournal()
    const runOps = await this.#writeLeadingSlices([...(past?.runOps ?? []), ...results.ops])
    await store.write([...this.#parts.actorOps(), ...runOps, ...ops], true)
    this.#onBatchWritten()
    results.stored()
    past?.stored()
    for (const record of ended) {
      const key = memory.keyOf(record)
      if (tombstones.get(key) === record) tombstones.delete(key)
    }
    journal.dropOldest()
    await store.clear({ gte: journalKey(segment.firstSeq), lt: journalKey(journalFrom) })
  }
}

// --- Tracks deleted ranges, whose index entries must be ignored until they are cleared. A range is cleared after its
// deletion is synced to the journal, and before any newer record is flushed. Clearing it again after a crash is safe:
// segments are flushed in order, so all newer records are still in the journal.

const RANGE_KEY_PREFIXES = ['t', 'd', 'e', 'f', 'r'] as const

type RangeClearer = Pick<RetryingStore, 'cursor' | 'write' | 'clear'>

export class PendingRangeDeletions {
  /** The journal blob with each range's latest pending deletion. */
  readonly #pending = new Map<number, number>()

  get isDue(): boolean {
    return this.#pending.size > 0
  }

  /** Whether the range's index entries must be ignored. */
  has(range: number): boolean {
    return this.#pending.has(range)
  }

  add(range: number, seq: number): void {
    this.#pending.set(range, seq)
  }

  /** A snapshot of the pending deletions. */
  get pending(): ReadonlyMap<number, number> {
    return new Map(this.#pending)
  }

  /** Clears ranges that were pending before the journal was synced. */
  async clearRanges(
    ranges: ReadonlyMap<number, number>,
    clear: (range: number) => Promise<void>,
  ): Promise<void> {
    for (const [range, seq] of ranges) {
      await clear(range)
      // The range may have come back meanwhile, and been deleted once more.
      if (this.#pending.get(range) === seq) this.#pending.delete(range)
    }
  }
}

/**
 * Write this marker before a range is cleared. A repair may skip the deletion in blob `seq`, and the old version vector
 * would then make the range's tasks appear finished.
 */
export function deletionMarker(range: number, seq: number): StoreOp {
  return { type: 'put', key: rangeDeletionKey(range), value: journalKey(seq) }
}

/** Deletes a range's tasks, due times, lane entries, dead letters and recent results from the index. */
export async function clearRange(
  store: RangeClearer,
  memory: Pick<Memtable<Run>, 'isOutbox'>,
  range: number,
): Promise<void> {
  await clearLaneEntries(store, range, memory)
  for (const letter of RANGE_KEY_PREFIXES) await store.clear(keysOfRange(letter, range))
}
