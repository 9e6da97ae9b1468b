/**
 * Implements the Store port on one slot of any supported database (kinds.ts). The store holds its slot with a lease,
 * serializes writes, and ensures that reads see earlier writes (lease.ts). Each backend supplies slot management and
 * the statements for a slot's entries.
 *
 * A cursor reads each page from a separate snapshot. A single long snapshot would occupy a connection and block the
 * server's garbage collection.
 */

import { TASK_PREFIX } from '../../../engine/store/keys.ts'
import { CarillonError, isTransientStoreError } from '../../../errors.ts'
import { KeyFilter } from '../../../lib/key-filter.ts'
import type { InboxTable } from '../../../ports/inbox.ts'
import type { EraseSqlRows, SqlTables } from '../../../ports/sql-tables.ts'
import type { CursorOptions, KeyRange, Space, Store, StoreCursor, StoreOp } from '../../../ports/store.ts'
import type { StoreLease } from '../../../ports/store-lease.ts'
import { retryOnLostConnection, SharedServer } from './database-server.ts'
import { type Lease, LeasedWrites } from './lease.ts'
import { MeshRecord } from './mesh-record.ts'
import { RecentWrites, type SequencedWrite, type Statement } from './recent-writes.ts'
import { SharedDatabase } from './shared-database.ts'
import { LEASE_OPTIONS, type LeaseOptions, takeSlot } from './slot-search.ts'
import type { DatabaseSlots } from './slots.ts'

/** A cursor's page ends early at this size. */
export const PAGE_BYTES = 1024 * 1024

export const UNLIMITED_SPACE: Space = {
  freeBytes: Number.POSITIVE_INFINITY,
  totalBytes: Number.POSITIVE_INFINITY,
}

export type Entry = [key: Uint8Array, value: Uint8Array]

export interface DatabaseStoreOptions extends LeaseOptions {
  /** Whether relaxed durability is allowed, so that a server crash may lose the most recent writes. */
  readonly isLax: boolean
  readonly recentWritesBytesMax?: number
}

/** A database backend. All stores in a process share its connections. */
export interface Database {
  readonly slots: DatabaseSlots
  readonly inbox: InboxTable
  readonly sql?: SqlViews | undefined
  /** Creates tables and rejects unsafe server settings. Called before a slot is acquired. */
  prepare?(options: DatabaseStoreOptions): Promise<void>
  entries(holding: SlotContext): Promise<SlotEntries>
  /** Queries free space, if the server exposes it. `full` is the error phrase for a server with no space left. */
  readonly space?: { readonly full: string; ask(): Promise<Space> } | undefined
  close(): Promise<void> | void
}

/** The views of the `sql` option. Use them after `prepare`. */
interface SqlViews {
  create(): Promise<void>
  tables(lease: Lease): Promise<SqlTables>
  /** Returns undefined if `prepare` found no views. */
  eraser(): Promise<EraseSqlRows | undefined>
}

/** The SQL views, as the holder of one slot uses them. */
export interface SlotSqlViews extends Pick<SqlViews, 'eraser'> {
  tables(): Promise<SqlTables>
}

export type ConnectDatabase = () => Promise<Database>

export interface SlotContext {
  readonly lease: Lease
  readonly options: DatabaseStoreOptions
  /**
   * Repeats a read until it reflects all of this node's writes. Each read returns `mark`, the ID of the last write that
   * the server has (see recent-writes.ts).
   */
  readonly read: <T>(read: () => Promise<{ readonly mark: string; readonly found: T }>) => Promise<T>
}

/** The result of a statement. `more` means that a range being cleared may still contain keys. */
export type StatementOutcome = 'done' | 'more'

/**
 * Reads and writes the entries of the slot that this node holds. Writes run sequentially. Each applies only if no other
 * node has taken the slot and the server still has the previous write.
 */
