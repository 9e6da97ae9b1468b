/**
 * Changes of a range that are kept for sending, in the order in which they were applied here. The log is a cache: what it no
 * longer has is copied as records (range-copy.ts). It is bounded, trimmed once the whole list has confirmed, and empty after a start.
 *
 * Changes are kept in batches (change-batch.ts). Each names the changes of other actors that its writer had applied since its own
 * previous change (`after`), and a receiver applies it only when it has these: logs of two actors have no order between them, and
 * the end of a task that came before its creation would be lost. The log is in causal order, so changes sent in that order are
 * never refused.
 */

import type { Dot } from '../../../model/task/versions.ts'
import { BatchWriter, type ChangeBatch, lastOf, OpenBatch } from '../change-batch.ts'
import type { VersionVector } from '../version-vector.ts'

export interface ChangeLogOptions {
  /** Changes of one range kept for sending. More: fewer copies after a short absence, more memory. */
  readonly changesMax: number
  readonly bytesMax: number
  /**
   * The same of the last seconds, and while all stores go on confirming: one large step is more than `bytesMax`, and to drop it unsent costs a
   * copy of the range. Default: the same.
   */
  readonly burstBytesMax?: number
}

/**
 * Batches that are views of received frames hold the whole frame. Most leave the log within this time, ms; the others are copied
 * then.
 */
const VIEWS_MS = 2000

export class ChangeLog {
  readonly #options: ChangeLogOptions
  readonly #writer: BatchWriter
  #batches: ChangeBatch[] = []
  /** The last batch, while it may grow: it was not sent yet. */
  #open: OpenBatch | undefined
  #isTogether = false
  #length = 0
  #bytes = 0
  /** When batches were last copied out of frames, how many there were then, and how many of the first ones are copied. */
  #lookedAt = Number.NEGATIVE_INFINITY
  #looked = 0
  #own = 0
  /** All stores have confirmed more since then: they will get the rest, too. */
  #isTrimmed = false

  constructor(options: ChangeLogOptions, writer = new BatchWriter()) {
    this.#options = options
    this.#writer = writer
  }

  /** The number of changes. */
  get length(): number {
    return this.#length
  }

  /** Adds a change of this store. */
  write(dot: Dot, after: readonly Dot[], bytes: Uint8Array): void {
    const end = this.#open?.end ?? 0
    const batch = this.#writer.write(this.#open, dot, after, bytes)
    batch.goesOn = this.#isTogether
    if (batch === this.#open) {
      this.#length++
      this.#bytes += batch.end - end
    } else {
      this.push(batch)
      this.#open = batch
    }
  }

  /** Changes that `write` makes go to each peer in one message, however long it is. */
  together(write: () => void): void {
    if (this.#isTogether) return write()
    this.#isTogether = true
    try {
      write()
    } finally {
      this.#isTogether = false
      const last = this.#batches.at(-1)
      if (last instanceof OpenBatch) last.goesOn = false
    }
  }

  /** Adds changes of another store. */
  push(batch: ChangeBatch): void {
    this.#open = undefined
    this.#batches.push(batch)
    this.#length += batch.count
    this.#bytes += batch.bytes.length
    const { bytesMax, burstBytesMax = bytesMax } = this.#options
    this.#dropBeyond(burstBytesMax, this.#batches.length)
  }

  /** Drops at most `most` batches. */
  #dropBeyond(bytesMax: number, most: number): void {
    const { changesMax } = this.#options
    let over = 0
    // In steps: moving the rest down for each dropped change would be quadratic.
    if (this.#length > changesMax * 1.25 || this.#bytes > bytesMax * 1.25) {
      let [length, bytes] = [this.#length, this.#bytes]
      while (over < most && (length > changesMax || bytes > bytesMax)) {
        const oldest = this.#batches[over] as ChangeBatch
        length -= oldest.count
        bytes -= oldest.bytes.length
        over++
      }
      this.#drop(over)
    }
  }

  /** The last batch may be sent: it no longer grows. */
  seal(): void {
    this.#open = undefined
  }

  /** When frames may be released; Infinity: the log holds none. */
  get nextAt(): number {
    return this.#own < this.#batches.length ? this.#lookedAt + VIEWS_MS : Number.POSITIVE_INFINITY
  }

  /** Copies batches that have stayed for long out of their frames, which hold changes of other ranges too. */
  tick(now: number): void {
    if (now - this.#lookedAt < VIEWS_MS) return
    this.#lookedAt = now
    this.#open = undefined
    if (!this.#isTrimmed) this.#dropBeyond(this.#options.bytesMax, this.#looked)
    this.#isTrimmed = false
    for (; this.#own < this.#looked; this.#own++) {
      const { actor, n, count, after, bytes, goesOn = false } = this.#batches[this.#own] as ChangeBatch
      if (bytes.byteLength < bytes.buffer.byteLength)
        this.#batches[this.#own] = { actor, n, count, after, bytes: bytes.slice(), goesOn }
    }
    this.#looked = this.#batches.length
  }

  /** Drops what all stores have. */
  trim(confirmed: VersionVector): void {
    let covered = 0
    while (covered < this.#batches.length) {
      const batch = this.#batches[covered] as ChangeBatch
      if (confirmed.cleanOf(batch.actor) < lastOf(batch)) break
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
   * The batches that a peer lacks to have all that `applied` covers, up to `bytesMax` and those that belong to the last one;
   * undefined if the log no longer has them all. A batch that the peer has in part is sent whole.
   */
  lacking(applied: VersionVector, has: VersionVector, bytesMax: number): ChangeBatch[] | undefined {
    const wanted = new Map<number, number>()
    for (const [i, actor] of applied.actors.entries()) {
      const from = has.of(actor)
      if (from < (applied.ns[i] as number)) wanted.set(actor, from + 1)
    }
    for (const { actor, n } of has.holes) if (applied.covers(actor, n)) return undefined
    // Most peers lack only the last few.
    let at = this.#batches.length
    for (let left = wanted.size; left > 0; ) {
      const batch = this.#batches[--at]
      if (batch === undefined) return undefined
      const from = wanted.get(batch.actor)
      if (from !== undefined && batch.n <= from && from <= lastOf(batch)) left--
    }
    const batches: ChangeBatch[] = []
    for (let bytes = 0; at < this.#batches.length; at++) {
      if (bytes >= bytesMax && batches.at(-1)?.goesOn !== true) break
      const batch = this.#batches[at] as ChangeBatch
      const from = wanted.get(batch.actor)
      if (from === undefined || lastOf(batch) < from) continue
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
    if (this.#batches.length === 0) this.#open = undefined
    this.#looked = Math.max(0, this.#looked - count)
    this.#own = Math.max(0, this.#own - count)
  }
}
