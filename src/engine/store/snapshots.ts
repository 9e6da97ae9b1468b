/**
 * Point-in-time snapshots of a store's task records, for backups.
 *
 * The state of a store is its index overlaid with the records in memory. A snapshot encodes the records in memory in
 * one turn. The index is copied on write: only flushes change it, and a flush first saves the values that it is about
 * to replace. Writers therefore never wait for a reader, and pay nothing while no snapshot is open.
 */

import { CarillonError } from '../../errors.ts'
import { ByteWriter, tryDecode } from '../../lib/bytes.ts'
import { hasEnded } from '../../model/task/merge.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import type { CursorOptions, KeyRange, StoreCursor, StoreOp } from '../../ports/store.ts'
import type { IndexFlusher, PendingRangeDeletions } from './indexes/index-flush.ts'
import { keysOfRange, keysWithPrefix, rangeOfKey, taskIdOf, taskKey } from './keys.ts'
import type { Memtable } from './memtable.ts'
import { readEntries } from './pages.ts'
import { decodeSnapshot, encodeSnapshot } from './record-codec.ts'
import type { RetryingStore } from './retrying-store.ts'

interface SnapshotParts<R extends Run> {
  readonly index: RetryingStore
  readonly memory: Memtable<R>
  readonly clearing: PendingRangeDeletions
  readonly flusher: () => IndexFlusher<R>
  readonly makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  /** Lowers SAVED_BYTES_MAX to fit the memory budget. */
  readonly savedBytesMax?: number | undefined
}

/** Encoded records by ID, which take precedence over the index. Null means that the record did not exist. */
type Overlay = Map<string, Uint8Array | null>

/** A snapshot is abandoned once it holds this many bytes of overwritten values. */
const SAVED_BYTES_MAX = 512 * 1024 * 1024
/** Approximate memory of an overlay entry without its value, bytes. */
const ENTRY_BYTES = 150
const TASK_PREFIX = keysWithPrefix('t').gte[0]

/** The open snapshots of a store. Flushes write to the index through this class. */
export class Snapshots<R extends Run> {
  readonly #parts: SnapshotParts<R>
  readonly #openSnapshots = new Set<Snapshot<R>>()

  constructor(parts: SnapshotParts<R>) {
    this.#parts = parts
  }

  /** Takes a snapshot of these ranges. Call this between turns, when no group of changes is partly written. */
  take(ranges: readonly number[]): Snapshot<R> {
    const snapshot: Snapshot<R> = new Snapshot(this.#parts, ranges, () =>
      this.#openSnapshots.delete(snapshot),
    )
    this.#openSnapshots.add(snapshot)
    return snapshot
  }

