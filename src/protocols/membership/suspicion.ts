/**
 * A suspicion that one member has failed, as in Lifeguard and memberlist. It starts with a failed probe and a long
 * timeout, which shrinks with each confirmation by another member. It applies to one boot and incarnation, so a
 * refutation with a higher incarnation ends it. A member that receives a frame from the suspect withdraws its own
 * confirmation.
 */

import {
  confirmationsWanted,
  countsOwnProbeFailures,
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
  /** Members that this node has asked to probe the suspect. */
  readonly #askedProbers = new Set<StoreId>()
  /** Times of the extra indirect probes of the suspect. */
  #indirectProbeTimes: number[] = []
  /** When this node's own probe failed, or undefined if only other members suspect the member. */
  #ownProbeFailedAt: number | undefined

  constructor(options: SuspicionOptions) {
    this.boot = options.boot
    this.incarnation = options.incarnation
    this.#startedAt = options.startedAt
  }

  get startedAt(): number {
    return this.#startedAt
  }

  get isOwn(): boolean {
    return this.#ownProbeFailedAt !== undefined
  }

  /** Adds a confirmation. Returns false if it is a duplicate or the limit is reached. */
  confirm(voter: StoreId, confirmationsMax: number): boolean {
    if (this.#confirmations.has(voter) || this.#confirmations.size >= confirmationsMax) return false
    this.#confirmations.add(voter)
    return true
  }

  confirmOwn(self: StoreId, now: number): boolean {
    if (this.#ownProbeFailedAt !== undefined) return false
    this.#ownProbeFailedAt = now
    this.#confirmations.add(self)
    return true
  }

  /** Withdraws this node's confirmation. Returns true if no confirmation remains. */
  withdraw(self: StoreId): boolean {
    this.#ownProbeFailedAt = undefined
    this.#confirmations.delete(self)
    return this.#confirmations.size === 0
  }

  recordIndirectProbe(now: number): void {
    this.#indirectProbeTimes.push(now)
  }

  /** Returns true if `times` indirect probes were sent and have had time to be acknowledged. */
  hasProbedIndirectly(times: number, now: number, ackMs: number): boolean {
    const at = this.#indirectProbeTimes[times - 1]
    return at !== undefined && now >= at + ackMs
  }

  addHelper(helper: StoreId): void {
    this.#askedProbers.add(helper)
  }

  /**
   * Returns true if the member is worth asking to ping the suspect, because it does not suspect it too and has not been
   * asked yet.
   */
  isUsefulProber(store: StoreId): boolean {
    return !this.#confirmations.has(store) && !this.#askedProbers.has(store)
  }

  /** Extends all deadlines after a local pause of `ms`. */
  postpone(ms: number): void {
    this.#startedAt += ms
    if (this.#ownProbeFailedAt !== undefined) this.#ownProbeFailedAt += ms
    this.#indirectProbeTimes = this.#indirectProbeTimes.map(at => at + ms)
  }

  /** Returns the time at which the suspicion expires, given the current confirmations and `count` live members. */
  endsAt(now: number, count: number, timings: Timings): number {
    let confirmations = Math.max(0, this.#confirmations.size - 1)
    if (countsOwnProbeFailures(count) && this.#ownProbeFailedAt !== undefined) {
      confirmations += Math.floor(Math.max(0, now - this.#ownProbeFailedAt) / timings.probeMs)
    }
    const min = suspicionMsMin(timings, count)
    const max = suspicionMsMax(timings, count)
    return this.#startedAt + suspicionMs(confirmations, confirmationsWanted(count), min, max)
  }
}
