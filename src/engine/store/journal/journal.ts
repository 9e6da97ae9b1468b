/**
 * The write-ahead log. Every change is written and synced here before it is acknowledged.
 *
 * The journal uses group commit. Changes are appended to a blob, and a commit writes the blob as one synced value.
 * Changes that arrive during a commit go into the next blob. A lone change therefore waits for one sync, while under
 * load thousands share it. A blob that reaches `blobBytesMax` is sealed at the end of the turn, and waits in a queue.
 * Blobs are written one at a time and in order, so only the last one on disk can be torn.
 *
 * Buffers are reused, because allocating one per commit would cost more than the sync. A buffer belongs to its blob
 * until the store has confirmed the write, including all retries. The store must copy any bytes that it needs later.
 *
 * `afterSync` callbacks run in order, after the sync that covers everything appended before the call. A failed sync is
 * never retried, and stops the engine. If the disk is full, the blob is unacknowledged until the store has been
 * reopened and has accepted the same bytes.
 *
 * Blobs are grouped into segments of limited size. A flush moves the live records of the oldest closed segment to the
 * index, and deletes the segment (index-flush.ts).
 */

import { CarillonError, InvariantError, invariant, storeFailed } from '../../../errors.ts'
import { ByteWriter } from '../../../lib/bytes.ts'
import { withFullStop } from '../../../lib/full-stop.ts'
import { Buckets } from '../../../lib/histogram.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import { journalKey } from '../keys.ts'
import type { StateChanges } from '../range-states.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { type Actor, beginBlob, beginEntry, endEntry, JOURNAL_ENTRY_KIND, sealBlob } from './journal-blob.ts'

export interface JournalOptions {
  /**
   * With `sync`, each commit is synced before it is acknowledged. With `interval`, it is acknowledged once written, and
   * synced within `intervalMs`.
   */
  readonly durability: 'sync' | 'interval'
  readonly intervalMs: number
  /**
   * Once a blob has this many bytes, changes from later turns go into the next blob. Larger blobs share a sync among
   * more changes. But the store copies each blob several times, and the allocator retains the memory of large copies.
   * Undefined means no limit.
   */
  readonly blobBytesMax?: number | undefined
  /**
   * A segment is closed at this many bytes or changes. Larger segments mean fewer flushes, but more memory and a slower
   * startup.
   */
  readonly segmentBytesMax: number
  readonly segmentChangesMax: number
  /**
   * A segment with at least `idleChangesMin` changes is closed after being idle this long, to save memory and startup
   * time.
   */
  readonly idleMs: number
  readonly idleChangesMin: number
  /**
   * How long a closed segment waits before it is flushed, unless another one closes first. Tasks that finish meanwhile
   * never reach the index. A longer delay costs memory and startup time.
   */
  readonly restMs: number
  /**
   * How long a change that no caller awaits may wait to share a commit. A longer wait saves writes, but repeats more
   * work after a crash.
   */
  readonly lazyMs: number
  /** How long callers wait for a blocked store before they get an error. */
  readonly fullPatienceMs: number
}

interface JournalHost {
  /** Called once if the storage fails permanently. The engine must stop. */
  failed(error: CarillonError): void
  /** Asks the engine to run its end-of-turn processing after a commit, because runs may now be able to start. */
  requestTurnEnd(): void
}

/** The segment that holds the blobs of earlier boots. This boot's segments follow it. */
export const REPLAYED_SEGMENT = 1

export interface JournalSegment {
  readonly number: number
  readonly firstSeq: number
  lastSeq: number
  /** The closing time in monotonic ms, or -Infinity for the replayed segment. */
  closedAt: number
  bytes: number
  changes: number
  /** For each range, the number of this actor's last change. It is set when the segment is closed. */
  vector: Float64Array
  /** In a mesh, the range states that changed during this segment. It is set when the segment is closed. */
  states: StateChanges | undefined
}

type ReplayedSegment = Pick<JournalSegment, 'firstSeq' | 'lastSeq' | 'bytes' | 'changes' | 'states'>

/** Histogram buckets for commit latency. A sync takes 0.1 ms on a good disk, and seconds on a failing one. */
const COMMIT_LATENCY_BUCKETS_MS = [0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 5000]

