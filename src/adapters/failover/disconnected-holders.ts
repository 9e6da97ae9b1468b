/**
 * Recognizes a dead slot holder by its closed database sessions, long before its lease expires.
 *
 * Invariant: a holder keeps its slot if it has any session, renews on time, or reconnects within the grace period. A
 * live holder renews as soon as it loses its connection (adapters/stores/databases/lease.ts).
 *
 * A server restart, a database failover or a proxy restart closes the sessions of all nodes, and some nodes may need
 * seconds to reconnect. Missing sessions therefore count only if this node has seen the holder renew its lease since
 * its own connection was last interrupted.
 */

import { FAILOVER_RENEW_MS, type KnownSlot } from '../stores/databases/slots.ts'

/** Time for a live holder to reconnect and renew. A longer time delays the takeover after a crash. */
export const RECONNECT_GRACE_MS = 500
/** A holder may only discover at its next renewal that its connection was closed, so that renewal must be overdue. */
export const RENEWAL_OVERDUE_MS = FAILOVER_RENEW_MS + 200

/** One lease period of a holder. All times are monotonic milliseconds. */
interface ObservedLease {
  readonly until: string
  /** The holder renewed its lease after this time. */
  readonly renewedAfter: number
  /** When the latest listing with this lease was requested. */
  queriedAt: number
  /** When the holder was first seen without sessions. */
  disconnectedAt: number | undefined
}

export class DisconnectedHolders {
  readonly #leases = new Map<number, ObservedLease>()

  /**
   * Records a slot from a listing, and returns how much longer its holder has to reconnect. Returns 0 if the holder
   * counts as dead, and Infinity if only its lease can decide. `connectedSince` is the time since which this node has
   * had an uninterrupted connection.
   */
  graceLeftMs({ slot, held, isDisconnected }: KnownSlot, queriedAt: number, connectedSince: number): number {
    let lease = this.#leases.get(slot)
    if (held === undefined || (lease !== undefined && queriedAt < lease.queriedAt))
      return Number.POSITIVE_INFINITY
    if (lease?.until !== held.until) {
      const renewedAfter = lease?.queriedAt ?? Number.NEGATIVE_INFINITY
      lease = { until: held.until, renewedAfter, queriedAt, disconnectedAt: undefined }
      this.#leases.set(slot, lease)
    }
    lease.queriedAt = queriedAt
    if (isDisconnected !== true || lease.renewedAfter < connectedSince) return Number.POSITIVE_INFINITY
    lease.disconnectedAt ??= performance.now()
    return Math.max(
      0,
      lease.disconnectedAt + RECONNECT_GRACE_MS - queriedAt,
      RENEWAL_OVERDUE_MS - held.silentMs,
    )
  }
}