export interface SlotEntries<S extends Statement = Statement> {
  /** The ID (mark) of the slot's last write at the time when this node acquired the slot. */
  readonly base: string
  /** Time after which the server has synced a write without being asked. */
  readonly syncedMs?: number | undefined
  /** Builds a write statement. It copies the bytes, because the statement may be replayed later. */
  prepareWrite(ops: readonly StoreOp[], sync: boolean): S
  prepareClear(range: KeyRange): S
  /** Executes a statement. Returns undefined if the previous write is missing or the epoch has changed. */
  execute(step: SequencedWrite<S>): Promise<StatementOutcome | undefined>
  /** Executes and syncs the statements. Returns false if a previous write is missing or the epoch has changed. */
  executeAll(steps: readonly SequencedWrite<S>[]): Promise<boolean>
  /** Reads the ID of the last write that the server has. */
  mark(): Promise<string>
  /**
   * Prevents delayed statements that were sent under earlier lease epochs from applying, and resolves to the ID of the
   * last write. Backends omit this if raising the epoch already blocks those statements.
   */
  fence?(): Promise<string>
  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  /** True if `page` returns fewer than `max` entries only at the end of the range, or after PAGE_BYTES. */
  readonly fillsPages?: boolean
  page(range: Required<CursorOptions>, max: number): Promise<Entry[]>
}

interface Parts {
  readonly database: Database
  readonly copiedAt: number | undefined
  readonly lease: Lease
  readonly entries: SlotEntries
  readonly writes: LeasedWrites<Statement, StatementOutcome>
}

