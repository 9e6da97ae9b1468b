/**
 * Copies a range's records in chunks while changes continue (docs/internals/replication.md, rule 8). The receiver
 * requests each chunk after syncing the previous one, so it controls the pace and retries lost messages.
 *
 * A chunk contains all of the sender's records between two IDs, and the sender's version vector from the start of the
 * copy. If that vector covers a record that only the receiver has, the task has finished on the sender and the record
 * is dropped.
 *
 * The receiver merges the vector only after syncing the last chunk. An earlier merge would signal to peers that the
 * remaining records had finished. The vector is taken at the start, because a later change may affect a record that was
 * already sent.
 *
 * The range's request log follows the records, one page per chunk.
 *
 * A copy is aborted when either side deletes the range, and its remaining chunks are rejected.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import { hash32 } from '../../../lib/hash.ts'
import { type CopyChunk, type CopyRequest, HASH_BUCKETS_PER_RANGE } from '../messages.ts'
import type { RecordHead, ReplicaRecords } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'

export interface CopyOptions {
  /** The most ranges that memory allows to be copied from one member concurrently (copy-slots.ts). */
  readonly concurrency?: number
  readonly chunkRecordsMax: number
  /** A chunk ends with the record that reaches this size, so it can exceed the size by one record. */
  readonly chunkBytesMax: number
  /** Time after which the receiver repeats a chunk request. */
  readonly retryMs: number
  /** Time without progress after which a copy is abandoned. */
  readonly patienceMs: number
}

function bucketOf(id: string): number {
  // Use a different seed than `rangeOf`, because the IDs of one range share the top bits of that hash.
  return hash32(id, 0x5bd1e995) % HASH_BUCKETS_PER_RANGE
}

export class CopySender {
  readonly copy: number
  readonly range: number
  readonly vector: VersionVector
  readonly #buckets: ReadonlySet<number>
  #lastChunk: CopyChunk | undefined
  #nextNumber = 0
  /** The next chunk begins after this ID. */
  #after = ''
  #isReading = false
  /** The unsent pages of the request log. Later requests reach the receiver with their changes. */
  #extras: Uint8Array[] = []
  #lastSent: { readonly chunk: number; readonly connection: number } | undefined
  usedAt: number

  constructor(want: CopyRequest, vector: VersionVector, now: number) {
    this.copy = want.copy
    this.range = want.range
    this.vector = vector
    this.#buckets = new Set(want.buckets)
    this.usedAt = now
  }

  /** Returns true if the chunk was sent on this connection, so it has arrived or will arrive. */
  wasSent(chunk: number, connection: number | undefined): boolean {
    return this.#lastSent?.chunk === chunk && this.#lastSent.connection === connection
  }

  markSent(chunk: number, connection: number | undefined): void {
    this.#lastSent = connection === undefined ? undefined : { chunk, connection }
  }

  /**
   * Passes the next chunk, or a repeat of the last one, to `onChunk`. Passes undefined for any other number. Duplicate
   * requests are ignored while the chunk is being read.
   */
  chunk(
    number: number,
    store: ReplicaRecords,
    options: CopyOptions,
    now: number,
    onChunk: (chunk: CopyChunk | undefined) => void,
  ): void {
    this.usedAt = now
    const last = this.#lastChunk
    if (last !== undefined && number === last.chunk) return onChunk(last)
    if (number !== this.#nextNumber) return onChunk(undefined)
    if (this.#isReading) return
    this.#isReading = true
    this.#buildChunk(number, this.#after, store, options, chunk => {
      this.#isReading = false
      // Nothing acknowledges the final chunk, and hundreds of copies can end before one sender times out. A repeated
      // request therefore reads that chunk again.
      if (chunk.upTo === undefined) this.#lastChunk = undefined
      else {
        this.#lastChunk = chunk
        this.#nextNumber++
        this.#after = chunk.upTo
      }
      onChunk(chunk)
    })
  }

