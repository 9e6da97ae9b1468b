/**
 * Limits the changes that all ranges together retransmit to one peer. A slow peer confirms late, so every range times
 * out. Unlimited retransmissions would queue up behind the originals, until no confirmation arrives in time.
 *
 * A peer that has really lost changes confirms their retransmission promptly, which multiplies its budget.
 */

const BURST_BYTES = 128 * 1024
const BYTES_PER_MS = 64
const GROWTH_FACTOR = 4
/** A budget above BURST_BYTES expires this long after the last prompt confirmation. */
const SURPLUS_MS = 2000

interface PeerBudget {
  bytes: number
  refilledAt: number
  surplusUntil: number
}

export class ResendBudget {
  readonly #peers = new Map<string, PeerBudget>()

  /** One retransmission may overdraw the budget, so that no change is too large. */
  allows(store: string, now: number): boolean {
    return this.#refilled(store, now).bytes > 0
  }

  spend(store: string, bytes: number, now: number): void {
    this.#refilled(store, now).bytes -= Math.min(bytes, BURST_BYTES)
  }

  confirmedPromptly(store: string, bytes: number, now: number): void {
    const budget = this.#refilled(store, now)
    budget.bytes += GROWTH_FACTOR * Math.min(bytes, BURST_BYTES)
    budget.surplusUntil = now + SURPLUS_MS
  }

  #refilled(store: string, now: number): PeerBudget {
    const budget = this.#peers.get(store) ?? { bytes: BURST_BYTES, refilledAt: now, surplusUntil: now }
    this.#peers.set(store, budget)
    budget.bytes += (now - budget.refilledAt) * BYTES_PER_MS
    budget.refilledAt = now
    if (now >= budget.surplusUntil) budget.bytes = Math.min(budget.bytes, BURST_BYTES)
    return budget
  }
}