/**
 * Called without an error after the sync. STORE_FULL, STORE_UNREACHABLE or STORE_FAILED means that the change may or
 * may not be durable.
 */
export type AfterSync = (error?: CarillonError) => void

/** A blob that is complete, but not yet written. */
interface SealedBlob {
  readonly seq: number
  readonly bytes: Uint8Array
  /** The owner of `bytes`. */
  readonly buffer: ByteWriter
  readonly callbacks: AfterSync[]
  /** When the first of the callbacks was registered (monotonic ms). */
  waitingSince: number
  /** True if the blob must be synced, whatever the durability. */
  isSyncDue: boolean
}

const BUFFER_BYTES = 64 * 1024
/** Buffers beyond this number are left to the garbage collector after a burst. */
const SPARE_BUFFERS_MAX = 16

export class Journal {
  readonly #store: RetryingStore
  readonly #clock: Clock
  readonly #options: JournalOptions
  readonly #host: JournalHost
  readonly actor: Actor
  /** The last change number of each range. A typed array would yield doubles, which V8 would box in every record. */
  readonly #lastChangeNumbers: number[]
  /** In a mesh, captures the changed range states when a segment is closed. */
  readonly #captureRangeStates: (() => StateChanges) | undefined
  #out = new ByteWriter(BUFFER_BYTES)
  readonly #spareBuffers: ByteWriter[] = []
  /** The blobs that wait for the write in flight, oldest first. */
  readonly #queuedBlobs: SealedBlob[] = []
  #openEntryOffset = -1
  #uncommittedCount = 0
  /**
   * The number of uncommitted changes that no caller awaits, and that may therefore wait to share a later commit.
   * `#lazyUntil` is their deadline in monotonic ms.
   */
  #lazyChangeCount = 0
  #lazyUntil = 0
  /** The shortest wait that any of those changes allows. */
  #lazyWaitMs = 0
  readonly #lazyCommitTimer: EarliestTimer
  #seq: number
  #syncedSeq: number
  #segment: JournalSegment
  #closedSegments: JournalSegment[] = []
  /** The segments up to this number are closed and flushed as soon as possible. */
  #urgentSegment = Number.NEGATIVE_INFINITY
  #fullSegment = 0
  #nextCommitCallbacks: AfterSync[] = []
  #inFlightCallbacks: AfterSync[] = []
  #beforeCommit: Set<() => void> | undefined
  /** When the first callback for the next commit, and for the commit in flight, was registered (monotonic ms). */
  #waitingSince = 0
  #committingSince = 0
  #isWriting = false
  #fatalError: CarillonError | undefined
  #blockedTimer: Timer | undefined
  #blockedBy: CarillonError | undefined
  /** True if the write in flight includes a sync. */
  #isSyncing = false
  #unsynced = false
  #syncTimer: Timer | undefined
  #syncDue = false
  #committedAt = 0
  commits = 0
  bytesWritten = 0
  /** The latency of commits, including the sync if there is one. */
  readonly commitMs = new Buckets(COMMIT_LATENCY_BUCKETS_MS)

