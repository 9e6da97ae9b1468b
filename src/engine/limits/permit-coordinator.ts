/**
 * Coordinates the limits whose keys are in ranges that this node owns. Each limit has a pool of permits
 * (permit-pool.ts).
 *
 * Invariant: two coordinators never grant permits for one limit at the same time, even during a partition. A
 * coordinator therefore grants only if both conditions hold:
 *
 * - A majority of nodes has responded within MAJORITY_WINDOW_MS.
 * - It has owned the range long enough for a previous coordinator's majority and leases to expire. Meanwhile, the nodes
 *   report what they hold. The wait repeats after a partition, because each side may have had an owner.
 *
 * A mesh of two is exempt. During a partition, each node grants the full limit.
 *
 * A rate's period can outlast a node or the coordinator. The coordinator therefore shares the recent starts with all
 * nodes, and its successor continues from that copy.
 */

import type { LimitKey, QuotaRequest, SharedStarts } from '../../model/wire/limits.ts'
import { type AddressedGrant, PermitPool } from './permit-pool.ts'

/**
 * How long a node may use its permits without a response from the coordinator. A shorter lease needs more messages and
 * stalls slow nodes. A longer lease delays failover.
 */
export const LEASE_MS = 2000
export const MAJORITY_WINDOW_MS = 1000

/** The interval at which expired snapshots of rate-limit usage are removed. */
const SWEEP_MS = 10_000
/** The polling interval while a handler may have running attempts without permits. */
const UNTRACKED_ATTEMPTS_POLL_MS = 100

interface CoordinatorParts {
  readonly now: () => number
  /**
   * Returns since when this node has been the only owner of the limit's range (monotonic ms), or undefined if it is not
   * the owner.
   */
  readonly ownedSince: (key: LimitKey) => number | undefined
  /** Whether this is the only node, so that no other node can hold permits. */
  readonly isOnlyNode: () => boolean
  /** Returns an explanation if this node lacks a majority, and undefined otherwise. */
  readonly noMajorityReason: () => string | undefined
  readonly isLive: (node: string) => boolean
  readonly isUncounted: (name: string) => boolean
  /** Returns the end of the limit's latest pause, in monotonic ms. */
  readonly resumeAt?: (name: string) => number | undefined
}

export function limitKeyToString({ handler, tenant }: LimitKey): string {
  return tenant === undefined ? handler : `${handler}/${tenant}`
}

export class PermitCoordinator {
  readonly #parts: CoordinatorParts
  readonly #pools = new Map<string, PermitPool>()
  /** The pools that the next `flush` must rebalance. */
  readonly #dirtyPools = new Set<PermitPool>()
  /**
   * Snapshots of recent rate-limit usage that coordinators have shared, by limit key. If this node becomes the
   * coordinator, it continues counting from them.
   */
  readonly #rateSnapshots = new Map<string, { readonly copy: SharedStarts; readonly at: number }>()
  #sweptAt = Number.NEGATIVE_INFINITY
  /** The pools with starts that have not been shared with the other nodes. */
  readonly #poolsWithUnsharedStarts = new Set<PermitPool>()
  #lastGrantNumber = 0
  /** The time of the next scheduled rebalance, in monotonic ms. */
  #nextRebalanceAt = Number.POSITIVE_INFINITY

  constructor(parts: CoordinatorParts) {
    this.#parts = parts
  }

  get isIdle(): boolean {
    return this.#pools.size === 0
  }

  /** True while any node holds or requests permits. */
  isActive = false

  get nextAt(): number {
    return this.#nextRebalanceAt
  }

