/**
 * Drains a node, which hands all of its data to other members and leaves the mesh permanently. The steps run in
 * sequence:
 *
 * - `ranges`: The next replicas take ownership of the node's ranges.
 * - `runs`: The node stops starting runs, and its running attempts finish.
 * - `copies`: The node withdraws from all replica sets. It retains each range until all new replicas have confirmed the
 *   data. Members withdraw one at a time, so that no range loses most of its replicas together.
 * - `leaving`: The member waits until it is no longer a Raft voter, and is then removed from the roster.
 *
 * A node starts runs for as long as it owns a range, because the range's schedules would otherwise miss occurrences. If
 * all ready replicas of a range are draining, they pass the first step in the order of their member IDs. The members
 * that wait remain eligible as the range's owner.
 *
 * With one replica per range, no member can take over before the third step. Tasks then pause while they are copied,
 * and the new owners fetch the run history before the node leaves. The second step would prolong that pause. On a shared
 * database, it therefore does not wait for the attempts that clients or other nodes keep. The new owners resume those attempts.
 * An `away` member would prolong the pause too, so the first step waits there until every member is reachable.
 *
 * By default, the steps have no time limit. An `away` replica blocks the drain until it returns or becomes `gone`. If
 * the process exits during a drain, it remains a member and gets its ranges back after a restart.
 */

import { CarillonError } from '../../errors.ts'
import type { NamedNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { DrainView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Membership } from '../../protocols/membership/membership.ts'
import type { ViewMember } from '../../protocols/membership/view.ts'
import type { RangeReplica } from '../../protocols/replication/range/range-replica.ts'
import type { AuditLog } from '../requests/audit-log.ts'
import type { LateReports } from '../runs/steps/late-reports.ts'
import type { HistoryTransfer } from '../store/history/history-transfer.ts'
import type { Ranges } from './ranges/ranges.ts'

/** The longest wait between two pages while a new owner fetches the history of an unreplicated range. */
const HISTORY_PAGE_TIMEOUT_MS = 60_000
const POLL_INTERVAL_MS = 50
/** A drain has no deadline. Handing over all ranges together would delay calls on every node. */
const CONCURRENT_HANDOVERS = 6
/** The time in which this member learns of drains that began together with its own. */
const ANNOUNCEMENT_MS = 250
/** The time in which a member's withdrawal reaches the other draining members. */
const HEAD_START_MS = 1000
/** The time in which the last runs reach their workers. A worker cannot report a run that is still in transit. */
const RUNS_IN_TRANSIT_MS = 500
/** The time in which the owners handle or take over the reports of late workflow steps. */
const LATE_REPORTS_MS = 30_000

interface DrainParts {
  readonly clock: Clock
  /** This member's ID. */
  readonly self: string
  readonly audit: Pick<AuditLog, 'handOver'>
  readonly ranges: Pick<Ranges, 'replication' | 'voters' | 'status' | 'storedRangeCount' | 'replicaSets'>
  readonly membership: Pick<Membership, 'withdraw' | 'leave' | 'isAdmitted' | 'view'>
  /** Whether each range has only one replica. */
  readonly isKeptOnce: () => boolean
  /** Returns the ranges for which this node stores data. */
  readonly storedRanges: () => readonly number[]
  /** The progress of history transfers, or undefined if run history is disabled. */
  readonly copies: Pick<HistoryTransfer, 'servedRanges' | 'pagesServed'> | undefined
  /** Stops the engine from starting runs. */
  readonly pause: () => void
  readonly requestTurnEnd: () => void
  /** Returns the number of attempts running on this node. */
  readonly running: () => number
  /** Returns how many of those attempts another engine can resume. */
  readonly resumable: () => number
  /** Returns how many of the resumable attempts run in this node's own process. */
  readonly hosted: () => number
  readonly lateReports: Pick<LateReports, 'isPending' | 'handOver'>
  /** Gives the data directory a new member identity at its next start. */
  readonly renew: () => Promise<void>
}

export class Drain {
  readonly #parts: DrainParts
  #step: DrainView['step'] = 'ranges'
  #isShuttingDown = false

  constructor(parts: DrainParts) {
    this.#parts = parts
  }

  get view(): DrainView {
    const { ranges, running } = this.#parts
    return {
      step: this.#step,
      acting: ranges.status().acting,
      running: running(),
      holding: ranges.storedRangeCount,
    }
  }

  /** Resolves when the member has left. A step that exceeds `limitMs` is left unfinished. */
  async run(limitMs = Number.POSITIVE_INFINITY): Promise<void> {
    const { ranges, membership, running, resumable, pause, renew, isKeptOnce, storedRanges, copies } =
      this.#parts
    const unreplicatedRanges = isKeptOnce() ? storedRanges() : []
    await this.#waitUntil(() => {
      // Announce the drain early, so that the leader can move the vote while the ranges are handed over.
      ranges.voters.announce('leaving')
      return isKeptOnce() ? ranges.replicaSets !== 'unreachable' : this.#handOverRanges()
    }, limitMs)
    pause()
    this.#step = 'runs'
    if (membership.view.isKeptOnce === true) {
      await this.#waitUntil(() => running() === 0, Math.min(limitMs, RUNS_IN_TRANSIT_MS))
      await this.#waitUntil(() => running() === resumable(), limitMs)
    } else await this.#waitUntil(() => running() === 0, limitMs)
    this.#step = 'copies'
    if (!isKeptOnce()) await this.#awaitEarlierChanges(limitMs)
    copies?.servedRanges.clear()
    // An operator may have removed this member in the meantime.
    if (membership.isAdmitted) membership.withdraw()
    await this.#waitUntil(() => ranges.storedRangeCount === 0, limitMs)
    if (copies !== undefined)
      await this.#awaitHistoryTransfer(copies, unreplicatedRanges, Math.min(limitMs, HISTORY_PAGE_TIMEOUT_MS))
    // The new owners reach the handlers of this process only through this member.
    if (this.#parts.hosted() > 0) await this.#waitUntil(() => this.#parts.hosted() === 0, limitMs)
    const { lateReports } = this.#parts
    if (lateReports.isPending)
      await this.#waitFor(lateReports.handOver(Math.min(limitMs, LATE_REPORTS_MS)), limitMs)
    const auditHandover = this.#parts.audit.handOver()
    if (auditHandover !== undefined) await this.#waitFor(auditHandover, limitMs)
    this.#step = 'leaving'
    await ranges.voters.handOver('leaving', limitMs)
    // A removed member can never rejoin. Its next start needs a new identity, even if it stops before a peer confirms the removal.
    await Promise.all([membership.isAdmitted && membership.leave(), renew()])
    this.#step = 'left'
  }

  /** A node that is shutting down starts no runs, so it must not own ranges in place of other draining nodes. */
  shutdownBegan(): void {
    this.#isShuttingDown = true
  }

  /** Offers the owned ranges to other replicas. Returns true once no range needs this member as its owner. */
  #handOverRanges(): boolean {
    const { self, ranges, requestTurnEnd } = this.#parts
    const { replication, voters } = ranges
    if (replication === undefined) return true
    const leaving = voters.leavingMembers
    const leavesLater = leaving.some(store => store < self)
    const canStayOwner = (replica: RangeReplica, store: string): boolean =>
      !leaving.includes(store) && replica.isReadyAt(store)
    const needsThisMember = (replica: RangeReplica): boolean =>
      leavesLater &&
      replica.list.includes(self) &&
      !replica.others.some(store => canStayOwner(replica, store))
    replication.handOver(replica => !this.#isShuttingDown && needsThisMember(replica), CONCURRENT_HANDOVERS)
    requestTurnEnd()
    const awaitsSuccessor = ({ role, list }: RangeReplica): boolean =>
      (role === 'owner' || role === 'activating') && list.length > 1
    return ![...replication.replicas()].some(replica => awaitsSuccessor(replica) || needsThisMember(replica))
  }

  /**
   * Waits until this member's ranges have no new replica, and every member that has withdrawn has left. Such a member still
   * counts towards the quorum. Each draining member with a lower ID gets a head start.
   */
  #awaitEarlierChanges(limitMs: number): Promise<void> {
    const { clock, self, ranges, membership } = this.#parts
    let settledAt = clock.monotonic()
    return this.#waitUntil(() => {
      ranges.voters.announce('leaving')
      const leaving = ranges.voters.leavingMembers
      const hasOtherWithdrawn = membership.view.stores.some(
        ({ store, state }) => state === 'gone' && store !== self && leaving.includes(store),
      )
      const now = clock.monotonic()
      if (hasOtherWithdrawn || ranges.replicaSets === 'copying') settledAt = now
      const rank = leaving.filter(store => store < self).length
      return !membership.isAdmitted || now - settledAt >= ANNOUNCEMENT_MS + rank * HEAD_START_MS
    }, limitMs)
  }

  async #awaitHistoryTransfer(
    copies: NonNullable<DrainParts['copies']>,
    ranges: readonly number[],
    limitMs: number,
  ): Promise<void> {
    const isDone = (): boolean => ranges.every(range => copies.servedRanges.has(range))
    for (let before = -1; !isDone() && copies.pagesServed !== before; ) {
      before = copies.pagesServed
      await this.#waitUntil(isDone, limitMs)
    }
  }

  #waitFor(work: Promise<unknown>, forMs: number): Promise<void> {
    let isDone = false
    void work.then(() => {
      isDone = true
    })
    return this.#waitUntil(() => isDone, forMs)
  }

  #waitUntil(isDone: () => boolean, forMs: number): Promise<void> {
    return waitUntil(this.#parts.clock, isDone, { pauseMs: POLL_INTERVAL_MS, forMs })
  }
}