  write(ops: readonly StoreOp[], sync: boolean): Promise<void> {
    const { index } = this.#parts
    if (this.#openSnapshots.size === 0) return index.write(ops, sync)
    const keys = ops.map(({ key }) => key).filter(key => key[0] === TASK_PREFIX)
    return Promise.all([...this.#openSnapshots].map(each => each.preserve(keys))).then(() =>
      index.write(ops, sync),
    )
  }

  cursor(options: CursorOptions): StoreCursor {
    return this.#parts.index.cursor(options)
  }

  clear(keys: KeyRange): Promise<void> {
    if (keys.gte[0] === TASK_PREFIX)
      for (const snapshot of this.#openSnapshots) snapshot.rangeDeleted(rangeOfKey(keys.gte))
    return this.#parts.index.clear(keys)
  }
}

export class Snapshot<R extends Run> {
  readonly #parts: SnapshotParts<R>
  readonly #onClosed: () => void
  readonly #overlays = new Map<number, Overlay>()
  /** A batch that was already in flight only writes state from before the snapshot. Reads wait for that batch. */
  readonly #batchWritten: Promise<void>
  readonly #savedBytesByRange = new Map<number, number>()
  #whyUnreadable = 'that part has already been read'

  constructor(parts: SnapshotParts<R>, ranges: readonly number[], closed: () => void) {
    this.#parts = parts
    this.#onClosed = closed
    const { memory, clearing } = parts
    const flusher = parts.flusher()
    if (ranges.some(range => clearing.has(range))) throw snapshotLostError('tasks are moving to another node')
    this.#batchWritten = flusher.batchWritten()
    for (const range of ranges) this.#overlays.set(range, new Map())
    for (const { range, id } of memory.tombstones.values()) this.#overlays.get(range)?.set(id, null)
    const out = new ByteWriter(4096)
    const save = (record: TaskRecord<R>): void =>
      void this.#overlays.get(record.range)?.set(record.id, record.gone ? null : encodeSnapshot(out, record))
    for (const { record } of memory.ended()) save(record)
    for (const [, { outbox }] of memory.ranges()) for (const record of outbox.values()) save(record)
    for (const record of memory.live.values()) {
      const isIndexed = record.segment === 0 && !Number.isNaN(record.indexedDue) && !flusher.isWriting(record)
      // The start of a run is journaled lazily, so the index may lack it.
      if (!isIndexed || record.runs.length > 0) save(record)
    }
  }

  /** The live records of a range, including its outbox, in the order of their ids. `after` is exclusive. */
  async *records(range: number, after: string, readAhead: number): AsyncGenerator<TaskRecord<R>> {
    await this.#batchWritten
    const { lt } = keysOfRange('t', range)
    for (let from: string | undefined = after; from !== undefined; ) {
      const read = await readEntries(this.#parts.index, taskKey(range, `${from}\0`), lt, readAhead)
      const page: Overlay = new Map(read.entries.map(([key, value]) => [taskIdOf(key), value]))
      const end: string | undefined = read.isLast ? undefined : [...page.keys()].at(-1)
      // The overlay is consulted after the read, so it covers every write that the read may have seen.
      for (const [id, value] of this.#overlayOf(range))
        if (id > from && (end === undefined || id <= end)) page.set(id, value)
      for (const id of [...page.keys()].sort()) {
        const record = this.#decode(range, id, page.get(id))
        if (record !== undefined) yield record
      }
      from = end
    }
  }

  async get(range: number, id: string): Promise<TaskRecord<R> | undefined> {
    await this.#batchWritten
    const [indexed] = await this.#parts.index.getMany([taskKey(range, id)])
    const overlay = this.#overlayOf(range)
    return this.#decode(range, id, overlay.has(id) ? overlay.get(id) : indexed)
  }

  /** Frees the ranges that the reader has finished. */
  releaseRangesBelow(range: number): void {
    for (const each of this.#overlays.keys()) if (each < range) this.#overlays.delete(each)
  }

  close(why = 'it was closed'): void {
    this.#whyUnreadable = why
    this.#overlays.clear()
    this.#onClosed()
  }

  /** Saves the current values of index keys that are about to change. */
  async preserve(keys: readonly Uint8Array[]): Promise<void> {
    const unsaved = keys.filter(key => this.#overlays.get(rangeOfKey(key))?.has(taskIdOf(key)) === false)
    if (unsaved.length === 0) return
    const values = await this.#parts.index.getMany(unsaved)
    for (const [i, key] of unsaved.entries()) {
      const range = rangeOfKey(key)
      this.#overlays.get(range)?.set(taskIdOf(key), values[i] ?? null)
      const bytes = ENTRY_BYTES + (values[i]?.length ?? 0)
      this.#savedBytesByRange.set(range, (this.#savedBytesByRange.get(range) ?? 0) + bytes)
    }
    let savedBytes = 0
    for (const range of this.#overlays.keys()) savedBytes += this.#savedBytesByRange.get(range) ?? 0
    if (savedBytes > Math.min(SAVED_BYTES_MAX, this.#parts.savedBytesMax ?? SAVED_BYTES_MAX))
      this.close(
        'too many tasks changed while it was being read (freeze the mesh first, or give the node more memory)',
      )
  }

  rangeDeleted(range: number): void {
    if (this.#overlays.has(range)) this.close('some tasks moved to other nodes')
  }

  #overlayOf(range: number): Overlay {
    const overlay = this.#overlays.get(range)
    if (overlay === undefined) throw snapshotLostError(this.#whyUnreadable)
    return overlay
  }

  #decode(range: number, id: string, value: Uint8Array | null | undefined): TaskRecord<R> | undefined {
    if (value === null || value === undefined) return undefined
    const { memory, makeRun } = this.#parts
    const record = tryDecode(() => decodeSnapshot(value, range, makeRun))
    if (record === undefined)
      throw new CarillonError('STORE_CORRUPT', `The stored data of task "${id}" is corrupt.`)
    record.outbox = memory.isOutbox(range, id)
    return memory.replicated && hasEnded(record) ? undefined : record
  }
}

/**
 * Creates the error for a snapshot that can no longer be read. Its code, NOT_OWNER, tells callers that a retry can
 * succeed.
 */
export function snapshotLostError(why: string): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    `The snapshot for the backup is unavailable: ${why}. Run the backup again.`,
  )
}
