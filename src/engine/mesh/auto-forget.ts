/**
 * Implements `mesh.forgetAfter`, which automatically removes `gone` members in deployments with ephemeral disks.
 *
 * Invariant: a removal loses no acknowledged change that the live members could have received, and it does not change
 * the write quorum. All live members must report, under the same view, that each range has a confirmed owner and a full
 * set of ready replicas. At most one side of a partition may remove members, because two sides that removed each other
 * would never rejoin.
 *
 * Hazard: members that were only partitioned may have acknowledged changes among themselves. These changes return when
 * such a member restarts, and are lost if its disk is deleted first.
 */

import { sleep } from '../../lib/time/try-again.ts'
import type { MeshView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'
import { type MajorityBasis, missingMajority } from './ranges/majority.ts'

/** How often the mesh's health is checked while a member is due for removal. */
const CHECK_INTERVAL_MS = 10_000

/** A live member's report on the health of the mesh. */
export type HealthReport = Pick<MeshView, 'view' | 'ranges' | 'strict' | 'draining'>

interface AutoForgetParts {
  readonly clock: Clock
  readonly view: () => MemberView
  readonly voterSets: () => MajorityBasis['voterSets']
  /** Collects reports from this member and all members that respond. */
  readonly healthReports: () => Promise<readonly HealthReport[]>
  readonly forget: (store: StoreId) => Promise<void>
  readonly failed: (error: unknown) => void
}

export class AutoForget {
  readonly #parts: AutoForgetParts
  readonly #afterMs: number
  readonly #stopped = new AbortController()
  /** Since when each member has been continuously `gone`, as observed by this process. */
  #goneSince = new Map<StoreId, number>()
  #isWatching = false

  constructor(parts: AutoForgetParts, afterMs: number) {
    this.#parts = parts
    this.#afterMs = afterMs
  }

  viewChanged({ stores }: MemberView): void {
    const now = this.#parts.clock.monotonic()
    const gone = stores.filter(({ state }) => state === 'gone')
    this.#goneSince = new Map(gone.map(({ store }) => [store, this.#goneSince.get(store) ?? now]))
    if (gone.length === 0 || this.#isWatching) return
    this.#isWatching = true
    this.#watch().catch(error => this.#stopped.signal.aborted || this.#parts.failed(error))
  }

  stop(): void {
    this.#stopped.abort()
  }

  async #watch(): Promise<void> {
    const { clock, view, voterSets, healthReports, forget } = this.#parts
    const { signal } = this.#stopped
    while (this.#goneSince.size > 0 && !signal.aborted) {
      await sleep(clock, CHECK_INTERVAL_MS, signal)
      if (signal.aborted || this.#findOverdueMember() === undefined) continue
      const reports = await healthReports()
      // Remove one member per check. The next removal needs reports about the new view.
      const store = this.#findOverdueMember()
      if (store === undefined || signal.aborted) continue
      if (isSafeToForget(view(), voterSets(), reports)) await forget(store)
    }
    this.#isWatching = false
  }

  /** Returns the first member due for removal. The order is the same on every node. */
  #findOverdueMember(): StoreId | undefined {
    const before = this.#parts.clock.monotonic() - this.#afterMs
    return [...this.#goneSince].find(([, since]) => since <= before)?.[0]
  }
}

/** Whether the mesh is fully replicated and healthy without its `gone` members. */
export function isSafeToForget(
  { id, stores, replicas, ranges }: MemberView,
  voterSets: MajorityBasis['voterSets'],
  reports: readonly HealthReport[],
): boolean {
  const live = stores.flatMap(({ node, state }) => (state === 'live' ? node : []))
  if (live.length < Math.max(2, replicas) || reports.length !== live.length) return false
  // Without a majority of the voters, the absent members must be too few to remove anyone themselves.
  const hasMajority =
    missingMajority({ nodes: stores.map(({ node }) => node), voterSets }, live) === undefined
  if (!hasMajority && stores.length - live.length >= Math.max(2, replicas)) return false
  const isHealthy = ({
    view,
    ranges: { unsure, belowReplicas, copying },
    strict,
    draining,
  }: HealthReport): boolean =>
    view === id && unsure + belowReplicas + copying === 0 && draining === null && !strict?.missed.length
  return reports.every(isHealthy) && reports.reduce((sum, each) => sum + each.ranges.owned, 0) === ranges
}
