/**
 * Connects replication to this node's store, network, membership views and timers once the node has joined a mesh. It
 * also hands ranges over at shutdown. `owners.ts` tracks ownership, `commits.ts` tracks commits, and `voters.ts` tracks
 * the Raft voters.
 */

import { EarliestTimer, wholeSecondWithin } from '../../../lib/time/earliest-timer.ts'
import { waitUntil } from '../../../lib/time/try-again.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { Network } from '../../../ports/network.ts'
import type { Random } from '../../../ports/random.ts'
import { EpochHolder } from '../../../protocols/consensus/epoch-holder.ts'
import { EpochService, type EpochServiceOptions } from '../../../protocols/consensus/epoch-service.ts'
import { firstVotersOf } from '../../../protocols/consensus/voter-selection.ts'
import type { ReplicaSetState } from '../../../protocols/membership/admission-order.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { defaultAckLevel } from '../../../protocols/replication/acknowledgements.ts'
import { CatchUp } from '../../../protocols/replication/catch-up.ts'
import type { ReplicationOptions } from '../../../protocols/replication/options.ts'
import type { WithdrawalView } from '../../../protocols/replication/range/quorum-round.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'
import type { ReplicaHost } from '../../../protocols/replication/replica-host.ts'
import { Replication } from '../../../protocols/replication/replication.ts'
import type { Events } from '../../events/events.ts'
import type { Subscribers } from '../../requests/request-router.ts'
import type { FollowUps } from '../../requests/schedule/follow-ups.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import type { OwnedTask } from '../../runs/ownership.ts'
import type { StrictRuns } from '../../runs/strict/strict-runs.ts'
import type { Takeover } from '../../runs/takeover.ts'
import { pauseAging } from '../../store/requests/request-log.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { OpenedStore } from '../../store/task-store-contract.ts'
import { Absences } from './absences.ts'
import { type CommitOptions, Commits } from './commits.ts'
import { followUpHost } from './follow-ups.ts'
import { InheritedRanges } from './inherited-ranges.ts'
import { IncarnationTracker, Owners } from './owners.ts'
import { PeerLoad } from './peer-load.ts'
import type { Placement } from './placement/placement.ts'
import { Primacy } from './primacy.ts'
import { Proposals } from './proposals.ts'
import { QuorumContact } from './quorum-contact.ts'
import { inspectRange, type RangeInspection } from './range-inspection.ts'
import { Rebalancing } from './rebalancing.ts'
import { replicaSetStateOf } from './replica-sets.ts'
import { openRetainedRanges } from './retained-ranges.ts'
import { Transport } from './transport.ts'
import { Voters } from './voters.ts'

export interface RangesOptions extends CommitOptions {
  readonly replication: ReplicationOptions
  /** How long after acquiring a range this node waits for an attempt that an unknown process started. */
  readonly orphanMs: number
  readonly epochs: EpochServiceOptions
}

interface RangesParts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Network
  readonly store: TaskStore<LiveRun>
  readonly takeover: Takeover
  readonly strictRuns: StrictRuns
  readonly followUps: FollowUps
  readonly subscribers: Pick<Subscribers, 'peerLoad'>
  readonly events: Events
  /** Whether synced changes survive a process crash. */
  readonly durable: boolean
  /** The probe interval of the failure detector. */
  readonly probeMs: number
  /** Whether `mesh.partitions` is `available`. */
  readonly prefersAvailability: boolean
  readonly ping: (store: string) => void
  readonly hasShutDown: (store: string) => boolean
  readonly meshId: () => string | undefined
  /** Returns the members that bootstrapped the mesh. */
  readonly founders: () => readonly string[]
  /** Records that a node is alive, and returns its member ID. */
  readonly markAlive: (node: string) => string | undefined
  readonly exchangeViews: (store: string) => void
  readonly detectClockJump: () => void
  readonly askForVoters: () => void
  /** Whether runs may start. The clock must have been compared, and the live members must not reject this node. */
  readonly mayBegin: () => boolean
  /** Whether the member has left the mesh or was removed. */
  readonly isRemoved: (store: string) => boolean
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

