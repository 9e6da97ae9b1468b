/** The share of one or more limits that a run or a call holds. */

import { InvariantError } from '../../errors.ts'
import type { LimitCosts } from '../../model/wire/limits.ts'
import type { Timer } from '../../ports/clock.ts'
import type { LimitAllowance, PermitSize } from './allowance.ts'

export interface PermitPart extends PermitSize {
  readonly allowance: LimitAllowance
  /** True if the part has already been taken from the allowance (reservations.ts). */
  readonly isReserved?: boolean
  /** True for the single slot of a half-open circuit breaker. */
  readonly isProbe: boolean
}

export interface PermitHost {
  now(): number
  setTimer(ms: number, callback: () => void): Timer
  changed(allowance: LimitAllowance): void
}

export class Permit {
  /** Called once, when the handler starts or the permit is released. */
  onStart: (() => void) | undefined
  /** The results of the run's `cost` functions, if this permit covers them. */
  computedCosts: LimitCosts | undefined
  readonly #host: PermitHost
  #parts: readonly PermitPart[]
  readonly #hasMargin: boolean
  #begunAt: number | undefined
  /** The parts whose rate tokens have not been counted yet. */
  #uncounted: readonly PermitPart[]
  #marginTimer: Timer | undefined
  #isReleased = false

  /** With `hasMargin`, the start is counted after a short delay (arrival-margin.ts). */
  constructor(host: PermitHost, parts: readonly PermitPart[], hasMargin: boolean) {
    this.#host = host
    this.#parts = parts
    for (const part of parts) if (part.isReserved !== true) part.allowance.take(part)
    this.#uncounted = parts.filter(({ cost }) => cost > 0)
    this.#hasMargin = hasMargin
  }

  /** True if `begin` must be called when the handler starts. */
  get awaitsStart(): boolean {
    return this.#uncounted.length > 0 || this.onStart !== undefined
  }

  /** Counts the handler's start towards the rate limits. */
  begin(): void {
    this.#notifyStart()
    if (!this.#hasMargin || this.#uncounted.length === 0) return this.#count()
    const now = this.#host.now()
    const margins = this.#uncounted.map(({ allowance: { margin, bound } }) =>
      margin.allowedMs(now, bound.rate),
    )
    this.#begunAt ??= now
    this.#marginTimer ??= this.#host.setTimer(Math.max(...margins), () => this.#count())
  }

  /** Releases the permit. Pass `hasBegun: false` only if the handler certainly never started. */
  release(hasBegun = true): void {
    if (this.#isReleased)
      throw new InvariantError(
        `a permit was released twice (limits: ${this.#parts.map(({ allowance }) => allowance.key.handler).join(', ')})`,
      )
    this.#isReleased = true
    const host = this.#host
    this.#notifyStart()
    this.#marginTimer?.cancel()
    if (hasBegun || this.#marginTimer !== undefined) this.#count()
    for (const { allowance, cost } of this.#uncounted) allowance.returnStart(host.now(), cost)
    this.#uncounted = []
    for (const { allowance, hasSlot } of this.#parts) {
      if (hasSlot) allowance.release(host.now())
      host.changed(allowance)
    }
  }

  /** Takes those of the concurrency slots that the permit does not hold yet. */
  occupy(slots: readonly PermitPart[]): void {
    const missing = slots.filter(slot => !this.#parts.some(({ allowance }) => allowance === slot.allowance))
    for (const slot of missing) slot.allowance.take(slot)
    this.#parts = [...this.#parts, ...missing]
  }

  /** Allows the next probe of a circuit breaker. During an outage, an aborted handler may never return. */
  endProbe(): void {
    const probe = this.#parts.find(({ isProbe }) => isProbe)
    if (probe === undefined) return
    this.#parts = this.#parts.filter(part => part !== probe)
    probe.allowance.release(this.#host.now())
    this.#host.changed(probe.allowance)
  }

  #notifyStart(): void {
    this.onStart?.()
    this.onStart = undefined
  }

  #count(): void {
    const parts = this.#uncounted
    this.#uncounted = []
    for (const { allowance, cost } of parts) {
      allowance.begin(this.#host.now(), cost)
      if (this.#begunAt !== undefined)
        allowance.margin.record(this.#begunAt, this.#host.now(), allowance.bound.rate)
      if (allowance.needsReport) this.#host.changed(allowance)
    }
  }
}
