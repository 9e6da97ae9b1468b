/**
 * The Cassandra backend. Leases and shared mesh state are records updated with lightweight transactions
 * (records/slots.ts). A slot's entries are written without them (entries.ts).
 */

import { CopyBuffers, plainBytes } from '../../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, StoreOp } from '../../../../ports/store.ts'
import type { ConnectDatabase, Entry, SlotContext, SlotEntries, StatementOutcome } from '../database-store.ts'
import type { PasswordSource } from '../password.ts'
import type { SequencedWrite, Statement } from '../recent-writes.ts'
import type { RecordName, Records, VersionedRecord } from '../records/driver.ts'
import { RecordSlots } from '../records/slots.ts'
import type { Cluster } from './cluster.ts'
import { FencedEntries, type FencedRead, readMirroredValue } from './entries.ts'
import { cassandraInbox } from './inbox.ts'
import { checkCommitLogSync, type Keyspace, openKeyspace } from './keyspace.ts'
import { CassandraMessages } from './messages.ts'
import { CassandraPartitions } from './partitions.ts'
import { parseCassandraUrl } from './url.ts'

/** Number of leases read per query. Each lease has its own partition, so that conditional writes do not contend. */
const LEASE_PAGE_SIZE = 4
/**
 * A mark is the ID of a slot's last write. This value matches no write, so the caller assumes that its state is stale
 * and recovers under a new epoch.
 */
const UNKNOWN_WRITE_MARK = '?'
/** Time by which a write is on disk with `commitlog_sync: periodic`, which syncs every 10 s. */
const DURABLE_AFTER_MS = 15_000
const RECORD_KEY_CONDITION = 'kind = ? and id = ?'

export function cassandraDatabase(url: string, password?: PasswordSource): ConnectDatabase {
  return async () => {
    const keyspace = await openKeyspace(parseCassandraUrl(url), password)
    const { cluster } = keyspace
    return {
      slots: new RecordSlots(new CassandraRecords(keyspace), {
        value: (slot, key) => readMirroredValue(new CassandraPartitions(cluster, slot, false), key),
        messages: async box => new CassandraMessages(cluster, box),
      }),
      prepare: async options => checkCommitLogSync(keyspace, options),
      inbox: cassandraInbox(cluster),
      entries: holding => CassandraEntries.open(cluster, holding),
      close: () => cluster.close(),
    }
  }
}

interface RecordRow {
  readonly id: number
  readonly version: string
  readonly body: Buffer | null
}

class CassandraRecords implements Records {
  readonly name: string
  readonly #cluster: Cluster
  readonly #databaseIdentity: string

  constructor({ cluster, home }: Keyspace) {
    this.name = cluster.name
    this.#cluster = cluster
    this.#databaseIdentity = home
  }

  async record({ kind, id }: RecordName): Promise<VersionedRecord | undefined> {
    const query = `select version, body from carillon_records where ${RECORD_KEY_CONDITION}`
    const [row] = await this.#cluster.rows<RecordRow>({ query, params: [kind, id] }, 'serial')
    return row && toVersionedRecord(row)
  }

