/**
 * The send log holds a range's recent changes, in the order in which they were applied. It is a bounded in-memory cache
 * that is trimmed once all replicas have confirmed. A peer that needs older changes copies records instead
 * (range-copy.ts).
 *
 * Changes are stored in batches (change-batch.ts). Each batch lists its causal dependencies (`after`), which a receiver
 * must apply first. Otherwise, the end of a task could arrive before its creation by another actor, and be lost.
 *
 * Invariant: the log returns a batch only if the peer has its dependencies, or receives them first. A dependency
 * that arrived only in a copied record is in no log, so a peer that lacks it must copy the range too.
 */

import type { Dot } from '../../../model/task/versions.ts'
import { BatchWriter, type ChangeBatch, lastSequenceOf, OpenBatch } from '../change-batch.ts'
import type { VersionVector } from '../version-vector.ts'

export interface ChangeLogOptions {
  /**
   * Maximum changes retained per range. A higher value uses more memory but avoids range copies after short outages.
   */
  readonly changesMax: number
  readonly bytesMax: number
  /**
   * A higher byte limit for the last few seconds of changes, and for as long as all replicas keep confirming. One large
   * step can exceed `bytesMax`, and dropping it unsent would force a range copy. Defaults to `bytesMax`.
   */
  readonly burstBytesMax?: number
}

/**
 * The interval at which long-lived batches are copied into their own buffers. A received batch otherwise keeps its
 * whole network frame in memory.
 */
const SWEEP_INTERVAL_MS = 2000

export class ChangeLog {
  readonly #options: ChangeLogOptions
  readonly #writer: BatchWriter
  #batches: ChangeBatch[] = []
  /** The last batch, as long as it is unsent and can still grow. */
  #openBatch: OpenBatch | undefined
  #isInAtomicGroup = false
  #length = 0
  #bytes = 0
  /**
   * Time of the last sweep, the number of batches at that time, and the number of leading batches already copied out of
   * their frames.
   */
  #sweptAt = Number.NEGATIVE_INFINITY
  #countAtSweep = 0
  #detachedCount = 0
  /** True if the log was trimmed since the last sweep, which shows that all replicas are making progress. */
  #isTrimmed = false

  constructor(options: ChangeLogOptions, writer = new BatchWriter()) {
    this.#options = options
    this.#writer = writer
  }

  /** The number of changes. */
  get length(): number {
    return this.#length
  }

  /** Adds a locally written change, which is bytes [start, end) of `source`. */
  write(dot: Dot, after: readonly Dot[], source: Uint8Array, start = 0, end = source.length): void {
    const previousEnd = this.#openBatch?.end ?? 0
    const batch = this.#writer.write(this.#openBatch, dot, after, source, start, end)
    batch.isSentWithNext = this.#isInAtomicGroup
    if (batch === this.#openBatch) {
      this.#length++
      this.#bytes += batch.end - previousEnd
    } else {
      this.push(batch)
      this.#openBatch = batch
    }
  }

