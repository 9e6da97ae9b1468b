/** The task inbox on Redis. Like a slot's entries, it is a sorted set of IDs and a hash of values. */

import { isTransientStoreError } from '../../../../errors.ts'
import { plainBytes } from '../../../../lib/bytes.ts'
import type { InboxRow, InboxTable } from '../../../../ports/inbox.ts'
import { PAGE_BYTES } from '../database-store.ts'
import { READ_PAGE_SCRIPT } from './scripts.ts'
import type { Server } from './server.ts'

const INSERT_SCRIPT = `redis.call('hset', KEYS[2], ARGV[1], ARGV[2])
redis.call('zadd', KEYS[1], 0, ARGV[1])`
const DELETE_SCRIPT = `redis.call('zrem', KEYS[1], unpack(ARGV))
redis.call('hdel', KEYS[2], unpack(ARGV))`
const ROWS_PER_DELETE_MAX = 500

/** A deletion is repeated only if the new primary is reachable within this time. */
const RETENTION_MS = 10 * 60_000
const RETAINED_BYTES_MAX = 32 * 1024 * 1024
/** Approximate memory overhead per retained ID. */
const ROW_OVERHEAD_BYTES = 300

/**
 * With Sentinel, the holder of a slot repeats its recent deletions on each new primary. An outdated replica still has the
 * deleted rows, whose tasks may have been cancelled since.
 */
export class RedisInbox implements InboxTable {
  readonly #server: Server
  readonly #keys: readonly string[]
  /** The IDs of the rows that the holder of this process's slot has deleted. Undefined without Sentinel. */
  #deleted: RetainedIds | undefined
  #restoreWrites: () => Promise<unknown> = async () => undefined
  /** The primary that is known to have all deletions. */
  #upToDatePrimary: string

  constructor(server: Server) {
    this.#server = server
    this.#keys = [server.key('mesh', 'inbox-keys'), server.key('mesh', 'inbox-values')]
    this.#upToDatePrimary = server.primary
    server.afterFailover(() => this.#deleteAgain())
  }

  /** `restoreWrites` resolves when the primary has all writes of the slot's new holder. */
  slotAcquired(restoreWrites: () => Promise<unknown>): void {
    if (this.#server.primary === '') return
    this.#deleted = new RetainedIds()
    this.#restoreWrites = restoreWrites
  }

  async insert({ id, bytes }: InboxRow): Promise<void> {
    await this.#server.run(INSERT_SCRIPT, this.#keys, [id, bytes], 'replicated')
  }

  async page(after: string, max: number): Promise<InboxRow[]> {
    const args = [`(${after}`, '+', max, PAGE_BYTES, '']
    for (;;) {
      const primary = this.#upToDatePrimary
      const [, ...page] = await this.#server.run<Buffer[]>(READ_PAGE_SCRIPT, this.#keys, args)
      if (primary === this.#server.primary)
        return Array.from({ length: page.length / 2 }, (_, at) => ({
          id: String(page[2 * at]),
          bytes: plainBytes(page[2 * at + 1] as Buffer),
        }))
      // The new primary may still have a deleted row.
      await this.#deleteAgain()
    }
  }

  async delete(ids: readonly string[]): Promise<void> {
    // The deletion can take effect even if the replicas do not confirm it.
    for (const id of ids) this.#deleted?.add(id)
    await this.#server.run(DELETE_SCRIPT, this.#keys, ids, 'replicated')
  }

  async #deleteAgain(): Promise<void> {
    const { primary } = this.#server
    let ids = this.#deleted?.list() ?? []
    try {
      if (ids.length > 0) await this.#restoreWrites()
    } catch (error) {
      if (isTransientStoreError(error)) throw error
      // The holder cannot restore its writes, so the rows may be the only copies of their tasks.
      ids = []
    }
    for (let from = 0; from < ids.length; from += ROWS_PER_DELETE_MAX)
      await this.#server.run(DELETE_SCRIPT, this.#keys, ids.slice(from, from + ROWS_PER_DELETE_MAX))
    this.#upToDatePrimary = primary
  }
}

/** The most recent IDs, within RETENTION_MS and RETAINED_BYTES_MAX. */
class RetainedIds {
  /** The oldest entry is first. `at` is in monotonic milliseconds. */
  readonly #entries = new Set<{ readonly id: string; readonly at: number }>()
  #bytes = 0

  add(id: string): void {
    this.#entries.add({ id, at: performance.now() })
    this.#bytes += id.length + ROW_OVERHEAD_BYTES
    this.#trim()
  }

  list(): string[] {
    this.#trim()
    return [...this.#entries].map(({ id }) => id)
  }

  #trim(): void {
    for (const entry of this.#entries) {
      if (this.#bytes <= RETAINED_BYTES_MAX && performance.now() - entry.at <= RETENTION_MS) return
      this.#entries.delete(entry)
      this.#bytes -= entry.id.length + ROW_OVERHEAD_BYTES
    }
  }
}
