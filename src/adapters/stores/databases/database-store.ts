/**
 * DatabaseStore: the Store port in one slot of a database, whichever it is (kinds.ts). It takes the slot, holds it by a lease, and keeps writes in
 * order and reads behind them (lease.ts). A database brings its slots, and the statements for the entries of one.
 *
 * Cursors read each page as of its own instant: a snapshot over all of them would hold a connection, and keep the server from clearing up.
 */

import { CarillonError, isPassing } from '../../../errors.ts'
import type { CursorOptions, KeyRange, Space, Store, StoreCursor, StoreOp } from '../../../ports/store.ts'
import { SharedServer, unlessLost } from './database-server.ts'
import { type Lease, LeasedWrites } from './lease.ts'
import { RecentWrites, type Statement, type Step } from './recent-writes.ts'
import { SharedDatabase } from './shared-database.ts'
import { LEASE_OPTIONS, type LeaseOptions, takeSlot } from './slot-search.ts'
import type { DatabaseSlots } from './slots.ts'

/** A cursor's page ends early at this size. */
export const PAGE_BYTES = 1024 * 1024

export const UNBOUNDED: Space = { freeBytes: Number.POSITIVE_INFINITY, totalBytes: Number.POSITIVE_INFINITY }

export type Entry = [key: Uint8Array, value: Uint8Array]

export interface DatabaseStoreOptions extends LeaseOptions {
  /** The last second may be lost with the server. */
  readonly isLax: boolean
}

/** The connections of a process, which all its stores there use. */
export interface Database {
  readonly slots: DatabaseSlots
  /** Before a slot is taken: makes tables, and refuses a server that would lose tasks. */
  prepare?(options: DatabaseStoreOptions): Promise<void>
  entries(holding: Holding): Promise<SlotEntries>
  /** Where the server tells. `full` is what an error says of one that has none left. */
  readonly space?: { readonly full: string; ask(): Promise<Space> } | undefined
  close(): Promise<void> | void
}

export type Connect = () => Promise<Database>

export interface Holding {
  readonly lease: Lease
  readonly options: DatabaseStoreOptions
  /** Repeats a read until it shows, by the mark of the last write that it saw, all that this holder has written. */
  readonly read: <T>(read: () => Promise<{ readonly mark: string; readonly found: T }>) => Promise<T>
}

/** `more`: of a range that is cleared some keys may be left. */
export type Outcome = 'done' | 'more'

/** The entries of a slot that is held. Statements are carried out one at a time, each only under the epoch of the lease, and after the one before it. */
export interface SlotEntries<S extends Statement = Statement> {
  /** The mark of the last write, as the slot was taken. */
  readonly base: string
  /** After this time the server has synced a write of its own accord. */
  readonly syncedMs?: number | undefined
  /** A statement has its own copy of the bytes: it may be made again later. */
  writing(ops: readonly StoreOp[], sync: boolean): S
  clearing(range: KeyRange): S
  /** Undefined: the write before is missing, or the epoch is another one. */
  carryOut(step: Step<S>): Promise<Outcome | undefined>
  /** Synced. False: not all of them, for the same reasons. */
  carryOutAll(steps: readonly Step<S>[]): Promise<boolean>
  mark(): Promise<string>
  /** Where a raised epoch does not yet turn earlier statements away. Resolves to the mark. */
  fence?(): Promise<string>
  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>>
  page(range: Required<CursorOptions>, max: number): Promise<Entry[]>
}

interface Parts {
  readonly database: Database
  readonly lease: Lease
  readonly entries: SlotEntries
  readonly writes: LeasedWrites<Statement, Outcome>
}

export class DatabaseStore implements Store {
  readonly durable = true
  readonly #server: SharedServer<Database>
  readonly #options: DatabaseStoreOptions
  #parts: Parts | undefined
  #closed: Promise<void> | undefined
  #space = UNBOUNDED

  constructor(server: Connect | SharedServer<Database>, options: Partial<DatabaseStoreOptions> = {}) {
    this.#server = server instanceof SharedServer ? server : new SharedServer(server)
    this.#options = { ...LEASE_OPTIONS, isLax: false, ...options }
  }

  /** Which slot was taken, from 1. */
  get slot(): number {
    return this.#opened().lease.slot
  }

  /** For the nodes of one mesh. */
  get shared(): SharedDatabase {
    const { database, lease } = this.#opened()
    return new SharedDatabase(database.slots, lease)
  }

  /** Another store of the same database, over the same connections. It is not open. */
  beside(options: Partial<LeaseOptions>): DatabaseStore {
    return new DatabaseStore(this.#server, { ...this.#options, ...options })
  }

  async open(): Promise<void> {
    const options = this.#options
    const database = await this.#server.use()
    let lease: Lease | undefined
    try {
      await database.prepare?.(options)
      lease = await takeSlot(database.slots, options)
      const entries = await database.entries({ lease, options, read: read => this.#read(read) })
      const writes = new LeasedWrites<Statement, Outcome>({
        name: database.slots.name,
        lease,
        recent: new RecentWrites(lease.token, entries.base, entries.syncedMs),
        mark: () => entries.mark(),
        fence: entries.fence?.bind(entries),
        write: step => entries.carryOut(step),
        writeAll: steps => entries.carryOutAll(steps),
        tell: options.tell,
      })
      this.#parts = { database, lease, entries, writes }
    } catch (error) {
      await lease?.release()
      await this.#server.release()
      throw error
    }
  }

  async write(ops: readonly StoreOp[], { sync }: { readonly sync: boolean }): Promise<void> {
    const { entries, writes } = this.#opened()
    await writes.inTurn(() => writes.change(entries.writing(ops, sync)))
  }

  async clear(range: KeyRange): Promise<void> {
    const { entries, writes } = this.#opened()
    await writes.inTurn(async () => {
      while ((await writes.change(entries.clearing(range))) !== 'done');
    })
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return (await this.getMany([key]))[0]
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return keys.length === 0 ? [] : this.#opened().entries.values(keys)
  }

  cursor(options: CursorOptions): StoreCursor {
    const { entries } = this.#opened()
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
          if (last === undefined) rest = undefined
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
    const { database, writes } = this.#opened()
    const { space, slots } = database
    await writes.reopen(async () => {
      if (space !== undefined && (await space.ask()).freeBytes <= 0)
        throw new CarillonError(
          'STORE_FULL',
          `The database ${slots.name} has ${space.full}. Free some space or raise the limit.`,
        )
    })
  }

  /** Rejects once nothing is written any more. A server that does not answer has the space that it had. */
  async space(): Promise<Space> {
    const { database, lease, writes } = this.#opened()
    lease.check()
    writes.check()
    try {
      this.#space = (await database.space?.ask()) ?? UNBOUNDED
    } catch (error) {
      if (!isPassing(error)) throw error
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
    await writes.ended()
    await lease.release()
    await this.#server.release()
  }

  #opened(): Parts {
    if (this.#parts !== undefined && this.#closed === undefined) return this.#parts
    throw new CarillonError('CLOSED', 'The storage backend is not open.')
  }

  async #read<T>(read: () => Promise<{ readonly mark: string; readonly found: T }>): Promise<T> {
    const { lease, writes } = this.#opened()
    const { found } = await writes.read(() => {
      lease.check()
      return unlessLost(read)
    })
    return found
  }
}

/** The least key above it. */
export function keyAfter(key: Uint8Array): Uint8Array {
  return Uint8Array.of(...key, 0)
}
