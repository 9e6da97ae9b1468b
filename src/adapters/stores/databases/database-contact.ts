/** Tracks whether this process has been in contact with its database. No process can renew its lease during an outage. */

import { RENEWAL_LATE_MS } from './slots.ts'

/** A longer gap between responses indicates a database outage, which may have affected other nodes too. */
const OUTAGE_GAP_MS = 2500
/**
 * After startup or a database outage, other nodes get a grace period to reconnect before their expired leases count. It
 * is as long as the outage, clamped to these bounds.
 */
const RECONNECT_GRACE_MS_MIN = 3000
const RECONNECT_GRACE_MS_MAX = 15_000

export class DatabaseContact {
  #respondedAt = performance.now()
  #connectedSince = this.#respondedAt
  /** The end of the grace period after startup or an outage. By then, every live node should have renewed its lease. */
  #graceEndsAt = this.#respondedAt + RECONNECT_GRACE_MS_MIN

  responded(): void {
    const now = performance.now()
    const gapMs = this.silentMs
    if (gapMs > OUTAGE_GAP_MS)
      this.#graceEndsAt = now + Math.max(RECONNECT_GRACE_MS_MIN, Math.min(RECONNECT_GRACE_MS_MAX, gapMs))
    this.#connectedSince = Math.min(this.connectedSince, now)
    this.#respondedAt = now
  }

  /** Returns false if the loss was already known. */
  connectionLost(): boolean {
    const isNew = this.#connectedSince !== Number.POSITIVE_INFINITY
    this.#connectedSince = Number.POSITIVE_INFINITY
    return isNew
  }

  get silentMs(): number {
    return performance.now() - this.#respondedAt
  }

  /** Whether the database has been reachable for long enough that an outage cannot explain another node's missed renewals. */
  get isSteady(): boolean {
    return this.silentMs <= OUTAGE_GAP_MS && performance.now() >= this.#graceEndsAt
  }

  /** The monotonic time since which the connection was uninterrupted. Infinity during an interruption. */
  get connectedSince(): number {
    return this.silentMs > RENEWAL_LATE_MS ? Number.POSITIVE_INFINITY : this.#connectedSince
  }
}
