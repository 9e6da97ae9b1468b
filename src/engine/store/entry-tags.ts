/**
 * The tags of one sorted list (sorted-lists.ts). A tag is a number that accompanies an entry without affecting the order.
 * A stored entry has its tag as its value, and memory holds only a histogram of those tags.
 */

import { readSortableF64, writeSortableF64 } from '../../lib/bytes.ts'
import { PLACEHOLDER_VALUE } from '../../ports/store.ts'

const TAG_BYTES = 8
/** Beyond this number, the buckets double in width. A bucket thus covers less than 1% of the tags' spread. */
const BUCKETS_MAX = 256

export interface SavedTags {
  readonly inMemory: ReadonlyArray<readonly [string, number]>
  readonly untaggedFrom: string | undefined
  readonly buckets: ReadonlyArray<readonly [number, number]>
  readonly width: number
}

export class EntryTags {
  readonly inMemory = new Map<string, number>()
  /** No stored entry without a tag is below this bound. Undefined if there is no such entry. */
  untaggedFrom: string | undefined
  /** The number of stored tags in each bucket. */
  #buckets = new Map<number, number>()
  #width = 1

  constructor(untaggedFrom: string | undefined) {
    this.untaggedFrom = untaggedFrom
  }

  static restore({ inMemory, untaggedFrom, buckets, width }: SavedTags): EntryTags {
    const tags = new EntryTags(untaggedFrom)
    for (const [entry, tag] of inMemory) tags.inMemory.set(entry, tag)
    tags.#buckets = new Map(buckets)
    tags.#width = width
    return tags
  }

  save(): SavedTags {
    return {
      inMemory: [...this.inMemory],
      untaggedFrom: this.untaggedFrom,
      buckets: [...this.#buckets],
      width: this.#width,
    }
  }

  get isEmpty(): boolean {
    return this.inMemory.size + this.#buckets.size === 0
  }

  /** The lowest tag. A stored tag is rounded down to its bucket. */
  get min(): number {
    let min = Math.min(...this.#buckets.keys()) * this.#width
    for (const tag of this.inMemory.values()) min = Math.min(min, tag)
    return min
  }

  /** Call this when an entry moves to the store. Returns the entry's value. */
  store(entry: string): Uint8Array {
    const tag = this.inMemory.get(entry)
    if (tag === undefined) {
      if (this.untaggedFrom === undefined || entry < this.untaggedFrom) this.untaggedFrom = entry
      return PLACEHOLDER_VALUE
    }
    this.inMemory.delete(entry)
    if (this.#buckets.size === 0) this.#width = 1
    this.#count(Math.floor(tag / this.#width), 1)
    while (this.#buckets.size > BUCKETS_MAX) this.#widen()
    const value = new Uint8Array(TAG_BYTES)
    writeSortableF64(value, 0, tag)
    return value
  }

  /** Call this when an entry with this tag leaves the store. */
  unstore(tag: number): void {
    this.#count(Math.floor(tag / this.#width), -1)
  }

  #count(bucket: number, by: number): void {
    const count = (this.#buckets.get(bucket) ?? 0) + by
    if (count > 0) this.#buckets.set(bucket, count)
    else this.#buckets.delete(bucket)
  }

  #widen(): void {
    const narrow = this.#buckets
    this.#buckets = new Map()
    this.#width *= 2
    for (const [bucket, count] of narrow) this.#count(Math.floor(bucket / 2), count)
  }
}

export function tagOfValue(value: Uint8Array): number | undefined {
  return value.length === TAG_BYTES ? readSortableF64(value, 0) : undefined
}
