/**
 * Lets a run collect its shares of several limits one by one. Two busy limits are rarely free at the same moment, so a
 * run that needs both would otherwise starve. A reserved share counts like the share of a dispatched run.
 *
 * The shares of overall limits are reserved for the handler, and not for one tenant. Otherwise, a run that moves to the
 * front of the queue would wait for the reservation of a run behind it.
 *
 * Reservations expire, because the run may have been cancelled, or may wait for a step that needs the reserved share.
 */

import { Permit, type PermitHost, type PermitPart } from './permit.ts'

interface Reservation {
  /** The handler or queue of calls. */
  readonly who: string
  /** Undefined for the shares of overall limits. */
  readonly tenant: string | undefined
  readonly until: number
  readonly parts: PermitPart[]
}

/** A longer time helps runs that wait for slow limits, but keeps the reserved shares from other runs. */
const RESERVATION_MS = 2000

export class Reservations {
  readonly #host: PermitHost
  readonly #reservations = new Map<string, Reservation>()

  constructor(host: PermitHost) {
    this.#host = host
  }

  /** Returns the `parts` that are not reserved. Per-tenant parts must come first. */
  missing(who: string, tenant: string, parts: readonly PermitPart[]): PermitPart[] {
    if (this.#reservations.size === 0) return [...parts]
    return [tenant, undefined].flatMap(scope => {
      const ofScope = parts.filter(({ allowance }) => allowance.key.tenant === scope)
      return ofScope.slice(this.#countValid(who, scope, ofScope))
    })
  }

  /** Returns how many of the leading `parts` are reserved. Cancels a reservation that is outdated or has lost its lease. */
  #countValid(who: string, tenant: string | undefined, parts: readonly PermitPart[]): number {
    const reservation = this.#reservations.get(keyOf(who, tenant))
    if (reservation === undefined) return 0
    const isValid = reservation.parts.every(
      (part, at) =>
        part.allowance === parts[at]?.allowance &&
        part.cost === parts[at].cost &&
        (!part.allowance.restricts(part) || part.allowance.hasLease(this.#host.now())),
    )
    if (isValid) return reservation.parts.length
    this.#cancel(reservation)
    return 0
  }

  add(who: string, part: PermitPart): void {
    const { tenant } = part.allowance.key
    const now = this.#host.now()
    const key = keyOf(who, tenant)
    const reservation = this.#reservations.get(key) ?? { who, tenant, until: now + RESERVATION_MS, parts: [] }
    this.#reservations.set(key, reservation)
    reservation.parts.push({ ...part, isReserved: true })
    part.allowance.waiters.delete(who)
    part.allowance.take(part)
  }

  /** Ends the reservations of a run. Returns their parts, which the caller must pass to a permit. */
  remove(who: string, tenant: string): readonly PermitPart[] {
    if (this.#reservations.size === 0) return []
    return [...this.#delete(who, tenant), ...this.#delete(who, undefined)]
  }

  #delete(who: string, tenant: string | undefined): readonly PermitPart[] {
    const key = keyOf(who, tenant)
    const parts = this.#reservations.get(key)?.parts ?? []
    this.#reservations.delete(key)
    return parts
  }

  /** Cancels and returns the expired reservations. */
  expire(now: number): readonly Reservation[] {
    const expired = [...this.#reservations.values()].filter(({ until }) => until <= now)
    for (const reservation of expired) this.#cancel(reservation)
    return expired
  }

  /** The reserved parts that occupy a concurrency slot. */
  get slots(): PermitPart[] {
    return [...this.#reservations.values()].flatMap(({ parts }) => parts.filter(({ hasSlot }) => hasSlot))
  }

  #cancel({ who, tenant }: Reservation): void {
    new Permit(this.#host, this.#delete(who, tenant), false).release(false)
  }
}

function keyOf(who: string, tenant: string | undefined): string {
  return JSON.stringify([who, tenant])
}
