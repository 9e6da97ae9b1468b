/**
 * Maps a slot's keys to buckets. A bucket is a partition that holds the keys from its start key up to the next bucket's
 * start key. All keys in a bucket have the same first byte, so the journal, index and history never share a bucket.
 *
 * The directory is stored in partition 0, with one row per bucket ID. Rows are overwritten and IDs are reused, so the
 * directory has no tombstones.
 */

import { partitionPoint } from '../../../../lib/collections/partition-point.ts'
import type { KeyRange, StoreOp } from '../../../../ports/store.ts'
import type { Entry } from '../database-store.ts'

export const DIRECTORY_PARTITION = 0

export interface Bucket {
  /** The partition number, starting at 1. */
  readonly id: number
  readonly from: Uint8Array
  /** The remaining write budget, in rows plus KB. `deletions` is the remaining deletion budget. */
  readonly room: number
  readonly deletions: number
}

/** Budgets are stored rounded down to these steps, so that few writes need to update the directory. */
const WRITE_BUDGET_UNIT = 256
const DELETION_BUDGET_UNIT = 64
/** Number of freed IDs held back from reuse. A dropped partition is slow to read until compaction removes its rows. */
const FREED_IDS_HELD_BACK = 256
const FREE_BUCKET_ROW = new Uint8Array(0)

export class Directory {
  /** Buckets sorted by start key. */
  #buckets: Bucket[] = []
  /** Unused bucket IDs, in the order in which they were freed. */
  readonly #freeBucketIds = new Set<number>()
  #idMax = 0

  constructor(rows: readonly Entry[]) {
    for (const [key, value] of rows) {
      const id = Buffer.from(key).readUInt32BE()
      this.#idMax = Math.max(this.#idMax, id)
      if (value.length === 0) this.#freeBucketIds.add(id)
      else {
        const [room = 0, deletions = 0] = value
        this.#buckets.push({
          id,
          from: value.slice(2),
          room: room * WRITE_BUDGET_UNIT,
          deletions: deletions * DELETION_BUDGET_UNIT,
        })
      }
    }
    this.#buckets.sort(compareStartKeys)
  }

  /** Returns the bucket that covers the key. If there is none, the key does not exist. */
  bucketFor(key: Uint8Array): Bucket | undefined {
    const bucket = this.#buckets[this.#upperBound(key) - 1]
    return bucket?.from[0] === key[0] ? bucket : undefined
  }

  /** Returns the next bucket with the same first key byte. */
  nextBucket({ from }: Pick<Bucket, 'from'>): Bucket | undefined {
    const bucket = this.#buckets[this.#upperBound(from)]
    return bucket?.from[0] === from[0] ? bucket : undefined
  }

  /** Yields the buckets that overlap the range, in ascending or descending key order. */
  *within({ gte, lt }: KeyRange, reverse = false): Generator<Bucket> {
    if (Buffer.compare(gte, lt) >= 0) return
    const first = this.#upperBound(gte) - (this.bucketFor(gte) === undefined ? 0 : 1)
    let end = this.#upperBound(lt)
    if (end > 0 && Buffer.compare((this.#buckets[end - 1] as Bucket).from, lt) === 0) end--
    for (let at = first; at < end; at++) yield this.#buckets[reverse ? end - 1 - (at - first) : at] as Bucket
  }

  /** Yields IDs for new buckets. An ID stays free until it is passed to `change`. */
  *freeIds(): Generator<number, never> {
    let left = this.#freeBucketIds.size
    for (const id of this.#freeBucketIds) {
      if (left-- <= FREED_IDS_HELD_BACK) break
      yield id
    }
    for (let id = this.#idMax + 1; ; id++) yield id
  }

  /** Returns the writes to partition 0 that persist the corresponding `change` call. */
  rowsOf(set: readonly Bucket[], dropped: readonly Bucket[]): StoreOp[] {
    const changed = set.filter(bucket => {
      const before = this.bucketFor(bucket.from)
      return before?.id !== bucket.id || Buffer.compare(rowOf(before), rowOf(bucket)) !== 0
    })
    return [
      ...changed.map(bucket => ({ type: 'put' as const, key: keyOf(bucket), value: rowOf(bucket) })),
      ...dropped.map(bucket => ({ type: 'put' as const, key: keyOf(bucket), value: FREE_BUCKET_ROW })),
    ]
  }

  change(set: readonly Bucket[], dropped: readonly Bucket[]): void {
    for (const { id, from } of dropped) {
      this.#buckets.splice(this.#upperBound(from) - 1, 1)
      this.#freeBucketIds.add(id)
    }
    for (const bucket of set) {
      const at = this.#upperBound(bucket.from)
      if (this.#buckets[at - 1]?.id === bucket.id) this.#buckets[at - 1] = bucket
      else this.#buckets.splice(at, 0, bucket)
      this.#freeBucketIds.delete(bucket.id)
      this.#idMax = Math.max(this.#idMax, bucket.id)
    }
  }

  /** Returns the index of the first bucket that starts after the key. */
  #upperBound(key: Uint8Array): number {
    return partitionPoint(
      this.#buckets.length,
      i => Buffer.compare((this.#buckets[i] as Bucket).from, key) <= 0,
    )
  }
}

export function compareStartKeys(one: Pick<Bucket, 'from'>, other: Pick<Bucket, 'from'>): number {
  return Buffer.compare(one.from, other.from)
}

function keyOf({ id }: Bucket): Uint8Array {
  return Uint8Array.of(id >>> 24, id >>> 16, id >>> 8, id)
}

function rowOf({ room, deletions, from }: Bucket): Uint8Array {
  return Buffer.concat([
    Uint8Array.of(Math.floor(room / WRITE_BUDGET_UNIT), Math.floor(deletions / DELETION_BUDGET_UNIT)),
    from,
  ])
}
