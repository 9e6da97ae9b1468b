/**
 * Keeps the nodes on a copy of a database apart from the nodes on the original, although both have the same keys and secret.
 *
 * Invariant: two nodes whose databases have one origin connect only if they hold leases in the same database. Both
 * nodes check, because a copy can still list the original's leases.
 *
 * The handshake has no room for another field. A node therefore builds its start ID from a hash of its
 * database's origin and a hash of its lease. The start ID of any other process is random.
 */

import { hexOf } from '../../lib/bytes.ts'
import type { RejectionReason } from './admission-messages.ts'
import { hashOf } from './mesh-secret.ts'

export interface DatabaseLeases {
  /** A random ID that the database shares with its copies. */
  readonly origin: string
  /** The token of this node's lease. */
  readonly token: string
  /** Reads the tokens of all leases. */
  heldTokens(): Promise<readonly string[]>
}

export class LeaseCheck {
  readonly startId: string
  readonly #leases: DatabaseLeases
  readonly #prefix: string
  /** The start IDs of the holders at the latest read. Those nodes can reconnect during a database outage. */
  #holders: readonly string[] = []

  constructor(leases: DatabaseLeases) {
    this.#leases = leases
    this.#prefix = halfIdOf(leases.origin)
    this.startId = this.#prefix + halfIdOf(leases.token)
  }

  hasSameOrigin(startId: string): boolean {
    return startId.startsWith(this.#prefix)
  }

  /** Resolves to the reason for rejecting the peer with this start ID, or undefined to admit it. */
  async check(startId: string): Promise<RejectionReason | undefined> {
    if (!this.hasSameOrigin(startId) || this.#holders.includes(startId)) return undefined
    const tokens = await this.#leases.heldTokens().catch(() => undefined)
    if (tokens === undefined) return 'not ready'
    this.#holders = tokens.map(token => this.#prefix + halfIdOf(token))
    return this.#holders.includes(startId) ? undefined : 'no lease'
  }
}

function halfIdOf(text: string): string {
  return hexOf(hashOf('carillon start', Buffer.from(text)).subarray(0, 4))
}
