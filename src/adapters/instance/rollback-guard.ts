/**
 * Keeps version 0.5.0 from starting on a database that may have deferred calls, because that version would ignore them
 * (docs/internals/inbox.md#rollback-to-050).
 *
 * Invariant: the database has the raised format whenever its inbox has an acknowledged deferred call. A writer checks the
 * format after each insert. A scheduler proposes to lower the format before it lists the rows, and any check in between
 * withdraws that proposal.
 */

import { DEFERRED_ROW_PREFIX } from '../../model/wire/inbox-row.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { InboxTable } from '../../ports/inbox.ts'
import type { MeshRecord } from '../stores/databases/mesh-record.ts'

interface RollbackGuardParts {
  readonly clock: Pick<Clock, 'setTimer'>
  readonly record: Pick<MeshRecord, 'raiseFormat' | 'proposeToLowerFormat' | 'lowerFormat'>
  readonly table: InboxTable
  /** Whether some process on the database is known to have had the `defer` option. Undefined unless this is a scheduler. */
  readonly readsDeferredCalls: () => boolean | undefined
  /** Identifies this process's proposals. */
  readonly self: string
}

const CHECK_INTERVAL_MS = 10_000
/** The format stays raised for at least this long, so that a series of deferred calls raises it only once. */
const PROPOSAL_MS = 25_000

export class RollbackGuard {
  /** The inbox, whose deferred calls are acknowledged only once the format is raised. */
  readonly table: InboxTable
  readonly #parts: RollbackGuardParts
  #proposalCount = 0
  /** A process with `defer` can raise the format without ever meeting a scheduler, so every scheduler checks once. */
  #mayBeRaised = true
  #timer: Timer | undefined
  #isStopped = false

  constructor(parts: RollbackGuardParts) {
    const { table, record } = parts
    this.#parts = parts
    this.table = {
      page: (after, max) => table.page(after, max),
      delete: ids => table.delete(ids),
      insert: async row => {
        await table.insert(row)
        if (row.id.startsWith(DEFERRED_ROW_PREFIX)) await record.raiseFormat()
      },
    }
  }

  start(): void {
    this.#after(CHECK_INTERVAL_MS, () => this.#check())
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  async #check(): Promise<void> {
    const { record, table, readsDeferredCalls, self } = this.#parts
    const proposal = `${self} ${++this.#proposalCount}`
    const isInUse = readsDeferredCalls()
    if (isInUse === true || (isInUse === false && this.#mayBeRaised)) {
      // Another scheduler's proposal is adopted, so that two schedulers do not keep replacing each other's.
      const current = await record.proposeToLowerFormat(proposal)
      this.#mayBeRaised = current !== undefined
      if (current !== undefined)
        return this.#after(PROPOSAL_MS, async () => {
          if ((await table.page(DEFERRED_ROW_PREFIX, 1)).length === 0) await record.lowerFormat(current)
          this.#after(CHECK_INTERVAL_MS, () => this.#check())
        })
    }
    this.#after(CHECK_INTERVAL_MS, () => this.#check())
  }

  /** The instance reports an outage itself, so a failed step only starts over. */
  #after(ms: number, step: () => Promise<void>): void {
    if (this.#isStopped) return
    const startOver = (): void => this.#after(CHECK_INTERVAL_MS, () => this.#check())
    this.#timer = this.#parts.clock.setTimer(ms, () => void step().catch(startOver))
  }
}
