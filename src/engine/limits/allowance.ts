/**
 * This node's share of one limit: its concurrency permits and its granted starts. A free permit is reused for the next
 * run without a request. It is returned when the coordinator recalls it, or after it has been idle for a while.
 * Permits count as idle unless the node uses its whole quota, so one busy permit does not keep the others here.
 *
 * A start counts towards the rate when the handler is called, which can be long after dispatch. Until then the start is
 * pending, and the coordinator does not grant it to another node.
 *
 * Invariant: no run starts on an expired lease. This node measures the lease from when it sent its request, so the
 * lease expires here before it expires at the coordinator.
 */

import { InvariantError } from '../../errors.ts'
import type { LimitValues, Rate } from '../../model/task/controls/limits.ts'
import type { LimitKey, PermitGrant, QuotaRequest } from '../../model/wire/limits.ts'
import type { RateUsage } from '../../model/wire/queue-load.ts'
import { ArrivalMargin } from './arrival-margin.ts'
import { LEASE_MS } from './permit-coordinator.ts'
import { RateWindow } from './rate-window.ts'

/** How long an idle permit is kept for the next run. A longer time saves messages when runs arrive one by one. */
const PERMIT_IDLE_MS = 500
/**
 * How long this node may keep an unused rate-limit token (permission to start one run) before returning it to the
 * coordinator.
 */
const RATE_TOKEN_EXPIRY_MS = 100
/**
 * The maximum number of permits or starts in one request. A higher value saves messages, but shares the limit less
 * evenly.
 */
const PERMITS_PER_REQUEST_MAX = 64
/**
 * After a crash, a node's unused tokens count as used for a whole period. If the period is longer than
 * `LONG_PERIOD_MS`, one request therefore asks for at most this share of the rate.
 */
const RATE_SHARE_PER_REQUEST_MAX = 0.05
const LONG_PERIOD_MS = 60_000
/** If the rate's period is shorter than this, each start is reported immediately. */
const SHORT_PERIOD_MS = 1000
/** An unsatisfied request is repeated after this time. */
const REQUEST_RETRY_MS = 5000
/** A request for rate tokens to another node is repeated sooner, so that its lease is valid when the tokens arrive. */
const LEASE_RENEWAL_MS = 800

/** What blocks a run: `permit` is the concurrency limit, and `start` is the rate limit. */
export type BlockingLimitKind = 'permit' | 'start'

/** What a run or call needs from a limit: `cost` rate tokens, and a concurrency slot if `hasSlot` is true. */
export interface PermitSize {
  readonly cost: number
  readonly hasSlot: boolean
}

/** A handler, or a queue of calls, that waits for `count` permits. */
interface Waiter extends PermitSize {
  readonly who: string
  readonly count: number
  /** False if the waiter has not asked again since the last tick. */
  isFresh: boolean
}

const ONE_RUN: PermitSize = { cost: 1, hasSlot: true }

export class LimitAllowance {
  readonly key: LimitKey
  /** The waiters in round-robin order. Only the first may take a permit, so cheap runs cannot starve costly ones. */
  readonly waiters = new Map<string, Waiter>()
  /** True if the first waiter has been woken for an available permit. */
  isOffered = false
  /** The cost of the first waiter, as last requested. */
  #unit = 1
  /** True if tokens have been taken since the last grant. */
  #hasRemainder = false
  readonly margin = new ArrivalMargin()
  #limit: LimitValues
  /**
   * The last declared rate limit. It is remembered so that handler starts are still counted while no worker declares a
   * limit, for example during a restart.
   */
  #rate: Rate | undefined
  /** The node that received the last request. Undefined before the first request and after a lost connection. */
  coordinator: string | undefined
  /** The number of permits held by all nodes, according to the latest grant. */
  taken = 0
  /** The reason why nothing is being granted, if there is one. */
  why: string | undefined
  /** The kind of limit that queued runs are waiting for, if any. */
  blockedOn: BlockingLimitKind | undefined
  /** True if a report must be sent to the coordinator. */
  needsReport = false
  #permitsInUse = 0
  #quota = 0
  #leaseUntil = Number.NEGATIVE_INFINITY
  /** When the quota last grew or was fully used. */
  #quotaNeededAt = 0
  #rateTokens = 0
  #rateTokensExpireAt = 0
  /** The total cost of the dispatched runs whose handlers have not started. */
  #dispatched = 0
  #rateTokensToReturn = 0
  #permitsWanted = 0
  #rateTokensWanted = 0
  #lastGrantNumber = 0
  #requestedAt = Number.NEGATIVE_INFINITY
  /** This node's starts within the last period, for reporting to a new coordinator. */
  readonly recentStarts = new RateWindow()
  #startCount = 0
  #totalCost = 0
  /** The starts that have not been reported to the coordinator. */
  #unreportedStarts: Array<[at: number, count: number]> = []
  readonly #incarnation: number

