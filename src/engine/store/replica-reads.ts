/** Loads records for replication. Each read first applies the range's deferred changes, so its records are current. */

import type { Run, TaskRecord } from '../../model/task/record.ts'
import type { RecordHead } from '../../protocols/replication/replica-host.ts'
import type { IndexReader } from './indexes/index-reader.ts'
import type { Memtable } from './memtable.ts'
import { headOf } from './record-codec.ts'

interface ReplicaReadsParts<R extends Run> {
  readonly memory: Memtable<R>
  readonly reader: IndexReader<R>
  readonly host: { failed(error: unknown): void; requestTurnEnd(): void }
  /** Returns undefined if the changes were applied synchronously. */
  readonly applyDeferred: (range: number) => Promise<void> | undefined
  /** Drops a finished record that has expired. Evicts any other record from memory unless it is still in use. */
  readonly release: (record: TaskRecord<R>) => void
}

export interface RecordPage {
  readonly heads: RecordHead[]
  readonly isLast: boolean
}

export type PageCallback = (heads: readonly RecordHead[], isLast: boolean) => void

export class ReplicaReads<R extends Run> {
  readonly #parts: ReplicaReadsParts<R>
  #isStopped = false

  constructor(parts: ReplicaReadsParts<R>) {
    this.#parts = parts
  }

  /** Prevents new reads and suppresses the callbacks of pending reads, before the store is closed. */
  stop(): void {
    this.#isStopped = true
  }

  /** Applies the range's deferred changes, then loads the records. Returns undefined if they are already in memory. */
  loadIn(range: number, ids: readonly string[]): Promise<void> | undefined {
    const { reader } = this.#parts
    const applying = this.#parts.applyDeferred(range)
    return applying === undefined ? reader.loadIn(range, ids) : applying.then(() => reader.loadIn(range, ids))
  }

  /** A page of a range's records after its deferred changes are applied (IndexReader.pageOf). */
  async pageOf(range: number, after: string | undefined, limit: number): Promise<RecordPage> {
    await this.#parts.applyDeferred(range)
    return this.#parts.reader.pageOf(range, after, limit)
  }

  load(range: number, ids: readonly string[], done: () => void): void {
    if (this.#isStopped) return
    const loading = this.loadIn(range, ids)
    // Loaded records stay in memory for the turn that follows.
    if (loading === undefined) done()
    else this.afterRead(loading, done)
  }

  page(range: number, after: string | undefined, limit: number, done: PageCallback): void {
    if (this.#isStopped) return
    const { memory } = this.#parts
    this.afterRead(this.pageOf(range, after, limit), ({ heads, isLast }) => {
      const ids = heads.map(({ id }) => id)
      const now: RecordHead[] = []
      for (const id of ids) {
        const record = memory.find(range, id)
        // The record has left memory, or was dropped, since the page was read.
        if (record === undefined) return this.page(range, after, limit, done)
        now.push(headOf(record))
      }
      done(now, isLast)
      this.#releaseAll(range, ids)
    })
  }

  /** Reads up to `max` entries of the range's due-time index. */
  readDueKeys(
    range: number,
    from: Uint8Array,
    max: number,
    done: (entries: Array<[key: Uint8Array, value: Uint8Array]>) => void,
  ): void {
    if (this.#isStopped) return
    const cursor = this.#parts.reader.dueCursor(range, from)
    this.afterRead(
      cursor.next(max).finally(() => cursor.close()),
      done,
    )
  }

  /** Loads the records, and drops the finished records that have expired. */
  expire(range: number, ids: readonly string[], done: () => void): void {
    this.load(range, ids, () => {
      this.#releaseAll(range, ids)
      done()
    })
  }

  #releaseAll(range: number, ids: readonly string[]): void {
    for (const id of ids) {
      const record = this.#parts.memory.find(range, id)
      if (record !== undefined) this.#parts.release(record)
    }
  }

  /** Calls `done` in a new turn when the read completes, unless the store has stopped. */
  afterRead<T>(reading: Promise<T>, done: (value: T) => void): void {
    const { host } = this.#parts
    reading
      .then(value => this.#isStopped || done(value))
      .then(() => host.requestTurnEnd())
      .catch((error: unknown) => host.failed(error))
  }
}
