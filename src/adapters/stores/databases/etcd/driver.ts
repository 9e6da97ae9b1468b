/**
 * The RecordDriver for etcd 3.4 or later. A swap and its entry changes form one transaction.
 *
 * A record uses two keys, such as `PREFIX/@lease/1/version` and `…/body`, because etcd can compare only whole values.
 * An entry uses `PREFIX/@1/data/KEY`. Prefixes cannot contain @, so nested prefixes never collide. Field numbers come
 * from etcd's rpc.proto and kv.proto.
 */

import { CarillonError } from '../../../../errors.ts'
import type { CursorOptions, Space } from '../../../../ports/store.ts'
import { keyAfter } from '../database-store.ts'
import type { PasswordSource } from '../password.ts'
import type {
  Entry,
  EntryOp,
  Limits,
  RecordDriver,
  RecordName,
  SlotArea,
  VersionedRecord,
} from '../records/driver.ts'
import { bytesOf } from '../records/entry-ops.ts'
import { parseEtcdUrl } from './address.ts'
import { Cluster } from './cluster.ts'
import type { Field, Message } from './protobuf.ts'
import { Quota } from './quota.ts'
import { tailStart } from './range-tail.ts'

/**
 * etcd's default limit on operations per transaction. Nested transactions are not summed, so 16 groups of 64 are
 * allowed.
 */
const OPERATIONS_MAX = 128
const OPS_PER_NESTED_TXN = 64
/**
 * etcd limits a request to 1.5 MB by default, including key prefixes. More operations per write would delay the
 * cluster's other clients.
 */
const LIMITS: Limits = { valueBytes: 128 * 1024, parts: 16 * OPS_PER_NESTED_TXN, bytes: 1024 * 1024 }
/** Maximum entries per page. etcd cannot limit a response by size, so this bounds it to 32 MB. */
const PAGE_ENTRIES_MAX = 256

const RANGE_FIELDS = { key: 1, end: 2, limit: 3, revision: 4, order: 5, keysOnly: 8, countOnly: 9 }
const DESCENDING = 2
const TXN_FIELDS = { compare: 1, success: 2 }
const OPERATION_FIELDS = { range: 1, put: 2, delete: 3, txn: 4 }
const COMPARE_FIELDS = { target: 2, key: 3, version: 4, value: 7 }
const COMPARE_TARGET_VALUE = 3
const RESPONSE_FIELDS = { header: 1, entries: 2, more: 3, count: 4, succeeded: 2, operations: 3 }
const HEADER_REVISION = 3

const decoder = new TextDecoder()

/**
 * Rejects with INVALID for a malformed URL, STORE_UNREACHABLE if connecting fails, or STORE_FAILED for a missing
 * permission.
 */
export async function connect(url: string, password?: PasswordSource): Promise<RecordDriver> {
  const address = parseEtcdUrl(url)
  const driver = new EtcdDriver(address.name, address.prefix, new Cluster(address, password))
  try {
    await driver.leases()
  } catch (error) {
    await driver.close()
    throw error
  }
  return driver
}

class EtcdDriver implements RecordDriver {
  readonly name: string
  readonly limits = LIMITS
  readonly clearsRanges = true
  readonly #prefix: string
  readonly #cluster: Cluster
  readonly #quota: Quota

  constructor(name: string, prefix: string, cluster: Cluster) {
    this.name = name
    this.#prefix = `${prefix}@`
    this.#cluster = cluster
    this.#quota = new Quota(name, () => cluster.metrics())
  }

