/**
 * An ended task from the inbox keeps its record, in case its row is read again. This module drops those records early if
 * new tasks need their space (docs/internals/inbox.md).
 *
 * Invariant: a record is dropped only after two searches, a minute apart, have found no row with its task. By then, a
 * repeated insert has arrived, and another engine has executed any copy of the row that it had read.
 */

import { isCarillonError } from '../../../errors.ts'
import { generatedAt } from '../../../lib/id-generator.ts'
import { NEVER } from '../../../model/task/record.ts'
import { deadRunOf, INBOX_RETENTION_MS, isTaskFinished } from '../../../model/task/transitions.ts'
import { DEFERRED_ROW_PREFIX, decodeDeferredRow, decodeInboxRow } from '../../../model/wire/inbox-row.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { dueOfDueKey, firstDueKey, taskIdOfDueKey } from '../../store/keys.ts'
import { type RowRange, rowsNear, rowsOf } from './rows.ts'

const PAUSE_MS = 60_000
/** The most records that one sweep drops, which bounds its memory. */
const DROPS_PER_SWEEP_MAX = 50_000
const KEYS_PER_READ = 1000
const RECORDS_PER_READ = 50
/** How far the clock that generated an ID may be ahead of the engine's clock. */
const CLOCK_SKEW_MS_MAX = 3_600_000

export interface ReservedIdsParts extends EngineContext {
  readonly isRunning: () => boolean
  readonly drop: (record: LiveRecord) => void
}

export class ReservedIds {
  readonly #parts: ReservedIdsParts
  readonly #rows: RowRange
  /** The ended tasks that the previous sweep found in no row. */
  #rowless: ReadonlySet<string> = new Set()
  /** In monotonic ms. */
  #nextSweepAt = 0

  constructor(parts: ReservedIdsParts, rows: RowRange) {
    this.#parts = parts
    this.#rows = rows
  }

  /** Starts a sweep if one is due. Call this every second while space is scarce. */
  release(): void {
    const { clock, failed, isRunning } = this.#parts
    if (!isRunning() || clock.monotonic() < this.#nextSweepAt) return
    this.#nextSweepAt = NEVER
    void this.#sweep()
      // The next sweep repeats a failed read.
      .catch((error: unknown) => isCarillonError(error) || failed(error))
      .then(() => {
        this.#nextSweepAt = clock.monotonic() + PAUSE_MS
      })
  }

  async #sweep(): Promise<void> {
    const { drop, requestTurnEnd } = this.#parts
    const confirmed = await this.#withoutRow(this.#rowless)
    await this.#visitReserving([...confirmed], record => {
      drop(record)
      requestTurnEnd()
    })
    const found = new Set<string>()
    for await (const ids of this.#candidates()) {
      await this.#visitReserving(ids, ({ id }) => found.add(id))
      if (found.size >= DROPS_PER_SWEEP_MAX) break
    }
    this.#rowless = await this.#withoutRow(found)
  }

  /** Yields the IDs whose due time may be the end of their reservation. Most waiting tasks are due sooner. */
  async *#candidates(): AsyncGenerator<string[]> {
    const { store, clock, ownership, isRunning } = this.#parts
    // The index lacks the latest changes.
    yield [...store.records()].filter(({ definition }) => definition.isFromInbox).map(({ id }) => id)
    const mayReserve = (key: Uint8Array): boolean =>
      dueOfDueKey(key) > (generatedAt(taskIdOfDueKey(key)) ?? NEVER) + INBOX_RETENTION_MS - CLOCK_SKEW_MS_MAX
    const until = clock.now() + INBOX_RETENTION_MS + CLOCK_SKEW_MS_MAX
    for (let range = 0; range < store.identity.meta.ranges && isRunning(); range++) {
      if (!ownership().owns(range)) continue
      const cursor = store.dueCursor(range, firstDueKey(range, clock.now()))
      try {
        while (isRunning()) {
          const keys = (await cursor.next(KEYS_PER_READ))
            .map(([key]) => key)
            .filter(key => dueOfDueKey(key) < until)
          if (keys.length === 0) break
          yield keys.filter(mayReserve).map(taskIdOfDueKey)
        }
      } finally {
        await cursor.close()
      }
    }
  }

  /** Calls `visit` for each of these tasks whose record only reserves its ID. */
  async #visitReserving(ids: readonly string[], visit: (record: LiveRecord) => void): Promise<void> {
    const { store, ownership, isRunning } = this.#parts
    for (let from = 0; from < ids.length && isRunning(); from += RECORDS_PER_READ) {
      for (const record of await store.loadForEngine(ids.slice(from, from + RECORDS_PER_READ))) {
        if (record === undefined || !isRunning()) continue
        const hasEnded = isTaskFinished(record) && deadRunOf(record) === undefined
        if (hasEnded && record.definition.isFromInbox && ownership().ownsTask(record)) visit(record)
        store.release(record)
      }
    }
  }

  async #withoutRow(ids: ReadonlySet<string>): Promise<Set<string>> {
    const rest = new Set(ids)
    if (rest.size === 0) return rest
    for await (const { bytes } of rowsNear(this.#rows, this.#parts.clock.now(), ids)) {
      // An unreadable row may have any of the tasks.
      for (const id of decodeInboxRow(bytes)?.map(task => task.id) ?? ids) rest.delete(id)
    }
    const deferred = { page: this.#rows.page, prefix: DEFERRED_ROW_PREFIX }
    for await (const { bytes } of rowsOf(deferred, this.#parts.clock.now()))
      for (const id of decodeDeferredRow(bytes)?.calls.map(call => call.id) ?? ids) rest.delete(id)
    return rest
  }
}
