/**
 * Assembles the components that an engine needs in a mesh: membership, the replicas of its ranges, and the links to other nodes.
 * Each new membership view is passed on to these components.
 */

import { CarillonError } from '../../errors.ts'
import { hexOf } from '../../lib/bytes.ts'
import { FREEZE_UNKNOWN_CODE, freezeUnknownText } from '../../model/task/controls/freeze.ts'
import type { MeshView } from '../../model/task/views.ts'
import { BusyOwnerError } from '../../model/wire/busy-owner-error.ts'
import type { MeshCalls, MeshRequest } from '../../model/wire/calls/mesh-calls.ts'
import type { KnownVoters } from '../../model/wire/calls/peers.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import { streamOf } from '../../ports/random.ts'
import { Membership } from '../../protocols/membership/membership.ts'
import { TIMINGS } from '../../protocols/membership/timings.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'
import { RelayNetwork, type RelayPorts } from '../../protocols/relay/relay-network.ts'
import type { LiveRun } from '../runs/live-run.ts'
import { StrictRuns } from '../runs/strict/strict-runs.ts'
import { pauseAging } from '../store/requests/request-log.ts'
import type { TaskStore } from '../store/task-store.ts'
import { AutoForget } from './auto-forget.ts'
import { Departure } from './departure.ts'
import { membersToForget } from './drain.ts'
import { memberEventsBetween } from './member-events.ts'
import type { MeshHost, MeshOptions, MeshPorts } from './mesh-contract.ts'
import { MissingData } from './missing-data.ts'
import { routeNetworkEvents } from './network-events.ts'
import { NodeNames } from './node-names.ts'
import { ownershipMismatchError, ownershipModeOf, rangeCountMismatchError } from './ownership-mode.ts'
import { MeshBulkScan } from './peers/bulk-scan.ts'
import { PeerChannels } from './peers/channels.ts'
import { type ClockSkews, WRONG_CLOCK, wrongClockMessage } from './peers/clock-skew.ts'
import { CountPositions } from './peers/counted-changes.ts'
import { OtherNodes, RangeFanOut } from './peers/fan-out.ts'
import { Forwarder } from './peers/forwarder.ts'
import { HistoryListing } from './peers/history-listing.ts'
import { HistorySync } from './peers/history-sync.ts'
import { createLimitsMesh, type LimitsMeshAdapter } from './peers/limits.ts'
import { PeerLinks } from './peers/links.ts'
import { reachableOwner } from './peers/owner-lookup.ts'
import { PeerStatus } from './peers/peer-status.ts'
import { QueueListing } from './peers/queue-listing.ts'
import { MeshSearch } from './peers/search.ts'
import { MeshTaskListing } from './peers/task-listing.ts'
import { VersionGate } from './peers/version-gate.ts'
import { missingMajority } from './ranges/majority.ts'
import type { Placement } from './ranges/placement/placement.ts'
import { Ranges } from './ranges/ranges.ts'
import { MeshRejection, Readiness } from './readiness.ts'
import { abandonLostCommits, recover } from './recovery.ts'
import { ReplicaCatchUp } from './replica-catch-up.ts'
import { ReplicaLocator } from './replica-locator.ts'
import { meshView, type RingParts, ringView } from './status.ts'

/** The longest time that a `ready` call waits. The caller may repeat the call. */
const READY_WAIT_MS_MAX = 10_000

export class Mesh implements MeshCalls {
  readonly #ports: MeshPorts
  readonly #store: TaskStore<LiveRun>
  readonly #host: MeshHost
  readonly membership: Membership
  readonly ranges: Ranges
  readonly strictRuns: StrictRuns
  readonly channels: PeerChannels
  readonly links: PeerLinks
  readonly versionGate: VersionGate
  readonly #peerStatus: PeerStatus
  readonly clockSkews: ClockSkews
  readonly forwarder: Forwarder
  readonly taskListing: MeshTaskListing
  readonly historyListing: HistoryListing
  readonly queueListing: QueueListing
  readonly search: MeshSearch
  readonly bulkScan: MeshBulkScan
  readonly #historySync: HistorySync | undefined
  /** The mesh interface that rate and concurrency limits use. */
  readonly forLimits: LimitsMeshAdapter
  readonly #replicaCatchUp: ReplicaCatchUp
  readonly #readiness: Readiness
  readonly missingData: MissingData
  readonly others: OtherNodes
  readonly #autoForget: AutoForget | undefined
  readonly #rejections = new Map<string, string>()
  readonly name: string | undefined
  readonly names: NodeNames
  readonly #replicas: ReplicaLocator
  readonly departure: Departure
  readonly #meshRejection: MeshRejection
  /** The warning to show while this node has given up its ranges because its clock is wrong. */
  #wrongClockWarning: string | undefined
  #previousView: MemberView | undefined
  /** Whether this node started outside any mesh and has not been admitted yet. */
  #awaitsAdmission = false

