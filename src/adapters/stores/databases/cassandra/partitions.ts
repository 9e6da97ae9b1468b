/**
 * The partitions of a slot in `carillon_entries`: ordered maps by number. Of all changes of a key the one with the highest stamp counts, in whatever order
 * they come.
 */

import { CarillonError } from '../../../../errors.ts'
import { plainBytes } from '../../../../lib/bytes.ts'
import type { StoreOp } from '../../../../ports/store.ts'
import type { Entry } from '../database-store.ts'
import type { Cluster, Statement } from './cluster.ts'

export interface Slice {
  readonly gte?: Uint8Array
  readonly lt?: Uint8Array
  readonly reverse?: boolean
  readonly values?: boolean
}

/** A call that rejects may have been carried out, or may yet be. */
export interface Partitions {
  /** Of the database, as errors show it. */
  readonly name: string
  /** How often a server was gone that may have come back without its last writes. */
  readonly losses: number
  /** All or none. No key is named twice. */
  change(partition: number, ops: readonly StoreOp[], stamp: bigint): Promise<void>
  /** For a partition that nobody reads yet: not atomic, and values may have any size. */
  fill(partition: number, entries: readonly Entry[], stamp: bigint): Promise<void>
  /** Deletes all of it, by one tombstone. */
  drop(partition: number, stamp: bigint): Promise<void>
  /** Those of the keys that are there, in any order. */
  get(partition: number, keys: readonly Uint8Array[]): Promise<Entry[]>
  page(partition: number, slice: Slice, max?: number): Promise<Entry[]>
}

/** Of a row, and about that of a write of `fill`: far below what Cassandra takes at once, which is 16 MB. */
const PIECE_BYTES = 1024 * 1024
/** Of one read. Operators may forbid more. */
const KEYS_MAX = 20
const ROW = 'slot = ? and bucket = ? and piece = ?'
const PUT = 'insert into carillon_entries (slot, bucket, piece, key, value, pieces) values (?, ?, ?, ?, ?, ?)'
const DEL = `delete from carillon_entries where ${ROW} and key = ?`
const DROP = 'delete from carillon_entries where slot = ? and bucket = ?'

interface Row {
  readonly key: Buffer
  readonly value?: Buffer | null
  /** Of the value: the first is this row's, the others lie behind all first ones of the partition. */
  readonly pieces?: number
}

export class CassandraPartitions implements Partitions {
  readonly #cluster: Cluster
  readonly #slot: number
  readonly #isLax: boolean

  /** `isLax`: members answer before they sync. */
  constructor(cluster: Cluster, slot: number, isLax: boolean) {
    this.#cluster = cluster
    this.#slot = slot
    this.#isLax = isLax
  }

  get name(): string {
    return this.#cluster.name
  }

  get losses(): number {
    return this.#isLax ? this.#cluster.losses : 0
  }

  change(partition: number, ops: readonly StoreOp[], stamp: bigint): Promise<void> {
    const statements = ops.map(op =>
      op.type === 'put'
        ? { query: PUT, params: [this.#slot, partition, 0, op.key, op.value, 1] }
        : { query: DEL, params: [this.#slot, partition, 0, op.key] },
    )
    return this.#write(statements, stamp)
  }

  async fill(partition: number, entries: readonly Entry[], stamp: bigint): Promise<void> {
    const writes: Statement[][] = []
    let bytes = PIECE_BYTES
    for (const [key, whole] of entries) {
      const pieces = Math.max(1, Math.ceil(whole.length / PIECE_BYTES))
      for (let piece = 0; piece < pieces; piece++) {
        if (bytes >= PIECE_BYTES) {
          writes.push([])
          bytes = 0
        }
        const value = whole.subarray(piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES)
        writes.at(-1)?.push({ query: PUT, params: [this.#slot, partition, piece, key, value, pieces] })
        bytes += key.length + value.length
      }
    }
    for (const statements of writes) await this.#write(statements, stamp)
  }

  drop(partition: number, stamp: bigint): Promise<void> {
    return this.#write([{ query: DROP, params: [this.#slot, partition] }], stamp)
  }

  async get(partition: number, keys: readonly Uint8Array[]): Promise<Entry[]> {
    const query = `select key, value, pieces from carillon_entries where ${ROW} and key in ?`
    const reads: Array<Promise<Entry[]>> = []
    for (let at = 0; at < keys.length; at += KEYS_MAX)
      reads.push(
        this.#entries(partition, {
          query,
          params: [this.#slot, partition, 0, keys.slice(at, at + KEYS_MAX)],
        }),
      )
    return (await Promise.all(reads)).flat()
  }

  page(
    partition: number,
    { gte, lt, reverse = false, values = true }: Slice,
    max = 2 ** 31 - 1,
  ): Promise<Entry[]> {
    const query =
      `select ${values ? 'key, value, pieces' : 'key'} from carillon_entries where ${ROW}` +
      `${gte ? ' and key >= ?' : ''}${lt ? ' and key < ?' : ''}${reverse ? ' order by piece desc, key desc' : ''} limit ?`
    const bounds = [gte, lt].filter(bound => bound !== undefined)
    return this.#entries(partition, {
      query,
      params: [this.#slot, partition, 0, ...bounds, Math.min(max, 2 ** 31 - 1)],
    })
  }

  async #write(statements: readonly Statement[], stamp: bigint): Promise<void> {
    await this.#cluster.limited(() => this.#cluster.write(statements, stamp))
  }

  #rows(statement: Statement): Promise<Row[]> {
    return this.#cluster.limited(() => this.#cluster.rows<Row>(statement))
  }

  async #entries(partition: number, statement: Statement): Promise<Entry[]> {
    const entries: Entry[] = []
    for (const row of await this.#rows(statement)) {
      const value = (row.pieces ?? 1) > 1 ? await this.#whole(partition, row) : row.value
      entries.push([plainBytes(row.key), value ? plainBytes(value) : new Uint8Array(0)])
    }
    return entries
  }

  async #whole(partition: number, { key, value, pieces = 1 }: Row): Promise<Buffer> {
    const query = `select key, value from carillon_entries where ${ROW} and key = ?`
    const all = [value as Buffer]
    for (let piece = 1; piece < pieces; piece++) {
      const [row] = await this.#rows({ query, params: [this.#slot, partition, piece, key] })
      // A later holder of the slot has dropped the partition.
      if (!row?.value)
        throw new CarillonError(
          'STORE_UNREACHABLE',
          `Storage error at ${this.name}: a chunk of a stored value is missing.`,
        )
      all.push(row.value)
    }
    return Buffer.concat(all)
  }
}
