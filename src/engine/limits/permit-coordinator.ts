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
 * A rate's period can outlast a node or the coordinator. The coordinator therefore records the usage on all nodes
 * before it grants tokens (usage-log.ts), and its successor continues from that snapshot.
 */

import { Heap } from '../../lib/collections/heap.ts'
import type { LimitKey, QuotaRequest, SharedStarts } from '../../model/wire/limits.ts'
import { type AddressedGrant, PermitPool } from './permit-pool.ts'
import { SlicedScan } from './sliced-scan.ts'

/**
 * How long a node may use its permits without a response from the coordinator. A shorter lease needs more messages and
 * stalls slow nodes. A longer lease delays failover.
 */
export const LEASE_MS = 2000
export const MAJORITY_WINDOW_MS = 1000

/** The usage of a rate with a period up to this long is not recorded, because it expires during a failover. */
export const UNRECORDED_PERIOD_MS_MAX = LEASE_MS + MAJORITY_WINDOW_MS
/** The polling interval while a handler may have running attempts without permits. */
const UNTRACKED_ATTEMPTS_POLL_MS = 100
const STALE_REBALANCES_MAX = 256

interface Rebalance {
  readonly at: number
  readonly pool: PermitPool
}

interface CoordinatorParts {
  readonly now: () => number
  /** Beyond this number of pools, those without holders are removed early. */
  readonly poolsMax?: number | undefined
  /** The snapshots of rate-limit usage. usage-log.ts documents the members. */
  readonly usage: {
    readonly isLoading: boolean
    load(): void
    get(key: string): SharedStarts | undefined
    record(copies: readonly SharedStarts[]): () => boolean
  }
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
  readonly resumeAt?: (key: LimitKey) => number | undefined
}

export function limitKeyToString({ handler, tenant }: LimitKey): string {
  return tenant === undefined ? handler : `${handler}/${tenant}`
}

export class PermitCoordinator {
  readonly #parts: CoordinatorParts
  readonly #pools = new Map<string, PermitPool>()
  readonly #poolScan = new SlicedScan(this.#pools)
  #hasRequestSinceSweep = false
  /** The pools that the next `flush` must rebalance. */
  readonly #dirtyPools = new Set<PermitPool>()
  /** The pools whose snapshots are being recorded. Changes in the meantime are batched for the next snapshots. */
  #recording: { readonly pools: readonly PermitPool[]; readonly isDone: () => boolean } | undefined
  /** The pools with starts that have not been shared with the other nodes. */
  readonly #poolsWithUnsharedStarts = new Set<PermitPool>()
  #lastGrantNumber = 0
  /** The scheduled rebalances. An entry is stale if its time differs from its pool's `balanceAt`. */
  #rebalances = heapOf([])

  constructor(parts: CoordinatorParts) {
    this.#parts = parts
  }

  get isIdle(): boolean {
    return this.#pools.size === 0 && !this.hasUnrecordedUsage
  }

  /** True while any node holds or requests permits. */
  isActive = false

