/** Reads one kind of the inbox's rows in order, has them executed, and then deletes them (docs/internals/inbox.md). */

import { CarillonError, type ErrorCode, isCarillonError } from '../../../errors.ts'
import { backoffMs } from '../../../lib/time/try-again.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { Inbox, InboxRow } from '../../../ports/inbox.ts'
import type { EngineContext } from '../../runs/context.ts'

export interface InboxPassesParts extends Pick<EngineContext, 'clock' | 'failed'> {
  readonly inbox: Inbox
}

/** Executes the rows of one pass. */
export interface PassExecutor<Row> {
  /** Resolves to the IDs of the rows whose effects are durable. */
  execute(rows: ReadonlyMap<string, Row>): Promise<readonly string[]>
  /** Called after the last row. Throws if a row had to be kept. */
  end(): void
}

interface RowKind<Row> {
  pollMsMax(): number
  list(beganAt: number): AsyncIterable<InboxRow>
  /** Returns undefined if the row is unreadable. */
  decode(bytes: Uint8Array): Row | undefined
  /** Begins a pass at this time, in epoch ms. */
  begin(beganAt: number): PassExecutor<Row>
  /** Called when passes keep failing although the database responds. */
  stuck?(): void
}

/** Polling finds the rows of a process that exited before it noticed this engine. Such rows are likeliest at startup. */
const FIRST_POLL_MS = 500
export const IDLE_POLL_MS_MAX = 60_000
const RETRY_BACKOFF = { firstMs: 50, maxMs: 1000 }
/** A failure is logged when it has lasted this long. A starting or changing mesh rejects calls for a while. */
const STUCK_MS = 4000
export const TRANSIENT_STUCK_MS = 30_000
/** Rows are executed together until they reach this size. */
const BATCH_BYTES = 128 * 1024
const ROWS_PER_DELETION = 250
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
  /** Resolves when the latest batch of rows has been executed, even if it failed. */
  #lastBatch: Promise<unknown> = Promise.resolve()
  /** The rows that were executed ahead of the current pass. The pass may have listed them already. */
  readonly #executedEarly = new Set<string>()
  #idlePasses = 0
  #failures = 0
  /** Since when the passes have failed on a reachable database. Infinite once that has been logged. */
  #failingSince: number | undefined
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
    const backoff = { firstMs: FIRST_POLL_MS, maxMs: this.#kind.pollMsMax() }
    this.#nextPass = this.#lastPass.then(() => this.#pass())
    this.#lastPass = this.#nextPass.then(
      () => this.#pollAfter(backoffMs(backoff, this.#idlePasses++)),
      (error: unknown) => this.#onFailure(error),
    )
    return this.#nextPass
  }

  /** Executes and deletes a row ahead of the current pass. Use this only for rows whose order does not matter. */
  executeEarly(id: string, row: Row): Promise<void> {
    return this.#afterLastBatch(async () => {
      await this.#executeAndDelete(this.#kind.begin(this.#parts.clock.now()), new Map([[id, row]]))
      this.#executedEarly.add(id)
    })
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  async #pass(): Promise<void> {
    this.#nextPass = undefined
    this.#executedEarly.clear()
    const beganAt = this.#parts.clock.now()
    const executor = this.#kind.begin(beganAt)
    let unreadableCount = 0
    let firstUnreadable: string | undefined
    const batch = new Map<string, Row>()
    let batchBytes = 0
    for await (const { id, bytes } of this.#kind.list(beganAt)) {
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
      await this.#executeBatch(executor, batch)
      batchBytes = 0
    }
    await this.#executeBatch(executor, batch)
    if (unreadableCount > this.#unreadableCount)
      this.#parts.inbox.log(
        `Cannot read ${unreadableCount} of the rows in the database's task inbox, such as row ${firstUnreadable}. The rows are kept, but their tasks do not run. Check that this node has the encryption keys and at least the Carillon version of every client.`,
      )
    this.#unreadableCount = unreadableCount
    executor.end()
    this.isBehind = false
    this.#failures = 0
    this.#failingSince = undefined
  }

  #executeBatch(executor: PassExecutor<Row>, rows: Map<string, Row>): Promise<void> | undefined {
    if (rows.size === 0) return undefined
    return this.#afterLastBatch(() => {
      for (const id of rows.keys()) if (this.#executedEarly.has(id)) rows.delete(id)
      return this.#executeAndDelete(executor, rows)
    })
  }

  #afterLastBatch(execute: () => Promise<void>): Promise<void> {
    const executed = this.#lastBatch.then(execute)
    this.#lastBatch = executed.catch(() => undefined)
    return executed
  }

  /** Empties the map. */
  async #executeAndDelete(executor: PassExecutor<Row>, rows: Map<string, Row>): Promise<void> {
    if (rows.size === 0) return
    if (this.#isStopped) throw new CarillonError('CLOSED', 'The node is shutting down.')
    this.#idlePasses = 0
    const ids = await executor.execute(rows)
    rows.clear()
    for (let from = 0; from < ids.length; from += ROWS_PER_DELETION)
      await this.#parts.inbox.table.delete(ids.slice(from, from + ROWS_PER_DELETION))
  }

  #onFailure(error: unknown): void {
    if (this.#isStopped) return
    if (!isCarillonError(error)) return this.#parts.failed(error)
    const now = this.#parts.clock.monotonic()
    // The engine reports an outage itself.
    if (error.code === 'STORE_UNREACHABLE') this.#failingSince = undefined
    else this.#failingSince ??= now
    if (now - (this.#failingSince ?? now) >= (isTransientPassError(error) ? TRANSIENT_STUCK_MS : STUCK_MS)) {
      this.#failingSince = Number.POSITIVE_INFINITY
      this.#parts.inbox.log(`Cannot schedule the tasks in the database's task inbox yet. ${error.message}`)
      this.#kind.stuck?.()
    }
    this.#pollAfter(backoffMs(RETRY_BACKOFF, this.#failures++))
  }

  #pollAfter(ms: number): void {
    this.#timer?.cancel()
    if (!this.#isStopped) this.#timer = this.#parts.clock.setTimer(ms, () => void this.read())
  }
}
