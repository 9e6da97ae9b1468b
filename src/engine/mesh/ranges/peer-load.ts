/**
 * Estimates how many runs of each handler the other members finish, so that the application can keep its lists of tasks
 * on this node without unbalancing the mesh (api/calls/list-placement.ts). A member counts the runs of every range that it
 * replicates, so the estimate needs no messages.
 */

import { LOAD_DECAY, LOCAL_LOAD_FACTOR_MAX, type PeerRates } from '../../../model/wire/frame.ts'
import type { Replica } from '../../../protocols/replication/range/replica.ts'

/** Below this number of runs per second and member, local lists would save little. */
const RATE_MIN = 30
const HANDLERS_MAX = 1000

/** A handler's runs in the owned and in the other ranges. Both sums decay by LOAD_DECAY per second. */
interface RecentRuns {
  own: number
  other: number
}

export class PeerLoad {
  readonly #runsByHandler = new Map<string, RecentRuns>()

  runEnded(handler: string, isOwned: boolean): void {
    let runs = this.#runsByHandler.get(handler)
    if (runs === undefined) {
      runs = { own: 0, other: 0 }
      if (this.#runsByHandler.size < HANDLERS_MAX) this.#runsByHandler.set(handler, runs)
    }
    if (isOwned) runs.own++
    else runs.other++
  }

  /**
   * Call this once per second. Returns the rates of other members, scaled to this member's number of ranges. A handler
   * is omitted if this member already has more than its share of the runs.
   */
  sample(replicas: Iterable<Pick<Replica, 'role'>>): PeerRates {
    if (this.#runsByHandler.size === 0) return []
    const roles = [...replicas].map(({ role }) => role)
    const count = (wanted: Replica['role']): number => roles.filter(role => role === wanted).length
    const scale = count('owner') / Math.max(1, count('replica'))
    const rates: Array<[string, number]> = []
    for (const [handler, runs] of this.#runsByHandler) {
      const share = runs.other * scale
      const rate = Math.round(share * (1 - LOAD_DECAY))
      if (rate >= RATE_MIN && runs.own <= LOCAL_LOAD_FACTOR_MAX * share) rates.push([handler, rate])
      runs.own *= LOAD_DECAY
      runs.other *= LOAD_DECAY
      if (runs.own + runs.other < 1) this.#runsByHandler.delete(handler)
    }
    return rates
  }
}
