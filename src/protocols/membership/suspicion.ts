/**
 * Suspicion of one member (memberlist's suspicion, Lifeguard). It begins with one member's failed probe and a long timeout,
 * which gets shorter with each further member that confirms it. It names the suspected (boot, incarnation): a refutation has
 * a higher incarnation, and ends it. A member that hears the suspect withdraws its own confirmation.
 */

import {
  confirmationsWanted,
  ownFailuresCount,
  suspicionMs,
  suspicionMsMax,
  suspicionMsMin,
  type Timings,
} from './timings.ts'
import type { StoreId } from './view.ts'

interface SuspicionOptions {
  readonly boot: number
  readonly incarnation: number
  readonly startedAt: number
}

export class Suspicion {
  readonly boot: number
  readonly incarnation: number
  readonly #confirmations = new Set<StoreId>()
  #startedAt: number
  /** Members that were asked to probe it for this node. */
  readonly #helpers = new Set<StoreId>()
  /** When it was probed through others, near the end of the suspicion. */
  #indirectAts: number[] = []
  /** When this node began to suspect it; undefined if it does not. */
  #ownAt: number | undefined

  constructor(options: SuspicionOptions) {
    this.boot = options.boot
    this.incarnation = options.incarnation
    this.#startedAt = options.startedAt
  }

  get startedAt(): number {
    return this.#startedAt
  }

  get isOwn(): boolean {
    return this.#ownAt !== undefined
  }

  /** True if this confirmation is new. Those beyond what can shorten the timeout are not kept. */
  confirm(voter: StoreId, confirmationsMax: number): boolean {
    if (this.#confirmations.has(voter) || this.#confirmations.size >= confirmationsMax) return false
    this.#confirmations.add(voter)
    return true
  }

  confirmOwn(self: StoreId, now: number): boolean {
    if (this.#ownAt !== undefined) return false
    this.#ownAt = now
    this.#confirmations.add(self)
    return true
  }

  /** This node heard the suspect. True if no confirmation is left. */
  withdraw(self: StoreId): boolean {
    this.#ownAt = undefined
    this.#confirmations.delete(self)
    return this.#confirmations.size === 0
  }

  askedThrough(now: number): void {
    this.#indirectAts.push(now)
  }

  /** It was probed through others this many times, the last time long enough ago for an answer. */
  hadAnswers(times: number, now: number, ackMs: number): boolean {
    const at = this.#indirectAts[times - 1]
    return at !== undefined && now >= at + ackMs
  }

  addHelper(helper: StoreId): void {
    this.#helpers.add(helper)
  }

  /** The store does not suspect the member, and was not asked to probe it yet: its probe may show something new. */
  mayHelp(store: StoreId): boolean {
    return !this.#confirmations.has(store) && !this.#helpers.has(store)
  }

  /** This node did not listen for `ms`: deadlines move by as much. */
  postpone(ms: number): void {
    this.#startedAt += ms
    if (this.#ownAt !== undefined) this.#ownAt += ms
    this.#indirectAts = this.#indirectAts.map(at => at + ms)
  }

  /** When the suspicion runs out, as things stand, among `count` live members. */
  endsAt(now: number, count: number, timings: Timings): number {
    let confirmations = Math.max(0, this.#confirmations.size - 1)
    if (ownFailuresCount(count) && this.#ownAt !== undefined) {
      confirmations += Math.floor(Math.max(0, now - this.#ownAt) / timings.probeMs)
    }
    const min = suspicionMsMin(timings, count)
    const max = suspicionMsMax(timings, count)
    return this.#startedAt + suspicionMs(confirmations, confirmationsWanted(count), min, max)
  }
}