  async record({ kind, id }: RecordName): Promise<VersionedRecord | undefined> {
    return (await this.#readRecords(`${kind}/${id}`)).get(id)
  }

  leases(): Promise<ReadonlyMap<number, VersionedRecord>> {
    return this.#readRecords('lease')
  }

  async swap(
    { kind, id }: RecordName,
    before: string | undefined,
    next: VersionedRecord,
    parts: readonly EntryOp[] = [],
  ): Promise<boolean> {
    const at = `${this.#prefix}${kind}/${id}/`
    // In etcd, a missing key has version 0.
    const condition: Field[] =
      before === undefined
        ? [[COMPARE_FIELDS.version, 0]]
        : [
            [COMPARE_FIELDS.target, COMPARE_TARGET_VALUE],
            [COMPARE_FIELDS.value, before],
          ]
    const response = await this.#write(parts, [
      [TXN_FIELDS.compare, [[COMPARE_FIELDS.key, `${at}version`], ...condition]],
      operation('put', `${at}version`, next.version),
      operation('put', `${at}body`, next.body),
      ...this.#operations(id, parts),
    ])
    const isSet = response.number(RESPONSE_FIELDS.succeeded) === 1
    if (isSet) this.#cluster.noteWriteSucceeded()
    return isSet
  }

  async apply(slot: number, parts: readonly EntryOp[]): Promise<void> {
    // Send flat transactions here. etcd checks its storage quota only for top-level puts, so nested transactions would
    // bypass the quota.
    for (const some of chunks(parts, OPERATIONS_MAX))
      await this.#write(
        some,
        some.map(part => this.#operation(slot, part)),
      )
  }

  async get(
    slot: number,
    area: SlotArea,
    keys: readonly Uint8Array[],
  ): Promise<Array<Uint8Array | undefined>> {
    // Do not nest transactions, because etcd would treat the read as a write.
    const responses = await Promise.all(
      chunks(keys, OPERATIONS_MAX).map(some =>
        this.#cluster.call(
          'KV/Txn',
          some.map(key => [
            TXN_FIELDS.success,
            [[OPERATION_FIELDS.range, [[RANGE_FIELDS.key, this.#key(slot, area, key)]]]],
          ]),
        ),
      ),
    )
    const replies = responses.flatMap(response => response.messages(RESPONSE_FIELDS.operations))
    if (replies.length !== keys.length) throw this.#incompleteReplyError()
    return replies.map(each => entriesOf(each.message(OPERATION_FIELDS.range))[0]?.[1])
  }

  async page(slot: number, area: SlotArea, range: Required<CursorOptions>, max: number): Promise<Entry[]> {
    if (!range.reverse) return this.#page(slot, area, range, max)
    const gte = await tailStart(range, PAGE_ENTRIES_MAX, async from => {
      const response = await this.#cluster.call('KV/Range', [
        [RANGE_FIELDS.key, this.#key(slot, area, from)],
        [RANGE_FIELDS.end, this.#key(slot, area, range.lt)],
        [RANGE_FIELDS.countOnly, 1],
      ])
      return response.number(RESPONSE_FIELDS.count)
    })
    const entries = await this.#page(slot, area, { ...range, gte }, max)
    // The counted keys may have been deleted since.
    return entries.length > 0 || gte === range.gte ? entries : this.page(slot, area, range, max)
  }

  async #page(slot: number, area: SlotArea, range: Required<CursorOptions>, max: number): Promise<Entry[]> {
    const key = this.#key(slot, area, range.gte)
    const { entries } = await this.#readRangePage([
      [RANGE_FIELDS.key, key],
      [RANGE_FIELDS.end, this.#key(slot, area, range.lt)],
      [RANGE_FIELDS.limit, Math.min(max, PAGE_ENTRIES_MAX)],
      [RANGE_FIELDS.order, range.reverse ? DESCENDING : 0],
      [RANGE_FIELDS.keysOnly, range.values ? 0 : 1],
    ])
    return entries.map(([whole, value]) => [whole.subarray(key.length - range.gte.length), value])
  }

  /** Identifies the database by cluster ID, which changes when a snapshot is restored on other members. */
  async home(): Promise<string> {
    const response = await this.#cluster.call('KV/Range', [[RANGE_FIELDS.key, this.#prefix]])
    return `${response.message(RESPONSE_FIELDS.header).number(1)} ${this.#prefix}`
  }

  /** Returns the remaining quota, so that the node rejects new work before etcd blocks writes for all its clients. */
  space(): Promise<Space> {
    return this.#quota.space()
  }

  async close(): Promise<void> {
    this.#cluster.close()
  }

  #write(parts: readonly EntryOp[], transaction: readonly Field[]): Promise<Message> {
    const bytes = parts.reduce((sum, part) => sum + (part.type === 'put' ? bytesOf(part) : 0), 0)
    return this.#quota.spend(bytes, () => this.#cluster.call('KV/Txn', transaction))
  }

  /** Returns records by ID. `folder` selects one record or all records of a kind. */
  async #readRecords(folder: string): Promise<ReadonlyMap<number, VersionedRecord>> {
    const entries = await this.#readWholeRange(`${this.#prefix}${folder}/`, `${this.#prefix}${folder}0`)
    const records = new Map<number, VersionedRecord>()
    for (const [i, [key, value]] of entries.entries()) {
      const [id, what] = decoder.decode(key).split('/').slice(-2)
      // The `body` key sorts directly before the `version` key.
      const body = entries[i - 1]?.[1] ?? new Uint8Array(0)
      if (what === 'version') records.set(Number(id), { version: decoder.decode(value), body })
    }
    return records
  }

  /** Reads every page at the revision of the first, so that the version and the body of a record match. */
  async #readWholeRange(from: string, end: string): Promise<Entry[]> {
    const entries: Entry[] = []
    for (let revision = 0; ; ) {
      const last = entries.at(-1)?.[0]
      const response = await this.#readRangePage([
        [RANGE_FIELDS.key, last === undefined ? from : keyAfter(last)],
        [RANGE_FIELDS.end, end],
        [RANGE_FIELDS.revision, revision],
      ])
      entries.push(...response.entries)
      if (!response.hasMore) return entries
      revision ||= response.revision
    }
  }

  async #readRangePage(
    request: readonly Field[],
  ): Promise<{ entries: Entry[]; hasMore: boolean; revision: number }> {
    const response = await this.#cluster.call('KV/Range', request)
    const entries = entriesOf(response)
    const hasMore = response.number(RESPONSE_FIELDS.more) === 1
    if (hasMore && entries.length === 0) throw this.#incompleteReplyError()
    return { entries, hasMore, revision: response.message(RESPONSE_FIELDS.header).number(HEADER_REVISION) }
  }

  #incompleteReplyError(): CarillonError {
    return new CarillonError(
      'STORE_UNREACHABLE',
      `Storage error at ${this.name}: the server sent an incomplete reply.`,
    )
  }

  #operations(slot: number, parts: readonly EntryOp[]): Field[] {
    const all = parts.map(part => this.#operation(slot, part))
    if (all.length + 2 <= OPERATIONS_MAX) return all
    return chunks(all, OPS_PER_NESTED_TXN).map(group => [TXN_FIELDS.success, [[OPERATION_FIELDS.txn, group]]])
  }

  #operation(slot: number, part: EntryOp): Field {
    const { area } = part
    if (part.type === 'put') return operation('put', this.#key(slot, area, part.key), part.value)
    if (part.type === 'del') return operation('delete', this.#key(slot, area, part.key), '')
    return operation('delete', this.#key(slot, area, part.gte), this.#key(slot, area, part.lt))
  }

  #key(slot: number, area: SlotArea, key: Uint8Array): Buffer {
    return Buffer.concat([Buffer.from(`${this.#prefix}${slot}/${area}/`), key])
  }
}

/**
 * Builds one operation of a transaction. For a put, `second` is the value. For a delete, it is the end of the range, or
 * empty to delete one key.
 */
function operation(type: 'put' | 'delete', key: string | Uint8Array, second: string | Uint8Array): Field {
  const request: Field[] = [
    [1, key],
    [2, second],
  ]
  return [TXN_FIELDS.success, [[OPERATION_FIELDS[type], request]]]
}

function entriesOf(range: Message): Entry[] {
  return range.messages(RESPONSE_FIELDS.entries).map(entry => [entry.bytes(1), entry.bytes(5)])
}

function chunks<T>(all: readonly T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(all.length / size) }, (_, i) => all.slice(i * size, (i + 1) * size))
}
