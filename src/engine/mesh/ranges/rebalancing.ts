/**
 * Tracks whether members are joining, leaving or restarting, and ranges are moving as a result. Such an operation may only delay
 * work. During it, calls wait longer instead of failing, and a delayed occurrence does not count as missed.
 */

import type { Clock } from '../../../ports/clock.ts'

/** The mesh counts as rebalancing until this long after the last change of members, change of ownership or copy. */
const SETTLE_MS = 30_000
/** The time in which the workers of a database slot's previous engine connect to the next engine. */
const RECONNECT_MS = 10_000

export class Rebalancing {
  readonly #clock: Pick<Clock, 'monotonic'>
  #activeUntil = Number.NEGATIVE_INFINITY
  /** When this node started, or last recovered from a suspension or a partition, in monotonic ms. */
  #servingSince: number
  #reconnectingUntil = Number.NEGATIVE_INFINITY

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
    this.#servingSince = clock.monotonic()
  }

  get isActive(): boolean {
    return this.#clock.monotonic() < this.#activeUntil
  }

  get areWorkersReconnecting(): boolean {
    return this.#clock.monotonic() < this.#reconnectingUntil
  }

  /** Records that the previous engine of this database slot served until `agoMs` ago. The time since then is not downtime. */
  tookOver(agoMs: number): void {
    const now = this.#clock.monotonic()
    this.#servingSince = Math.min(this.#servingSince, now - agoMs)
    this.#reconnectingUntil = now + RECONNECT_MS
  }

  /** Records a change of members, a change of ownership, or a copy in progress. */
  progressed(): void {
    this.#activeUntil = this.#clock.monotonic() + SETTLE_MS
  }

  /** Records that this node could not serve until now. That time counts as downtime. */
  resumed(): void {
    this.#servingSince = this.#clock.monotonic()
  }

  /** Returns true if work that became due `lateMs` ago has waited for the rebalancing, and not for the end of a downtime. */
  hasDelayed(lateMs: number): boolean {
    const dueAt = this.#clock.monotonic() - lateMs
    return dueAt > this.#servingSince && dueAt < this.#activeUntil
  }
}
