/**
 * Schedules the tasks in the database's inbox, and then deletes their rows (docs/internals/inbox.md). Reading a row
 * twice is harmless, because a task from the inbox keeps its ID reserved after it has ended.
 */

import { CarillonError, type ErrorCode, InvariantError, isCarillonError } from '../../errors.ts'
import { generatedAt } from '../../lib/id-generator.ts'
import { backoffMs } from '../../lib/try-again.ts'
import { asInboxRequest, CALLER_BYTES, type Definition } from '../../model/task/definition.ts'
import { decodeInboxRow } from '../../model/wire/inbox-row.ts'
import type { Timer } from '../../ports/clock.ts'
import type { Inbox } from '../../ports/inbox.ts'
import type { EngineContext } from '../runs/context.ts'
import type { ScheduleResults } from './schedule.ts'

interface InboxReaderParts
  extends Pick<EngineContext, 'clock' | 'random' | 'store' | 'ownership' | 'failed'> {
  readonly inbox: Inbox
  readonly schedule: (tasks: readonly Definition[], mark: number) => Promise<ScheduleResults>
}

/** Polling finds the rows of a process that exited before it noticed this engine. Such rows are likeliest at startup. */
const POLL_BACKOFF = { firstMs: 500, maxMs: 60_000 }
const RETRY_MS = 1000
/** A failure is logged when it has repeated this often, because a starting mesh rejects calls briefly. */
const FAILURES_BEFORE_WARNING = 5
/** A row can have 300 KiB, and some databases limit the size of a statement. */
const PAGE_ROWS = 32
/** Rows are scheduled together until they reach this size. */
const BATCH_BYTES = 128 * 1024
/** How long a count waits for a pass. Other nodes wait 2 seconds for a count. */
const COUNT_WAIT_MS = 1000
/** After these errors, a later pass can succeed without the operator's help. */
const TRANSIENT_CODES: readonly ErrorCode[] = ['STORE_UNREACHABLE', 'NOT_OWNER', 'NOT_DURABLE', 'CLOSED']

export class InboxReader {
  /** True while the inbox may have tasks that this engine has not scheduled. */
  isBehind = true
  readonly #parts: InboxReaderParts
  readonly #caller: Uint8Array
  #requestCount = 0
  /** Resolves when the latest pass has ended, even if it failed. */
  #lastPass: Promise<void> = Promise.resolve()
  /** The pass that waits for the current one. */
  #nextPass: Promise<void> | undefined
  #idlePasses = 0
  #failures = 0
  #unreadableCount = 0
  #timer: Timer | undefined
  #isStopped = false

  constructor(parts: InboxReaderParts) {
    this.#parts = parts
    this.#caller = parts.random.bytes(CALLER_BYTES)
  }

  /** Resolves when every readable row that exists now has been scheduled and deleted. A rejection is never unhandled. */
  read(): Promise<void> {
    if (this.#nextPass !== undefined) return this.#nextPass
    this.#nextPass = this.#lastPass.then(() => this.#pass())
    this.#lastPass = this.#nextPass.then(
      () => this.#pollAfter(backoffMs(POLL_BACKOFF, this.#idlePasses++)),
      (error: unknown) => this.#onFailure(error),
    )
    return this.#nextPass
  }

  /** Reads the inbox if the task may still be there. Returns undefined if a call about the task need not wait. */
  waitFor(id: string): Promise<void> | undefined {
    const { store, ownership } = this.#parts
    if (generatedAt(id) === undefined || store.lastGenerationOf(id) !== undefined) return undefined
    if (!ownership().owns(store.rangeOf(id))) return undefined
    return store.load([id]).then(async ([record]) => {
      // A pass may have proposed the task during the lookup. Queries see only committed tasks.
      await (record === undefined ? this.read() : store.whenCommitDecided(id))
    })
  }

  /** Like `waitFor`, but also waits for the deletion of a known task's row, because a cancellation frees the task's ID. */
  waitToCancel(id: string): Promise<void> | undefined {
    // A failure must not prevent the cancellation, which may be the remedy for a full database.
    const rowDeleted = (): Promise<void> | undefined =>
      this.#parts.store.inMemory(id)?.definition.isFromInbox === true
        ? this.read().catch(() => undefined)
        : undefined
    return this.waitFor(id)?.then(rowDeleted) ?? rowDeleted()
  }

