/**
 * The changes of a slot's buckets by a write. Cassandra keeps a tombstone for each deleted row for days, reads through all of them, and refuses a read that
 * meets 100,000; journal, index and history are queues, whose keys are nearly all deleted.
 *
 * The rule: a bucket takes only so many writes and deletions in its life. Then what lives in it is copied to new ones, and it is dropped, whole, and never
 * read again. So no partition grows beyond some 4 MB and one value, no read meets more than 900 tombstones, and a bucket that was emptied is gone.
 */

import { toLatin1 } from '../../../../lib/bytes.ts'
import type { KeyRange, StoreOp } from '../../../../ports/store.ts'
import type { Entry } from '../database-store.ts'
import { type Bucket, type Directory, inOrder } from './directory.ts'
import type { Partitions } from './partitions.ts'

export interface BucketSizes {
  /** Weight of a new bucket: a row weighs 1, and each KB. It takes two or three times as much afterwards. Lower: more statements for a batch, and a larger directory. Higher: a longer wait for a copy. */
  readonly weight: number
  /** Of a bucket's life. At 1000 tombstones in a read Cassandra warns. */
  readonly deletions: number
  /** Of what one write changes in place, which is one row of intent: the rest of its buckets are copied. */
  readonly intentBytes: number
}

export const BUCKET_SIZES: BucketSizes = { weight: 1024, deletions: 900, intentBytes: 8 * 1024 * 1024 }

/** Of one step of a clear. */
const CLEARED_MAX = 1000
/** Of an operation in an intent, beside its key and value. */
const OP_BYTES = 8

export interface Plan {
  /** By the numbers of buckets that stay. */
  readonly inPlace: Map<number, readonly StoreOp[]>
  /** By the numbers of new ones. */
  readonly filled: Map<number, readonly Entry[]>
  /** Both, as they are afterwards. */
  readonly set: Bucket[]
  readonly dropped: Bucket[]
}

/** Keys that get new buckets. */
interface Copy {
  readonly from: Uint8Array
  /** That had them. */
  readonly bucket: Bucket | undefined
  readonly entries: readonly Entry[]
}

/** Of one write or clear. It only reads. */
export class Planner {
  readonly #partitions: Partitions
  readonly #directory: Directory
  readonly #sizes: BucketSizes
  readonly #plan: Plan = { inPlace: new Map(), filled: new Map(), set: [], dropped: [] }
  /** By bucket, as long as it stays. */
  readonly #ops = new Map<Bucket, StoreOp[]>()
  /** Those that stay as they are, with a new one behind them. */
  readonly #sealed = new Set<Bucket>()
  readonly #copies: Copy[] = []

  constructor(partitions: Partitions, directory: Directory, sizes: BucketSizes) {
    this.#partitions = partitions
    this.#directory = directory
    this.#sizes = sizes
  }

