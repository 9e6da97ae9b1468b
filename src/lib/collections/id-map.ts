/**
 * A map from task IDs to short-lived values, in insertion order.
 *
 * A Map hashes each new string in a runtime call, and reads the other strings of its bucket in every lookup. Here, a few
 * characters of a generated ID select a bucket that holds one entry. Colliding IDs and user-supplied IDs go to an
 * overflow Map, so crafted IDs cannot make lookups slow.
 *
 * As in ChurnMap (fast-maps.ts), the values are in an array that never references a deleted value.
 */

import { generatedIdHash } from '../id-generator.ts'
import { LastLookupCachingMap } from './fast-maps.ts'

/** The capacity is a power of two. The arrays are compacted when that many positions have been used. */
const CAPACITY_MIN = 1024
/** The room that a compaction leaves. A higher value uses more memory, but makes compactions and collisions rarer. */
const POSITIONS_PER_ENTRY_MIN = 2
/** A sparser map is compacted early, which releases memory after a burst. */
const POSITIONS_PER_ENTRY_MAX = 32
const BUCKETS_PER_POSITION = 2
const NONE = -1

export class IdMap<V> {
  readonly #ids: Array<string | undefined> = []
  readonly #values: Array<V | undefined> = []
  /** The insertion number of each entry, by which an iterator finds its place after a compaction. */
  readonly #serials: number[] = []
  #nextSerial = 0
  /** The first unused position of the three arrays. */
  #end = 0
  #capacity = 0
  #positionByBucket = new Int32Array(0)
  /** Marks the buckets whose IDs may be in the overflow Map. */
  #hasOverflow = new Uint8Array(0)
  readonly #overflow = new LastLookupCachingMap<string, number>()
  size = 0

  constructor() {
    this.#compact()
  }

  has(id: string): boolean {
    return this.#positionOf(id, this.#bucketOf(id)) !== NONE
  }

  get(id: string): V | undefined {
    const position = this.#positionOf(id, this.#bucketOf(id))
    return position === NONE ? undefined : this.#values[position]
  }

  set(id: string, value: V): void {
    const bucket = this.#bucketOf(id)
    const position = this.#positionOf(id, bucket)
    if (position !== NONE) {
      this.#values[position] = value
      return
    }
    const end = this.#end++
    this.#index(id, bucket, end)
    this.#ids[end] = id
    this.#values[end] = value
    this.#serials[end] = this.#nextSerial++
    this.size++
    if (this.#end === this.#capacity) this.#compact()
  }

  delete(id: string): boolean {
    const bucket = this.#bucketOf(id)
    const position = this.#positionOf(id, bucket)
    if (position === NONE) return false
    if (this.#positionByBucket[bucket] === position) this.#positionByBucket[bucket] = NONE
    else this.#overflow.delete(id)
    this.#ids[position] = undefined
    this.#values[position] = undefined
    this.size--
    if (this.#isSparse()) this.#compact()
    return true
  }

  /** As with a Map, changes during iteration are allowed. */
  *values(): IterableIterator<V> {
    const serials = this.#serials
    for (let position = 0; position < this.#end; position++) {
      if (this.#ids[position] === undefined) continue
      const serial = serials[position] as number
      yield this.#values[position] as V
      if (serials[position] !== serial) position = this.#lastPositionUpTo(serial)
    }
  }

  #lastPositionUpTo(serial: number): number {
    return this.#serials.findLastIndex(each => each <= serial)
  }

  #bucketOf(id: string): number {
    return generatedIdHash(id) & (BUCKETS_PER_POSITION * this.#capacity - 1)
  }

  #positionOf(id: string, bucket: number): number {
    const position = this.#positionByBucket[bucket] as number
    if (position !== NONE && this.#ids[position] === id) return position
    return this.#hasOverflow[bucket] === 0 ? NONE : (this.#overflow.get(id) ?? NONE)
  }

  #index(id: string, bucket: number, position: number): void {
    if (this.#positionByBucket[bucket] === NONE) this.#positionByBucket[bucket] = position
    else {
      this.#hasOverflow[bucket] = 1
      this.#overflow.set(id, position)
    }
  }

  #compact(): void {
    let capacity = CAPACITY_MIN
    while (capacity < POSITIONS_PER_ENTRY_MIN * this.size) capacity *= 2
    if (capacity > this.#capacity || this.#isSparse()) {
      this.#capacity = capacity
      this.#positionByBucket = new Int32Array(BUCKETS_PER_POSITION * capacity)
      this.#hasOverflow = new Uint8Array(BUCKETS_PER_POSITION * capacity)
    }
    this.#positionByBucket.fill(NONE)
    this.#hasOverflow.fill(0)
    this.#overflow.clear()
    let to = 0
    for (let from = 0; to < this.size; from++) {
      const id = this.#ids[from]
      if (id === undefined) continue
      this.#ids[to] = id
      this.#values[to] = this.#values[from]
      this.#serials[to] = this.#serials[from] as number
      this.#index(id, this.#bucketOf(id), to++)
    }
    this.#end = to
    this.#ids.length = this.#values.length = this.#serials.length = this.#capacity
    this.#ids.fill(undefined, to)
    this.#values.fill(undefined, to)
    this.#serials.fill(Number.POSITIVE_INFINITY, to)
  }

  #isSparse(): boolean {
    return this.#capacity > POSITIONS_PER_ENTRY_MAX * (CAPACITY_MIN + this.size)
  }
}
