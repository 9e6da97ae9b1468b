/** Notices that a database has recovered with older data, in which a live holder's slot can look abandoned. */

import { type KnownSlot, LEASE_MS } from '../stores/databases/slots.ts'

/** The real holder may first have to wait out the previous holder's lease. */
const ROLLBACK_GRACE_MS = 2 * LEASE_MS

export class EpochRollbacks {
  /** The last observed epoch of each slot, and when it was first observed. */
  readonly #epochs = new Map<number, { readonly epoch: bigint; readonly at: number }>()
  readonly #reservedUntil = new Map<number, number>()

  observe({ slot, epoch }: Pick<KnownSlot, 'slot' | 'epoch'>, queriedAt: number): void {
    const now = performance.now()
    const before = this.#epochs.get(slot)
    if (before !== undefined && BigInt(epoch) < before.epoch) {
      // Responses can arrive out of order, so a lower epoch from an earlier query is not a rollback.
      if (queriedAt < before.at) return
      this.#reservedUntil.set(slot, now + ROLLBACK_GRACE_MS)
    }
    if (before?.epoch !== BigInt(epoch)) this.#epochs.set(slot, { epoch: BigInt(epoch), at: now })
  }

  /** The monotonic time until which the slot is left to its holder from before the rollback. */
  reservedUntil(slot: number): number {
    return this.#reservedUntil.get(slot) ?? 0
  }
}