  /** Sends all changes made by `write` to each peer in one message, regardless of size. */
  together(write: () => void): void {
    if (this.#isInAtomicGroup) return write()
    this.#isInAtomicGroup = true
    try {
      write()
    } finally {
      this.#isInAtomicGroup = false
      const last = this.#batches.at(-1)
      if (last instanceof OpenBatch) last.isSentWithNext = false
    }
  }

  /** Adds a complete batch, typically from another member. */
  push(batch: ChangeBatch): void {
    this.#openBatch = undefined
    this.#batches.push(batch)
    this.#length += batch.count
    this.#bytes += batch.bytes.length
    const { bytesMax, burstBytesMax = bytesMax } = this.#options
    this.#dropOverLimit(burstBytesMax, this.#batches.length)
  }

  /** Drops up to `maxBatches` of the oldest batches to get back within the limits. */
  #dropOverLimit(bytesMax: number, maxBatches: number): void {
    const { changesMax } = this.#options
    let over = 0
    // Allow 25% slack and drop in bulk. Shifting the array for every change would take quadratic time.
    if (this.#length > changesMax * 1.25 || this.#bytes > bytesMax * 1.25) {
      let [length, bytes] = [this.#length, this.#bytes]
      while (over < maxBatches && (length > changesMax || bytes > bytesMax)) {
        const oldest = this.#batches[over] as ChangeBatch
        length -= oldest.count
        bytes -= oldest.bytes.length
        over++
      }
      this.#drop(over)
    }
  }

  /** Closes the last batch, because it may have been sent. */
  seal(): void {
    this.#writer.releaseSource()
    this.#openBatch = undefined
  }

  /** Time of the next sweep, or Infinity if no batch still references a frame. */
  get nextAt(): number {
    return this.#detachedCount < this.#batches.length
      ? this.#sweptAt + SWEEP_INTERVAL_MS
      : Number.POSITIVE_INFINITY
  }

  /** Copies long-lived batches out of their frames, so the frames can be garbage collected. */
  tick(now: number): void {
    if (now - this.#sweptAt < SWEEP_INTERVAL_MS) return
    this.#sweptAt = now
    this.#openBatch = undefined
    if (!this.#isTrimmed) this.#dropOverLimit(this.#options.bytesMax, this.#countAtSweep)
    this.#isTrimmed = false
    for (; this.#detachedCount < this.#countAtSweep; this.#detachedCount++) {
      const {
        actor,
        n,
        count,
        after,
        bytes,
        isSentWithNext = false,
      } = this.#batches[this.#detachedCount] as ChangeBatch
      if (bytes.byteLength < bytes.buffer.byteLength)
        this.#batches[this.#detachedCount] = {
          actor,
          n,
          count,
          after,
          bytes: bytes.slice(),
          isSentWithNext,
        }
    }
    this.#countAtSweep = this.#batches.length
  }

  /** Drops the batches that all replicas have confirmed. */
  trim(confirmed: VersionVector): void {
    let covered = 0
    while (covered < this.#batches.length) {
      const batch = this.#batches[covered] as ChangeBatch
      if (confirmed.contiguousOf(batch.actor) < lastSequenceOf(batch)) break
      covered++
    }
    if (covered === 0) return
    this.#drop(covered)
    this.#isTrimmed = true
  }

  clear(): void {
    this.#drop(this.#batches.length)
  }

  /**
   * Returns the batches that bring a peer from `has` towards `applied`, or undefined if the peer needs a copy.
   * Stops at `bytesMax`, except to complete a group that must be sent together. Batches are never split.
   */
  missingBatches(applied: VersionVector, has: VersionVector, bytesMax: number): ChangeBatch[] | undefined {
    const wanted = new Map<number, number>()
    for (const { actor } of applied.aheadOf(has)) wanted.set(actor, has.of(actor) + 1)
    for (const { actor, n } of has.holes) if (applied.covers(actor, n)) return undefined
    // Search from the end, because most peers lack only the last few batches.
    let at = this.#batches.length
    for (let left = wanted.size; left > 0; ) {
      const batch = this.#batches[--at]
      if (batch === undefined) return undefined
      const from = wanted.get(batch.actor)
      if (from !== undefined && batch.n <= from && from <= lastSequenceOf(batch)) left--
    }
    const batches: ChangeBatch[] = []
    for (let bytes = 0, reached = has; at < this.#batches.length; at++) {
      if (bytes >= bytesMax && batches.at(-1)?.isSentWithNext !== true) break
      const batch = this.#batches[at] as ChangeBatch
      const from = wanted.get(batch.actor)
      if (from === undefined || lastSequenceOf(batch) < from) continue
      if (!reached.coversAll(batch.after)) return undefined
      reached = reached.advance(batch.actor, reached.of(batch.actor) + 1, lastSequenceOf(batch))
      batches.push(batch)
      bytes += batch.bytes.length
    }
    return batches
  }

  #drop(count: number): void {
    for (let i = 0; i < count; i++) {
      const batch = this.#batches[i] as ChangeBatch
      this.#length -= batch.count
      this.#bytes -= batch.bytes.length
    }
    this.#batches = this.#batches.slice(count)
    if (this.#batches.length === 0) this.#openBatch = undefined
    this.#countAtSweep = Math.max(0, this.#countAtSweep - count)
    this.#detachedCount = Math.max(0, this.#detachedCount - count)
  }
}
