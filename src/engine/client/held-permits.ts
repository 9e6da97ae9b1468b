/**
 * Remembers the concurrency slots that a gateway client's limited steps and `withLimit()` calls occupy. An engine counts permits
 * per session, so the gateway client claims them again in each new session.
 */

import type { CallRequest } from '../../model/wire/calls.ts'
import type { GatewaySession } from './gateway-session.ts'

type PermitRequest = CallRequest<'take-permit'>

export class HeldPermits {
  /** The limits that the process has used. The next engine waits for the gateway client before it grants their slots. */
  readonly limits = new Set<string>()
  /** The unanswered requests, by call number. */
  readonly #requested = new Map<number, PermitRequest>()
  /** The granted requests, by permit number. */
  readonly #held = new Map<number, PermitRequest>()

  requested(call: number, request: CallRequest): void {
    if (request.method === 'end-permit' && request.state !== 'begun') this.#held.delete(request.permit)
    if (request.method !== 'take-permit' || request.name === undefined || request.hasSlot === true) return
    this.#requested.set(call, request)
    this.limits.add(request.name)
  }

  settled(call: number, errorCode: string | undefined): void {
    const request = this.#requested.get(call)
    if (request === undefined) return
    this.#requested.delete(call)
    if (errorCode === undefined) this.#held.set(request.permit, request)
    // Unknown names must not accumulate.
    else if (errorCode === 'INVALID' && ![...this.#held.values()].some(({ name }) => name === request.name))
      this.limits.delete(request.name ?? '')
  }

  claimIn(session: GatewaySession): void {
    for (const request of this.#held.values())
      session.sendInternalCall({ ...request, isHeld: true }, undefined)
  }

  /** Called when the code that holds the permits has ended. */
  releaseIn(session: GatewaySession | undefined): void {
    for (const { permit } of [...this.#held.values(), ...this.#requested.values()])
      session?.sendInternalCall({ method: 'end-permit', permit, state: 'ended' }, undefined)
    this.#held.clear()
    this.#requested.clear()
  }
}