  async write(ops: readonly StoreOp[]): Promise<Plan> {
    const homeless = new Map<number, StoreOp[]>()
    for (const op of new Map(ops.map(op => [toLatin1(op.key), op])).values()) {
      const bucket = this.#directory.of(op.key)
      if (bucket !== undefined) addTo(this.#ops, bucket, op)
      else if (op.type === 'put') addTo(homeless, op.key[0] as number, op)
    }
    for (const [letter, puts] of homeless)
      this.#copies.push({ from: Uint8Array.of(letter), bucket: undefined, entries: changed([], puts) })
    let bytes = 0
    const full = [...this.#ops].filter(([bucket, own]) => {
      const { room, deletions } = after(bucket, own)
      const more = own.reduce((sum, op) => sum + bytesOf(op) + OP_BYTES, OP_BYTES)
      if (room < 0 || deletions < 0 || bytes + more > this.#sizes.intentBytes) return true
      bytes += more
      return false
    })
    await Promise.all(
      full.map(async ([bucket, own]) => (await this.#appended(bucket, own)) || this.#copy(bucket)),
    )
    return this.#finish()
  }

  /** `isWhole`: false if more is to be cleared. */
  async clear(range: KeyRange): Promise<Plan & { readonly isWhole: boolean }> {
    const buckets = [...this.#directory.within(range)]
    const isWhole = buckets.length <= CLEARED_MAX
    await Promise.all(buckets.slice(0, CLEARED_MAX).map(bucket => this.#clear(bucket, range)))
    return { ...(await this.#finish()), isWhole }
  }

  async #clear(bucket: Bucket, { gte, lt }: KeyRange): Promise<void> {
    const end = this.#directory.behind(bucket)?.from
    const hasBefore = Buffer.compare(bucket.from, gte) < 0
    const hasBehind = end === undefined ? lt[0] === bucket.from[0] : Buffer.compare(lt, end) < 0
    const page = this.#partitions.page.bind(this.#partitions, bucket.id)
    if ((hasBefore || hasBehind) && (await page({ gte, lt, values: false }, 1)).length === 0) return
    const rest = await Promise.all([hasBefore ? page({ lt: gte }) : [], hasBehind ? page({ gte: lt }) : []])
    this.#copies.push({ from: bucket.from, bucket, entries: rest.flat() })
  }

  /** Keys behind all that a full bucket has need no copy of it: so a journal is written once, and dropped by buckets. */
  async #appended(bucket: Bucket, ops: readonly StoreOp[]): Promise<boolean> {
    if (ops.some(op => op.type === 'del') || after(bucket, ops).room >= 0) return false
    const entries = changed([], ops)
    const [from] = entries[0] as Entry
    const [last] = await this.#partitions.page(bucket.id, { reverse: true, values: false }, 1)
    if (last === undefined || Buffer.compare(last[0], from) >= 0) return false
    this.#ops.delete(bucket)
    this.#sealed.add(bucket)
    this.#copies.push({ from, bucket: undefined, entries })
    return true
  }

  async #copy(bucket: Bucket): Promise<void> {
    const ops = this.#ops.get(bucket) ?? []
    this.#ops.delete(bucket)
    this.#copies.push({
      from: bucket.from,
      bucket,
      entries: changed(await this.#partitions.page(bucket.id, {}), ops),
    })
  }

  async #finish(): Promise<Plan> {
    const plan = this.#plan
    // The rest of a bucket joins the next one, if it is little.
    const taken = new Set([...this.#copies.map(({ bucket }) => bucket), ...this.#sealed])
    const joined = this.#copies.flatMap(copy => {
      const isLittle =
        copy.bucket !== undefined &&
        copy.entries.length > 0 &&
        weightOf(copy.entries) < this.#sizes.weight / 8
      const next = isLittle ? this.#directory.behind(copy) : undefined
      return next === undefined || taken.has(next) ? [] : [next]
    })
    await Promise.all(joined.map(bucket => this.#copy(bucket)))
    const ids = this.#directory.freeIds()
    for (const run of this.#runs()) this.#cut(run, ids)
    for (const { bucket } of this.#copies) if (bucket !== undefined) plan.dropped.push(bucket)
    // How many rows it has is not known, so its first deletion finds out.
    for (const bucket of this.#sealed) plan.set.push({ ...bucket, deletions: 0 })
    for (const [bucket, ops] of this.#ops) {
      plan.inPlace.set(bucket.id, ops)
      plan.set.push(after(bucket, ops))
    }
    return plan
  }

  /** The copies, with those together that no other bucket is between. */
  #runs(): Copy[][] {
    const runs: Copy[][] = []
    for (const copy of this.#copies.toSorted(inOrder)) {
      const last = runs.at(-1)?.at(-1)
      if (last !== undefined && copy.bucket !== undefined && this.#directory.behind(last) === copy.bucket)
        runs.at(-1)?.push(copy)
      else runs.push([copy])
    }
    return runs
  }

  /** Into new buckets of about the same weight. */
  #cut(run: readonly Copy[], ids: Iterator<number, never>): void {
    const { weight, deletions } = this.#sizes
    const entries = run.flatMap(copy => copy.entries)
    const total = weightOf(entries)
    const each = total / Math.ceil(total / weight)
    const isLast = this.#directory.behind(run.at(-1) as Copy) === undefined
    for (let start = 0, end = 0; start < entries.length; start = end) {
      for (let sum = 0; end < entries.length && sum < each; end++) sum += weightOf([entries[end] as Entry])
      const id = ids.next().value
      this.#plan.filled.set(id, entries.slice(start, end))
      // Buckets that fill or drain at the same rate are not all copied by the same write.
      const spread = (id * 0.618) % 1
      const lasting = Math.floor(deletions * (1 - spread / 3))
      this.#plan.set.push({
        id,
        from: new Uint8Array(start === 0 ? (run[0] as Copy).from : (entries[start] as Entry)[0]),
        room: Math.floor(weight * (2 + spread)),
        // The last deletion that could empty it drops it. The last bucket of a first byte may stay empty: new keys go there.
        deletions: isLast && end === entries.length ? lasting : Math.min(lasting, end - start - 1),
      })
    }
  }
}

function after(bucket: Bucket, ops: readonly StoreOp[]): Bucket {
  let { room, deletions } = bucket
  for (const op of ops) {
    if (op.type === 'del') deletions--
    else room -= 1 + bytesOf(op) / 1024
  }
  return { ...bucket, room, deletions }
}

/** In the order of the keys. */
function changed(entries: readonly Entry[], ops: readonly StoreOp[]): Entry[] {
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
