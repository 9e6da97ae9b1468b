/**
 * What this node may start under one limit: permits that it holds, and starts that were granted. A permit that is free is used for the next
 * run without a question; the keeper asks it back when another node needs it, and otherwise it is given back after a while.
 *
 * A start counts from when the handler begins, which may be long after its run was handed out. Until then it is pending, and the keeper
 * grants it to nobody else.
 *
 * Invariant: no run starts by a permit after the lease, which counts from when this node asked: the keeper counts it from when it heard that.
 */

import type { Bound, Rate } from '../../model/task/limits.ts'
import type { LimitKey, PermitAsk, PermitGrant } from '../../model/wire/limits.ts'
import { LEASE_MS } from './permit-keeper.ts'
import { RateWindow } from './rate-window.ts'

/** A free permit is kept for so long for the next run, ms. More: fewer messages where runs come singly. */
const KEEP_MS = 500
/** A granted start is used within this time, ms, or given back. */
const START_MS = 100
/** Permits and starts that are asked for at once. More: fewer messages for quick handlers, and coarser turns between nodes. */
const ASKED_MAX = 64
/** Of a rate with a shorter period each start is told at once, ms. */
const SHORT_MS = 1000
/** A question without an effect is repeated after this time, ms. */
const AGAIN_MS = 5000

/** `permit`: too many runs go on. `start`: too many have begun within the period. */
export type Lack = 'permit' | 'start'

export class Allowance {
  readonly key: LimitKey
  #bound: Bound
  /** The latest that was stated: starts count on for its period, as while the only worker is started again. */
  #rate: Rate | undefined
  /** The node that grants; undefined: none was asked. */
  keeper: string | undefined
  /** Permits that all nodes hold, by the latest grant. */
  taken = 0
  /** Why nothing is granted. */
  why: string | undefined
  /** What runs wait for. */
  lacking: Lack | undefined
  /** There is something to tell the keeper. */
  isDue = false
  #used = 0
  #quota = 0
  #leaseUntil = Number.NEGATIVE_INFINITY
  #usedAt = 0
  #starts = 0
  #startsUntil = 0
  /** Starts of runs that are on their way to their handlers. */
  #handedOut = 0
  #back = 0
  #wants = 0
  #startsWanted = 0
  #seen = 0
  #askedAt = Number.NEGATIVE_INFINITY
  /** Starts here within the latest period: a new keeper has to know. */
  readonly #recent = new RateWindow()
  /** Those that the keeper has not heard of, by their instants. */
  #unsaid: Array<[at: number, count: number]> = []
  readonly #life: number

  /** `life`: names this process among all that the node has had. */
  constructor(key: LimitKey, bound: Bound, life: number) {
    this.key = key
    this.#bound = bound
    this.#rate = bound.rate
    this.#life = life
  }

  get bound(): Bound {
    return this.#bound
  }

  set bound(bound: Bound) {
    this.#bound = bound
    this.#rate = bound.rate ?? this.#rate
    if (bound.rate === undefined) this.#startsWanted = 0
    if (bound.concurrency === undefined) this.#wants = 0
  }

  get used(): number {
    return this.#used
  }