// --- Resolving the argument of `carillon forget`

/** The minimum length of an abbreviated node or store ID. Anything shorter is probably a typo. */
const PARTIAL_ID_LENGTH_MIN = 6

/**
 * Returns the members that match `who` and are not live. `who` is a prefix of a store ID, a node name, a node ID, or
 * the suffix of a node ID that `carillon peers` prints.
 */
export function membersToForget(stores: ReadonlyArray<ViewMember & NamedNode>, who: string): ViewMember[] {
  const mayBePartialId = who.length >= PARTIAL_ID_LENGTH_MIN
  const found = stores.filter(
    ({ store, node, name }) =>
      node === who || name === who || (mayBePartialId && (store.startsWith(who) || node.endsWith(who))),
  )
  const [first] = found
  if (first === undefined)
    throw new CarillonError(
      'NOT_FOUND',
      `Cannot forget ${who}: no member has this name or id. \`carillon peers\` lists the members.`,
    )
  if (found.some(({ node }) => node !== first.node))
    throw new CarillonError(
      'CONFLICT',
      `Cannot forget ${who}: it matches more than one node. Use a longer part of the id.`,
    )
  const dead = found.filter(({ state }) => state !== 'live')
  if (dead.length > 0) return dead
  throw new CarillonError(
    'CONFLICT',
    `Cannot forget ${who}: the node is live. Use \`carillon drain\` to remove a live node.`,
  )
}
