/**
 * Plans how a write changes a slot's buckets. A bucket is a Cassandra partition that holds a contiguous key range.
 *
 * Cassandra retains tombstones for days and rejects a read that scans 100,000 of them. The journal, index and history
 * delete nearly all of their keys, so each bucket has a budget of writes and deletions. When the budget runs out, the
 * live rows are copied to new buckets and the old partition is dropped. A partition therefore stays below about 4 MB
 * plus one value, no read scans more than 900 tombstones, and emptied buckets disappear.
 */

import { toLatin1 } from '../../../../lib/bytes.ts'
import type { KeyRange, StoreOp } from '../../../../ports/store.ts'
import type { Entry } from '../database-store.ts'
import { type Bucket, compareStartKeys, type Directory } from './directory.ts'
import type { Partitions } from './partitions.ts'

export interface BucketSizes {
  /**
   * The initial weight of a bucket, where each row and each KB counts as 1. The write budget is two to three times this
   * weight. Smaller buckets need more statements and a larger directory, and larger buckets take longer to copy.
   */
  readonly weight: number
  /** Maximum deletions in a bucket's lifetime. Cassandra warns when a read scans 1,000 tombstones. */
  readonly deletions: number
  /**
   * Maximum bytes that one write may change in existing buckets. These changes must fit into one write-ahead row (the
   * intent). Buckets beyond the limit are rewritten to new partitions instead.
   */
  readonly intentBytes: number
}

export const BUCKET_SIZES: BucketSizes = { weight: 1024, deletions: 900, intentBytes: 8 * 1024 * 1024 }

/** Maximum number of buckets cleared in one step. */
const BUCKETS_PER_CLEAR_MAX = 1000
/** The bytes that each operation adds to the write-ahead row, besides its key and value. */
const OP_OVERHEAD_BYTES = 8

export interface BucketPlan {
  /** Operations to apply to existing buckets, by bucket ID. */
  readonly inPlace: Map<number, readonly StoreOp[]>
  /** The contents of new buckets, by bucket ID. */
  readonly filled: Map<number, readonly Entry[]>
  /** The resulting directory entries of all changed and new buckets. */
  readonly set: Bucket[]
  readonly dropped: Bucket[]
}

/** Entries that will be written to new buckets. */
interface BucketRewrite {
  readonly from: Uint8Array
  /** The bucket that the copy replaces, if any. */
  readonly bucket: Bucket | undefined
  readonly entries: readonly Entry[]
}

/** Computes the plan for one write or clear. It reads from the database but never writes. */
export class BucketPlanner {
  readonly #partitions: Partitions
  readonly #directory: Directory
  readonly #sizes: BucketSizes
  readonly #plan: BucketPlan = { inPlace: new Map(), filled: new Map(), set: [], dropped: [] }
  /** Operations for the buckets that will be changed in place. */
  readonly #inPlaceOpsByBucket = new Map<Bucket, StoreOp[]>()
  /** Full buckets that stay unchanged because new keys go to a following bucket. */
  readonly #sealedBuckets = new Set<Bucket>()
  readonly #rewrites: BucketRewrite[] = []

  constructor(partitions: Partitions, directory: Directory, sizes: BucketSizes) {
    this.#partitions = partitions
    this.#directory = directory
    this.#sizes = sizes
  }

