/**
 * Atomic, fenced writes to a slot on Cassandra. Cassandra has no multi-partition transactions and its conditional
 * writes take four round trips, so this uses the scheme of Disk Paxos (Gafni and Lamport).
 *
 * A writer stores an intent, which describes the whole write, in the slot's head partition. It then reads the fence,
 * which holds the newest epoch. The write is committed if that epoch is still its own. A new holder does the reverse:
 * it sets the fence and then reads the intent. Quorums overlap, so at least one of them sees the other, and every
 * acknowledged write is found and reapplied. The new holder first rewrites the intent under its own epoch, which hides
 * any older intent that arrives late.
 *
 * Each statement's timestamp combines its epoch and a sequence number, and the highest timestamp wins. Delayed
 * statements are therefore harmless:
 * - A delayed intent is hidden by the newer intent.
 * - A delayed part of a committed write has already been reapplied with a higher timestamp.
 * - A delayed copy goes to a free partition, which is dropped before it is reused.
 */

import { META_KEY } from '../../../../engine/store/keys.ts'
import { CarillonError } from '../../../../errors.ts'
import { ByteReader, ByteWriter, fromLatin1, toLatin1, tryDecode } from '../../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, StoreOp } from '../../../../ports/store.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import { type Entry, PAGE_BYTES } from '../database-store.ts'
import { addTo, BUCKET_SIZES, type BucketPlan, BucketPlanner, type BucketSizes } from './buckets.ts'
import { type Bucket, DIRECTORY_PARTITION, Directory } from './directory.ts'
import type { Partitions } from './partitions.ts'

/**
 * The partition that holds the newest holder's epoch (fence), the ID of the last write (mark) and that write's
 * write-ahead record (intent). The intent repeats the ID, because Cassandra's read repair can copy one row to a replica
 * without the other.
 */
const HEAD_PARTITION = -1
const FENCING_EPOCH_KEY = fromLatin1('fence')
const LAST_WRITE_ID_KEY = fromLatin1('mark')
const WRITE_INTENT_KEY = fromLatin1('intent')
/** The partition that mirrors the keys that other nodes read, because those nodes do not load this slot's directory. */
const MIRROR_PARTITION = -2
const MIRRORED_KEYS = [META_KEY, MESH_KEY]
/**
 * The low bits of a timestamp hold the sequence number. Each write uses two numbers: one to drop partitions and one to
 * fill them.
 */
const SEQUENCE_BITS = 40n
const INTENT_VERSION = 1

interface WriteIntent {
  /** The ID of the write. */
  readonly mark: string
  /** Operations by partition. An empty list drops the partition. */
  readonly parts: ReadonlyMap<number, readonly StoreOp[]>
}

/**
 * The result of a read, with the ID (`mark`) of the last write. It is undefined if the data may be stale, in which case
 * the slot's holder must call `begin` with a new epoch.
 */
export type FencedRead<T> = { readonly mark: string; readonly found: T } | undefined

interface WriterTerm {
  readonly epoch: string
  /** The number of server outages when this epoch began. A later outage may have lost writes. */
  readonly losses: number
  readonly directory: Directory
  /** The Cassandra timestamp of the latest write. */
  stamp: bigint
  /**
   * Blocks further writes in this epoch. It is set during each write and stays set after a failure, because the write
   * may or may not have been stored.
   */
  isOver: boolean
}

/**
 * Reads and writes one slot's entries, and stops doing so once another node has taken over the slot. Calls to `begin`,
 * `write` and `clear` must be sequential. Reads may be called at any time.
 */
export class FencedEntries {
  readonly #partitions: Partitions
  readonly #sizes: BucketSizes
  #term: WriterTerm | undefined
  readonly #reads = new Set<Promise<unknown>>()
  /** The exclusive operation in progress, which new reads wait for. It never rejects. */
  #exclusiveOperation: Promise<void> | undefined

  constructor(partitions: Partitions, sizes = BUCKET_SIZES) {
    this.#partitions = partitions
    this.#sizes = sizes
  }

  /**
   * Starts writing under a new lease epoch, which blocks the slot's earlier holders. Resolves to the ID of the last
   * write, or to undefined if this epoch or a later one has already begun. Call this only once per epoch, even if it
   * fails.
   */
  begin(epoch: string): Promise<string | undefined> {
    return this.#runExclusive(async () => {
      const partitions = this.#partitions
      const { losses } = partitions
      this.#term = undefined
      const stamp = BigInt(epoch) << SEQUENCE_BITS
      // Reject an epoch that was already used, which can happen after the database has lost recent lease updates. Write
      // timestamps derive from the epoch and must never repeat.
      const [fence] = await readFromPartition(partitions, HEAD_PARTITION, [FENCING_EPOCH_KEY])
      if (fence !== undefined && BigInt(toLatin1(fence)) >= BigInt(epoch)) return undefined
      await partitions.change(
        HEAD_PARTITION,
        [{ type: 'put', key: FENCING_EPOCH_KEY, value: fromLatin1(epoch) }],
        stamp,
      )
      const [found] = await readFromPartition(partitions, HEAD_PARTITION, [WRITE_INTENT_KEY])
      const intent =
        found === undefined ? { mark: '', parts: new Map() } : decodeIntent(found, partitions.name)
      if (!(await this.#commit(epoch, intent, stamp))) return undefined
      await this.#applyIntent(intent, stamp)
      const directory = new Directory(await partitions.page(DIRECTORY_PARTITION, {}))
      this.#term = { epoch, losses, directory, stamp, isOver: false }
      return intent.mark
    })
  }

