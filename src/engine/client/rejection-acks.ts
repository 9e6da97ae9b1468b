/**
 * Tells the gateway which rejections have arrived. Until then, the gateway client could still resend a rejected call to another
 * gateway, so later calls about its tasks must not overtake it (docs/internals/mesh.md#lost-rejections).
 */

import type { GatewaySession } from './gateway-session.ts'

export class RejectionAcks {
  /** The acknowledgements that the current session has not sent yet, by call. */
  readonly #unsent = new Map<number, number>()
  /** For each call that was answered during the write of its row, whether it was rejected. */
  readonly #answeredEarly = new Map<number, boolean>()
  /** For each unanswered call whose row was written, the last call that was made before. */
  readonly #deferredAfter = new Map<number, number>()
  #lastCall = 0

  /** Announces the acknowledgements, and the calls that an earlier gateway may have received. */
  begin(session: GatewaySession): void {
    for (const map of [this.#unsent, this.#answeredEarly, this.#deferredAfter]) map.clear()
    session.sendInternalCall({ method: 'forget', call: 0, resendsUpTo: this.#lastCall }, undefined)
  }

  requested(call: number): void {
    this.#lastCall = Math.max(this.#lastCall, call)
  }

  /** With `isStoring`, the call's row is being written, so the acknowledgement must wait. */
  answered(call: number, isRejected: boolean, isStoring = false): void {
    if (isStoring) return void this.#answeredEarly.set(call, isRejected)
    if (isRejected) this.#unsent.set(call, this.#deferredAfter.get(call) ?? 0)
    this.#deferredAfter.delete(call)
  }

  /** Call this when the write of a row has ended, if the session has received the row's call. */
  deferred(call: number): void {
    this.#deferredAfter.set(call, this.#lastCall)
    const isRejected = this.#answeredEarly.get(call)
    if (isRejected === undefined) return
    this.#answeredEarly.delete(call)
    this.answered(call, isRejected)
  }

  sendTo(session: GatewaySession | undefined): void {
    if (this.#unsent.size === 0) return
    for (const [call, receipt] of this.#unsent)
      session?.sendInternalCall({ method: 'forget', call, receipt }, undefined)
    this.#unsent.clear()
  }
}
