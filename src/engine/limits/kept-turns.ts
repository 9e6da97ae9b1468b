/**
 * Keeps a free worker for a tenant whose permit is on the way. While all workers are busy, the permits of waiting tenants
 * expire. Only the tenant whose run has just ended would have a permit, and would take every turn.
 */

import type { LimitAllowance } from './allowance.ts'

/** The longest time for which a worker stays idle, in case a coordinator does not answer. */
const KEEP_MS_MAX = 500

interface KeptTurn {
  readonly until: number
  /** The tenant's place among the tenants that have missed a turn, for each unanswered request. */
  readonly places: Map<LimitAllowance, number>
}

export class KeptTurns {
  readonly #byHandler = new Map<string, KeptTurn>()

  keep(handler: string, allowance: LimitAllowance, missedTurn: number, now: number): void {
    const kept = this.#byHandler.get(handler) ?? { until: now + KEEP_MS_MAX, places: new Map() }
    this.#byHandler.set(handler, kept)
    kept.places.set(allowance, missedTurn)
  }

  answered(allowance: LimitAllowance): void {
    for (const { places } of this.#byHandler.values()) places.delete(allowance)
  }

  /** Returns false if a tenant that has waited longer is about to get its answer. */
  tryTake(handler: string, missedTurn: number, now: number): boolean {
    const kept = this.#byHandler.get(handler)
    if (kept === undefined) return true
    if (now >= kept.until || kept.places.size === 0) return this.#byHandler.delete(handler)
    for (const place of kept.places.values()) if (missedTurn === 0 || place < missedTurn) return false
    return true
  }
}