const SWEEP_MS = 1000
/** How long a closing node waits for its last strict commits, ms. */
const SHUTDOWN_COMMIT_TIMEOUT_MS = 2000
const HISTORY_DIFFERS_MESSAGE =
  "This node's history of at-most-once and exactly-once tasks conflicts with another node's, so some runs may have been repeated. This node now follows the other node. If no node was started from an old disk snapshot, report this as a bug."

export class Ranges {
  readonly owners: Owners
  readonly contact: QuorumContact
  readonly primacy: Primacy
  readonly rebalancing: Rebalancing
  readonly transport: Transport
  readonly voters: Voters
  readonly #options: RangesOptions
  readonly #parts: RangesParts
  readonly #started: OpenedStore
  readonly absences: Absences
  readonly #goneSince: GoneSince
  readonly #inheritedRanges: InheritedRanges
  readonly #incarnations: IncarnationTracker
  #replication: Replication | undefined
  readonly #catchUp = new CatchUp()
  readonly #peerLoad = new PeerLoad()
  #commits: Commits | undefined
  #epochs: EpochService | undefined
  #strict: EpochHolder | undefined
  #proposals: Proposals | undefined
  #view: MemberView | undefined
  /** The node of each member, cached because every message needs this lookup. */
  #nodes: ReadonlyMap<string, string> = new Map()
  readonly #earliestTimer: EarliestTimer
  #sweepAt = 0
  #hasOwnedRanges = false
  #isStopped = false
  #isSteppedDown = false

  constructor(parts: RangesParts, options: RangesOptions, started: OpenedStore) {
    this.#parts = parts
    this.#options = options
    this.#started = started
    const { clock, network, store, detectClockJump, events, requestTurnEnd } = parts
    const { meta, actor } = store.identity
    const nodeOf = (id: string): string | undefined => this.#nodes.get(id)
    this.#inheritedRanges = new InheritedRanges(store.shared, store.identity)
    this.#goneSince = new GoneSince(parts.isRemoved)
    this.#incarnations = new IncarnationTracker(
      Buffer.from(actor.startId).toString('hex'),
      clock,
      parts.probeMs,
    )
    const { goneRetireMs } = options.replication
    this.contact = new QuorumContact(clock, { probeMs: parts.probeMs, goneRetireMs })
    this.absences = new Absences({
      clock,
      store: store.shared,
      identity: store.identity,
      failed: parts.failed,
      isConnected: id => this.transport.isConnected(id),
      hasShutDown: parts.hasShutDown,
    })
    this.rebalancing = new Rebalancing(clock)
    this.primacy = new Primacy({
      clock,
      self: network.self,
      probeMs: parts.probeMs,
      ping: parts.ping,
      voterSets: () => this.voters.nodeSets,
      isExempt: () => this.#mayBothSidesDecide,
      gained: () => {
        // A node that has only just started catches up when it activates its ranges.
        if (this.#hasOwnedRanges && !this.#isStopped) this.#replication?.rejoin()
        requestTurnEnd()
      },
    })
    this.owners = new Owners(
      {
        clock,
        self: meta.store,
        ranges: meta.ranges,
        actors: store.actors,
        contact: this.contact,
        absences: this.absences,
        primacy: this.primacy,
        rebalancing: this.rebalancing,
        incarnations: this.#incarnations,
        replication: () => this.#replication,
        strict: () => this.#strict,
        isLoading: () => !this.#parts.strictRuns.hasStarted,
        keepRequests: () => pauseAging(this.#parts.store.requests, this.#parts.clock.now()),
        admitWait: range => this.#admitWait(range),
        nodeOf,
        detectClockJump: detectClockJump,
        changed: (range, owns) => {
          this.#hasOwnedRanges = true
          events.record({ type: 'ownership', range, owns })
          requestTurnEnd()
        },
      },
      options.orphanMs,
    )
    this.transport = new Transport(network, store.actors, {
      meshId: parts.meshId,
      nodeOf,
      markAlive: node => {
        const id = parts.markAlive(node)
        return id !== undefined && this.#nodes.has(id) ? id : undefined
      },
      received: (from, message) => {
        if (message.type === 'group') this.voters.receive(from, message.bytes)
        else this.#replication?.receive(from, message)
      },
      bulkFrameArrived: from => this.#replication?.bulkFrameArrived(from),
    })
    this.voters = new Voters(
      {
        clock,
        nodeOf,
        requestTurnEnd,
        self: network.self,
        transport: this.transport,
        epochs: () => this.#epochs,
        strict: () => this.#strict,
        askForVoters: parts.askForVoters,
        isStopped: () => this.#isStopped,
      },
      { askAgainMs: options.epochs.askAgainMs, pollMs: options.replication.tickMs / 4 },
    )
    this.#earliestTimer = new EarliestTimer(clock, () => this.#tick())
  }

  /** Undefined until this node has joined a mesh. No tasks are written before then. */
  get replication(): Replication | undefined {
    return this.#replication
  }

  get commits(): Commits | undefined {
    return this.#commits
  }

  get #mayBothSidesDecide(): boolean {
    return this.#parts.prefersAvailability || this.#view?.isKeptOnce === true
  }