  /** `incarnation` distinguishes this process from the node's earlier processes. */
  constructor(key: LimitKey, bound: LimitValues, incarnation: number) {
    this.key = key
    this.#limit = bound
    this.#rate = bound.rate
    this.#incarnation = incarnation
  }

  get bound(): LimitValues {
    return this.#limit
  }

  set bound(bound: LimitValues) {
    this.#limit = bound
    this.#rate = bound.rate ?? this.#rate
    if (bound.rate === undefined) this.#rateTokensWanted = 0
    if (bound.concurrency === undefined) this.#permitsWanted = 0
  }

  /** The period of the last declared rate, or 0. */
  get periodMs(): number {
    return this.#rate?.periodMs ?? 0
  }

  get used(): number {
    return this.#permitsInUse
  }

  /** True if the allowance has no permit, token or unreported start. It may still be waiting for a grant. */
  get holdsNothing(): boolean {
    const tokens = Math.max(0, this.#rateTokens) + this.#dispatched + this.#rateTokensToReturn
    return this.#permitsInUse + this.#permitsHeld + tokens + this.#unreportedStarts.length === 0
  }

  hasLease(now: number): boolean {
    return now < this.#leaseUntil
  }

  /** Whether a permit of this size uses anything that the limit bounds. */
  restricts({ cost, hasSlot }: PermitSize): boolean {
    return cost > 0 || (hasSlot && this.bound.concurrency !== undefined)
  }

  isExhausted(shortage: BlockingLimitKind, now: number, { cost, hasSlot } = ONE_RUN): boolean {
    const { concurrency, rate } = this.bound
    if (shortage === 'permit')
      return (
        hasSlot && concurrency !== undefined && (this.#permitsInUse >= this.#quota || now >= this.#leaseUntil)
      )
    return cost > 0 && rate !== undefined && (this.#rateTokens < cost || now >= this.#rateTokensExpireAt)
  }

  /** Returns the waiter whose turn it is. Waiters without a free slot are skipped, because the slots' holders may be behind them. */
  firstWaiter(now: number): Waiter | undefined {
    for (const waiter of this.waiters.values()) if (!this.isExhausted('permit', now, waiter)) return waiter
    return undefined
  }

  /** Requests the permits or starts that the waiters need. */
  recordDemand(shortage: BlockingLimitKind, now: number): void {
    this.blockedOn = shortage
    let demand = 0
    for (const { count, cost, hasSlot } of this.waiters.values())
      demand += count * (shortage === 'permit' ? Number(hasSlot) : cost)
    if (shortage === 'permit') {
      const wanted = Math.min(demand, PERMITS_PER_REQUEST_MAX)
      if (this.#permitsWanted >= wanted) return
      this.#permitsWanted = wanted
    } else {
      const unit = this.firstWaiter(now)?.cost || 1
      // Return tokens that are too few to use. Otherwise several nodes could each hold a part of what one needs.
      if (this.#hasRemainder && this.#rateTokens > 0 && this.#rateTokens < unit) this.#returnTokens()
      const wanted = Math.min(demand, startsPerRequest(this.#rate, unit) * unit)
      if (this.#rateTokensWanted >= wanted && this.#unit === unit) return
      this.#rateTokensWanted = wanted
      this.#unit = unit
    }
    this.needsReport = true
  }

  /** Withdraws the demand and returns the unused tokens, because this node starts no more runs for now. */
  close(): void {
    if (this.#rateTokensWanted > 0) this.needsReport = true
    this.waiters.clear()
    this.blockedOn = undefined
    this.#permitsWanted = 0
    this.#rateTokensWanted = 0
    if (this.#rateTokens > 0) this.#returnTokens()
    if (this.#unreportedStarts.length > 0) this.needsReport = true
  }

  #returnTokens(): void {
    this.#rateTokensToReturn += this.#rateTokens
    this.#rateTokens = 0
    this.needsReport = true
  }

  /** Takes a permit. If it has a cost, the caller must later call `begin` or `returnStart`. */
  take({ cost, hasSlot }: PermitSize): void {
    if (hasSlot) this.#permitsInUse++
    this.#rateTokens -= cost
    this.#dispatched += cost
    this.#hasRemainder = true
    this.isOffered = false
  }

  /** Counts a handler's start towards the rate. */
  begin(now: number, cost: number): void {
    const rate = this.#rate
    this.#settleTokens(cost)
    if (rate === undefined) return
    this.recentStarts.add(now, cost, rate)
    if (cost > 0) this.#startCount++
    this.#totalCost += cost
    const last = this.#unreportedStarts.at(-1)
    if (last?.[0] === now) last[1] += cost
    else this.#unreportedStarts.push([now, cost])
    // If the rate limit's period is short, report the start to the coordinator immediately. Otherwise, the next
    // heartbeat is early enough.
    if (rate.periodMs < SHORT_PERIOD_MS) this.needsReport = true
  }

  rateUsage(now: number): RateUsage {
    const { handler: name, tenant } = this.key
    const meanCost = this.#totalCost / Math.max(1, this.#startCount)
    return { name, tenant, meanCost, starts: [...this.recentStarts.ages(now), [0, this.#dispatched]] }
  }

  /** Puts back the rate-limit tokens of a dispatched run whose handler was never called. */
  returnStart(now: number, cost: number): void {
    this.#settleTokens(cost)
    this.#rateTokens = Math.max(0, this.#rateTokens) + cost
    this.#rateTokensExpireAt = Math.max(this.#rateTokensExpireAt, now + RATE_TOKEN_EXPIRY_MS)
  }

  #settleTokens(cost: number): void {
    if (cost > this.#dispatched)
      throw new InvariantError(
        `${cost} rate tokens of limit "${this.key.handler}" were used or returned, but only ${this.#dispatched} had been taken`,
      )
    this.#dispatched -= cost
  }

  /** Releases the permit of a run that has ended. */
  release(now: number): void {
    if (this.#permitsInUse <= 0)
      throw new InvariantError(`a permit of limit "${this.key.handler}" was released while none was in use`)
    if (this.#permitsInUse >= this.#quota) this.#quotaNeededAt = now
    this.#permitsInUse--
    // The freed permit is above this node's quota. Report the release, so that the coordinator can give the permit to
    // another node.
    if (this.#permitsInUse >= this.#quota) this.needsReport = true
  }

  /** Applies a grant from the coordinator. `isRemote` means that the coordinator is another node. */
  applyGrant(grant: PermitGrant, now: number, isRemote = false): void {
    const { n, quota, starts, at, taken, why } = grant
    const more = quota - this.#quota
    if (more > 0) this.#quotaNeededAt = now
    if (more > 0) this.#permitsWanted = Math.max(0, this.#permitsWanted - more)
    this.#lastGrantNumber = n
    this.#quota = quota
    // Confirm a reduced or unneeded quota, because the coordinator frees permits only after a report.
    if (more < 0 || quota > this.#permitsHeld) this.needsReport = true
    // A grant for this node's previous process has a time from that process's clock.
    this.#leaseUntil = Math.max(this.#leaseUntil, Math.min(at, now) + LEASE_MS)
    this.taken = taken
    this.why = why
    if (starts === 0) return
    this.#hasRemainder = false
    this.#rateTokens = Math.max(0, this.#rateTokens) + starts
    // The grant may have been delayed by a partition, during which the coordinator gave the tokens to other nodes.
    if (isRemote && !this.hasLease(now)) return this.#returnTokens()
    this.#rateTokensExpireAt = now + RATE_TOKEN_EXPIRY_MS
    this.#rateTokensWanted = Math.max(0, this.#rateTokensWanted - starts)
  }

  /**
   * Returns idle permits and expired starts. The result is `over` if the allowance can be deleted, and `quiet` if it
   * only remembers recent starts.
   */
  tick(now: number, isRemote = false): 'busy' | 'quiet' | 'over' {
    if (this.#quota > this.#permitsInUse && this.blockedOn === undefined) {
      // Withdraw the rest of the request. Otherwise the coordinator would keep granting permits that stay idle here.
      this.#permitsWanted = 0
      if (now >= this.#quotaNeededAt + PERMIT_IDLE_MS) this.#quota = this.#permitsInUse
      this.needsReport = true
    }
    if (this.#rateTokens > 0 && now >= this.#rateTokensExpireAt) this.#returnTokens()
    if (this.#unreportedStarts.length > 0) this.needsReport = true
    const held = this.#permitsHeld
    const isWaiting = this.blockedOn !== undefined || this.#permitsWanted + this.#rateTokensWanted > 0
    const retryMs = isRemote && this.#rateTokensWanted > 0 ? LEASE_RENEWAL_MS : REQUEST_RETRY_MS
    if (
      held + this.#dispatched > 0 ||
      (isWaiting && (this.why !== undefined || now >= this.#requestedAt + retryMs))
    )
      this.needsReport = true
    if (!this.holdsNothing || isWaiting || this.needsReport) return 'busy'
    const rate = this.#rate
    return rate !== undefined && this.recentStarts.count(now, rate) > 0 ? 'quiet' : 'over'
  }

  /** Builds the next request. A new coordinator also receives all recent starts. */
  nextRequest(coordinator: string, now: number): QuotaRequest {
    // After the lease expires, the unused permits may have been granted to other nodes.
    if (now >= this.#leaseUntil) this.#quota = Math.min(this.#quota, this.#permitsInUse)
    // Without a known limit, the request returns the whole quota. A limit that is declared next must not use it.
    this.#quota = Math.min(this.#quota, this.#permitsHeld)
    // Request again if runs are still blocked. An earlier grant may have expired before it was used.
    if (this.blockedOn === 'permit' && this.#quota <= this.#permitsInUse)
      this.#permitsWanted = Math.max(1, this.#permitsWanted)
    if (this.blockedOn === 'start' && this.#rateTokens <= 0)
      this.#rateTokensWanted = Math.max(this.#unit, this.#rateTokensWanted)
    const isNew = this.coordinator !== coordinator
    this.coordinator = coordinator
    if (isNew) this.#lastGrantNumber = 0
    const rate = this.#rate
    const recent =
      isNew && rate !== undefined && this.recentStarts.count(now, rate) > 0
        ? this.recentStarts.ages(now)
        : undefined
    const begun = isNew ? [] : this.#unreportedStarts.map(([at, count]) => [now - at, count] as const)
    this.#unreportedStarts = []
    const nextRequest: QuotaRequest = {
      ...this.key,
      bound: this.bound,
      held: this.#permitsHeld,
      wants: this.#permitsWanted,
      starts: this.#rateTokensWanted,
      ...(this.#unit > 1 && { unit: this.#unit }),
      // Starts granted by a previous coordinator are not returned to the new one.
      back: isNew ? 0 : this.#rateTokensToReturn,
      ...(rate === undefined
        ? {}
        : { pending: Math.max(0, this.#rateTokens) + this.#dispatched, life: this.#incarnation }),
      ...(begun.length === 0 ? {} : { begun }),
      seen: this.#lastGrantNumber,
      at: now,
      ...(recent === undefined ? {} : { recent }),
    }
    this.#rateTokensToReturn = 0
    this.#requestedAt = now
    this.needsReport = false
    return nextRequest
  }

  /** Called when the connection to the coordinator is lost. The next request carries the full state. */
  resetCoordinator(): void {
    this.coordinator = undefined
    this.needsReport = true
  }

  get #permitsHeld(): number {
    return this.bound.concurrency === undefined ? 0 : Math.max(this.#permitsInUse, this.#quota)
  }
}

/** Returns how many starts of the given cost one request may ask for. */
function startsPerRequest(rate: Rate | undefined, cost: number): number {
  if (rate === undefined || rate.periodMs <= LONG_PERIOD_MS) return PERMITS_PER_REQUEST_MAX
  return Math.min(PERMITS_PER_REQUEST_MAX, Math.ceil((rate.max * RATE_SHARE_PER_REQUEST_MAX) / cost))
}