  /** Wraps the network port. The engine needs the result for its events before it creates the mesh. */
  static addRelays(ports: RelayPorts): RelayNetwork {
    return new RelayNetwork({ ...ports, random: streamOf(ports.random, 'relay') })
  }

  constructor(ports: MeshPorts, options: MeshOptions, host: MeshHost) {
    const { store, requestTurnEnd, failed } = host
    this.#ports = ports
    this.#store = store
    this.#host = host
    const { clock, network, events } = ports
    const { meta } = store.identity
    this.name = host.name
    this.names = new NodeNames(network.self, host.name)
    if (options.ownership !== undefined && options.ownership !== ownershipModeOf(meta.ranges))
      throw ownershipMismatchError(ownershipModeOf(meta.ranges))
    this.membership = this.#createMembership(options)
    this.versionGate = new VersionGate((node, line) => {
      this.membership.reject(node, line)
      events.record({ type: 'refused', code: 'OTHER_VERSION', line })
      if (this.#meshRejection.exclusionReason !== undefined) this.ranges.replication?.revalidateOwnership()
    })
    this.#meshRejection = new MeshRejection({
      clock,
      self: network.self,
      membership: this.membership,
      unsupported: this.versionGate.rejections,
    })
    this.channels = new PeerChannels(network, { opened: host.attach })
    this.strictRuns = new StrictRuns(host.strictParts)
    this.ranges = this.#createRanges(options)
    this.#replicas = new ReplicaLocator(this.membership, this.ranges)
    this.departure = new Departure(
      {
        clock,
        events,
        membership: this.membership,
        ranges: this.ranges,
        replicas: this.#replicas,
        audit: host.services.audit,
      },
      host,
    )
    const { requests } = options
    const { owners } = this.ranges
    this.missingData = new MissingData({
      wasRefused: address => this.#readiness.wasRefused(address),
      self: network.self,
      store,
      ranges: this.ranges,
      view: () => this.membership.view,
      catchUp: ranges => this.#replicaCatchUp.catchUp(ranges),
    })
    const peers = {
      clock,
      self: network.self,
      ranges: meta.ranges,
      requestTurnEnd,
      failed,
      view: () => this.membership.view,
      rangeOf: (id: string) => store.rangeOf(id),
      isOpen: (range: number) => owners.owns(range),
      nodeFor: (range: number) => owners.nodeFor(range),
      replicas: (range: number) => this.#replicas.nodesOf(range),
      away: (range: number) => this.#replicas.unreachableText(range, this.names),
      link: (node: string) => this.links.get(node),
      missingData: this.missingData,
      ownerOf: (range: number) => this.forwarder.ownerOf(range),
      checkOwner: (range: number) => this.forwarder.checkOwner(range),
      isRebalancing: (range: number) =>
        this.ranges.rebalancing.isActive &&
        this.membership.isAdmitted &&
        owners.isPrimary &&
        !this.#replicas.mayLackWrites(range),
    }
    this.#replicaCatchUp = new ReplicaCatchUp({ ...peers, store, ranges: this.ranges })
    this.links = new PeerLinks(
      {
        ...peers,
        open: node => this.channels.open(node, 'node'),
        workerFor: node => host.forwardedRuns.link(node),
        overdue: node => network.checkPath(node),
        opened: link => {
          this.#peerStatus.opened(link)
          this.forwarder.retryNow()
        },
      },
      requests.link,
    )
    this.#peerStatus = this.#createPeerStatus(options)
    this.clockSkews = this.#peerStatus.clockSkews
    const { services, requestRouter: router } = host
    const rejection = (): string | undefined => this.#meshRejection.why
    const hasHealthyDatabase = (): boolean =>
      this.membership.view.isKeptOnce === true && store.writesBlockedBy === undefined
    this.forwarder = new Forwarder(
      {
        ...peers,
        router,
        rejection,
        isOwnerBusy: error => store.writesBlockedBy === undefined && error instanceof BusyOwnerError,
        isWorking: node =>
          hasHealthyDatabase() &&
          this.membership.view.stores.some(each => each.node === node && each.state === 'live'),
        // If this node stops, the caller repeats the answered parts too. Their owners must still remember them.
        partlyAnswered: () => {
          pauseAging(store.requests, clock.now())
          this.others
            .askAll(this.others.live, { method: 'keep-requests' }, requests.callDeadlineMs)
            .catch(failed)
        },
        databaseOutage: network.databaseOutage?.bind(network),
        forgetHere: asker => services.results.forget(asker),
      },
      requests,
    )
    this.taskListing = new MeshTaskListing({ ...peers, here: request => services.tasks(request) }, requests)
    this.queueListing = new QueueListing({
      ...peers,
      nameOf: node => this.names.displayNameOf(node),
      mayLackWrites: range => this.#replicas.mayLackWrites(range) || this.missingData.lacksCurrentCopy(range),
      waitUntilReady: waitMs => this.#readiness.waitUntilReady(waitMs),
      here: ranges => services.queueCounter.of(ranges),
    })
    this.search = new MeshSearch({ ...peers, here: services }, requests)
    this.bulkScan = new MeshBulkScan({ ...peers, here: services }, requests)
    this.historyListing = new HistoryListing({
      ...peers,
      all: new RangeFanOut(peers, requests),
      here: services.history,
      backup: services.backup,
    })
    const { history, historyTransfer } = store
    if (history.runHistory !== undefined && historyTransfer !== undefined)
      this.#historySync = new HistorySync({
        ...peers,
        past: history.runHistory,
        copies: historyTransfer,
        positions: new CountPositions({
          ...peers,
          store,
          applied: range => this.ranges.replica(range)?.applied,
        }),
        applyDeferredIn: ranges => store.mesh.applyDeferredIn(ranges),
        links: () => this.links.all,
      })
    this.forLimits = createLimitsMesh({ ...peers, missingMajority: nodes => this.#missingMajority(nodes) })
    this.others = new OtherNodes({
      ...peers,
      replicas: id => this.#replicas.storesOf(store.rangeOf(id)),
      mayLack: id => this.#replicas.mayLackWrites(store.rangeOf(id)),
    })
    if (options.forgetAfterMs !== undefined)
      this.#autoForget = new AutoForget(
        {
          clock,
          failed,
          view: peers.view,
          voterSets: () => this.ranges.voters.nodeSets,
          healthReports: async () => [
            ...(await this.others.statuses()).flatMap(({ mesh }) => mesh ?? []),
            this.status(),
          ],
          forget: id => this.membership.forget(id),
        },
        options.forgetAfterMs,
      )
    this.#readiness = new Readiness(
      {
        clock,
        membership: this.membership,
        ranges: meta.ranges,
        isServed: range => reachableOwner(peers, range) !== undefined && !owners.isActivatingElsewhere(range),
        nameOf: node => this.names.displayNameOf(node),
        disowned: () => this.#rejections.values(),
        rejection: () => this.#meshRejection.exclusionReason,
        minorityReason: () => this.ranges.primacy.minorityReason,
      },
      {
        join: options.join,
        rejectionMs: requests.callDeadlineMs,
        isAdoptable: options.isAdoptable,
      },
    )
  }

  #createMembership(options: MeshOptions): Membership {
    const { clock, random, network, events } = this.#ports
    const { store, freeze, failed } = this.#host
    const { meta, actor } = store.identity
    return new Membership(
      {
        clock,
        random: streamOf(random, 'membership'),
        network,
        store: store.shared,
        checkVersion: (node, done) => this.versionGate.checkBeforeJoin(node, this.channels, done),
        replicaSets: () => this.ranges.replicaSets,
        admissionWrite: () => freeze.admissionWrite,
      },
      { ...options, ranges: meta.ranges },
      {
        node: network.self,
        store: meta.store as StoreId,
        boot: meta.boot,
        startId: hexOf(actor.startId),
        journalSeq: () => store.journal.syncedSeq,
      },
      {
        viewChanged: view => this.#viewChanged(view),
        suspected: store => events.record({ type: 'suspected', store }),
        refuted: store => events.record({ type: 'refuted', store }),
        answered: sentAt => this.ranges.primacy.answered(sentAt),
        founded: ({ meshId }) => events.record({ type: 'founded', meshId }),
        refused: (code, line) => {
          // If the mesh has removed this member, prepare to rejoin after a restart. With `forgetAfter`, also stop the
          // node so that its supervisor restarts it, because no operator is involved.
          const message =
            code === 'REMOVED' ? this.departure.removed(line, this.#autoForget !== undefined) : line
          this.#rejections.set(code, message)
          this.#meshRejection.recordReason(message)
          events.record({ type: 'refused', code, line: message })
        },
        rolledBack: line => this.departure.rolledBack(line),
        failed,
      },
    )
  }

  #createRanges(options: MeshOptions): Ranges {
    const { clock, random, network, events } = this.#ports
    const { store, takeover, followUps, durable, started, requestTurnEnd, failed } = this.#host
    return new Ranges(
      {
        clock,
        random: streamOf(random, 'ranges'),
        network,
        store,
        takeover,
        strictRuns: this.strictRuns,
        followUps,
        subscribers: this.#host.subscribers,
        durable,
        probeMs: TIMINGS[options.profile].probeMs,
        prefersAvailability: options.partitions === 'available',
        hasShutDown: id => this.membership.hasShutDown(id as StoreId),
        ping: id => this.membership.ping(id as StoreId),
        meshId: () => this.membership.meshId,
        founders: () => this.membership.founders,
        markAlive: node => this.membership.markAlive(node),
        exchangeViews: id => this.membership.exchangeViews(id as StoreId),
        askForVoters: () => this.#peerStatus.pollWhileMissing(),
        detectClockJump: () => this.clockSkews.detectJump(),
        mayBegin: () => this.clockSkews.isCompared() && this.#meshRejection.exclusionReason === undefined,
        isRemoved: id => this.membership.isRemoved(id as StoreId),
        events,
        requestTurnEnd,
        failed,
      },
      options.tasks,
      started,
    )
  }

  #createPeerStatus({ requests }: MeshOptions): PeerStatus {
    const host = this.#host
    return new PeerStatus(
      {
        clock: host.uncorrectedClock,
        corrected: host.correctClock,
        links: () => this.links.all,
        members: () => this.nodes,
        wasSet: () => this.ranges.replication?.revalidateOwnership(),
        statusChanged: wrongByMs => this.#onClockStatusChanged(wrongByMs),
        answered: (node, status) => {
          const { group, name, freeze, capabilities, queueControls = [] } = status
          this.names.learn(node, name)
          if (!this.versionGate.admit(node, capabilities)) return
          this.ranges.voters.learn(node, group)
          this.ranges.transport.versionAccepted(node)
          // The freeze state lets a new member start runs, so the pauses must come first.
          host.queueControls.merge(queueControls)
          host.freeze.receiveState(freeze)
          if (status.hasCalendars === true) host.calendars.announced()
          host.services.audit.peerResponded(node, this.links.get(node))
        },
        isMissing: () => host.freeze.awaitsMeshState || this.ranges.voters.needsUpdates,
      },
      requests,
    )
  }

  #viewChanged(view: MemberView): void {
    const { store, freeze, takeover, failed } = this.#host
    const { events } = this.#ports
    const { meta } = store.identity
    if (view.ranges !== meta.ranges) return failed(rangeCountMismatchError(view.ranges, meta.ranges))
    events.record({ type: 'view', view })
    for (const event of memberEventsBetween(this.#previousView, view)) events.record(this.names.named(event))
    this.names.viewChanged(view)
    this.#previousView = view
    for (const { startId, node } of view.stores)
      store.history.runHistory?.nodesByStartId.learn(Buffer.from(startId, 'hex'), node)
    this.#ports.network.setMembers({
      members: this.membership.isAdmitted ? view.stores : [],
      isSuspect: node =>
        this.membership.suspects.some(id =>
          view.stores.some(each => each.store === id && each.node === node),
        ),
    })
    this.forLimits.viewChanged(view)
    const { quorum, isFounder } = this.membership
    if (this.#awaitsAdmission && this.membership.isAdmitted) {
      this.#awaitsAdmission = false
      this.#rejections.delete('TOO_MANY_FRESH')
      this.#rejections.delete('NOT_ADMITTED')
      if (!isFounder) {
        freeze.joined()
        this.#host.queueControls.joined()
      }
      // Ask the peers again whether the mesh is frozen. That state travels in the responses to clock queries, and
      // responses from before this node joined may have lacked it.
      this.#peerStatus.pollWhileMissing()
    }
    const { placement } = this
    store.history.runHistory?.owners.recordOwners(view.ranges, range => placement.owner(range)?.node)
    takeover.viewChanged(view)
    this.ranges.viewChanged(view, placement, quorum, isFounder)
    this.links.viewChanged(view)
    this.forwarder.viewChanged()
    this.#historySync?.viewChanged(view)
    this.#autoForget?.viewChanged(view)
  }

  /**
   * Records a rejected handshake. If `byThem` is true, `peer` rejected this node. Otherwise, this node rejected `peer`.
   */
  refused(code: string, line: string, byThem: boolean, peer: string): void {
    if (code === 'STORE_ROLLED_BACK' && byThem) this.membership.rejectedAsClone(peer, line)
    this.#meshRejection.recordRejection(code, line, byThem, peer)
    this.#readiness.recordRejection(code, line, byThem)
    if (this.#meshRejection.exclusionReason !== undefined) this.ranges.replication?.revalidateOwnership()
  }

  async start(): Promise<void> {
    const { meta, actor } = this.#store.identity
    const startId = hexOf(actor.startId)
    this.#ports.events.record({ type: 'boot', store: meta.store as StoreId, boot: meta.boot, startId })
    const { membership, ranges, channels, links } = this
    const receivers = {
      membership,
      ranges,
      channels,
      links,
      readiness: this.#readiness,
      meshRejection: this.#meshRejection,
    }
    await this.#ports.network.start(this.versionGate.filter(routeNetworkEvents(receivers, this.#host.failed)))
    await this.membership.start()
    this.#awaitsAdmission = !this.membership.isAdmitted
  }

  async answer(request: MeshRequest): Promise<CallResponses[MeshRequest['method']]> {
    switch (request.method) {
      case 'forget-stores': {
        const stores = membersToForget(
          this.membership.view.stores.map(each => this.names.named(each)),
          request.who,
        )
        for (const { store } of stores) await this.membership.forget(store)
        return { forgotten: stores.map(({ store, node }) => ({ store, node })) }
      }
      case 'attempt':
        return this.strictRuns.stagedInput.stateOf(request)
      case 'outbox':
        return this.strictRuns.receipts.undelivered(request)
      case 'await-replica':
        return this.#replicaCatchUp.awaitReplica(request)
      case 'drain':
        return { drain: this.departure.beginDrain() }
      case 'recover':
        return {
          missed: await recover({ clock: this.#ports.clock, ranges: this.ranges, others: this.others }),
        }
      case 'abandon-commits':
        return abandonLostCommits(this.ranges)
      case 'ready':
        return this.#readiness.waitUntilReady(Math.min(request.waitMs, READY_WAIT_MS_MAX))
      case 'ring': {
        const { id } = request
        const asked = id === undefined ? undefined : { id, range: this.#store.rangeOf(id) }
        return { ring: ringView(this.#ringParts, asked) }
      }
    }
  }

  get voters(): KnownVoters | undefined {
    return this.ranges.voters.known
  }

  get isClockConfirmed(): boolean {
    return this.clockSkews.isConfirmed
  }

  get nodes(): readonly string[] {
    const { isAdmitted, view } = this.membership
    return isAdmitted ? [...new Set(view.stores.map(({ node }) => node))] : []
  }

  get mismatchedRanges(): number[] {
    return this.ranges.mismatched
  }

  holdDeliveries(except: ReadonlySet<string>): (() => void) | undefined {
    return this.ranges.replication?.holdDeliveries(except)
  }

  async fetchHistoryOf(taskId: string): Promise<boolean> {
    const range = this.#store.rangeOf(taskId)
    if (!this.ranges.owners.owns(range)) return false
    return (await this.#historySync?.fetchTask(range, taskId)) === true
  }

  /** Returns an error if this node is on the minority side. Even if both sides are primary, settings need half of the nodes. */
  inSmallerPart(): CarillonError | undefined {
    const { stores } = this.membership.view
    const live = stores.filter(({ state }) => state === 'live').map(({ node }) => node)
    const missing = this.#missingMajority(live)
    if (missing === undefined || (this.ranges.primacy.isPrimary && 2 * live.length >= stores.length))
      return undefined
    return new CarillonError(
      'NOT_OWNER',
      `Cannot change the mesh configuration, because ${missing}. Use a node that can reach a majority.`,
    )
  }

  #missingMajority(reachable: readonly string[]): string | undefined {
    const nodes = [...new Set(this.membership.view.stores.map(({ node }) => node))]
    return missingMajority({ nodes, voterSets: this.ranges.voters.nodeSets }, reachable)
  }

  /**
   * Whether this store is unreplicated and another node will open it as soon as it is released
   * (docs/internals/failover.md, K5).
   */
  get hasFailoverNode(): boolean {
    const { stores, isKeptOnce } = this.membership.view
    const isOther = (node: string): boolean => node !== this.#ports.network.self
    return isKeptOnce === true && stores.some(({ state, node }) => state === 'live' && isOther(node))
  }

  get isDraining(): boolean {
    return this.departure.drain !== undefined
  }

  async stop(): Promise<void> {
    this.departure.stop()
    this.#readiness.stop()
    this.#autoForget?.stop()
    this.#peerStatus.stop()
    this.#historySync?.stop()
    this.#replicaCatchUp.stop()
    this.forwarder.stop()
    this.links.stop()
    this.ranges.stop()
    this.strictRuns.stop()
    await this.membership.stop()
    await this.#ports.network.stop()
  }

  /** The placement for the current view. */
  get placement(): Placement {
    return this.#replicas.placement
  }

  get #ringParts(): RingParts {
    const { placement, ranges } = this
    return {
      view: this.membership.view,
      placement,
      known: range => ranges.replica(range),
      names: this.names.distinct,
    }
  }

  /** Returns the addresses of all live members. */
  addresses(): string[] {
    return this.membership.view.stores.flatMap(({ state, addresses }) => (state === 'live' ? addresses : []))
  }

  /** Why the readiness probe fails. Calls are accepted earlier, while the node is still catching up. */
  get missing(): string | undefined {
    const { probeFailure } = this.#readiness
    if (probeFailure !== undefined) return probeFailure
    const { behind } = this.ranges
    return behind === 0
      ? undefined
      : `the node is still copying tasks from other nodes (groups of tasks left: ${behind})`
  }

  status(): MeshView {
    const { membership, ranges } = this
    const refusals = [...this.#rejections].map(([code, line]) => ({ code, line }))
    for (const line of this.versionGate.rejections.values()) refusals.push({ code: 'OTHER_VERSION', line })
    const wrongClock =
      this.#wrongClockWarning === undefined ? [] : [{ code: WRONG_CLOCK, line: this.#wrongClockWarning }]
    const unknownFreezeState = this.#host.freeze.waitsForWord
      ? [{ code: FREEZE_UNKNOWN_CODE, line: freezeUnknownText(`node ${this.names.displayNameOf()}`) }]
      : []
    return meshView(this.#ringParts, {
      membership,
      ranges,
      readiness: this.#readiness,
      network: this.#ports.network,
      self: this.#store.identity.meta.store,
      skewOf: node => this.clockSkews.of(node),
      draining: this.departure.drain?.view ?? null,
      refusals: [...refusals, ...this.#readiness.rejections, ...wrongClock, ...unknownFreezeState],
    })
  }

  #onClockStatusChanged(wrongByMs: number | undefined): void {
    this.ranges.stepDown(wrongByMs !== undefined)
    this.#wrongClockWarning =
      wrongByMs === undefined ? undefined : wrongClockMessage(this.names.displayNameOf(), wrongByMs)
    if (this.#wrongClockWarning !== undefined)
      this.#ports.events.record({ type: 'refused', code: WRONG_CLOCK, line: this.#wrongClockWarning })
  }
}