  /**
   * Writes a batch atomically under the write ID `mark`. The batch's buffers must never be modified. If this returns
   * false or rejects, the next `begin` reveals whether the write was stored.
   */
  async write(ops: readonly StoreOp[], mark: string): Promise<boolean> {
    const mirrored = MIRRORED_KEYS.flatMap(key => ops.findLast(op => Buffer.compare(op.key, key) === 0) ?? [])
    return (await this.#planAndCommit(planner => planner.write(ops), mirrored, mark)) !== undefined
  }

  /** Clears part of a range and returns whether it is now empty. Returns undefined if the outcome is unknown. */
  async clear(range: KeyRange, mark: string): Promise<boolean | undefined> {
    const within = MIRRORED_KEYS.filter(
      key => Buffer.compare(range.gte, key) <= 0 && Buffer.compare(key, range.lt) < 0,
    )
    const mirrored = within.map(key => ({ type: 'del' as const, key }))
    return (await this.#planAndCommit(planner => planner.clear(range), mirrored, mark))?.isWhole
  }

  getMany(keys: readonly Uint8Array[]): Promise<FencedRead<Array<Uint8Array | undefined>>> {
    return this.#read(directory => readFromBuckets(this.#partitions, directory, keys))
  }

  /** Reads up to `max` entries, or fewer if they are large. The page is empty only if the range is empty. */
  page(range: CursorOptions, max: number): Promise<FencedRead<Entry[]>> {
    return this.#read(async directory => {
      let entries: Entry[] = []
      for (const { id } of directory.within(range, range.reverse)) {
        entries = entries.concat(await this.#partitions.page(id, range, max - entries.length))
        if (entries.length === max || entries.reduce((sum, [, value]) => sum + value.length, 0) >= PAGE_BYTES)
          break
      }
      return entries
    })
  }

  /** Resolves once the parts of the last write are written, or have failed. */
  async settled(): Promise<void> {
    while (this.#exclusiveOperation !== undefined) await this.#exclusiveOperation
  }

  async #planAndCommit<P extends BucketPlan>(
    make: (planner: BucketPlanner) => Promise<P>,
    mirrored: readonly StoreOp[],
    mark: string,
  ): Promise<P | undefined> {
    await this.settled()
    const partitions = this.#partitions
    const term = this.#term
    if (term === undefined || term.isOver) return undefined
    term.isOver = true
    term.stamp += 2n
    const { directory, stamp } = term
    const plan = await make(new BucketPlanner(partitions, directory, this.#sizes))
    await Promise.all(
      [...plan.filled].flatMap(([id, entries]) => [
        partitions.drop(id, stamp - 1n),
        partitions.fill(id, entries, stamp),
      ]),
    )
    const parts = new Map(plan.inPlace)
    for (const { id } of plan.dropped) parts.set(id, [])
    const rows = directory.rowsOf(plan.set, plan.dropped)
    if (rows.length > 0) parts.set(DIRECTORY_PARTITION, rows)
    if (mirrored.length > 0) parts.set(MIRROR_PARTITION, mirrored)
    if (!this.#isTermValid(term)) return undefined
    if (!(await this.#commit(term.epoch, { mark, parts }, stamp)) || !this.#isTermValid(term))
      return undefined
    term.isOver = false
    // The write is committed, so apply it in the background. If that fails, the next `begin` reapplies it.
    void this.#runExclusive(async () => {
      this.#term = undefined
      await this.#applyIntent({ mark, parts }, stamp)
      directory.change(plan.set, plan.dropped)
      this.#term = term
    }).catch(() => undefined)
    if (mirrored.length > 0) await this.settled()
    return plan
  }

  /** Returns false if a server may have lost writes that the cached directory reflects. */
  #isTermValid(term: WriterTerm): boolean {
    return term.losses === this.#partitions.losses
  }

  async #commit(epoch: string, intent: WriteIntent, stamp: bigint): Promise<boolean> {
    const head = [
      { type: 'put', key: LAST_WRITE_ID_KEY, value: fromLatin1(intent.mark) },
      { type: 'put', key: WRITE_INTENT_KEY, value: encodeIntent(intent) },
    ] as const
    await this.#partitions.change(HEAD_PARTITION, head, stamp)
    return (await this.#readLastWriteIdIfHolder(epoch)) !== undefined
  }

  /** Returns the ID of the last write, or undefined if the slot no longer belongs to this lease epoch. */
  async #readLastWriteIdIfHolder(epoch: string): Promise<string | undefined> {
    const [fence, mark] = (
      await readFromPartition(this.#partitions, HEAD_PARTITION, [FENCING_EPOCH_KEY, LAST_WRITE_ID_KEY])
    ).map(value => value && toLatin1(value))
    return fence === epoch ? (mark ?? '') : undefined
  }

  async #applyIntent({ parts }: WriteIntent, stamp: bigint): Promise<void> {
    await Promise.all(
      [...parts].map(([id, ops]) =>
        ops.length === 0 ? this.#partitions.drop(id, stamp) : this.#partitions.change(id, ops, stamp),
      ),
    )
  }

  /**
   * Runs a read and then verifies that this node still holds the slot. A newer holder may have dropped buckets and
   * reused their IDs, which would make the result wrong.
   */
  async #read<T>(read: (directory: Directory) => Promise<T>): Promise<FencedRead<T>> {
    while (this.#exclusiveOperation !== undefined) await this.#exclusiveOperation
    const term = this.#term
    if (term === undefined) return undefined
    const reading = read(term.directory).then(async found => {
      const mark = await this.#readLastWriteIdIfHolder(term.epoch)
      return mark === undefined || !this.#isTermValid(term) ? undefined : { mark, found }
    })
    this.#reads.add(reading)
    return reading.finally(() => this.#reads.delete(reading))
  }

  #runExclusive<T>(work: () => Promise<T>): Promise<T> {
    const done = Promise.allSettled([this.#exclusiveOperation, ...this.#reads]).then(work)
    const over = (): void => {
      if (this.#exclusiveOperation === changing) this.#exclusiveOperation = undefined
    }
    const changing = done.then(over, over)
    this.#exclusiveOperation = changing
    return done
  }
}

/** Reads a slot's member ID or mesh ID record without holding the slot. */
export async function readMirroredValue(
  partitions: Partitions,
  key: Uint8Array,
): Promise<Uint8Array | undefined> {
  return (await readFromPartition(partitions, MIRROR_PARTITION, [key]))[0]
}

async function readFromPartition(
  partitions: Partitions,
  partition: number,
  keys: readonly Uint8Array[],
): Promise<Array<Uint8Array | undefined>> {
  return valuesInKeyOrder(await partitions.get(partition, keys), keys)
}

async function readFromBuckets(
  partitions: Partitions,
  directory: Directory,
  keys: readonly Uint8Array[],
): Promise<Array<Uint8Array | undefined>> {
  const keysByBucket = new Map<Bucket | undefined, Uint8Array[]>()
  for (const key of keys) addTo(keysByBucket, directory.bucketFor(key), key)
  const found = await Promise.all(
    [...keysByBucket].map(([bucket, own]) => (bucket ? partitions.get(bucket.id, own) : [])),
  )
  return valuesInKeyOrder(found.flat(), keys)
}

function valuesInKeyOrder(
  entries: readonly Entry[],
  keys: readonly Uint8Array[],
): Array<Uint8Array | undefined> {
  const values = new Map(entries.map(([key, value]) => [toLatin1(key), value]))
  return keys.map(key => values.get(toLatin1(key)))
}

/**
 * Encodes the write-ahead record of one write. It starts with a u8 version and the write's ID. Each partition follows
 * with its number (relative to MIRROR_PARTITION) and its operation count. Each operation is a u8 put flag, the key and,
 * for a put, the value.
 */
function encodeIntent({ mark, parts }: WriteIntent): Uint8Array {
  const out = new ByteWriter()
  out.u8(INTENT_VERSION)
  out.ascii(mark)
  for (const [partition, ops] of parts) {
    out.varuint(partition - MIRROR_PARTITION)
    out.varuint(ops.length)
    for (const op of ops) {
      out.u8(op.type === 'put' ? 1 : 0)
      out.lenBytes(op.key)
      if (op.type === 'put') out.lenBytes(op.value)
    }
  }
  return out.view()
}

function decodeIntent(bytes: Uint8Array, name: string): WriteIntent {
  const intent = tryDecode(() => {
    const reader = new ByteReader(bytes)
    if (reader.u8() !== INTENT_VERSION) return undefined
    const mark = reader.ascii()
    const parts = new Map<number, StoreOp[]>()
    while (reader.remaining > 0) {
      const ops: StoreOp[] = []
      parts.set(reader.varuint() + MIRROR_PARTITION, ops)
      for (let left = reader.varuint(); left > 0; left--) {
        const isPut = reader.u8() === 1
        const key = reader.lenBytes(bytes.length)
        ops.push(isPut ? { type: 'put', key, value: reader.lenBytes(bytes.length) } : { type: 'del', key })
      }
    }
    return { mark, parts }
  })
  if (intent !== undefined) return intent
  throw new CarillonError(
    'STORE_CORRUPT',
    `Storage error at ${name}: the last write is corrupt or was made by a newer Carillon version. Upgrade Carillon, or restore a backup.`,
  )
}