  constructor(
    ports: { store: RetryingStore; clock: Clock },
    options: JournalOptions,
    host: JournalHost,
    start: { actor: Actor; seq: number; ranges: number; states?: (() => StateChanges) | undefined },
  ) {
    this.#store = ports.store
    this.#clock = ports.clock
    this.#options = options
    this.#host = host
    this.#lazyCommitTimer = new EarliestTimer(ports.clock, () => host.requestTurnEnd())
    this.actor = start.actor
    this.#captureRangeStates = start.states
    this.#seq = start.seq
    this.#syncedSeq = start.seq - 1
    this.#lastChangeNumbers = new Array<number>(start.ranges).fill(0)
    this.#segment = newSegment(REPLAYED_SEGMENT + 1, start.seq)
    beginBlob(this.#out)
  }

  /** The number of the segment that the next change belongs to. */
  get segment(): number {
    return this.#segment.number
  }

  /** The size of the journal that has not been flushed to the index. */
  get bytes(): number {
    let sum = this.#segment.bytes
    for (const segment of this.#closedSegments) sum += segment.bytes
    return sum
  }

  /** All blobs up to this sequence number are synced. */
  get syncedSeq(): number {
    return this.#syncedSeq
  }

  get segmentsWaiting(): number {
    return this.#closedSegments.length
  }

  /** The size of the closed segments. */
  get bytesWaiting(): number {
    return this.#closedSegments.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** The oldest closed segment, or undefined if it is not yet due to be flushed. */
  get oldestFlushable(): JournalSegment | undefined {
    const [oldest, next] = this.#closedSegments
    if (oldest === undefined || next !== undefined || oldest.number <= this.#urgentSegment) return oldest
    return this.#clock.monotonic() - oldest.closedAt >= this.#options.restMs ? oldest : undefined
  }

  /** Sets or clears the error that blocks writes. Waiting callers receive it after a timeout. */
  setBlocked(failure: CarillonError | undefined): void {
    const isNew = this.#blockedBy === undefined
    this.#blockedBy = failure
    if (failure === undefined) this.#blockedTimer?.cancel()
    else if (isNew) this.#armBlockedTimer()
  }

  /** Returns the number of the range's next change. */
  nextN(range: number): number {
    return (this.#lastChangeNumbers[range] as number) + 1
  }

  /** The sequence number of the blob with the latest change, which may be uncommitted. */
  get appendedSeq(): number {
    return this.#uncommittedCount > 0 ? this.#seq : this.#seq - 1
  }

  /** Starts a local change. The caller writes its body to the returned writer, and then calls `end`. */
  begin(range: number): ByteWriter {
    if (this.#openEntryOffset >= 0)
      throw new InvariantError(
        `a journal entry for range ${range} was started before the previous entry was finished`,
      )
    const n = (this.#lastChangeNumbers[range] as number) + 1
    this.#lastChangeNumbers[range] = n
    this.#openEntryOffset = beginEntry(this.#out, JOURNAL_ENTRY_KIND.change, range, n)
    return this.#out
  }

  /** Starts an entry for another actor's change or batch of changes. */
  beginRemote(
    range: number,
    n: number,
    startId: Uint8Array,
    kind:
      | typeof JOURNAL_ENTRY_KIND.remoteChange
      | typeof JOURNAL_ENTRY_KIND.remoteBatch = JOURNAL_ENTRY_KIND.remoteChange,
  ): ByteWriter {
    if (this.#openEntryOffset >= 0)
      throw new InvariantError(
        `a journal entry for range ${range} was started before the previous entry was finished`,
      )
    this.#openEntryOffset = beginEntry(this.#out, kind, range, n)
    this.#out.bytes(startId)
    return this.#out
  }

  /** Starts an entry that is not a change. */
  beginNonChangeEntry(kind: number, range: number, n = 0): ByteWriter {
    if (this.#openEntryOffset >= 0)
      throw new InvariantError(
        `a journal entry for range ${range} was started before the previous entry was finished`,
      )
    this.#openEntryOffset = beginEntry(this.#out, kind, range, n)
    return this.#out
  }

  append(kind: number, range: number, body: Uint8Array = NO_BODY, n = 0): void {
    this.beginNonChangeEntry(kind, range, n).bytes(body)
    this.endEntry()
  }

  /** Finishes the change and returns its number. */
  end(range: number): number {
    this.endEntry()
    return this.#lastChangeNumbers[range] as number
  }

  endEntry(): void {
    invariant(this.#openEntryOffset >= 0, 'endEntry() was called without an open journal entry')
    endEntry(this.#out, this.#openEntryOffset)
    this.#openEntryOffset = -1
    this.#uncommittedCount++
  }

  /** True if no further write can succeed, for example because a shutdown has abandoned a blocked write. */
  get hasFailed(): boolean {
    return this.#fatalError !== undefined
  }

  /**
   * Calls back once everything appended so far is synced. If that is already the case, the callback runs in the next
   * turn.
   */
  afterSync(callback: AfterSync): void {
    if (this.#fatalError !== undefined) {
      const error = this.#fatalError
      this.#clock.defer(() => callback(error))
      return
    }
    const queued = this.#uncommittedCount > 0 ? undefined : this.#queuedBlobs.at(-1)
    if (queued !== undefined) {
      if (queued.callbacks.length === 0) queued.waitingSince = this.#clock.monotonic()
      queued.callbacks.push(callback)
      queued.isSyncDue ||= this.#syncDue
    } else if (this.#uncommittedCount > 0 || this.#wantsSync) {
      if (this.#nextCommitCallbacks.length === 0) this.#waitingSince = this.#clock.monotonic()
      this.#nextCommitCallbacks.push(callback)
    } else if (this.#isWriting) {
      // Restart the timeout, because earlier callbacks may already have timed out.
      if (this.#inFlightCallbacks.length === 0) this.#committingSince = this.#clock.monotonic()
      this.#inFlightCallbacks.push(callback)
    } else this.#clock.defer(() => callback())
  }

  /** True if a sync was requested, and neither an earlier write nor the write in flight provides it. */
  get #wantsSync(): boolean {
    return this.#syncDue && (this.#isWriting ? !this.#isSyncing : this.#unsynced)
  }

  /**
   * Syncs the next commit whatever the durability, since other nodes will rely on the changes so far. To be called before
   * afterSync.
   */
  syncNext(): void {
    this.#syncDue = true
  }

  /**
   * Starts a group of lazy changes, which may wait `waitMs` to share a commit with later changes. Pass the returned
   * number to `endLazy()` to end the group.
   */
  beginLazy(waitMs = this.#options.lazyMs): number {
    const isFirst = this.#lazyChangeCount === 0
    if (isFirst || waitMs < this.#lazyWaitMs) {
      const until = this.#clock.monotonic() + waitMs
      this.#lazyUntil = isFirst ? until : Math.min(until, this.#lazyUntil)
      this.#lazyWaitMs = waitMs
    }
    return this.#uncommittedCount
  }

  endLazy(before: number): void {
    this.#lazyChangeCount += this.#uncommittedCount - before
  }

  /** True if all uncommitted changes are lazy and may keep waiting. */
  get isLazy(): boolean {
    const areAllLazy = this.#lazyChangeCount > 0 && this.#lazyChangeCount === this.#uncommittedCount
    return areAllLazy && this.#nextCommitCallbacks.length === 0 && this.#clock.monotonic() < this.#lazyUntil
  }

  /** True if the uncommitted changes may wait longer than `lazyMs`. */
  get isCommitPostponed(): boolean {
    return this.#lazyWaitMs > this.#options.lazyMs && this.isLazy
  }

  /** Makes the next `flush` commit the lazy changes, because a caller now awaits one. */
  endLazyWait(): void {
    this.#lazyUntil = Number.NEGATIVE_INFINITY
  }

  /** Starts a commit if there are changes and no commit is in flight. */
  flush(): void {
    if (this.#fatalError !== undefined) return
    const { blobBytesMax = Number.POSITIVE_INFINITY } = this.#options
    if (this.#uncommittedCount > 0 && this.#out.position >= blobBytesMax) this.#queuedBlobs.push(this.#seal())
    if (this.#isWriting) return
    const queued = this.#queuedBlobs.shift()
    if (queued !== undefined) return this.#write(queued)
    if (this.isLazy) return this.#lazyCommitTimer.fireBy(this.#lazyUntil)
    if (this.#uncommittedCount === 0) {
      if (this.#nextCommitCallbacks.length > 0) this.#syncEmpty()
      return
    }
    this.#write(this.#seal())
  }

  #seal(): SealedBlob {
    if (this.#openEntryOffset >= 0)
      throw new InvariantError(
        `the journal was committed with an unfinished entry at offset ${this.#openEntryOffset}`,
      )
    if (this.#beforeCommit !== undefined) for (const write of this.#beforeCommit) write()
    this.#beforeCommit = undefined
    const seq = this.#seq++
    const buffer = this.#out
    const bytes = sealBlob(buffer, seq, this.actor)
    this.#out = this.#spareBuffers.pop() ?? new ByteWriter(BUFFER_BYTES)
    beginBlob(this.#out)
    const callbacks = this.#nextCommitCallbacks
    this.#nextCommitCallbacks = []
    const isSyncDue = this.#syncDue
    this.#syncDue = false
    this.#recordCommit(bytes.length)
    return { seq, bytes, buffer, callbacks, waitingSince: this.#waitingSince, isSyncDue }
  }

  /**
   * Calls `write` just before the uncommitted changes are written, or immediately if there are none. Repeated requests
   * for the same function and commit result in one call.
   */
  beforeCommit(write: () => void): void {
    if (this.#uncommittedCount === 0) return write()
    this.#beforeCommit ??= new Set()
    this.#beforeCommit.add(write)
  }

  /** Resolves once everything appended so far is synced; rejects if that failed. */
  drain(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.afterSync(error => (error === undefined ? resolve() : reject(error)))
      this.flush()
    })
  }

  /** Releases spare buffers and closes the segment early if the journal has been idle. Call this periodically. */
  closeIdle(): void {
    const { idleMs, idleChangesMin } = this.#options
    if (this.#isWriting || this.#uncommittedCount > 0 || this.#clock.monotonic() - this.#committedAt < idleMs)
      return
    this.#spareBuffers.splice(1)
    if (this.#segment.changes >= idleChangesMin) this.#rotate()
  }

  /** Closes the current segment with its next commit, because its records use too much memory. */
  markFull(): void {
    this.#fullSegment = this.#segment.number
  }

  /**
   * Closes the current segment and makes it due for flushing. Returns a function that reports whether all changes so
   * far have reached the index.
   */
  closeSegment(): () => boolean {
    const { number, bytes } = this.#segment
    const last = bytes === 0 && this.#uncommittedCount === 0 ? number - 1 : number
    this.#urgentSegment = last
    // A segment ends with a commit, so uncommitted changes postpone the rotation until the next one.
    if (last === number && this.#uncommittedCount === 0) this.#rotate()
    return () => (this.#closedSegments[0] ?? this.#segment).number > last
  }

  /** Removes the oldest segment after it was flushed. `firstSeq` is the new start of the journal. */
  dropOldest(): { segment: JournalSegment; firstSeq: number } {
    const segment = this.#closedSegments.shift()
    invariant(segment !== undefined, 'the journal has no closed segment to delete')
    return { segment, firstSeq: segment.lastSeq + 1 }
  }

  /** Registers the replayed blobs as the oldest closed segment, and continues after them. Call this before any write. */
  addReplayedSegment(segment: ReplayedSegment): void {
    this.#seq = segment.lastSeq + 1
    this.#syncedSeq = segment.lastSeq
    this.#segment = newSegment(this.#segment.number, this.#seq)
    const vector = new Float64Array(this.#lastChangeNumbers.length)
    this.#closedSegments.unshift({
      ...segment,
      number: REPLAYED_SEGMENT,
      vector,
      closedAt: Number.NEGATIVE_INFINITY,
    })
  }

  /** Cancels the timers. A write in flight still completes. */
  stop(): void {
    this.#blockedTimer?.cancel()
    this.#syncTimer?.cancel()
    this.#lazyCommitTimer.cancel()
  }

  #recordCommit(bytes: number): void {
    this.commits++
    this.bytesWritten += bytes
    const segment = this.#segment
    segment.lastSeq = this.#seq - 1
    segment.bytes += bytes
    segment.changes += this.#uncommittedCount
    this.#uncommittedCount = 0
    this.#lazyChangeCount = 0
    const { segmentBytesMax, segmentChangesMax } = this.#options
    const isFull = segment.bytes >= segmentBytesMax || segment.changes >= segmentChangesMax
    if (isFull || segment.number === this.#fullSegment || segment.number <= this.#urgentSegment)
      this.#rotate()
  }

  #rotate(): void {
    this.#segment.vector = Float64Array.from(this.#lastChangeNumbers)
    this.#segment.states = this.#captureRangeStates?.()
    this.#segment.closedAt = this.#clock.monotonic()
    this.#closedSegments.push(this.#segment)
    this.#segment = newSegment(this.#segment.number + 1, this.#seq)
  }

  #write({ seq, bytes, buffer, callbacks, waitingSince, isSyncDue }: SealedBlob): void {
    const sync = this.#options.durability === 'sync' || isSyncDue
    this.#isWriting = true
    this.#isSyncing = sync
    this.#inFlightCallbacks = callbacks
    this.#committingSince = waitingSince
    this.#committedAt = this.#clock.monotonic()
    this.#store.write([{ type: 'put', key: journalKey(seq), value: bytes }], sync).then(
      () => {
        this.commitMs.record(this.#clock.monotonic() - this.#committedAt)
        if (this.#spareBuffers.length < SPARE_BUFFERS_MAX) this.#spareBuffers.push(buffer)
        this.#onWritten(seq, sync)
      },
      (error: unknown) => this.#fail(error),
    )
  }

  /** `seq` is the latest blob that the store has. */
  #onWritten(seq: number, synced: boolean): void {
    if (synced) this.#syncedSeq = seq
    else this.#armSync()
    this.#isWriting = false
    const callbacks = this.#inFlightCallbacks
    this.#inFlightCallbacks = []
    for (const callback of callbacks) callback()
    if (callbacks.length > 0) this.#host.requestTurnEnd()
    this.flush()
  }

  /** Schedules a sync after `intervalMs`. It is part of the next commit, or an empty write if there are no changes. */
  #armSync(): void {
    this.#unsynced = true
    if (this.#syncTimer !== undefined) return
    this.#syncTimer = this.#clock.setTimer(this.#options.intervalMs, () => {
      this.#syncTimer = undefined
      if (!this.#unsynced || this.#fatalError !== undefined) return
      this.#unsynced = false
      const [queued] = this.#queuedBlobs
      if (queued !== undefined) queued.isSyncDue = true
      else this.#syncDue = true
      if (this.isCommitPostponed) this.endLazyWait()
      if (queued !== undefined || this.#uncommittedCount > 0) this.flush()
      else if (!this.#isWriting) this.#syncEmpty()
    })
  }

  #syncEmpty(): void {
    this.#isWriting = true
    this.#syncDue = false
    this.#isSyncing = true
    this.#inFlightCallbacks = this.#nextCommitCallbacks
    this.#committingSince = this.#waitingSince
    this.#nextCommitCallbacks = []
    const seq = this.#seq - 1
    this.#store.write([], true).then(
      () => this.#onWritten(seq, true),
      (error: unknown) => this.#fail(error),
    )
  }

  /** Schedules the timeout for blocked writes, measured from the first call that waits for the same commit. */
  #armBlockedTimer(): void {
    const now = this.#clock.monotonic()
    const isCommitting = this.#inFlightCallbacks.length > 0
    const queued = this.#queuedBlobs.find(({ callbacks }) => callbacks.length > 0)
    const since = isCommitting
      ? this.#committingSince
      : (queued?.waitingSince ?? (this.#nextCommitCallbacks.length > 0 ? this.#waitingSince : now))
    const ms = Math.max(0, since + this.#options.fullPatienceMs - now)
    this.#blockedTimer = this.#clock.setTimer(ms, () => {
      if (this.#blockedBy !== undefined)
        this.#rejectWaiters(notYetWrittenError(this.#blockedBy), !isCommitting)
      this.#armBlockedTimer()
    })
  }

  /** Passes an error to the waiting callbacks. Their changes may or may not become durable. */
  #rejectWaiters(error: CarillonError, all = true): void {
    const callbacks = all
      ? [
          ...this.#inFlightCallbacks,
          ...this.#queuedBlobs.flatMap(({ callbacks }) => callbacks.splice(0)),
          ...this.#nextCommitCallbacks,
        ]
      : this.#inFlightCallbacks
    this.#inFlightCallbacks = []
    if (all) this.#nextCommitCallbacks = []
    for (const callback of callbacks) callback(error)
  }

  #fail(cause: unknown): void {
    if (this.#fatalError !== undefined) return
    const error = storeFailed('Cannot write the journal', cause)
    this.#fatalError = error
    this.stop()
    this.#rejectWaiters(error)
    this.#host.failed(error)
  }
}

function newSegment(number: number, firstSeq: number): JournalSegment {
  return {
    number,
    firstSeq,
    lastSeq: firstSeq - 1,
    closedAt: Number.POSITIVE_INFINITY,
    bytes: 0,
    changes: 0,
    vector: new Float64Array(0),
    states: undefined,
  }
}

const NO_BODY = new Uint8Array(0)

/** The error for a call whose change is buffered while the store is blocked. */
export function notYetWrittenError(failure: CarillonError): CarillonError {
  const advice =
    'The change is buffered in memory and will be written when storage recovers, unless the node stops first. Retry with the same key, or with the same id within 15 minutes.'
  return new CarillonError(failure.code, `${withFullStop(failure.message)} ${advice}`, { cause: failure })
}
