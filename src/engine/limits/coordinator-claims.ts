/**
 * Records which nodes have recently claimed to coordinate the limits of each range.
 *
 * Two nodes that cannot reach each other can both own a range, and both can reach a majority. Those majorities share
 * at least one node. That node receives both claims, and reports the earlier claim to the sender of the later claim.
 */

import type { CompetingCoordinatorClaim } from '../../model/wire/limits.ts'
import { LEASE_MS, MAJORITY_WINDOW_MS } from './permit-coordinator.ts'

export class CoordinatorClaims {
  /** The monotonic time of the latest claim, by range and then by node. */
  readonly #claimedAt = new Map<number, Map<string, number>>()

  /** Records a claim. Returns other nodes' claims to the same ranges, if their permits may still be valid. */
  record(claimant: string, ranges: readonly number[], now: number): CompetingCoordinatorClaim[] {
    const rivals: CompetingCoordinatorClaim[] = []
    for (const range of ranges) {
      const claims = this.#claimedAt.get(range) ?? new Map<string, number>()
      this.#claimedAt.set(range, claims.set(claimant, now))
      for (const [node, at] of claims) {
        if (now - at >= MAJORITY_WINDOW_MS + LEASE_MS) claims.delete(node)
        else if (node !== claimant) rivals.push([range, now - at])
      }
    }
    return rivals
  }
}
