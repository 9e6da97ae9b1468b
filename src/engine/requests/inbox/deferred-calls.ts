/** An engine's passes over the deferred calls in the database's inbox (docs/internals/inbox.md). */

import { isCarillonError } from '../../../errors.ts'
import { tryAgain } from '../../../lib/time/try-again.ts'
import {
  DEFERRED_ROW_PREFIX,
  type DeferredRow,
  decodeDeferredRow,
  MARKER_ROW_PREFIX,
} from '../../../model/wire/inbox-row.ts'
import type { InboxRow, InboxTable } from '../../../ports/inbox.ts'
import type { EngineContext } from '../../runs/context.ts'
import { DeferredPass, type DeferredPassParts, type ExecutedCalls } from './deferred-pass.ts'
import { IDLE_POLL_MS_MAX, InboxPasses, type InboxPassesParts, type PassExecutor } from './passes.ts'
import { orderedRowsOf } from './rows.ts'

export interface DeferredCallsParts
  extends InboxPassesParts,
    DeferredPassParts,
    Pick<EngineContext, 'requestTurnEnd'> {}

const POLL_MS_MAX = 10_000
const READ_RETRY_MS = 100

export class DeferredCalls {
  readonly passes: InboxPasses<DeferredRow>
  /** True until a starting engine has caught up with the deferred calls. They may cancel or replace overdue runs. */
  blocksRuns = true
  /** Whether any process on this database is known to have the `defer` option. Never becomes false again. */
  isInUse = false
  readonly #parts: DeferredCallsParts
  readonly #executed: ExecutedCalls = new Map()
  /** The duration of the latest complete pass while `blocksRuns` is true. */
  #catchUpMs = Number.POSITIVE_INFINITY

  constructor(parts: DeferredCallsParts) {
    this.#parts = parts
    parts.store.requests.agesUntil = Number.NEGATIVE_INFINITY
    this.passes = new InboxPasses(parts, {
      pollMsMax: () => (this.isInUse ? POLL_MS_MAX : IDLE_POLL_MS_MAX),
      list: beganAt => this.#list(beganAt),
      decode: decodeDeferredRow,
      begin: beganAt => this.#begin(beganAt),
      stuck: () => this.#allowRuns(),
    })
  }

  /** Call this when a connected process has the `defer` option. */
  use(): void {
    if (this.isInUse) return
    this.isInUse = true
    // The pass shortens the polling interval. A starting engine begins its first pass by itself.
    if (!this.blocksRuns) void this.passes.read()
  }

  async *#list(beganAt: number): AsyncGenerator<InboxRow> {
    if (!this.isInUse && (await this.#page(MARKER_ROW_PREFIX, 1)).length === 0) return
    this.isInUse = true
    yield* orderedRowsOf({ page: this.#page, prefix: DEFERRED_ROW_PREFIX }, beganAt)
  }

  #begin(beganAt: number): PassExecutor<DeferredRow> {
    const pass = new DeferredPass(this.#parts, this.#executed)
    const since = this.#parts.clock.monotonic()
    let hasRows = false
    return {
      execute: rows => {
        hasRows = true
        return pass.execute(rows)
      },
      end: () => {
        pass.end()
        this.#parts.store.requests.agesUntil = this.isInUse ? beganAt : Number.POSITIVE_INFINITY
        if (!hasRows) this.#allowRuns()
        else if (this.blocksRuns) this.#catchUp(this.#parts.clock.monotonic() - since)
      },
    }
  }

  /**
   * Callers keep deferring during a pass, which can take seconds. Another pass follows as long as the durations halve, so
   * busy callers cannot block the runs.
   */
  #catchUp(passMs: number): void {
    if (passMs >= this.#catchUpMs / 2) return this.#allowRuns()
    this.#catchUpMs = passMs
    void this.passes.read()
  }

  /** Other calls wait for this read, so it outlasts a brief outage like their own reads. */
  readonly #page: InboxTable['page'] = (after, max) =>
    tryAgain(this.#parts.clock, () => this.#parts.inbox.table.page(after, max), {
      pauseMs: READ_RETRY_MS,
      forMs: this.#parts.store.options.journal.fullPatienceMs,
      isTransient: error => isCarillonError(error, 'STORE_UNREACHABLE'),
    })

  #allowRuns(): void {
    if (!this.blocksRuns) return
    this.blocksRuns = false
    this.#parts.requestTurnEnd()
  }
}
