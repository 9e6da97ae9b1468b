/** Reads one kind of the inbox's rows in order, has them executed, and then deletes them (docs/internals/inbox.md). */

import { CarillonError, type ErrorCode, InvariantError, isCarillonError } from '../../../errors.ts'
import { backoffMs } from '../../../lib/try-again.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { Inbox, InboxRow } from '../../../ports/inbox.ts'
import type { EngineContext } from '../../runs/context.ts'

export interface InboxPassesParts extends Pick<EngineContext, 'clock' | 'failed'> {
  readonly inbox: Inbox
}

interface RowKind<Row> {
  /** The IDs of these rows follow `after` and precede `before`. */
  readonly after: string
  readonly before?: string
  readonly pollMsMax: number
  /** Returns undefined if the row is unreadable. */
  decode(bytes: Uint8Array): Row | undefined
  /** Resolves when the effects of the rows are durable. */
  execute(rows: readonly Row[]): Promise<void>
  /** Called when a pass that began at this time, in epoch ms, has left no readable row. */
  caughtUp?(beganAt: number): void
  /** Called when passes keep failing although the database responds. */
  stuck?(): void
}

/** Polling finds the rows of a process that exited before it noticed this engine. Such rows are likeliest at startup. */
const FIRST_POLL_MS = 500
const RETRY_MS = 1000
/** A failure is logged when it has repeated this often, because a starting mesh rejects calls briefly. */
const FAILURES_BEFORE_WARNING = 5
/** A row can have 300 KiB, and some databases limit the size of a statement. */
const PAGE_ROWS = 32
/** Rows are executed together until they reach this size. */
const BATCH_BYTES = 128 * 1024
const TRANSIENT_CODES: readonly ErrorCode[] = ['STORE_UNREACHABLE', 'NOT_OWNER', 'NOT_DURABLE', 'CLOSED']

/** Whether a later pass can succeed without the operator's help. */
export function isTransientPassError({ code }: CarillonError): boolean {
  return TRANSIENT_CODES.includes(code)
}

export class InboxPasses<Row> {
  /** True while the inbox may have rows that this engine has not executed. */
  isBehind = true
  readonly #parts: InboxPassesParts
  readonly #kind: RowKind<Row>
  /** Resolves when the latest pass has ended, even if it failed. */
  #lastPass: Promise<void> = Promise.resolve()
  /** The pass that waits for the current one. */
  #nextPass: Promise<void> | undefined
  #idlePasses = 0
  #failures = 0
  #unreadableCount = 0
  #timer: Timer | undefined
  #isStopped = false

  constructor(parts: InboxPassesParts, kind: RowKind<Row>) {
    this.#parts = parts
    this.#kind = kind
  }

  /** Resolves when every readable row that exists now has been executed and deleted. A rejection is never unhandled. */
  read(): Promise<void> {
    if (this.#nextPass !== undefined) return this.#nextPass
    const backoff = { firstMs: FIRST_POLL_MS, maxMs: this.#kind.pollMsMax }
    this.#nextPass = this.#lastPass.then(() => this.#pass())
    this.#lastPass = this.#nextPass.then(
      () => this.#pollAfter(backoffMs(backoff, this.#idlePasses++)),
      (error: unknown) => this.#onFailure(error),
    )
    return this.#nextPass
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  /** Always starts at the first row, because inserts can commit out of order. */
  async #pass(): Promise<void> {
    this.#nextPass = undefined
    const beganAt = this.#parts.clock.now()
    let unreadableCount = 0
    let firstUnreadable: string | undefined
    const batch = new Map<string, Row>()
    let batchBytes = 0
    for await (const { id, bytes } of this.#rows()) {
      const row = this.#kind.decode(bytes)
      if (row === undefined) {
        unreadableCount++
        firstUnreadable ??= id
        continue
      }
      this.isBehind = true
      batch.set(id, row)
      batchBytes += bytes.length
      if (batchBytes < BATCH_BYTES) continue
      await this.#executeAndDelete(batch)
      batchBytes = 0
    }
    await this.#executeAndDelete(batch)
    this.isBehind = false
    if (unreadableCount > this.#unreadableCount)
      this.#parts.inbox.log(
        `Cannot read ${unreadableCount} of the rows in the database's task inbox, such as row ${firstUnreadable}. The rows are kept, but their tasks do not run. Check that this node has the encryption keys and at least the Carillon version of every client.`,
      )
    this.#unreadableCount = unreadableCount
    this.#failures = 0
    this.#kind.caughtUp?.(beganAt)
  }

  async *#rows(): AsyncGenerator<InboxRow> {
    const { before } = this.#kind
    for (let { after } = this.#kind; ; ) {
      const rows = await this.#parts.inbox.table.page(after, PAGE_ROWS)
      if (rows.length === 0) return
      for (const row of rows) {
        if (row.id <= after)
          throw new InvariantError(`the inbox returned row "${row.id}" after row "${after}"`)
        if (before !== undefined && row.id >= before) return
        after = row.id
        yield row
      }
    }
  }

  /** Empties the map. */
  async #executeAndDelete(rows: Map<string, Row>): Promise<void> {
    if (rows.size === 0) return
    if (this.#isStopped) throw new CarillonError('CLOSED', 'The node is shutting down.')
    this.#idlePasses = 0
    await this.#kind.execute([...rows.values()])
    const ids = [...rows.keys()]
    rows.clear()
    for (let from = 0; from < ids.length; from += PAGE_ROWS)
      await this.#parts.inbox.table.delete(ids.slice(from, from + PAGE_ROWS))
  }

  #onFailure(error: unknown): void {
    if (this.#isStopped) return
    if (!isCarillonError(error)) return this.#parts.failed(error)
    // The engine reports an outage itself.
    if (error.code !== 'STORE_UNREACHABLE' && ++this.#failures === FAILURES_BEFORE_WARNING) {
      this.#parts.inbox.log(`Cannot schedule the tasks in the database's task inbox yet. ${error.message}`)
      this.#kind.stuck?.()
    }
    this.#pollAfter(RETRY_MS)
  }

  #pollAfter(ms: number): void {
    this.#timer?.cancel()
    if (!this.#isStopped) this.#timer = this.#parts.clock.setTimer(ms, () => void this.read())
  }
}