  receiveRequest(node: string, request: QuotaRequest): void {
    const text = limitKeyToString(request)
    let pool = this.#pools.get(text)
    if (pool === undefined) {
      const { handler, tenant } = request
      pool = new PermitPool(
        { handler, ...(tenant === undefined ? {} : { tenant }) },
        () => ++this.#lastGrantNumber,
      )
      this.#pools.set(text, pool)
      const known = this.#rateSnapshots.get(text)
      const now = this.#parts.now()
      if (known !== undefined) pool.mergeStarts(ageRateSnapshot(known.copy, now - known.at), now)
    }
    pool.receiveRequest(node, request, this.#parts.now())
    // A restarted node must not reuse the permits of attempts that are still running in a separate worker.
    if (this.#parts.isUncounted(request.handler)) pool.capQuota(node, request.held)
    this.#queueUnsharedStarts(pool)
    this.#dirtyPools.add(pool)
    this.isActive = true
  }

  /** Makes the next `flush` rebalance every pool, for example after the majority is restored. */
  markAllDirty(): void {
    for (const pool of this.#pools.values()) this.#dirtyPools.add(pool)
  }

  /** Discards the pools whose ranges changed owner, because their state is stale. */
  drop(isMoved: (key: LimitKey) => boolean): void {
    for (const pool of this.#pools.values()) if (isMoved(pool.key)) this.#removePool(pool)
  }

  #removePool(pool: PermitPool): void {
    this.#pools.delete(limitKeyToString(pool.key))
    this.#dirtyPools.delete(pool)
    this.#poolsWithUnsharedStarts.delete(pool)
  }

  get hasUnsharedStarts(): boolean {
    return this.#poolsWithUnsharedStarts.size > 0
  }

  /** Returns a snapshot of the recent handler starts for each rate limit that was used since the last call. */
  takeRateSnapshots(): SharedStarts[] {
    const now = this.#parts.now()
    const copies = [...this.#poolsWithUnsharedStarts].flatMap(pool => pool.copy(now) ?? [])
    this.#poolsWithUnsharedStarts.clear()
    this.mergeStarts(copies)
    return copies
  }

  /**
   * Marks the pool's rate-limit usage to be copied to the other nodes, in case this coordinator fails. Limits with a
   * short period are skipped, because their usage expires before a failover completes.
   */
  #queueUnsharedStarts(pool: PermitPool): void {
    if (pool.hasUnsharedStarts && pool.periodMs > LEASE_MS + MAJORITY_WINDOW_MS)
      this.#poolsWithUnsharedStarts.add(pool)
  }

  /** Returns all known snapshots of rate-limit usage, to be sent to a peer that has just started. */
  allRateSnapshots(): SharedStarts[] {
    const now = this.#parts.now()
    this.#expireRateSnapshots(now)
    return Array.from(this.#rateSnapshots.values(), ({ copy, at }) => ageRateSnapshot(copy, now - at))
  }

  mergeStarts(copies: readonly SharedStarts[]): void {
    const now = this.#parts.now()
    if (now >= this.#sweptAt + SWEEP_MS) this.#expireRateSnapshots(now)
    for (const copy of copies) {
      const text = limitKeyToString(copy)
      this.#pools.get(text)?.mergeStarts(copy, now)
      const known = this.#rateSnapshots.get(text)
      const before = known === undefined ? [] : ageRateSnapshot(known.copy, now - known.at).starts
      // Keep the higher count, because a new coordinator may know less about a dead process.
      const starts = new Map(before)
      for (const [process, ages] of copy.starts)
        if (countOf(ages) >= countOf(starts.get(process) ?? [])) starts.set(process, ages)
      this.#rateSnapshots.set(text, { copy: { ...copy, starts: [...starts] }, at: now })
    }
  }

  #expireRateSnapshots(now: number): void {
    this.#sweptAt = now
    for (const [text, { copy, at }] of this.#rateSnapshots)
      if (now >= at + copy.periodMs) this.#rateSnapshots.delete(text)
  }

  /** Marks a node as restarted, so that its permits expire with their lease. */
  markRestarted(node: string): void {
    for (const pool of this.#pools.values()) pool.markRestarted(node)
  }

  /** Removes expired holders and unused pools. */
  sweep(): void {
    const { now, isLive } = this.#parts
    this.isActive = false
    for (const pool of this.#pools.values()) {
      if (pool.expire(now(), LEASE_MS, isLive)) this.#dirtyPools.add(pool)
      this.#queueUnsharedStarts(pool)
      if (pool.hasHolders) this.isActive = true
      else if (pool.isIdle(now())) this.#removePool(pool)
    }
  }

  /** Rebalances the changed pools, and returns the grants to send. */
  flush(): AddressedGrant[] {
    const now = this.#parts.now()
    if (now >= this.#nextRebalanceAt) this.markAllDirty()
    if (this.#dirtyPools.size === 0) return []
    this.#nextRebalanceAt = now >= this.#nextRebalanceAt ? Number.POSITIVE_INFINITY : this.#nextRebalanceAt
    const { noMajorityReason: refusalOf, ownedSince, isOnlyNode: isAlone } = this.#parts
    const noMajority = refusalOf()
    const grants: AddressedGrant[] = []
    for (const pool of this.#dirtyPools) {
      const isOwn = isAlone() || ownedSince(pool.key) !== undefined
      const rejection =
        noMajority ?? (isOwn ? undefined : 'another node is taking over enforcement of the limit')
      const pauseReason = rejection === undefined ? this.#pauseReason(pool.key, now) : undefined
      if (rejection === undefined && pauseReason === undefined)
        this.#nextRebalanceAt = Math.min(
          this.#nextRebalanceAt,
          pool.balance(now, this.#parts.resumeAt?.(pool.key.handler), this.#parts.isLive) ??
            Number.POSITIVE_INFINITY,
        )
      // Without ownership and a majority, leases are not renewed. During a takeover pause, existing leases are renewed.
      for (const { node, grant } of pool.takeGrants(rejection ?? pauseReason))
        grants.push({ node, grant: rejection === undefined ? grant : { ...grant, at: -LEASE_MS } })
      if (pool.isIdle(now)) this.#removePool(pool)
      // This node does not own the limit, so drop the pool. Unlike `#removePool`, leave its rate-limit usage queued for
      // sharing: this node may be about to become the owner, and peers report each start only once.
      else if (!isOwn) this.#pools.delete(limitKeyToString(pool.key))
    }
    this.#dirtyPools.clear()
    return grants
  }

  #pauseReason(key: LimitKey, now: number): string | undefined {
    const { ownedSince, isOnlyNode: isAlone, isUncounted } = this.#parts
    if (isUncounted(key.handler)) {
      this.#nextRebalanceAt = Math.min(this.#nextRebalanceAt, now + UNTRACKED_ATTEMPTS_POLL_MS)
      return 'a node failed, and its runs may still occupy concurrency slots in a separate worker process'
    }
    if (isAlone()) return undefined
    const openAt = (ownedSince(key) ?? now) + LEASE_MS + MAJORITY_WINDOW_MS
    if (now >= openAt) return undefined
    this.#nextRebalanceAt = Math.min(this.#nextRebalanceAt, openAt)
    return "the previous limit coordinator's slots may still be in use"
  }
}

/**
 * Returns a snapshot of rate-limit usage advanced by `agoMs`, without the handler starts that have left the rate
 * window.
 */
function ageRateSnapshot(copy: SharedStarts, agoMs: number): SharedStarts {
  const starts = copy.starts.map(([process, ages]) => {
    const aged = ages.map(([age, count]) => [age + agoMs, count] as const)
    return [process, aged.filter(([age]) => age < copy.periodMs)] as const
  })
  return { ...copy, starts: starts.filter(([, ages]) => ages.length > 0) }
}

function countOf(ages: ReadonlyArray<readonly [number, number]>): number {
  return ages.reduce((sum, [, count]) => sum + count, 0)
}
