/**
 * Tells the gateway which rejections have arrived. Until then, the relay could still resend a rejected call to another
 * gateway, so later calls about its tasks must not overtake it (docs/internals/mesh.md#lost-rejections).
 */

import type { RejectionReceipt } from '../../../model/wire/calls.ts'
import type { GatewaySession } from './gateway-session.ts'

export class RejectionReceipts {
  /** The receipts that the current session has not sent yet, by call. */
  readonly #unsent = new Map<number, RejectionReceipt>()
  /** The rejected calls whose rows are being written. */
  readonly #storing = new Set<number>()
  #hasDeferred = false

  /** Announces the receipts, and the calls that an earlier gateway may have received. */
  begin(session: GatewaySession, resendsUpTo: number): void {
    this.#unsent.clear()
    this.#storing.clear()
    session.sendInternalCall({ method: 'forget', call: 0, resendsUpTo }, undefined)
  }

  /** Records a rejection that the caller gets. */
  delivered(call: number): void {
    this.#unsent.set(call, 'received')
  }

  /** Records the rejection of a call whose row is being written. */
  ignored(call: number): void {
    this.#storing.add(call)
  }

  /** Records the rejection of a call that already has its outcome. */
  arrivedLate(call: number): void {
    this.#unsent.set(call, this.#hasDeferred ? 'deferred' : 'received')
  }

  /** Call this when the write of a call's row has ended. */
  deferred(call: number): void {
    this.#hasDeferred = true
    if (this.#storing.delete(call)) this.#unsent.set(call, 'deferred')
  }

  sendTo(session: GatewaySession | undefined): void {
    if (this.#unsent.size === 0) return
    for (const [call, rejection] of this.#unsent)
      session?.sendInternalCall({ method: 'forget', call, rejection }, undefined)
    this.#unsent.clear()
  }
}
