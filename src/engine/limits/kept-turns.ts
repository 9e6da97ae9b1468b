/**
 * Keeps a free worker for a tenant whose permit is on the way. While all workers are busy, the permits of waiting tenants
 * expire. Only the tenant whose run has just ended would have a permit, and would take every turn.
 *
 * The number of a handler's unanswered requests is limited too. If thousands of tenants asked together, their rate tokens
 * would expire while the node processed the answers, and all of them would ask again.
 */

import type { LimitAllowance } from './allowance.ts'

/** The longest time for which a worker stays idle, in case a coordinator does not answer. */
const KEEP_MS_MAX = 500
/** A higher number serves more tenants in each round trip, but wastes more tokens while the workers are busy. */
const UNANSWERED_MAX = 256

interface KeptTurn {
  readonly until: number
  /** For each unanswered request, the tenant's place among the tenants that have missed a turn, or 0. */
  readonly places: Map<LimitAllowance, number>
}

export class KeptTurns {
  readonly #byHandler = new Map<string, KeptTurn>()

  keep(handler: string, allowance: LimitAllowance, missedTurn: number, now: number): void {
    const kept = this.#current(handler, now) ?? { until: now + KEEP_MS_MAX, places: new Map() }
    this.#byHandler.set(handler, kept)
    kept.places.set(allowance, missedTurn)
  }

  answered(allowance: LimitAllowance): void {
    for (const { places } of this.#byHandler.values()) places.delete(allowance)
  }

  has(handler: string, tenant: string, now: number): boolean {
    for (const { key } of this.#current(handler, now)?.places.keys() ?? [])
      if (key.tenant === tenant) return true
    return false
  }

  /** Returns true if the handler's tenants must wait for answers before they make further requests. */
  isFull(handler: string, now: number): boolean {
    return (this.#current(handler, now)?.places.size ?? 0) >= UNANSWERED_MAX
  }

  /** Returns false if a tenant that has waited longer is about to get its answer. */
  mayTake(handler: string, missedTurn: number, now: number): boolean {
    for (const place of this.#current(handler, now)?.places.values() ?? [])
      if (place > 0 && (missedTurn === 0 || place < missedTurn)) return false
    return true
  }

  #current(handler: string, now: number): KeptTurn | undefined {
    const kept = this.#byHandler.get(handler)
    if (kept === undefined || (now < kept.until && kept.places.size > 0)) return kept
    this.#byHandler.delete(handler)
    return undefined
  }
}
