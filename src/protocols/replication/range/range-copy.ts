/**
 * Copies of a range's records, in chunks with a cursor, while changes go on (docs/internals/replication.md, rule 8). The receiver asks for each chunk once
 * the previous one is synced, so it sets the pace, and lost messages are asked for again.
 *
 * A chunk has all records that the sender has between two ids, and the sender's version vector as of the start of the copy. A record
 * that only the receiver has was ended and dropped if that version vector covers it; else it stays. The version vector is joined after the last
 * chunk is synced: earlier, it would tell other stores that the records still to come had ended. It is the version vector of the start
 * because a change made during the copy may be of a record that the cursor has passed.
 *
 * A copy ends when either side deletes the range. Chunks of an ended copy are refused.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import { hash32 } from '../../../lib/hash.ts'
import { BUCKETS, type CopyChunk, type CopyWant } from '../messages.ts'
import type { RecordHead, ReplicaRecords } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'

export interface CopyOptions {
  readonly chunkRecordsMax: number
  /** A chunk ends with the record that reaches this size; one more record must fit in a frame. */
  readonly chunkBytesMax: number
  /** The receiver asks again after this time, ms. */
  readonly retryMs: number
  /** The receiver gives the copy up after this time without a chunk, ms. */
  readonly patienceMs: number
}

function bucketOf(id: string): number {
  // Another seed than that of the ranges: the ids of one range share the top bits of that hash.
  return hash32(id, 0x5bd1e995) % BUCKETS
}

export class CopySender {
  readonly copy: number
  readonly range: number
  readonly vector: VersionVector
  readonly #buckets: ReadonlySet<number>
  #chunk: CopyChunk | undefined
  #reads = false
  usedAt: number

  constructor(want: CopyWant, vector: VersionVector, now: number) {
    this.copy = want.copy
    this.range = want.range
    this.vector = vector
    this.#buckets = new Set(want.buckets)
    this.usedAt = now
  }

  /**
   * Gives the next chunk, or the last one again; undefined for any other number. Does nothing while the next chunk is being read.
   */
  chunk(
    number: number,
    store: ReplicaRecords,
    options: CopyOptions,
    now: number,
    give: (chunk: CopyChunk | undefined) => void,
  ): void {
    this.usedAt = now
    const last = this.#chunk
    if (last !== undefined && number === last.chunk) return give(last)
    if (number !== (last?.chunk ?? -1) + 1 || (last !== undefined && last.upTo === undefined))
      return give(undefined)
    if (this.#reads) return
    this.#reads = true
    this.#make(number, last?.upTo ?? '', store, options, chunk => {
      this.#reads = false
      this.#chunk = chunk
      give(chunk)
    })
  }

  #make(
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
    const limit = pageLike(this.#chunk?.records ?? [], Math.min(chunkRecordsMax, SENT_PAGE))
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
      if (isEnd) upTo = undefined
      const extras = isEnd ? store.encodeExtras(range) : NO_BYTES
      done({ type: 'copy-chunk', range, copy, chunk: number, after, upTo, vector, records, extras })
      return false
    })
  }
}

/** `over`: the copy ended meanwhile. `bad`: a record could not be read. */
type ChunkOutcome = 'taken' | 'over' | 'bad'

export interface ChunkTarget {
  readonly store: ReplicaRecords
  /** The present version vector. */
  applied(): VersionVector
  isOver(): boolean
  adopted(head: RecordHead): void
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
  /** A chunk is being applied or synced; the next is not asked for yet. */
  syncing = false
  askedAt = Number.NEGATIVE_INFINITY
  heardAt: number

  constructor(copy: number, range: number, from: string, buckets: readonly number[], now: number) {
    this.copy = copy
    this.range = range
    this.from = from
    this.buckets = buckets
    this.heardAt = now
  }

  /**
   * A copy of buckets that differ at equal version vectors: one of the two stores has lost a record, or the end of a task, that its
   * version vector covers.
   */
  get isRepair(): boolean {
    return this.buckets.length > 0
  }

  get want(): CopyWant {
    const { range, copy, chunk, buckets } = this
    return { type: 'copy-want', range, copy, chunk, buckets }
  }

  accepts(from: string, message: CopyChunk): boolean {
    return from === this.from && message.copy === this.copy && message.chunk === this.chunk && !this.syncing
  }

