/**
 * Tells the schedulers that a process has the `defer` option (docs/internals/inbox.md). A scheduler reads the inbox
 * before each call only after that, so no call may be deferred earlier.
 *
 * A running scheduler learns it from this instance's state, and a later scheduler from the marker row. The row is
 * inserted only when all running schedulers have confirmed, so any process that finds the row may defer calls.
 */

import { encodeInboxRow, MARKER_ROW_PREFIX } from '../../model/wire/inbox-row.ts'
import type { InboxTable } from '../../ports/inbox.ts'

interface DeferralMarkerHost {
  /** Whether every holder of a slot has confirmed that it reads the inbox before each call. */
  isConfirmed(): boolean
  /** Returns a generated ID. */
  nextId(): string
  /** Called when the row is known to exist. */
  found(): void
}

export class DeferralMarker {
  readonly #table: InboxTable
  readonly #host: DeferralMarkerHost
  #state: 'unknown' | 'checking' | 'missing' | 'exists' = 'unknown'

  constructor(table: InboxTable, host: DeferralMarkerHost) {
    this.#table = table
    this.#host = host
  }

  get exists(): boolean {
    return this.#state === 'exists'
  }

  /** Call this whenever a scheduler may have changed, and every few seconds. */
  update(): void {
    if (this.#state !== 'unknown' && !(this.#state === 'missing' && this.#host.isConfirmed())) return
    this.#state = 'checking'
    this.#findOrInsert().then(
      exists => {
        this.#state = exists ? 'exists' : 'missing'
        if (exists) this.#host.found()
      },
      () => {
        // The instance reports an outage itself.
        this.#state = 'unknown'
      },
    )
  }

  async #findOrInsert(): Promise<boolean> {
    // A row of deferred calls has the marker's effect, but only until it is deleted.
    const [first] = await this.#table.page(MARKER_ROW_PREFIX, 1)
    if (first?.id.startsWith(MARKER_ROW_PREFIX) === true) return true
    if (!this.#host.isConfirmed()) return false
    await this.#table.insert({ id: MARKER_ROW_PREFIX + this.#host.nextId(), bytes: encodeInboxRow([]) })
    return true
  }
}
