/**
 * Exposes a slot's partitions in `carillon_entries` as numbered, ordered maps. For each key, the change with the
 * highest timestamp wins, regardless of arrival order.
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

/** Access to a slot's partitions. A call that rejects may have been applied, or may still be applied later. */
export interface Partitions {
  /** The database name for error messages. */
  readonly name: string
  /** The number of server outages that may have lost recent writes. */
  readonly losses: number
  /** Applies the operations atomically. Each key may appear only once. */
  change(partition: number, ops: readonly StoreOp[], stamp: bigint): Promise<void>
  /** Populates a partition that is not being read yet. The write is not atomic, and values may have any size. */
  fill(partition: number, entries: readonly Entry[], stamp: bigint): Promise<void>
  /** Deletes the whole partition with a single tombstone. */
  drop(partition: number, stamp: bigint): Promise<void>
  /** Returns the entries that exist for the keys, in any order. */
  get(partition: number, keys: readonly Uint8Array[]): Promise<Entry[]>
  page(partition: number, slice: Slice, max?: number): Promise<Entry[]>
}

/** Maximum value size per row, and the approximate batch size of `fill`. Cassandra's own limit is 16 MB. */
const CHUNK_BYTES = 1024 * 1024
/** Maximum keys per query. Cluster guardrails may reject longer lists. */
const KEYS_PER_QUERY_MAX = 20
const ROW_KEY_CONDITION = 'slot = ? and bucket = ? and piece = ?'
const INSERT_ENTRY_CQL =
  'insert into carillon_entries (slot, bucket, piece, key, value, pieces) values (?, ?, ?, ?, ?, ?)'
const DELETE_ENTRY_CQL = `delete from carillon_entries where ${ROW_KEY_CONDITION} and key = ?`
const DELETE_PARTITION_CQL = 'delete from carillon_entries where slot = ? and bucket = ?'

interface Row {
  readonly key: Buffer
  readonly value?: Buffer | null
  /**
   * The value's chunk count. This row has the first chunk, and further chunks sort after all first chunks in the
   * partition.
   */
  readonly pieces?: number
}

export class CassandraPartitions implements Partitions {
  readonly #cluster: Cluster
  readonly #slot: number
  readonly #hasRelaxedDurability: boolean

  /** `isLax` means that servers may acknowledge writes before syncing them. */
  constructor(cluster: Cluster, slot: number, isLax: boolean) {
    this.#cluster = cluster
    this.#slot = slot
    this.#hasRelaxedDurability = isLax
  }

  get name(): string {
    return this.#cluster.name
  }

  get losses(): number {
    return this.#hasRelaxedDurability ? this.#cluster.hostDownCount : 0
  }

  change(partition: number, ops: readonly StoreOp[], stamp: bigint): Promise<void> {
    const statements = ops.map(op =>
      op.type === 'put'
        ? { query: INSERT_ENTRY_CQL, params: [this.#slot, partition, 0, op.key, op.value, 1] }
        : { query: DELETE_ENTRY_CQL, params: [this.#slot, partition, 0, op.key] },
    )
    return this.#write(statements, stamp)
  }

  async fill(partition: number, entries: readonly Entry[], stamp: bigint): Promise<void> {
    const writes: Statement[][] = []
    let bytes = CHUNK_BYTES
    for (const [key, whole] of entries) {
      const pieces = Math.max(1, Math.ceil(whole.length / CHUNK_BYTES))
      for (let chunk = 0; chunk < pieces; chunk++) {
        if (bytes >= CHUNK_BYTES) {
          writes.push([])
          bytes = 0
        }
        const value = whole.subarray(chunk * CHUNK_BYTES, (chunk + 1) * CHUNK_BYTES)
        writes
          .at(-1)
          ?.push({ query: INSERT_ENTRY_CQL, params: [this.#slot, partition, chunk, key, value, pieces] })
        bytes += key.length + value.length
      }
    }
    for (const statements of writes) await this.#write(statements, stamp)
  }

  drop(partition: number, stamp: bigint): Promise<void> {
    return this.#write([{ query: DELETE_PARTITION_CQL, params: [this.#slot, partition] }], stamp)
  }

  async get(partition: number, keys: readonly Uint8Array[]): Promise<Entry[]> {
    const query = `select key, value, pieces from carillon_entries where ${ROW_KEY_CONDITION} and key in ?`
    const reads: Array<Promise<Entry[]>> = []
    for (let at = 0; at < keys.length; at += KEYS_PER_QUERY_MAX)
      reads.push(
        this.#queryEntries(partition, {
          query,
          params: [this.#slot, partition, 0, keys.slice(at, at + KEYS_PER_QUERY_MAX)],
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
      `select ${values ? 'key, value, pieces' : 'key'} from carillon_entries where ${ROW_KEY_CONDITION}` +
      `${gte ? ' and key >= ?' : ''}${lt ? ' and key < ?' : ''}${reverse ? ' order by piece desc, key desc' : ''} limit ?`
    const bounds = [gte, lt].filter(bound => bound !== undefined)
    return this.#queryEntries(partition, {
      query,
      params: [this.#slot, partition, 0, ...bounds, Math.min(max, 2 ** 31 - 1)],
    })
  }

  async #write(statements: readonly Statement[], stamp: bigint): Promise<void> {
    await this.#cluster.withConcurrencyLimit(() => this.#cluster.write(statements, stamp))
  }

  #rows(statement: Statement): Promise<Row[]> {
    return this.#cluster.withConcurrencyLimit(() => this.#cluster.rows<Row>(statement))
  }

  async #queryEntries(partition: number, statement: Statement): Promise<Entry[]> {
    const entries: Entry[] = []
    for (const row of await this.#rows(statement)) {
      const value = (row.pieces ?? 1) > 1 ? await this.#readChunkedValue(partition, row) : row.value
      entries.push([plainBytes(row.key), value ? plainBytes(value) : new Uint8Array(0)])
    }
    return entries
  }

  async #readChunkedValue(partition: number, { key, value, pieces = 1 }: Row): Promise<Buffer> {
    const query = `select key, value from carillon_entries where ${ROW_KEY_CONDITION} and key = ?`
    const all = [value as Buffer]
    for (let chunk = 1; chunk < pieces; chunk++) {
      const [row] = await this.#rows({ query, params: [this.#slot, partition, chunk, key] })
      // A missing chunk means that another node has taken over the slot and dropped the partition during this read.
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
