/**
 * Tracks whether this node is in contact with a write quorum, and with the whole mesh.
 *
 * An isolated node can take longer to declare its peers unreachable than the peers take to fail over. A retried call that the node
 * executed in between could undo changes that the new owner has acknowledged. So the right to execute calls is also a lease. Every frame
 * from a member renews the lease, and the lease expires before the shortest suspicion can time out.
 */

import type { Clock } from '../../../ports/clock.ts'
import { defaultAckLevel } from '../../../protocols/replication/acknowledgements.ts'
import type { ReplicationView } from '../../../protocols/replication/replica-host.ts'

/**
 * How long this node may execute calls without hearing from any member, in failure-detector intervals. Peers need at
 * least three intervals to declare it unreachable. A lower value would delay calls after a single lost ping.
 */
export const LEASE_PROBE_INTERVALS = 2.5
/** Time for a returning member to announce the replica sets that it formed during a partition, ms. */
const REJOIN_GRACE_MS = 60_000

interface QuorumContactOptions {
  /** The probe interval of the failure detector. */
  readonly probeMs: number
  /** A member that is gone for this long is no longer waited for. */
  readonly goneRetireMs: number
}

export class QuorumContact {
  readonly #clock: Pick<Clock, 'monotonic' | 'now'>
  readonly #options: QuorumContactOptions
  #view: ReplicationView | undefined
  #memberNodes: ReadonlySet<string> = new Set()
  #replicas = 0
  #needsPeers = false
  #hasLiveQuorum = false
  /**
   * When the last frame from any member arrived, in monotonic ms. A process starts without a lease, because its stored
   * view shows members as live that it may be unable to reach.
   */
  #receivedAt = Number.NEGATIVE_INFINITY
  #viewChangedAt = 0
  #rejoinGraceEndsAt = 0

  constructor(clock: Pick<Clock, 'monotonic' | 'now'>, options: QuorumContactOptions) {
    this.#clock = clock
    this.#options = options
  }

  viewChanged(view: ReplicationView, memberNodes: Iterable<string>, replicas: number): void {
    if (this.#mayHaveUnreachableQuorum()) this.#rejoinGraceEndsAt = this.#clock.monotonic() + REJOIN_GRACE_MS
    this.#view = view
    this.#replicas = replicas
    this.#viewChangedAt = this.#clock.monotonic()
    this.#memberNodes = new Set(memberNodes)
    this.#needsPeers = view.quorum > 1 && defaultAckLevel(view.roster().length) === 'majority'
    // Any live member can become a temporary replica, so the count is the same for all ranges.
    this.#hasLiveQuorum = [...view.live()].length >= view.quorum
  }

  /** Renews the lease if the frame came from a member and not from a client. */
  received(node: string): void {
    if (this.#memberNodes.has(node)) this.#receivedAt = this.#clock.monotonic()
  }

  get hasWriteQuorum(): boolean {
    if (!this.#needsPeers) return true
    const silenceMs = this.#clock.monotonic() - this.#receivedAt
    return this.#hasLiveQuorum && silenceMs < LEASE_PROBE_INTERVALS * this.#options.probeMs
  }

  get hasUnreachableMember(): boolean {
    return this.#view !== undefined && this.#unreachableCount(this.#view) > 0
  }

  /** Whether a member is unreachable or may have just returned. Such a member may hold tasks of any range. */
  get mayBePartitioned(): boolean {
    const view = this.#view
    if (view === undefined || this.#clock.monotonic() - this.#viewChangedAt < REJOIN_GRACE_MS) return true
    return this.#unreachableCount(view) > 0
  }

  /** Whether unreachable or recently returned members may have formed replica sets that this node does not know. */
  get mayHaveSecondQuorum(): boolean {
    return this.#mayHaveUnreachableQuorum() || this.#clock.monotonic() < this.#rejoinGraceEndsAt
  }

  #mayHaveUnreachableQuorum(): boolean {
    const view = this.#view
    if (view === undefined || !this.canDiverge) return false
    // With more members than replicas, even one unreachable member may hold unknown changes. It may have been a
    // temporary replica in a partition whose other members have returned without those changes.
    return this.#unreachableCount(view) >= (this.hasSpares ? 1 : view.quorum)
  }

  /** The mesh has more members than a range has replicas. In a partition, a member can then own a range without any of its data. */
  get hasSpares(): boolean {
    return this.canDiverge && (this.#view?.roster().length ?? 0) > this.#replicas
  }

  #unreachableCount(view: ReplicationView): number {
    const now = this.#clock.now()
    const isRetired = (store: string): boolean =>
      now - (view.goneSince(store) ?? now) >= this.#options.goneRetireMs
    return view.roster().filter(store => !view.isLive(store) && !isRetired(store)).length
  }

  /** False if a range can never have two owners: the mesh has one member, or stores each range once. */
  get canDiverge(): boolean {
    return this.#view?.isKeptOnce !== true && this.#view?.roster().length !== 1
  }
}
