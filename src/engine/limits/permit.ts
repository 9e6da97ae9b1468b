/** The share of one or more limits that a run or a call holds. */

import type { Timer } from '../../ports/clock.ts'
import type { LimitAllowance, PermitSize } from './allowance.ts'

export interface PermitPart extends PermitSize {
  readonly allowance: LimitAllowance
}

export interface PermitHost {
  now(): number
  setTimer(ms: number, callback: () => void): Timer
  changed(allowance: LimitAllowance): void
}

export class Permit {
  /** Called once, when the handler starts or the permit is released. */
  onStart: (() => void) | undefined
  readonly #host: PermitHost
  readonly #parts: readonly PermitPart[]
  readonly #marginMs: number
  /** The parts whose rate tokens have not been counted yet. */
  #uncounted: readonly PermitPart[]
  #marginTimer: Timer | undefined

  /**
   * A request reaches its server some time after the handler starts. With `hasMargin`, the start is therefore counted
   * after a short delay, or when the handler returns if that is sooner.
   */
  constructor(host: PermitHost, parts: readonly PermitPart[], hasMargin: boolean) {
    const now = host.now()
    this.#host = host
    this.#parts = parts
    for (const part of parts) part.allowance.take(now, part)
    this.#uncounted = parts.filter(({ cost }) => cost > 0)
    this.#marginMs = hasMargin
      ? Math.max(0, ...this.#uncounted.map(({ allowance }) => allowance.marginMs(now)))
      : 0
  }

  /** True if `begin` must be called when the handler starts. */
  get awaitsStart(): boolean {
    return this.#uncounted.length > 0 || this.onStart !== undefined
  }

  /** Counts the handler's start towards the rate limits. */
  begin(): void {
    this.#notifyStart()
    if (this.#marginMs === 0) this.#count()
    else this.#marginTimer ??= this.#host.setTimer(this.#marginMs, () => this.#count())
  }

  /** Releases the permit. Pass `hasBegun: false` only if the handler certainly never started. */
  release(hasBegun = true): void {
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

  #notifyStart(): void {
    this.onStart?.()
    this.onStart = undefined
  }

  #count(): void {
    const parts = this.#uncounted
    this.#uncounted = []
    for (const { allowance, cost } of parts) {
      allowance.begin(this.#host.now(), cost)
      if (allowance.needsReport) this.#host.changed(allowance)
    }
  }
}