export class DatabaseStore implements Store {
  readonly durable = true
  readonly #server: SharedServer<Database>
  readonly #options: DatabaseStoreOptions
  #parts: Parts | undefined
  #closed: Promise<void> | undefined
  #space = UNLIMITED_SPACE
  readonly #taskKeys = new KeyFilter({
    prefix: [TASK_PREFIX],
    writesApplied: async () => this.#requireOpen().writes.enqueue(async () => undefined),
    cursor: range => this.cursor({ ...range, values: false }),
  })

  constructor(server: ConnectDatabase | SharedServer<Database>, options: Partial<DatabaseStoreOptions> = {}) {
    this.#server = server instanceof SharedServer ? server : new SharedServer(server)
    this.#options = { ...LEASE_OPTIONS, isLax: false, ...options }
  }

  /** The number of the acquired slot, starting at 1. */
  get slot(): number {
    return this.#requireOpen().lease.slot
  }

  /** When this copy of a database was first used, in epoch milliseconds. Undefined if the database is not a copy. */
  get copiedAt(): number | undefined {
    return this.#requireOpen().copiedAt
  }

  /** The database state that all nodes of the mesh share. */
  get shared(): SharedDatabase {
    const { database, lease } = this.#requireOpen()
    return new SharedDatabase(database.slots, lease)
  }

  get lease(): StoreLease {
    return this.#requireOpen().lease
  }

  get inbox(): InboxTable {
    return this.#requireOpen().database.inbox
  }

  get sql(): SlotSqlViews | undefined {
    const { database, lease } = this.#requireOpen()
    const { sql } = database
    return sql && { tables: () => sql.tables(lease), eraser: sql.eraser }
  }

  /** Creates an unopened store that shares this store's connections. */
  createSibling(options: Partial<LeaseOptions>): DatabaseStore {
    return new DatabaseStore(this.#server, { ...this.#options, ...options })
  }

  async open(): Promise<void> {
    const options = this.#options
    const database = await this.#server.use()
    let lease: Lease | undefined
    try {
      await database.prepare?.(options)
      const copiedAt = await new MeshRecord(database.slots).copiedAt()
      lease = await takeSlot(database.slots, options)
      const entries = await database.entries({ lease, options, read: read => this.#read(read) })
      const writes = new LeasedWrites<Statement, StatementOutcome>({
        name: database.slots.name,
        lease,
        recent: new RecentWrites(lease.token, entries.base, entries.syncedMs, options.recentWritesBytesMax),
        mark: () => entries.mark(),
        fence: entries.fence?.bind(entries),
        write: step => entries.execute(step),
        writeAll: steps => entries.executeAll(steps),
        tell: options.tell,
      })
      this.#parts = { database, copiedAt, lease, entries, writes }
    } catch (error) {
      await lease?.release()
      await this.#server.release()
      throw error
    }
  }

  async write(ops: readonly StoreOp[], { sync }: { readonly sync: boolean }): Promise<void> {
    const { entries, writes } = this.#requireOpen()
    this.#taskKeys.addWrite(ops)
    await writes.enqueue(() => writes.change(entries.prepareWrite(ops, sync)))
  }

  async clear(range: KeyRange): Promise<void> {
    const { entries, writes } = this.#requireOpen()
    await writes.enqueue(async () => {
      while ((await writes.change(entries.prepareClear(range))) !== 'done');
    })
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return (await this.getMany([key]))[0]
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    if (keys.length === 0) return []
    const { entries, lease } = this.#requireOpen()
    lease.check()
    const isAbsent = keys.map(key => this.#taskKeys.isAbsent(key))
    const wanted = keys.filter((_, i) => !isAbsent[i])
    const values = wanted.length === 0 ? [] : await entries.values(wanted)
    const missed = wanted[values.indexOf(undefined)]
    if (missed !== undefined) this.#taskKeys.recordMiss(missed)
    let next = 0
    return isAbsent.map(absent => (absent ? undefined : values[next++]))
  }

  cursor(options: CursorOptions): StoreCursor {
    const { entries } = this.#requireOpen()
    const { gte, lt, reverse = false, values = true } = options
    let unread: Required<CursorOptions> | undefined = { gte, lt, reverse, values }
    return {
      // A database may return fewer entries than requested, but the Store contract promises full pages.
      next: async max => {
        const page: Entry[] = []
        let rest = unread
        for (let bytes = 0; rest !== undefined && page.length < max && bytes < PAGE_BYTES; ) {
          const reply: Entry[] = await entries.page(rest, max - page.length)
          for (const entry of reply) {
            page.push(entry)
            bytes += entry[0].length + entry[1].length
          }
          const last = reply.at(-1)?.[0]
          const isShort = page.length < max && bytes < PAGE_BYTES
          if (last === undefined || (isShort && entries.fillsPages === true)) rest = undefined
          else rest = reverse ? { ...rest, lt: last.slice() } : { ...rest, gte: keyAfter(last) }
        }
        // The cursor moves only now, so a failed call can be repeated.
        unread = rest
        return page
      },
      close: async () => undefined,
    }
  }

  async reopen(): Promise<void> {
    const { database, writes } = this.#requireOpen()
    const { space, slots } = database
    await writes.reopen(async () => {
      if (space !== undefined && (await space.ask()).freeBytes <= 0)
        throw new CarillonError(
          'STORE_FULL',
          `The database ${slots.name} has ${space.full}. Free some space or raise the limit.`,
        )
    })
  }

  /**
   * Returns the free space, or the last known value if the server is unreachable. Rejects if writes have failed
   * permanently.
   */
  async space(): Promise<Space> {
    const { database, lease, writes } = this.#requireOpen()
    lease.check()
    writes.check()
    try {
      this.#space = (await database.space?.ask()) ?? UNLIMITED_SPACE
    } catch (error) {
      if (!isTransientStoreError(error)) throw error
    }
    return this.#space
  }

  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  async #close(): Promise<void> {
    if (this.#parts === undefined) return
    const { lease, writes } = this.#parts
    await writes.drained()
    await lease.release()
    await this.#server.release()
  }

  #requireOpen(): Parts {
    if (this.#parts !== undefined && this.#closed === undefined) return this.#parts
    throw new CarillonError('CLOSED', 'The storage backend is not open.')
  }

  async #read<T>(read: () => Promise<{ readonly mark: string; readonly found: T }>): Promise<T> {
    const { lease, writes } = this.#requireOpen()
    const { found } = await writes.read(() => {
      lease.check()
      return retryOnLostConnection(read)
    })
    return found
  }
}

/** Returns the smallest key that is greater than `key`. */
export function keyAfter(key: Uint8Array): Uint8Array {
  return Uint8Array.of(...key, 0)
}