  /** Waits briefly for a pass. Returns false if a count may omit tasks that are still in the inbox. */
  waitToCount(): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>()
    const timer = this.#parts.clock.setTimer(COUNT_WAIT_MS, () => resolve(false))
    this.read().then(
      () => resolve(true),
      () => resolve(false),
    )
    return promise.finally(() => timer.cancel())
  }

  /**
   * Waits for a pass before the first page of a bulk scan. That page fixes the operation's cutoff, which must follow the
   * creation of every acknowledged task.
   */
  async waitToScan({ after }: { readonly after?: string | undefined }): Promise<void> {
    if (after !== undefined) return
    await this.read().catch((error: unknown) => {
      // A permanent failure must not prevent the operation, which may be the remedy for a full database.
      if (!isCarillonError(error) || TRANSIENT_CODES.includes(error.code)) throw error
    })
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  /** Always starts at the first row, because inserts can commit out of order. */
  async #pass(): Promise<void> {
    this.#nextPass = undefined
    const { table, log } = this.#parts.inbox
    let unreadableCount = 0
    let firstUnreadable: string | undefined
    const batch = new Map<string, readonly Definition[]>()
    let batchBytes = 0
    for (let after = ''; ; ) {
      const rows = await table.page(after, PAGE_ROWS)
      if (rows.length === 0) break
      for (const { id, bytes } of rows) {
        if (id <= after) throw new InvariantError(`the inbox returned row "${id}" after row "${after}"`)
        after = id
        const tasks = decodeInboxRow(bytes)
        if (tasks === undefined) {
          unreadableCount++
          firstUnreadable ??= id
          continue
        }
        this.isBehind = true
        batch.set(id, tasks)
        batchBytes += bytes.length
        if (batchBytes < BATCH_BYTES) continue
        await this.#moveToStore(batch)
        batchBytes = 0
      }
    }
    await this.#moveToStore(batch)
    this.isBehind = false
    if (unreadableCount > this.#unreadableCount)
      log(
        `Cannot read ${unreadableCount} of the rows in the database's task inbox, such as row ${firstUnreadable}. The rows are kept, but their tasks do not run. Check that this node has the encryption keys and at least the Carillon version of every client.`,
      )
    this.#unreadableCount = unreadableCount
    this.#failures = 0
  }

  /** Schedules the tasks of the rows, deletes the rows, and empties the map. */
  async #moveToStore(rows: Map<string, readonly Definition[]>): Promise<void> {
    if (rows.size === 0) return
    await this.#schedule([...rows.values()].flat())
    const ids = [...rows.keys()]
    rows.clear()
    for (let from = 0; from < ids.length; from += PAGE_ROWS)
      await this.#parts.inbox.table.delete(ids.slice(from, from + PAGE_ROWS))
  }

  async #schedule(tasks: readonly Definition[]): Promise<void> {
    if (this.#isStopped) throw new CarillonError('CLOSED', 'The node is shutting down.')
    if (tasks.length === 0) return
    this.#idlePasses = 0
    const [mark, now] = [this.#requestCount, this.#parts.clock.now()]
    const requests = tasks.map(task => asInboxRequest(task, this.#caller, this.#requestCount++, now))
    const results = await this.#parts.schedule(requests, mark)
    // An empty list means that all tasks were created.
    if (results.length > 0 && results.length !== tasks.length)
      throw new InvariantError(`${tasks.length} tasks from the inbox got ${results.length} results`)
    const error = results.find(result => isCarillonError(result))
    if (error !== undefined) throw error
  }

  #onFailure(error: unknown): void {
    if (this.#isStopped) return
    if (!isCarillonError(error)) return this.#parts.failed(error)
    // The engine reports an outage itself.
    if (error.code !== 'STORE_UNREACHABLE' && ++this.#failures === FAILURES_BEFORE_WARNING)
      this.#parts.inbox.log(`Cannot schedule the tasks in the database's task inbox yet. ${error.message}`)
    this.#pollAfter(RETRY_MS)
  }

  #pollAfter(ms: number): void {
    this.#timer?.cancel()
    if (!this.#isStopped) this.#timer = this.#parts.clock.setTimer(ms, () => void this.read())
  }
}