  async write(ops: readonly StoreOp[]): Promise<BucketPlan> {
    const putsWithoutBucket = new Map<number, StoreOp[]>()
    for (const op of new Map(ops.map(op => [toLatin1(op.key), op])).values()) {
      const bucket = this.#directory.bucketFor(op.key)
      if (bucket !== undefined) addTo(this.#inPlaceOpsByBucket, bucket, op)
      else if (op.type === 'put') addTo(putsWithoutBucket, op.key[0] as number, op)
    }
    for (const [letter, puts] of putsWithoutBucket)
      this.#rewrites.push({ from: Uint8Array.of(letter), bucket: undefined, entries: applyOps([], puts) })
    let bytes = 0
    const full = [...this.#inPlaceOpsByBucket].filter(([bucket, own]) => {
      const { room, deletions } = chargeBudget(bucket, own)
      const more = own.reduce((sum, op) => sum + bytesOf(op) + OP_OVERHEAD_BYTES, OP_OVERHEAD_BYTES)
      if (room < 0 || deletions < 0 || bytes + more > this.#sizes.intentBytes) return true
      bytes += more
      return false
    })
    await Promise.all(
      full.map(
        async ([bucket, own]) => (await this.#tryAppendNewBucket(bucket, own)) || this.#planRewrite(bucket),
      ),
    )
    return this.#finishPlan()
  }

  /** Plans one step of clearing a range. `isWhole` is false if more steps are needed. */
  async clear(range: KeyRange): Promise<BucketPlan & { readonly isWhole: boolean }> {
    const buckets = [...this.#directory.within(range)]
    const isWhole = buckets.length <= BUCKETS_PER_CLEAR_MAX
    await Promise.all(buckets.slice(0, BUCKETS_PER_CLEAR_MAX).map(bucket => this.#clear(bucket, range)))
    return { ...(await this.#finishPlan()), isWhole }
  }

  async #clear(bucket: Bucket, { gte, lt }: KeyRange): Promise<void> {
    const end = this.#directory.nextBucket(bucket)?.from
    const hasBefore = Buffer.compare(bucket.from, gte) < 0
    const hasAfter = end === undefined ? lt[0] === bucket.from[0] : Buffer.compare(lt, end) < 0
    const page = this.#partitions.page.bind(this.#partitions, bucket.id)
    if ((hasBefore || hasAfter) && (await page({ gte, lt, values: false }, 1)).length === 0) return
    const rest = await Promise.all([hasBefore ? page({ lt: gte }) : [], hasAfter ? page({ gte: lt }) : []])
    this.#rewrites.push({ from: bucket.from, bucket, entries: rest.flat() })
  }

  /**
   * If all new keys sort after a full bucket's rows, starts a new bucket instead of copying. Journal entries are
   * therefore written only once.
   */
  async #tryAppendNewBucket(bucket: Bucket, ops: readonly StoreOp[]): Promise<boolean> {
    if (ops.some(op => op.type === 'del') || chargeBudget(bucket, ops).room >= 0) return false
    const entries = applyOps([], ops)
    const [from] = entries[0] as Entry
    const [last] = await this.#partitions.page(bucket.id, { reverse: true, values: false }, 1)
    if (last === undefined || Buffer.compare(last[0], from) >= 0) return false
    this.#inPlaceOpsByBucket.delete(bucket)
    this.#sealedBuckets.add(bucket)
    this.#rewrites.push({ from, bucket: undefined, entries })
    return true
  }

  async #planRewrite(bucket: Bucket): Promise<void> {
    const ops = this.#inPlaceOpsByBucket.get(bucket) ?? []
    this.#inPlaceOpsByBucket.delete(bucket)
    this.#rewrites.push({
      from: bucket.from,
      bucket,
      entries: applyOps(await this.#partitions.page(bucket.id, {}), ops),
    })
  }

  async #finishPlan(): Promise<BucketPlan> {
    const plan = this.#plan
    // Merge a nearly empty bucket with its successor.
    const taken = new Set([...this.#rewrites.map(({ bucket }) => bucket), ...this.#sealedBuckets])
    const joined = this.#rewrites.flatMap(copy => {
      const isSmall =
        copy.bucket !== undefined &&
        copy.entries.length > 0 &&
        weightOf(copy.entries) < this.#sizes.weight / 8
      const next = isSmall ? this.#directory.nextBucket(copy) : undefined
      return next === undefined || taken.has(next) ? [] : [next]
    })
    await Promise.all(joined.map(bucket => this.#planRewrite(bucket)))
    const ids = this.#directory.freeIds()
    for (const run of this.#adjacentGroups()) this.#splitIntoBuckets(run, ids)
    for (const { bucket } of this.#rewrites) if (bucket !== undefined) plan.dropped.push(bucket)
    // A sealed bucket is a full bucket that was left in place, and its row count is unknown. Give it no deletion
    // budget, so that the first deletion rewrites it, or drops it if it is empty.
    for (const bucket of this.#sealedBuckets) plan.set.push({ ...bucket, deletions: 0 })
    for (const [bucket, ops] of this.#inPlaceOpsByBucket) {
      plan.inPlace.set(bucket.id, ops)
      plan.set.push(chargeBudget(bucket, ops))
    }
    return plan
  }

  /** Groups the copies that cover adjacent key ranges. */
  #adjacentGroups(): BucketRewrite[][] {
    const runs: BucketRewrite[][] = []
    for (const copy of this.#rewrites.toSorted(compareStartKeys)) {
      const last = runs.at(-1)?.at(-1)
      if (last !== undefined && copy.bucket !== undefined && this.#directory.nextBucket(last) === copy.bucket)
        runs.at(-1)?.push(copy)
      else runs.push([copy])
    }
    return runs
  }

  /** Splits the entries into new buckets of roughly equal weight. */
  #splitIntoBuckets(run: readonly BucketRewrite[], ids: Iterator<number, never>): void {
    const { weight, deletions } = this.#sizes
    const entries = run.flatMap(copy => copy.entries)
    const total = weightOf(entries)
    const each = total / Math.ceil(total / weight)
    const isLast = this.#directory.nextBucket(run.at(-1) as BucketRewrite) === undefined
    for (let start = 0, end = 0; start < entries.length; start = end) {
      for (let sum = 0; end < entries.length && sum < each; end++) sum += weightOf([entries[end] as Entry])
      const id = ids.next().value
      this.#plan.filled.set(id, entries.slice(start, end))
      // Vary the budgets, so that buckets with equal traffic are not all copied by the same write.
      const spread = (id * 0.618) % 1
      const deletionBudget = Math.floor(deletions * (1 - spread / 3))
      this.#plan.set.push({
        id,
        from: new Uint8Array(start === 0 ? (run[0] as BucketRewrite).from : (entries[start] as Entry)[0]),
        room: Math.floor(weight * (2 + spread)),
        // Allow fewer deletions than the bucket has rows. Deleting its last row then forces a rewrite, which drops the
        // empty bucket. The last bucket of a key prefix is exempt, because it receives new keys.
        deletions:
          isLast && end === entries.length ? deletionBudget : Math.min(deletionBudget, end - start - 1),
      })
    }
  }
}

function chargeBudget(bucket: Bucket, ops: readonly StoreOp[]): Bucket {
  let { room, deletions } = bucket
  for (const op of ops) {
    if (op.type === 'del') deletions--
    else room -= 1 + bytesOf(op) / 1024
  }
  return { ...bucket, room, deletions }
}

/** Applies the operations to the entries and returns the result sorted by key. */
function applyOps(entries: readonly Entry[], ops: readonly StoreOp[]): Entry[] {
  const byKey = new Map(entries.map(entry => [toLatin1(entry[0]), entry]))
  for (const op of ops) {
    if (op.type === 'put') byKey.set(toLatin1(op.key), [op.key, op.value])
    else byKey.delete(toLatin1(op.key))
  }
  return [...byKey.keys()].sort().map(key => byKey.get(key) as Entry)
}

function weightOf(entries: readonly Entry[]): number {
  return entries.reduce((sum, [key, value]) => sum + 1 + (key.length + value.length) / 1024, 0)
}

function bytesOf(op: StoreOp): number {
  return op.key.length + (op.type === 'put' ? op.value.length : 0)
}

export function addTo<Key, Item>(lists: Map<Key, Item[]>, key: Key, item: Item): void {
  const list = lists.get(key)
  if (list === undefined) lists.set(key, [item])
  else list.push(item)
}