  get nextAt(): number {
    return this.#pools.size === 0 || this.#parts.usage.isLoading
      ? Number.POSITIVE_INFINITY
      : (this.#rebalances.peek()?.at ?? Number.POSITIVE_INFINITY)
  }

  receiveRequest(node: string, request: QuotaRequest): void {
    const text = limitKeyToString(request)
    let pool = this.#pools.get(text)
    if (pool === undefined) {
      const { handler, tenant } = request
      pool = new PermitPool(
        { handler, ...(tenant === undefined ? {} : { tenant }) },
        () => ++this.#lastGrantNumber,
        UNRECORDED_PERIOD_MS_MAX,
      )
      this.#pools.set(text, pool)
      const known = this.#parts.usage.get(text)
      if (known !== undefined) pool.mergeStarts(known, this.#parts.now())
    }
    pool.receiveRequest(node, request, this.#parts.now())
    if (pool.isRecorded) this.#parts.usage.load()
    // A restarted node must not reuse the permits of attempts that are still running in a separate worker.
    if (this.#parts.isUncounted(request.handler)) pool.capQuota(node, request.held)
    this.#queueUnsharedStarts(pool)
    this.#dirtyPools.add(pool)
    this.isActive = true
    this.#hasRequestSinceSweep = true
  }

  /** Makes the next `flush` rebalance every pool, for example after the majority is restored. */
  markAllDirty(): void {
    for (const pool of this.#pools.values()) this.#dirtyPools.add(pool)
  }

  /** Discards the pools whose ranges changed owner, because their state is stale. */
  drop(isMoved: (key: LimitKey) => boolean): void {
    for (const pool of this.#pools.values()) if (isMoved(pool.key)) this.#removePool(pool)
  }

  get #hasTooManyPools(): boolean {
    return this.#pools.size > (this.#parts.poolsMax ?? Number.POSITIVE_INFINITY)
  }

  #isRemovable(pool: PermitPool, now: number): boolean {
    return pool.isIdle(now) || (this.#hasTooManyPools && pool.isInSnapshot)
  }

  #removePool(pool: PermitPool): void {
    this.#pools.delete(limitKeyToString(pool.key))
    this.#dirtyPools.delete(pool)
    pool.balanceAt = Number.POSITIVE_INFINITY
    // A stale entry would keep its pool in memory until the end of the rate's period.
    if (this.#rebalances.length > 2 * this.#pools.size + STALE_REBALANCES_MAX)
      this.#rebalances = heapOf(this.#rebalances.data.filter(({ at, pool }) => at === pool.balanceAt))
  }

  get hasUnrecordedUsage(): boolean {
    return this.#poolsWithUnsharedStarts.size > 0 || this.#recording !== undefined
  }

  /** The pool stays queued even if it is removed, because nodes report each start only once. */
  #queueUnsharedStarts(pool: PermitPool): void {
    if (pool.hasUnsharedStarts && pool.isRecorded) this.#poolsWithUnsharedStarts.add(pool)
  }

  /** Adds the usage that an earlier process or another coordinator has counted. */
  mergeStarts(copy: SharedStarts): void {
    const pool = this.#pools.get(limitKeyToString(copy))
    if (pool === undefined) return
    pool.mergeStarts(copy, this.#parts.now())
    this.#dirtyPools.add(pool)
  }

  /** Marks a node as restarted, so that its permits expire with their lease. */
  markRestarted(node: string): void {
    for (const pool of this.#pools.values()) pool.markRestarted(node)
  }

  /** Removes expired holders and unused pools. */
  sweep(): void {
    const { now, isLive } = this.#parts
    this.isActive = false
    for (const pool of this.#poolScan.next(() => this.isActive || this.#hasRequestSinceSweep)) {
      if (pool.expire(now(), LEASE_MS, isLive)) this.#dirtyPools.add(pool)
      this.#queueUnsharedStarts(pool)
      if (pool.hasHolders) this.isActive = true
      else if (this.#isRemovable(pool, now())) this.#removePool(pool)
    }
    this.isActive ||= this.#poolScan.wasPartial
    this.#hasRequestSinceSweep = false
  }

  /** Rebalances the changed pools, and returns the grants to send. */
  flush(): AddressedGrant[] {
    const { usage, now } = this.#parts
    if (usage.isLoading) return []
    const grants: AddressedGrant[] = []
    // A standalone node without a disk records immediately.
    do {
      this.#finishRecording()
      for (const grant of this.#rebalance()) grants.push(grant)
      if (this.#recording !== undefined || this.#poolsWithUnsharedStarts.size === 0) break
      const pools = [...this.#poolsWithUnsharedStarts]
      this.#poolsWithUnsharedStarts.clear()
      this.#recording = { pools, isDone: usage.record(pools.map(pool => pool.copy(now()))) }
    } while (this.#recording.isDone())
    return grants
  }

  #finishRecording(): void {
    if (this.#recording?.isDone() !== true) return
    for (const pool of this.#recording.pools) {
      if (this.#pools.get(limitKeyToString(pool.key)) !== pool) continue
      pool.confirmCopy()
      this.#dirtyPools.add(pool)
    }
    this.#recording = undefined
  }

  #rebalance(): AddressedGrant[] {
    const now = this.#parts.now()
    const rebalances = this.#rebalances
    for (let next = rebalances.peek(); next !== undefined && next.at <= now; next = rebalances.peek()) {
      rebalances.pop()
      if (next.pool.balanceAt !== next.at) continue
      next.pool.balanceAt = Number.POSITIVE_INFINITY
      this.#dirtyPools.add(next.pool)
    }
    if (this.#dirtyPools.size === 0) return []
    const { noMajorityReason: refusalOf, ownedSince, isOnlyNode: isAlone } = this.#parts
    const noMajority = refusalOf()
    const grants: AddressedGrant[] = []
    for (const pool of this.#dirtyPools) {
      const isOwn = isAlone() || ownedSince(pool.key) !== undefined
      const rejection =
        noMajority ?? (isOwn ? undefined : 'another node is taking over enforcement of the limit')
      const pauseReason = rejection === undefined ? this.#pauseReason(pool, now) : undefined
      if (rejection === undefined && pauseReason === undefined)
        this.#rebalanceBy(pool, pool.balance(now, this.#parts.resumeAt?.(pool.key), this.#parts.isLive))
      // Without ownership and a majority, leases are not renewed. During a takeover pause, existing leases are renewed.
      for (const { node, grant } of pool.takeGrants(rejection ?? pauseReason))
        grants.push({ node, grant: rejection === undefined ? grant : { ...grant, at: -LEASE_MS } })
      this.#queueUnsharedStarts(pool)
      if (this.#isRemovable(pool, now) || !isOwn) this.#removePool(pool)
      // The sweep needs several seconds to reach a pool.
      else if (this.#hasTooManyPools && !pool.hasHolders && !pool.isRecorded)
        this.#rebalanceBy(pool, now + LEASE_MS)
    }
    this.#dirtyPools.clear()
    return grants
  }

  #rebalanceBy(pool: PermitPool, at: number | undefined): void {
    if (at === undefined || at >= pool.balanceAt) return
    pool.balanceAt = at
    this.#rebalances.push({ at, pool })
  }

  #pauseReason(pool: PermitPool, now: number): string | undefined {
    const { key } = pool
    const { ownedSince, isOnlyNode: isAlone, isUncounted } = this.#parts
    if (isUncounted(key.handler)) {
      this.#rebalanceBy(pool, now + UNTRACKED_ATTEMPTS_POLL_MS)
      return 'a node failed, and its runs may still occupy concurrency slots in a separate worker process'
    }
    if (isAlone()) return undefined
    const openAt = (ownedSince(key) ?? now) + LEASE_MS + MAJORITY_WINDOW_MS
    if (now >= openAt) return undefined
    this.#rebalanceBy(pool, openAt)
    return "the previous limit coordinator's slots may still be in use"
  }
}

function heapOf(rebalances: Rebalance[]): Heap<Rebalance> {
  return new Heap(rebalances, (a, b) => a.at - b.at)
}