  // --- the mesh

  /** `quorum` is Infinity until this node has joined a mesh. */
  viewChanged(view: MemberView, placement: Placement, quorum: number, isFounder: boolean): void {
    const { clock, requestTurnEnd } = this.#parts
    if (this.#view !== undefined && this.owners.isInMinority) this.rebalancing.resumed()
    this.#view = view
    this.#nodes = new Map(view.stores.map(({ store, node }) => [store, node]))
    this.voters.viewChanged(view)
    this.#incarnations.update(view)
    this.#goneSince.update(view, clock.now())
    this.absences.viewChanged(view)
    this.owners.viewChanged()
    this.rebalancing.progressed()
    if (this.#replication === undefined) {
      if (!Number.isFinite(quorum)) return
      this.#startReplication(isFounder)
    }
    const members = replicationView(view, placement, quorum, this.#goneSince)
    this.contact.viewChanged(members, this.#nodes.values(), view.replicas)
    this.#replication?.viewChanged(members)
    this.#epochs?.viewChanged()
    this.#strict?.viewChanged()
    this.primacy.viewChanged(view, quorum)
    this.#parts.takeover.restartLost()
    requestTurnEnd()
  }

  #startReplication(isFounder: boolean): void {
    const { clock, random, store, takeover, followUps, events } = this.#parts
    const { exchangeViews, mayBegin, founders, requestTurnEnd, failed } = this.#parts
    const { states, withRecords } = this.#started
    const { owners, transport } = this
    const ownsTask = (task: OwnedTask): boolean => owners.ownsTask(task)
    const host: ReplicaHost = {
      clock,
      transport,
      records: store.mesh,
      runs: takeover,
      mayBegin,
      exchangeViews,
      followUps: followUpHost(
        store,
        followUps,
        this.#parts.strictRuns.receipts,
        (position, done) => commits.committed(position, done),
        ownsTask,
      ),
      retainedRanges: openRetainedRanges(store.shared, store.identity, failed),
      acquire: range => owners.acquire(range),
      release: range => {
        // Journal the in-memory state of the runs while this node still owns the range.
        takeover.release(range)
        owners.release(range)
        strict.released(range)
        takeover.released(range)
      },
      awake: () => this.#scheduleTick(),
      hole: (range, actor, n) => events.record({ type: 'hole', range, actor: store.actors.nameOf(actor), n }),
    }
    const replication = new Replication(host, this.#options.replication, {
      self: store.identity.meta.store,
      ranges: store.identity.meta.ranges,
      firstNumber: Math.floor(random.float() * 0x7fff_ffff),
      states,
      withRecords,
      inherited: this.#inheritedRanges.atStartup,
      durable: this.#parts.durable,
      // A bootstrap member that already has data is treated like any other member.
      isFounder: isFounder && states.size === 0 && withRecords.size === 0,
    })
    const epochs = new EpochService(
      {
        clock,
        random,
        failed,
        store: store.shared,
        self: store.identity.meta.store,
        stores: () => this.voters.candidates(),
        copies: () => this.#view?.replicas ?? 0,
        firstVoters: () => firstVotersOf(founders()),
        send: (to, bytes) => this.voters.send(to, bytes),
        hasHealthyDatabase: () => this.#hasHealthyDatabase,
        forked: () => {
          events.record({ type: 'refused', code: 'HISTORY_DIFFERS', line: HISTORY_DIFFERS_MESSAGE })
          strict.renewAll()
        },
      },
      this.#options.epochs,
    )
    const commits = new Commits(this.#options, {
      primacy: this.primacy,
      clock,
      store,
      replication,
      ownsTask,
      copies: () => defaultAckLevel(this.#view?.stores.length ?? 0),
      isKeptOnce: () => this.#view?.isKeptOnce === true,
      admitWait: range => this.#admitWait(range),
      deadlineChanged: () => this.#scheduleTick(),
      requestTurnEnd,
    })
    const proposals = new Proposals(
      {
        clock,
        store,
        replication,
        commits,
        strict: () => strict,
        host: this.#parts.strictRuns,
        needsOnlyTime: range => this.#needsOnlyTime(range),
      },
      this.#options.patienceMs,
    )
    const strict: EpochHolder = new EpochHolder({
      clock,
      holder: Buffer.from(store.identity.actor.startId).toString('hex'),
      service: epochs,
      tenures: proposals,
      rangeCount: store.identity.meta.ranges,
      owns: range => owners.owns(range),
      isConfirmed: range => replication.replica(range)?.hasAllKnownChanges === true,
      missed: () => this.voters.missing(),
      seesAll: () => this.#view?.stores.every(({ state }) => state === 'live') === true,
      askForVoters: this.#parts.askForVoters,
      requestTurnEnd,
    })
    this.#proposals = proposals
    this.#replication = replication
    this.#commits = commits
    this.#epochs = epochs
    this.#strict = strict
    epochs.group.wake()
    store.sink = replication
    const counts = store.history.runHistory?.counts
    if (counts !== undefined)
      counts.onAdded = (range, name) => this.#peerLoad.runEnded(name, owners.owns(range))
    store.requests.isLost = dot => replication.replica(dot.range)?.orphans.isLost(dot) === true
    replication.stepDown(this.#isSteppedDown)
    this.#scheduleTick()
  }

  /**
   * Returns true if a strict call may keep waiting for the range, because a healthy shared database is only slow. The call
   * may be retried later, so the request log stops aging.
   */
  #admitWait(range: number): boolean {
    if (!this.#needsOnlyTime(range)) return false
    pauseAging(this.#parts.store.requests, this.#parts.clock.now())
    return true
  }

  #needsOnlyTime(range: number): boolean {
    return this.#hasHealthyDatabase && this.#strict?.canCommit(range) === true
  }

  get #hasHealthyDatabase(): boolean {
    return this.#view?.isKeptOnce === true && this.#parts.store.writesBlockedBy === undefined
  }

  get strict(): EpochHolder | undefined {
    return this.#strict
  }

  get proposals(): Proposals | undefined {
    return this.#proposals
  }

  frame(node: string, channel: 'replication' | 'bulk', frame: Uint8Array): void {
    this.owners.detectSuspension()
    this.transport.frame(node, channel, frame)
    this.#parts.requestTurnEnd()
  }

  /** Sends the turn's changes to the replicas, in parallel with the local sync. */
  flush(): void {
    this.#proposals?.flush()
    this.#replication?.flush()
    this.#strict?.flush()
    this.transport.flush()
  }

  /** Schedules the next tick for the earliest deadline, and at most a second ahead. */
  #scheduleTick(): void {
    if (this.#isStopped) return
    const { clock, takeover } = this.#parts
    const now = clock.monotonic()
    const { tickMs } = this.#options.replication
    const dueAt = Math.min(
      this.#sweepAt,
      this.#replication?.nextTickAt ?? Number.POSITIVE_INFINITY,
      this.#commits?.nextAt ?? Number.POSITIVE_INFINITY,
      // Poll while attempts are running on other nodes, because no event reports that such an attempt was lost.
      takeover.watched > 0 ? now + tickMs : Number.POSITIVE_INFINITY,
    )
    this.#earliestTimer.fireBy(Math.max(now, dueAt))
  }

  /** The ranges that this member keeps because a replica has different contents. */
  get mismatched(): number[] {
    const replicas = [...(this.#replication?.replicas() ?? [])]
    return replicas.filter(({ contentCheck }) => contentCheck.isMismatched).map(({ range }) => range)
  }

  #tick(): void {
    const { clock, store, takeover } = this.#parts
    this.#replication?.tick()
    this.#commits?.tick()
    takeover.restartLost()
    const now = clock.monotonic()
    if (now >= this.#sweepAt) {
      this.#sweepAt = wholeSecondWithin(SWEEP_MS, now)
      this.primacy.tick()
      this.absences.tick()
      if (this.rebalancing.isActive && this.copying > 0) this.rebalancing.progressed()
      if (this.#view !== undefined)
        this.#inheritedRanges.update(this.#view, this.#replication?.replicas() ?? [])
      this.#parts.subscribers.peerLoad(this.#peerLoad.sample(this.#replication?.replicas() ?? []))
      store.mesh.sweepEnded(clock.now())
    }
    store.mesh.applyOverdue()
    this.#scheduleTick()
  }

  /**
   * Hands over all owned ranges, so that the next owners need not wait for failure detection. Stops waiting after
   * `limitMs`. A range without a successor is handed over when another replica returns.
   */
  async handOver(limitMs: number): Promise<void> {
    await this.#waitUntil(limitMs, () => this.#replication?.handOver() !== true)
    this.#replication?.keepHandingOver()
  }

  /**
   * Waits at shutdown until local writes have reached a write quorum, with a timeout. Ranges that were not handed over
   * are offered again, because this node starts no more runs.
   */
  async awaitReplication(limitMs: number): Promise<void> {
    const isDecided = (): boolean =>
      this.#proposals?.isBusy !== true && !this.#parts.strictRuns.stagedInput.isBusy
    await this.#waitUntil(
      SHUTDOWN_COMMIT_TIMEOUT_MS,
      () => isDecided() && this.#strict?.isCommitting !== true,
    )
    // Give up the Raft-confirmed ownership. Run outcomes that are still uncommitted are stored for the next owner to
    // commit.
    this.#strict?.resign()
    await this.#waitUntil(SHUTDOWN_COMMIT_TIMEOUT_MS, isDecided)
    return this.#waitUntil(limitMs, () => {
      if (this.#replication?.isReplicated !== false) return true
      this.#replication.handOver()
      return false
    })
  }

  #waitUntil(forMs: number, isDone: () => boolean): Promise<void> {
    return waitUntil(this.#parts.clock, isDone, { pauseMs: this.#options.replication.tickMs / 4, forMs })
  }

  stop(): void {
    this.#parts.store.mesh.stop()
    this.#strict?.stop()
    this.#proposals?.stop()
    this.#epochs?.stop()
    this.#isStopped = true
    this.#earliestTimer.cancel()
  }

  /** Gives up ownership while the local clock is wrong, or becomes eligible again. */
  stepDown(isSteppedDown: boolean): void {
    this.#isSteppedDown = isSteppedDown
    this.#replication?.stepDown(isSteppedDown)
    this.#parts.requestTurnEnd()
  }

  // --- status

  /** Returns undefined if this member is not a replica of the range and has none of its data. */
  replica(range: number): RangeReplica | undefined {
    return this.#replication?.replica(range)
  }

  /** The number of ranges for which this member stores data. */
  get storedRangeCount(): number {
    return this.#sum(({ hasData }) => (hasData ? 1 : 0))
  }

  /** The number of incoming and outgoing range copies in progress. */
  get copying(): number {
    return this.#sum(({ activeCopies }) => activeCopies.inFlight)
  }

  /**
   * Tells whether a change of members should wait. Without replication, waiting protects no quorum. However, each change also
   * moves ranges between the other members, and an unreplicated range has no owner while its member is down.
   */
  get replicaSets(): ReplicaSetState {
    if (this.#view?.isKeptOnce === true && this.#view.stores.some(({ state }) => state === 'away'))
      return 'unreachable'
    if (this.#replication === undefined || this.#view?.replicas === 1) return 'empty'
    return replicaSetStateOf([...this.#replication.replicas()])
  }

  /** The number of ranges that still lack changes from before this node started. */
  get behind(): number {
    return this.#replication === undefined ? 0 : this.#catchUp.rangesBehind(this.#replication.replicas())
  }

  #sum(of: (replica: RangeReplica) => number): number {
    let sum = 0
    for (const replica of this.#replication?.replicas() ?? []) sum += of(replica)
    return sum
  }

  /** `acting` counts the owned ranges. `unsure` counts those acquired without responses from enough replicas. */
  status(): { readonly acting: number; readonly unsure: number; readonly waiting: number } {
    const unsure = this.#sum(replica => (replica.unsure && this.owners.owns(replica.range) ? 1 : 0))
    return { acting: this.owners.count, unsure, waiting: this.#commits?.waiting ?? 0 }
  }

  /** The number of attempts on other nodes that this node monitors for loss. */
  get watched(): number {
    return this.#parts.takeover.watched
  }

  inspect(range: number): Promise<RangeInspection> {
    return inspectRange(this.#parts.store, range, this.owners.owns(range), this.#replication?.replica(range))
  }
}

// --- Adapting the membership view for replication

/**
 * Tracks when this process first saw each member as `gone`. A member that cannot return gets time 0. This applies if it
 * was removed or if its node now runs a different member. Membership has the same rule for `away` members
 * (protocols/membership/members.ts).
 */
export class GoneSince {
  readonly #since = new Map<string, number>()
  readonly #isRemoved: (store: string) => boolean

  /** `isRemoved` is needed because a member that is missing from the roster may simply be unknown so far. */
  constructor(isRemoved: (store: string) => boolean) {
    this.#isRemoved = isRemoved
  }

  /** `now` is in epoch ms. */
  update({ stores }: MemberView, now: number): void {
    for (const store of this.#since.keys()) if (this.#isRemoved(store)) this.#since.delete(store)
    const live = new Set(stores.filter(({ state }) => state === 'live').map(({ node }) => node))
    for (const { store, node, state } of stores) {
      if (state !== 'gone') this.#since.delete(store)
      else if (live.has(node)) this.#since.set(store, 0)
      else if (!this.#since.has(store)) this.#since.set(store, now)
    }
  }

  /** Returns the time in epoch ms, or undefined if the member is not `gone`. */
  of(store: string): number | undefined {
    return this.#isRemoved(store) ? 0 : this.#since.get(store)
  }
}

function replicationView(
  view: MemberView,
  placement: Placement,
  quorum: number,
  gone: GoneSince,
): WithdrawalView {
  const live = new Set<string>()
  for (const { store, state } of view.stores) if (state === 'live') live.add(store)
  const roster = view.stores.map(({ store }) => store)
  // Placement gives the same list object for ranges that share one.
  const lists = new Map<unknown, readonly string[]>()
  return {
    id: view.id,
    quorum,
    isKeptOnce: view.isKeptOnce === true,
    list: range => {
      const stores = placement.list(range)
      let names = lists.get(stores)
      if (names === undefined) {
        names = stores.map(({ store }) => store)
        lists.set(stores, names)
      }
      return names
    },
    roster: () => roster,
    isLive: store => live.has(store),
    // Only called for the local member. It refutes all suspicions, so any state other than `live` is its own
    // withdrawal.
    hasWithdrawn: store => view.stores.some(each => each.store === store && each.state !== 'live'),
    live: () => live,
    goneSince: store => gone.of(store),
  }
}