  /** Reads all leases. Slots are allocated in order, so reading stops at the first incomplete page. */
  async leases(): Promise<ReadonlyMap<number, VersionedRecord>> {
    const query = "select id, version, body from carillon_records where kind = 'lease' and id in ?"
    const leases = new Map<number, VersionedRecord>()
    for (let first = 1; leases.size >= first - 1; first += LEASE_PAGE_SIZE) {
      const ids = Array.from({ length: LEASE_PAGE_SIZE }, (_, at) => first + at)
      for (const row of await this.#cluster.rows<RecordRow>({ query, params: [ids] }))
        leases.set(row.id, toVersionedRecord(row))
    }
    return leases
  }

  swap(
    { kind, id }: RecordName,
    before: string | undefined,
    { version, body }: VersionedRecord,
  ): Promise<boolean> {
    const query = `update carillon_records set version = ?, body = ? where ${RECORD_KEY_CONDITION} if version = ?`
    return this.#cluster.isApplied({ query, params: [version, body, kind, id, before ?? null] })
  }

  async home(): Promise<string> {
    return this.#databaseIdentity
  }
}

function toVersionedRecord({ version, body }: RecordRow): VersionedRecord {
  return { version, body: body === null ? new Uint8Array(0) : plainBytes(body) }
}

type WriteOrClear = Statement & ({ readonly ops: readonly StoreOp[] } | { readonly range: KeyRange })

class CassandraEntries implements SlotEntries<WriteOrClear> {
  base = ''
  readonly syncedMs: number | undefined
  readonly #slotContext: SlotContext
  readonly #entries: FencedEntries
  readonly #copyBuffers = new CopyBuffers(64 * 1024)

  private constructor(cluster: Cluster, holding: SlotContext) {
    const {
      lease,
      options: { isLax },
    } = holding
    this.syncedMs = isLax ? DURABLE_AFTER_MS : undefined
    this.#slotContext = holding
    this.#entries = new FencedEntries(new CassandraPartitions(cluster, lease.slot, isLax))
  }

  static async open(cluster: Cluster, holding: SlotContext): Promise<CassandraEntries> {
    const entries = new CassandraEntries(cluster, holding)
    entries.base = await entries.fence()
    cluster.noteWriteSucceeded()
    return entries
  }

  prepareWrite(given: readonly StoreOp[]): WriteOrClear {
    let bytes = 0
    const copy = (original: Uint8Array): Uint8Array => {
      bytes += original.length
      return this.#copyBuffers.copy(original)
    }
    const ops = given.map(op =>
      op.type === 'put' ? { ...op, key: copy(op.key), value: copy(op.value) } : { ...op, key: copy(op.key) },
    )
    return { ops, bytes, sync: this.syncedMs === undefined }
  }

  prepareClear({ gte, lt }: KeyRange): WriteOrClear {
    const range = { gte: new Uint8Array(gte), lt: new Uint8Array(lt) }
    return { range, bytes: gte.length + lt.length, sync: this.syncedMs === undefined }
  }

  /**
   * Applies one write or clear. Unlike other backends, this does not check that the previous write is still stored,
   * because FencedEntries stops accepting writes once a write may have been lost.
   */
  async execute({ statement, mark }: SequencedWrite<WriteOrClear>): Promise<StatementOutcome | undefined> {
    this.#slotContext.lease.check()
    if ('ops' in statement) return (await this.#entries.write(statement.ops, mark)) ? 'done' : undefined
    const isWhole = await this.#entries.clear(statement.range, mark)
    if (isWhole === undefined) return undefined
    return isWhole ? 'done' : 'more'
  }

  async executeAll(steps: readonly SequencedWrite<WriteOrClear>[]): Promise<boolean> {
    for (const step of steps) if ((await this.execute(step)) === undefined) return false
    return true
  }

  async mark(): Promise<string> {
    return (await this.#entries.getMany([]))?.mark ?? UNKNOWN_WRITE_MARK
  }

  async fence(): Promise<string> {
    const { lease } = this.#slotContext
    for (;;) {
      const mark = await this.#entries.begin(lease.epoch)
      if (mark !== undefined) return mark
      // Either another node holds the slot, in which case this throws, or the lease was rolled back.
      await lease.raiseEpoch()
    }
  }

  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#read(() => this.#entries.getMany(keys))
  }

  page(range: Required<CursorOptions>, max: number): Promise<Entry[]> {
    return this.#read(() => this.#entries.page(range, max))
  }

  #read<T>(read: () => Promise<FencedRead<T[]>>): Promise<T[]> {
    return this.#slotContext.read(async () => (await read()) ?? { mark: UNKNOWN_WRITE_MARK, found: [] })
  }
}