  lacks(lack: Lack, now: number): boolean {
    if (lack === 'permit')
      return this.bound.concurrency !== undefined && (this.#used >= this.#quota || now >= this.#leaseUntil)
    return this.bound.rate !== undefined && (this.#starts <= 0 || now >= this.#startsUntil)
  }

  /** So many runs wait for it. */
  want(lack: Lack, count: number): void {
    this.lacking = lack
    const wanted = Math.min(count, ASKED_MAX)
    if (lack === 'permit') {
      if (this.#wants >= wanted) return
      this.#wants = wanted
    } else {
      if (this.#startsWanted >= wanted) return
      this.#startsWanted = wanted
    }
    this.isDue = true
  }

  /** A run is handed out. True: `begin` or `giveBack` has to follow. */
  take(now: number): boolean {
    this.#used++
    this.#usedAt = now
    if (this.bound.rate === undefined) return false
    this.#starts--
    this.#handedOut++
    return true
  }

  /** A run goes on that was handed out by the engine before this one, which has counted its start. */
  takeRunning(now: number): void {
    this.#used++
    this.#usedAt = now
    this.isDue = true
  }

  /** Its handler begins. */
  begin(now: number): void {
    const rate = this.#rate
    this.#handedOut--
    if (rate === undefined) return
    this.#recent.add(now, 1, rate)
    const last = this.#unsaid.at(-1)
    if (last?.[0] === now) last[1]++
    else this.#unsaid.push([now, 1])
    // Otherwise the keeper hears it with the next look, before the start is over.
    if (rate.periodMs < SHORT_MS) this.isDue = true
  }

  /** Its handler does not begin: another run may use the start. */
  giveBack(now: number): void {
    this.#handedOut--
    this.#starts = Math.max(0, this.#starts) + 1
    this.#startsUntil = Math.max(this.#startsUntil, now + START_MS)
  }

  /** A run has ended. */
  give(now: number): void {
    this.#used--
    this.#usedAt = now
    // The keeper waits for it.
    if (this.#used >= this.#quota) this.isDue = true
  }

  /** The keeper has spoken. */
  granted(grant: PermitGrant, now: number): void {
    const { n, quota, starts, at, taken, why } = grant
    const more = quota - this.#quota
    if (more > 0) this.#usedAt = now
    if (more > 0) this.#wants = Math.max(0, this.#wants - more)
    this.#seen = n
    this.#quota = quota
    // It counts on this node's word that the permits are free, also if they come when nothing is needed any more.
    if (more < 0 || quota > this.#held) this.isDue = true
    this.#leaseUntil = Math.max(this.#leaseUntil, at + LEASE_MS)
    this.taken = taken
    this.why = why
    if (starts === 0) return
    this.#starts = Math.max(0, this.#starts) + starts
    this.#startsUntil = now + START_MS
    this.#startsWanted = Math.max(0, this.#startsWanted - starts)
  }

  /** Time has passed. `over`: nothing is left of it. `quiet`: its starts count still, and nothing else is to come. */
  look(now: number): 'busy' | 'quiet' | 'over' {
    if (this.#quota > this.#used && this.lacking === undefined && now >= this.#usedAt + KEEP_MS) {
      this.#quota = this.#used
      this.isDue = true
    }
    if (this.#starts > 0 && now >= this.#startsUntil) {
      this.#back += this.#starts
      this.#starts = 0
      this.isDue = true
    }
    if (this.#unsaid.length > 0) this.isDue = true
    const held = this.#held
    const isWaiting = this.lacking !== undefined || this.#wants + this.#startsWanted > 0
    if (
      held + this.#handedOut > 0 ||
      (isWaiting && (this.why !== undefined || now >= this.#askedAt + AGAIN_MS))
    )
      this.isDue = true
    if (held + this.#used > 0 || isWaiting || this.isDue || this.lacking !== undefined) return 'busy'
    const rate = this.#rate
    return rate !== undefined && this.#recent.count(now, rate) > 0 ? 'quiet' : 'over'
  }

  /** What to say to the keeper, which may be a new one. */
  ask(keeper: string, now: number): PermitAsk {
    // Others may have got what it had not used when the lease was over.
    if (now >= this.#leaseUntil) this.#quota = Math.min(this.#quota, this.#used)
    // A permit that came too late was no longer wanted, and is now.
    if (this.lacking === 'permit' && this.#quota <= this.#used) this.#wants = Math.max(1, this.#wants)
    if (this.lacking === 'start' && this.#starts <= 0) this.#startsWanted = Math.max(1, this.#startsWanted)
    const isNew = this.keeper !== keeper
    this.keeper = keeper
    if (isNew) this.#seen = 0
    const rate = this.#rate
    const recent =
      isNew && rate !== undefined && this.#recent.count(now, rate) > 0 ? this.#recent.ages(now) : undefined
    const begun = isNew ? [] : this.#unsaid.map(([at, count]) => [now - at, count] as const)
    this.#unsaid = []
    const ask: PermitAsk = {
      ...this.key,
      bound: this.bound,
      held: this.#held,
      wants: this.#wants,
      starts: this.#startsWanted,
      // What another keeper has counted is no matter of this one.
      back: isNew ? 0 : this.#back,
      ...(rate === undefined
        ? {}
        : { pending: Math.max(0, this.#starts) + this.#handedOut, life: this.#life }),
      ...(begun.length === 0 ? {} : { begun }),
      seen: this.#seen,
      at: now,
      ...(recent === undefined ? {} : { recent }),
    }
    this.#back = 0
    this.#askedAt = now
    this.isDue = false
    return ask
  }

  /** The connection to its keeper is lost, and what was said over it may be. */
  forgetKeeper(): void {
    this.keeper = undefined
    this.isDue = true
  }

  get #held(): number {
    return this.bound.concurrency === undefined ? 0 : Math.max(this.#used, this.#quota)
  }
}