  #buildChunk(
    number: number,
    after: string,
    store: ReplicaRecords,
    options: CopyOptions,
    done: (chunk: CopyChunk) => void,
  ): void {
    const { range, copy, vector } = this
    const { chunkRecordsMax, chunkBytesMax } = options
    const records: Uint8Array[] = []
    let bytes = 0
    let upTo: string | undefined = after
    const isFull = (): boolean => records.length >= chunkRecordsMax || bytes >= chunkBytesMax
    const limit = pageSizeFor(this.#lastChunk?.records ?? [], Math.min(chunkRecordsMax, SENDER_PAGE_SIZE))
    walkPages(store, range, after === '' ? undefined : after, limit, (heads, isLast) => {
      for (const { id } of heads) {
        if (isFull()) break
        upTo = id
        if (this.#buckets.size > 0 && !this.#buckets.has(bucketOf(id))) continue
        const record = store.encodeRecord(range, id)
        if (record === undefined) continue
        records.push(record)
        bytes += record.length
      }
      const isEnd = isLast && upTo === (heads.at(-1)?.id ?? upTo)
      if (!isEnd && !isFull()) return true
      if (isEnd && this.#extras.length === 0) this.#extras = store.encodeExtras(range)
      const extras = (isEnd ? this.#extras.shift() : undefined) ?? NO_BYTES
      if (isEnd && this.#extras.length === 0) upTo = undefined
      done({ type: 'copy-chunk', range, copy, chunk: number, after, upTo, vector, records, extras })
      return false
    })
  }
}

/**
 * The result of applying a chunk of a range copy: `taken` if it was applied, `over` if the copy was aborted meanwhile,
 * or `bad` if a record was invalid.
 */
type ChunkOutcome = 'taken' | 'over' | 'bad'

export interface ChunkTarget {
  readonly store: ReplicaRecords
  /** Returns the receiver's current version vector. */
  applied(): VersionVector
  isAborted(): boolean
  adopted(head: RecordHead): void
  beforeDrop(head: RecordHead): void
}

export class CopyReceiver {
  readonly copy: number
  readonly range: number
  readonly from: string
  readonly buckets: readonly number[]
  /** The number of the expected chunk. */
  chunk = 0
  /** The sender's version vector at the start of the copy; undefined until the first chunk. */
  vector: VersionVector | undefined
  /** The ID at which the latest chunk ended. */
  upTo: string | undefined
  /** True while a chunk is being applied or synced, before the next one is requested. */
  syncing = false
  /** Infinity while the copy waits for a slot (copy-slots.ts). */
  requestedAt = Number.POSITIVE_INFINITY
  /** Like `requestedAt`, but ignores repeated requests for the same chunk. */
  firstRequestedAt = Number.POSITIVE_INFINITY
  lastProgressAt: number

  constructor(copy: number, range: number, from: string, buckets: readonly number[], now: number) {
    this.copy = copy
    this.range = range
    this.from = from
    this.buckets = buckets
    this.lastProgressAt = now
  }

  /**
   * True if only differing buckets are copied. Buckets differ at equal version vectors when one replica has lost a
   * record or the end of a task.
   */
  get isRepair(): boolean {
    return this.buckets.length > 0
  }

  get isWaiting(): boolean {
    return this.requestedAt === Number.POSITIVE_INFINITY
  }

  get want(): CopyRequest {
    const { range, copy, chunk, buckets } = this
    return { type: 'copy-want', range, copy, chunk, buckets }
  }

  accepts(from: string, message: CopyChunk): boolean {
    return from === this.from && message.copy === this.copy && message.chunk === this.chunk && !this.syncing
  }

  /**
   * A delayed request for the first chunk can restart a sender that has timed out. Its chunks then belong to a newer
   * state, whose vector covers records that the earlier chunks lack.
   */
  continuesWith({ vector, after }: CopyChunk): boolean {
    return this.vector === undefined || (this.vector.equals(vector) && after === this.upTo)
  }

  /**
   * Applies a chunk. A local record in the chunk's ID interval is dropped if the chunk lacks it and the sender's vector
   * covers it. A copied record is skipped if it is missing locally and the local vector covers it. Both decisions are
   * made after loading, because changes continue during reads. In a repair, an active record wins over a missing one.
   * Stops if the copy is aborted.
   */
  applyChunk(message: CopyChunk, target: ChunkTarget, done: (outcome: ChunkOutcome) => void): void {
    const { range, after } = message
    const { store } = target
    const heads = decodeRecordHeads(message, store)
    if (heads === undefined) return done('bad')
    const ids = heads.map(({ id }) => id)
    store.load(range, ids, () => {
      if (target.isAborted()) return done('over')
      if (!this.#mergeRecords(message, heads, target)) return done('bad')
      const copiedIds = new Set(ids)
      walkPages(
        store,
        range,
        after === '' ? undefined : after,
        pageSizeFor(message.records, PAGE_SIZE),
        (page, isLast) => {
          if (target.isAborted()) {
            done('over')
            return false
          }
          const isComplete = this.#dropFinished(message, page, copiedIds, target) || isLast
          if (isComplete && message.extras.length > 0) store.adoptExtras(range, message.extras)
          if (isComplete) done('taken')
          return !isComplete
        },
      )
    })
  }

  /**
   * Given that a member lacks this record, returns true if its version vector proves that the task finished there. The
   * member only has to have seen the task's definition. Later changes do not matter, because an isolated member may
   * have kept running a cancelled task (trace 76).
   */
  hasEndedAt(vector: VersionVector, head: RecordHead): boolean {
    return coversDefinition(vector, head)
  }

  #mergeRecords(
    { range, vector, records }: CopyChunk,
    heads: readonly RecordHead[],
    target: ChunkTarget,
  ): boolean {
    const { store } = target
    try {
      for (const [i, head] of heads.entries()) {
        const { id, ended } = head
        const applied = target.applied()
        const isLost = this.isRepair && !ended && vector.equals(applied)
        if (!store.hasRecord(range, id) && this.hasEndedAt(applied, head) && !isLost) continue
        store.adopt(range, records[i] as Uint8Array, { sender: vector, receiver: applied })
        target.adopted(head)
      }
      return true
    } catch (error) {
      if (error instanceof CorruptBytes) return false
      throw error
    }
  }

  /**
   * Drops local records that have finished on the sender. Returns true if the page extends past the end of the chunk.
   */
  #dropFinished(
    { range, upTo, vector }: CopyChunk,
    page: readonly RecordHead[],
    copiedIds: ReadonlySet<string>,
    target: ChunkTarget,
  ): boolean {
    for (const head of page) {
      const { id, ended } = head
      if (upTo !== undefined && id > upTo) return true
      if (copiedIds.has(id) || (this.buckets.length > 0 && !this.buckets.includes(bucketOf(id)))) continue
      // Keep the active record. At equal version vectors, its absence means that the sender has lost it.
      if (this.isRepair && !ended) continue
      if (!this.hasEndedAt(vector, head)) continue
      target.beforeDrop(head)
      target.store.drop(range, id)
    }
    return false
  }
}

export function coversDefinition(vector: VersionVector, { dots, definedBy }: RecordHead): boolean {
  return vector.coversAll(definedBy === undefined ? dots : [definedBy])
}

/**
 * Decodes the metadata of a chunk's records. Returns undefined if a record is unreadable or lies beyond the end of the
 * chunk.
 */
function decodeRecordHeads(
  { range, upTo, records }: CopyChunk,
  store: ReplicaRecords,
): RecordHead[] | undefined {
  try {
    const heads = records.map(bytes => store.headOf(range, bytes))
    return heads.every(({ id }) => upTo === undefined || id <= upTo) ? heads : undefined
  } catch (error) {
    if (error instanceof CorruptBytes) return undefined
    throw error
  }
}

const PAGE_SIZE = 256
/** The sender uses smaller pages, because a chunk of large records fills early and wastes the rest of its page. */
const SENDER_PAGE_SIZE = 64
const PAGE_BYTES = 512 * 1024
const NO_BYTES = new Uint8Array(0)

/**
 * Chooses a page size from the size of the preceding records. Large records, such as a run's result chunks, are
 * adjacent, so full pages would read them many times.
 */
function pageSizeFor(records: readonly Uint8Array[], maxSize: number): number {
  const bytes = records.reduce((sum, { length }) => sum + length, 0)
  return bytes === 0 ? maxSize : Math.min(maxSize, Math.ceil((PAGE_BYTES * records.length) / bytes))
}

// --- Anti-entropy (docs/internals/replication.md, rule 12). Hashes of the active records' IDs and dots find
// differences that version vectors cannot, such as those from disk faults or bugs. They are compared only while both
// replicas stay at the same vector. Finished records are excluded, because replicas drop them at different times.

/**
 * Computes an unsigned 32-bit hash for each bucket. Passes undefined to `done` if the records change during the scan.
 */
export function hashBuckets(
  range: number,
  store: ReplicaRecords,
  isUnchanged: () => boolean,
  done: (sums: readonly number[] | undefined) => void,
): void {
  const sums = new Array<number>(HASH_BUCKETS_PER_RANGE).fill(0)
  walkPages(store, range, undefined, PAGE_SIZE, (heads, isLast) => {
    const still = isUnchanged()
    if (still) for (const head of heads) if (!head.ended) addToBucketHash(sums, head, store)
    if (!still || isLast) done(still ? sums : undefined)
    return still
  })
}

function addToBucketHash(sums: number[], head: RecordHead, store: ReplicaRecords): void {
  const bucket = bucketOf(head.id)
  sums[bucket] = ((sums[bucket] as number) + recordDigest(head, store)) >>> 0
}

/** Returns an unsigned 32-bit hash that is equal on replicas that have applied the same changes to the record. */
export function recordDigest({ id, dots, versions }: RecordHead, store: ReplicaRecords): number {
  if (versions !== undefined) return hash32(`${id} ${versions}`, 3)
  let sum = hash32(id, 3)
  for (const { actor, n } of dots) sum = (sum + hash32(`${id} ${store.nameOf(actor)} ${n}`, 4)) >>> 0
  return sum
}

/** Returns the indexes of the buckets whose hashes differ. */
export function differingBuckets(mine: readonly number[], theirs: readonly number[]): number[] {
  const buckets: number[] = []
  for (let i = 0; i < HASH_BUCKETS_PER_RANGE; i++) if (mine[i] !== theirs[i]) buckets.push(i)
  return buckets
}

// --- Paged iteration over a range's records. It is not a snapshot, because other events run between pages.

/** Calls `onPage` with each page until it returns false or the range ends. */
export function walkPages(
  store: ReplicaRecords,
  range: number,
  start: string | undefined,
  limit: number,
  onPage: (heads: readonly RecordHead[], isLast: boolean) => boolean,
): void {
  let after = start
  const walk = (): void => {
    // Loop while pages arrive synchronously, because recursion would overflow the stack.
    for (let hasMore = true; hasMore; ) {
      hasMore = false
      let isAsync = false
      store.page(range, after, limit, (heads, isLast) => {
        after = heads.at(-1)?.id ?? after
        hasMore = onPage(heads, isLast) && !isLast
        if (isAsync && hasMore) walk()
      })
      isAsync = true
    }
  }
  walk()
}