  /**
   * Applies the records of a chunk. A record here that lies between the chunk's ends and is not in it is dropped if the sender's
   * version vector covers it; a record of the chunk that was dropped here, as the own version vector covers it, stays dropped. Both are decided
   * when the record is at hand, since changes go on while records are read. If `isOver`, nothing more is applied. In a repair a
   * live record wins over a missing one.
   */
  take(message: CopyChunk, taker: ChunkTarget, done: (outcome: ChunkOutcome) => void): void {
    const { range, after, upTo } = message
    const { store } = taker
    const heads = headsOf(message, store)
    if (heads === undefined) return done('bad')
    const ids = heads.map(({ id }) => id)
    store.load(range, ids, () => {
      if (taker.isOver()) return done('over')
      if (!this.#adopt(message, heads, taker)) return done('bad')
      const brought = new Set(ids)
      walkPages(
        store,
        range,
        after === '' ? undefined : after,
        pageLike(message.records, PAGE),
        (page, isLast) => {
          if (taker.isOver()) {
            done('over')
            return false
          }
          const isThrough = this.#compare(message, page, brought, store) || isLast
          if (isThrough && upTo === undefined) store.adoptExtras(range, message.extras)
          if (isThrough) done('taken')
          return !isThrough
        },
      )
    })
  }

  /**
   * True if a store with this version vector, and without such a record, has seen its end. Of a cancelled and forgotten task a store
   * that was cut off may have run more since (trace 76).
   */
  hasEndedAt(vector: VersionVector, { dots, definedBy }: RecordHead): boolean {
    return vector.coversAll(definedBy === undefined ? dots : [definedBy])
  }

  #adopt({ range, vector, records }: CopyChunk, heads: readonly RecordHead[], taker: ChunkTarget): boolean {
    const { store } = taker
    try {
      for (const [i, head] of heads.entries()) {
        const { id, ended } = head
        const applied = taker.applied()
        const isLost = this.isRepair && !ended && vector.equals(applied)
        if (!store.hasRecord(range, id) && this.hasEndedAt(applied, head) && !isLost) continue
        store.adopt(range, records[i] as Uint8Array, { sender: vector, receiver: applied })
        taker.adopted(head)
      }
      return true
    } catch (error) {
      if (error instanceof CorruptBytes) return false
      throw error
    }
  }

  /** Drops what has ended at the sender. True if the page reaches the end of the chunk. */
  #compare(
    { range, upTo, vector }: CopyChunk,
    page: readonly RecordHead[],
    brought: ReadonlySet<string>,
    store: ReplicaRecords,
  ): boolean {
    for (const head of page) {
      const { id, ended } = head
      if (upTo !== undefined && id > upTo) return true
      if (brought.has(id) || (this.buckets.length > 0 && !this.buckets.includes(bucketOf(id)))) continue
      // The sender has lost a live record: nothing else explains its absence at equal version vectors.
      if (this.isRepair && !ended) continue
      if (this.hasEndedAt(vector, head)) store.drop(range, id)
    }
    return false
  }
}

/** Undefined if a record can't be read or lies outside of the chunk. */
function headsOf({ range, upTo, records }: CopyChunk, store: ReplicaRecords): RecordHead[] | undefined {
  try {
    const heads = records.map(bytes => store.headOf(range, bytes))
    return heads.every(({ id }) => upTo === undefined || id <= upTo) ? heads : undefined
  } catch (error) {
    if (error instanceof CorruptBytes) return undefined
    throw error
  }
}

const PAGE = 256
/** Smaller: a chunk of large records ends early, and the rest of its page is read for nothing. */
const SENT_PAGE = 64
const PAGE_BYTES = 512 * 1024
const NO_BYTES = new Uint8Array(0)

/** How many to read behind such records. Large ones lie together, as the pieces of a run: a full page for each would read all many times. */
function pageLike(records: readonly Uint8Array[], most: number): number {
  const bytes = records.reduce((sum, { length }) => sum + length, 0)
  return bytes === 0 ? most : Math.min(most, Math.ceil((PAGE_BYTES * records.length) / bytes))
}

// --- Anti-entropy (docs/internals/replication.md, rule 12): digests of version vectors find missing changes. Hashes over (id, dots) of the live records, at equal
// version vectors, find differences that the protocol does not explain (a bad disk, a bug). They are compared only while both stores
// stay at one version vector. Ended records are left out: each store drops them when it knows that all have their end.

/** One sum for each bucket, 0 to 2^32-1; undefined: the records changed meanwhile. */
export function treeOf(
  range: number,
  store: ReplicaRecords,
  isStill: () => boolean,
  done: (sums: readonly number[] | undefined) => void,
): void {
  const sums = new Array<number>(BUCKETS).fill(0)
  walkPages(store, range, undefined, PAGE, (heads, isLast) => {
    const still = isStill()
    if (still) for (const head of heads) if (!head.ended) addTo(sums, head, store)
    if (!still || isLast) done(still ? sums : undefined)
    return still
  })
}

function addTo(sums: number[], { id, dots }: RecordHead, store: ReplicaRecords): void {
  let sum = hash32(id, 3)
  for (const { actor, n } of dots) sum = (sum + hash32(`${id} ${store.nameOf(actor)} ${n}`, 4)) >>> 0
  const bucket = bucketOf(id)
  sums[bucket] = ((sums[bucket] as number) + sum) >>> 0
}

/** The buckets whose sums differ. */
export function differing(mine: readonly number[], theirs: readonly number[]): number[] {
  const buckets: number[] = []
  for (let i = 0; i < BUCKETS; i++) if (mine[i] !== theirs[i]) buckets.push(i)
  return buckets
}

// --- Walks over the records of a range page by page. Each page is read anew, and other events come in between.

/** Calls `take` with each page until it returns false, or no more follow. */
export function walkPages(
  store: ReplicaRecords,
  range: number,
  start: string | undefined,
  limit: number,
  take: (heads: readonly RecordHead[], isLast: boolean) => boolean,
): void {
  let after = start
  const walk = (): void => {
    // A loop where pages come synchronously: nested calls would fill the stack.
    for (let goesOn = true; goesOn; ) {
      goesOn = false
      let isLate = false
      store.page(range, after, limit, (heads, isLast) => {
        after = heads.at(-1)?.id ?? after
        goesOn = take(heads, isLast) && !isLast
        if (isLate && goesOn) walk()
      })
      isLate = true
    }
  }
  walk()
}
