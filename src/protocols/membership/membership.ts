/**
 * Tracks which members belong to the mesh and which are live. It connects bootstrap, the handshake, the roster, the
 * failure detector and gossip to the ports. It owns their only timer and produces the view. It uses only the liveness
 * channel, and assumes only that frames arrive intact.
 *
 * The caller starts the network with `membership.events` (or forwards those events), and then calls `start`. See
 * docs/internals/membership.md.
 */

import { CarillonError, InvariantError, invariant } from '../../errors.ts'
import type { NetworkEvents } from '../../ports/network.ts'
import type { BootstrapDecision, BootstrapState } from './bootstrap-paxos.ts'
import { Bootstrapper, MeshSearch, SoloBootstrapper, soloBootstrapDecision } from './bootstrapper.ts'
import { Gossip, type GossipContext } from './gossip.ts'
import { Handshake, type HandshakeContext } from './handshake.ts'
import { ADDRESSES_MAX } from './member-codec.ts'
import { Members } from './members.ts'
import type { MemberHello, RejectionCode } from './messages.ts'
import {
  checkOptions,
  HostNotifier,
  type MembershipHost,
  type MembershipOptions,
  type MembershipPorts,
  type MembershipSelf,
  ownRecord,
} from './options.ts'
import { type ConnectedPeer, Peers } from './peers.ts'
import { appendStart, MembershipDisk } from './persistence.ts'
import { forgetStore, leaveMesh, type RemovalContext } from './removal.ts'
import { MAINTENANCE_INTERVALS, quorumOf, scaleByHealth, TIMINGS, Ticker, type Timings } from './timings.ts'
import type { MemberRecord, MemberView, StoreId } from './view.ts'

const NO_VIEW_ID = '0'.repeat(16)

export class Membership {
  readonly #ports: MembershipPorts
  readonly #options: MembershipOptions
  readonly #hostNotifier: HostNotifier
  readonly #self: MembershipSelf
  readonly #timings: Timings
  readonly #disk: MembershipDisk
  readonly #peers: Peers
  readonly #gossip: Gossip
  #members: Members | undefined
  #handshake: Handshake | undefined
  #bootstrapper: Bootstrapper | undefined
  #soloBootstrapper: SoloBootstrapper | undefined
  #mesh: BootstrapDecision | undefined
  #admitted = false
  #exclusionReason: 'REMOVED' | 'STORE_ROLLED_BACK' | undefined
  #state: 'new' | 'running' | 'stopped' = 'new'
  readonly #ticker: Ticker
  #nextGossipAt = 0
  #nextMaintenanceAt = 0
  #flushAt = 0
  #nextAwayPingAt = 0
  #view: MemberView | undefined
  #isJoiningMesh = false
  #leaving = false

  constructor(
    ports: MembershipPorts,
    options: MembershipOptions,
    self: MembershipSelf,
    host: MembershipHost,
  ) {
    checkOptions(options)
    if (self.node !== ports.network.self)
      throw new InvariantError(
        `membership uses the node ID ${self.node}, but the network uses ${ports.network.self}`,
      )
    this.#ports = ports
    this.#options = options
    this.#self = self
    this.#hostNotifier = new HostNotifier(ports.clock, host)
    this.#timings = TIMINGS[options.profile]
    this.#disk = new MembershipDisk(ports.store, error => this.#fail(error))
    this.#peers = new Peers(ports.network)
    this.#gossip = new Gossip(this.#context())
    this.#ticker = new Ticker(ports.clock, this.#timings.beatMs, {
      isBusy: () => this.#isBusy,
      nextAt: () =>
        Math.min(
          this.#nextMaintenanceAt + MAINTENANCE_INTERVALS.slackMs,
          this.#loadedMembers().detector.nextProbeAt,
        ),
      tick: (now, late) => this.#runOrFail(() => this.#tick(now, late)),
    })
  }

  /** Network event handlers. Before `start`, connections are recorded and frames are dropped. */
  readonly events: NetworkEvents = {
    connected: (node, address) => this.#runOrFail(() => this.#onConnected(node, address)),
    disconnected: (node, why) => this.#runOrFail(() => this.#onDisconnected(node, why)),
    dialFailed: (address, why) => this.#runOrFail(() => this.#onDialFailed(address, why)),
    frame: (node, channel, frame) => {
      if (channel !== 'liveness' || this.#state !== 'running') return
      this.#runOrFail(() => this.#gossip.receive(node, frame, this.#now()))
    },
    drained: () => {},
  }

  /** Loads the persisted state, syncs a record of this start, and starts the protocol. */
  async start(): Promise<void> {
    if (this.#state !== 'new')
      throw new InvariantError(`membership was started twice (its state is ${this.#state})`)
    const stored = await this.#disk.load()
    const starts = appendStart(stored.starts, this.#self)
    const now = this.#now()
    const members = this.#makeMembers(now)
    members.load(stored.members, now)
    this.#members = members
    this.#mesh = stored.mesh
    this.#disk.putStarts(starts)
    if (members.roster.isRemoved(this.#self.store)) this.#exclusionReason = 'REMOVED'
    else if (stored.mesh !== undefined && members.roster.has(this.#self.store)) {
      members.addSelf()
      this.#admitted = true
    }
    await this.#disk.synced()
    if (this.#state !== 'new') return
    this.#handshake = new Handshake(this.#context(), starts)
    this.#state = 'running'
    this.#startBootstrap(stored.founding, this.#now())
    this.#runMaintenance(this.#now())
    for (const peer of this.#peers.all) this.#handshake.sendHello(peer, this.#now())
    if (this.#admitted) this.#notifyJoined()
    else if (this.#exclusionReason !== undefined)
      this.#hostNotifier.refused(this.#exclusionReason, removedReason(this.#self.store))
    this.#ticker.start()
  }

  /** Announces the shutdown to every peer, so that none takes it for a failure, and flushes pending writes. */
  async stop(): Promise<void> {
    const ran = this.#state === 'running'
    if (ran && this.#admitted)
      this.#gossip.sendUrgent(this.#loadedMembers().shutdownUpdate(), Number.POSITIVE_INFINITY)
    this.#state = 'stopped'
    this.#ticker.stop()
    if (ran) this.#members?.flush()
    await this.#disk.close()
    this.#hostNotifier.end()
  }

  /** Removes this member from all replica sets before it leaves, so that peers copy its data. This cannot be undone. */
  withdraw(): void {
    this.#assertMember()
    this.#loadedMembers().withdraw()
  }

  /**
   * Removes this member from the mesh permanently. Resolves when a peer confirms the removal, or after `LEAVE_MS_MAX`.
   */
  async leave(): Promise<void> {
    this.#assertMember()
    this.#leaving = true
    await leaveMesh(this.#self.store, this.#removalContext())
  }

  /** Permanently removes a member that is not live. Waits briefly for the live peers to confirm the removal. */
  async forget(store: StoreId): Promise<void> {
    this.#assertMember()
    return forgetStore(store, this.#removalContext())
  }

  #removalContext(): RemovalContext {
    return {
      clock: this.#ports.clock,
      members: this.#loadedMembers(),
      gossip: this.#gossip,
      retryMs: this.#timings.helloMs,
      isRunning: () => this.#state === 'running',
    }
  }

  get view(): MemberView {
    this.#view ??= this.#makeView()
    return this.#view
  }

  /** The current view id; zeros before there is a mesh. */
  get viewId(): string {
    const mesh = this.#mesh
    if (mesh === undefined || this.#members === undefined) return NO_VIEW_ID
    return this.#members.roster.hash(mesh.ranges, mesh.replicas)
  }

  get meshId(): string | undefined {
    return this.#mesh?.meshId
  }

  /** During bootstrap, the number of expected members and of connected members (`here`). */
  get bootstrapProgress(): { readonly expect: number; readonly here: number } | undefined {
    return (
      this.#bootstrapper && { expect: this.#bootstrapper.quorum, here: this.#bootstrapper.connectedCount }
    )
  }

  /** True if this new member is connected to a mesh that has not admitted it yet. */
  get awaitsAdmission(): boolean {
    return this.#mesh === undefined && [...this.#peers.all].some(({ hello }) => hello?.admitted === true)
  }

  get isAdmitted(): boolean {
    return this.#admitted
  }

  /** True once this member has withdrawn from all replica sets. */
  get isWithdrawn(): boolean {
    return this.#members?.isWithdrawn === true
  }

  /** The members that bootstrapped the mesh. The list is the same on every member. */
  get founders(): readonly StoreId[] {
    return this.#mesh?.founders.map(({ store }) => store) ?? []
  }

  /** True if this member helped to bootstrap the mesh, so its initial ranges had no data to copy. */
  get isFounder(): boolean {
    return this.founders.includes(this.#self.store)
  }

  /** The write quorum W. It is Infinity unless this member is currently admitted to a mesh. */
  get quorum(): number {
    if (!this.#admitted || this.#mesh === undefined || this.#members === undefined) return Infinity
    // A leaving member does not count itself.
    const size = this.#members.roster.size - (this.#members.isWithdrawn ? 1 : 0)
    return quorumOf(this.#mesh.replicas, size)
  }

  /** Live members under suspicion; they count as live. */
  get suspects(): StoreId[] {
    return [...(this.#members?.detector.suspects ?? [])]
  }

  /**
   * Records a frame on another channel as proof that the node is alive. Returns the node's member ID if its hello has
   * arrived.
   */
  markAlive(node: string): StoreId | undefined {
    const store = this.#peers.get(node)?.hello?.record.store
    if (store !== undefined) this.#members?.markAlive(store, this.#now())
    return store
  }

  ping(store: StoreId): void {
    this.#members?.detector.ping(store, this.#now())
  }

  /** Returns true if the member has left or was forgotten. Its node can return only with a new member ID. */
  isRemoved(store: StoreId): boolean {
    return this.#members?.roster.isRemoved(store) === true
  }

  /** Returns true if the member is unreachable and a node has witnessed its crash. Silence alone is not enough. */
  hasCrashed(store: StoreId): boolean {
    return this.#members?.hasCrashed(store) === true
  }

  /** Returns true if the member is unreachable, and has announced its shutdown to this node. */
  hasShutDown(store: StoreId): boolean {
    return this.#members?.hasShutDown(store) === true
  }

  /** Exchanges full states with a member whose messages show a different view. */
  exchangeViews(store: StoreId): void {
    const peer = this.#state === 'running' && this.#admitted ? this.#peers.of(store) : undefined
    if (peer !== undefined) this.#gossip.sendState(peer, true, this.#now())
  }

  /**
   * Sends a connected node the reason why it is rejected. The message uses the code NOT_ADMITTED, because all released
   * versions show that code to their operator.
   */
  reject(node: string, reason: string): void {
    const record = this.#peers.get(node)?.hello?.record
    if (record !== undefined) this.#handshake?.reject(node, record, 'NOT_ADMITTED', reason)
  }

  /**
   * Handles a node's report that another running process has this node's key. Only a member of this mesh is believed. A
   * store that supports failover ignores the report, because its previous holder stops when it misses the lease.
   */
  rejectedAsClone(node: string, reason: string): void {
    if (this.#state !== 'running' || this.#options.isAdoptable === true) return
    const isMember = [...this.#loadedMembers().roster.membersOfNode(node)].length > 0
    if (isMember || this.#mesh === undefined)
      this.#runOrFail(() => this.#exclude('STORE_ROLLED_BACK', reason))
  }

  #onConnected(node: string, address: string | undefined): void {
    const now = this.#now()
    const peer = this.#peers.connected(node, address, now)
    if (this.#state !== 'running') return
    // The connection may have shown which of this node's addresses works.
    this.#loadedMembers().setAddresses(this.#ownAddresses())
    this.#handshake?.sendHello(peer, now)
  }

  #onDisconnected(node: string, why: 'closed' | 'reset' | 'timeout'): void {
    const now = this.#now()
    const store = this.#peers.disconnected(node, now)
    if (this.#state !== 'running' || store === undefined || why !== 'reset') return
    this.#members?.onConnectionReset(store, now)
    this.#dial(now)
  }

  #onDialFailed(address: string, why: string): void {
    if (this.#state !== 'running' || why !== 'refused') return
    this.#loadedMembers().dialRefused(address, node => this.#peers.get(node) !== undefined, this.#now())
  }

  /** True if frequent ticks are needed because admission, a hello, a probe or gossip is pending. */
  get #isBusy(): boolean {
    if (!this.#admitted || this.#bootstrapper !== undefined || this.#soloBootstrapper !== undefined)
      return true
    const { detector, hasDisputes, hasPendingUpdates } = this.#loadedMembers()
    return (
      detector.isWaiting ||
      hasDisputes ||
      (hasPendingUpdates && this.#peers.hasAny) ||
      this.#peers.hasPendingHandshake
    )
  }

  #tick(now: number, late: number): void {
    const handshake = this.#handshake as Handshake
    handshake.tick(now)
    this.#bootstrapper?.tick(now)
    if (this.#soloBootstrapper?.shouldBootstrap(now)) this.#bootstrapSolo()
    if (this.#admitted) {
      const members = this.#loadedMembers()
      members.detector.tick(now, late)
      members.settleDisputes(now)
      if (now >= this.#nextGossipAt && members.hasPendingUpdates) {
        this.#nextGossipAt = now + this.#timings.gossipMs
        this.#gossip.gossip()
      }
    }
    if (now >= this.#nextMaintenanceAt) this.#runMaintenance(now)
  }

  #runMaintenance(now: number): void {
    this.#nextMaintenanceAt = now + MAINTENANCE_INTERVALS.beatMs
    const members = this.#loadedMembers()
    members.setAddresses(this.#ownAddresses())
    this.#dial(now)
    if (!this.#admitted) return
    members.slowTick(
      now,
      this.#mesh?.isKeptOnce === true ? Number.POSITIVE_INFINITY : this.#options.goneAfterMs,
    )
    if (now >= this.#flushAt) {
      this.#flushAt = now + MAINTENANCE_INTERVALS.flushMs
      members.flush()
    }
    if (now < this.#nextAwayPingAt) return
    this.#nextAwayPingAt = now + scaleByHealth(5 * this.#timings.probeMs, members.detector.health)
    this.#gossip.pingNonLiveMember()
  }

  #dial(now: number): void {
    const members = this.#loadedMembers()
    const dials = this.#exclusionReason === undefined
    const founders = this.#mesh === undefined ? (this.#bootstrapper?.addresses ?? []) : []
    this.#peers.dial(
      {
        seeds: dials ? [...this.#options.join, ...founders] : [],
        own: this.#ports.network.addresses,
        members: dials ? members.roster.records : [],
        fallbackMs: this.#timings.dialFallbackMs,
        awaitsRedial: store => members.crash.awaitsRedial(store, now),
      },
      now,
    )
  }

  #ownAddresses(): readonly string[] {
    return this.#ports.network.addresses.slice(0, ADDRESSES_MAX)
  }

  #makeMembers(now: number): Members {
    const { random } = this.#ports
    const own = ownRecord(this.#self, this.#options, this.#ownAddresses())
    const [disk, self, options, timings] = [this.#disk, this.#self, this.#options, this.#timings]
    const probeRestMs = (): number => (this.#mesh?.isKeptOnce === true ? (options.probeRestMs ?? 0) : 0)
    const deps = { random, disk, self, options, timings, now, probeRestMs }
    const gossip = this.#gossip
    return new Members(deps, own, {
      now: () => this.#now(),
      isConnected: store => this.#peers.of(store) !== undefined,
      changed: () => this.#onViewChanged(),
      updateQueued: () => this.#ticker.reschedule(),
      suspected: store => this.#hostNotifier.later(host => host.suspected(store)),
      refuted: store => this.#hostNotifier.later(host => host.refuted(store)),
      rolledBack: reason => this.#exclude('STORE_ROLLED_BACK', reason),
      removed: () => this.#exclude('REMOVED', removedReason(this.#self.store)),
      sendUrgent: news => gossip.sendUrgent(news, this.#timings.gossipFanout),
      helpers: store => {
        const stores = gossip.livePeers().map(peer => (peer.hello as MemberHello).record.store)
        return stores.filter(helper => helper !== store)
      },
      ping: (store, seq) => gossip.ping(store, seq),
      pingThrough: (helper, store, seq) => gossip.pingThrough(helper, store, seq),
      nack: (asker, seq) => gossip.send(asker, { type: 'nack', seq }),
      ackIndirectly: (asker, seq) => gossip.ack(asker, seq),
    })
  }

  /** Builds the context for `Handshake` and `Gossip`. */
  #context(): GossipContext & HandshakeContext {
    return {
      network: this.#ports.network,
      random: this.#ports.random,
      self: this.#self,
      options: this.#options,
      timings: this.#timings,
      peers: this.#peers,
      answered: sentAt => this.#hostNotifier.later(host => host.answered?.(sentAt)),
      members: () => this.#loadedMembers(),
      handshake: () => this.#handshake as Handshake,
      bootstrapper: () => this.#bootstrapper,
      mesh: () => this.#mesh,
      meshId: () => this.#mesh?.meshId,
      isAdmitted: () => this.#admitted,
      mayEnter: () => this.#exclusionReason === undefined,
      viewId: () => this.viewId,
      send: (node, message) => this.#gossip.send(node, message),
      sendState: (peer, want, now) => this.#gossip.sendState(peer, want, now),
      checkVersion: (peer, done) => this.#checkVersion(peer, done),
      replicaSets: () => this.#ports.replicaSets?.() ?? 'empty',
      commit: after => this.#disk.commit(after),
      adopt: (mesh, records) => this.#joinMesh(mesh, records),
      onRejected: (code, reason) => this.#onRejection(code, reason),
    }
  }

  #checkVersion(peer: ConnectedPeer, done: (rejection: string | undefined, now: number) => void): void {
    const { checkVersion } = this.#ports
    if (checkVersion === undefined) return done(undefined, this.#now())
    checkVersion(peer.node, rejection => {
      if (this.#state === 'running' && this.#peers.get(peer.node) === peer)
        this.#runOrFail(() => done(rejection, this.#now()))
    })
  }

  /**
   * Chooses how a member without a mesh starts. With `expect`, it participates in a bootstrap. With only `join`, it
   * waits for admission. With neither, it bootstraps by itself. It also does so if `foundsAlone` is true and it finds
   * no peer.
   */
  #startBootstrap(state: BootstrapState | undefined, now: number): void {
    if (this.#mesh !== undefined || this.#exclusionReason !== undefined || this.#options.role !== 'node')
      return
    const { join, ranges, replicas, isAdoptable, foundsAlone } = this.#options
    const [members, timings, context] = [this.#loadedMembers(), this.#timings, this.#context()]
    const search = new MeshSearch(context, { join, timings }, now)
    // If the node restarts without `mesh.expect`, use the saved value, because its earlier Paxos promise is still
    // binding.
    const expect = this.#options.expect ?? state?.expect
    if (expect === undefined && join.length === 0) return this.#bootstrapSolo()
    if (foundsAlone !== undefined) {
      const isAlone = (): boolean => expect === undefined || this.#bootstrapper?.isAlone === true
      this.#soloBootstrapper = new SoloBootstrapper(search, {
        foundsAlone: () => isAlone() && foundsAlone(),
        timings,
      })
    }
    if (expect === undefined) return
    if (state !== undefined && state.expect !== expect) {
      const reason = `this node was first started with mesh.expect ${state.expect}, but the option is now ${expect}. Restore the old value, or start with an empty data directory`
      this.#hostNotifier.refused('EXPECT_DIFFERS', reason)
      return
    }
    this.#bootstrapper = new Bootstrapper(
      { ...context, members, disk: this.#disk, search },
      { self: this.#self.store, expect, ranges, replicas, isAdoptable, timings, seeded: join.length > 0 },
      {
        decided: value => this.#joinMesh(value, value.founders),
        refused: (code, reason) => this.#hostNotifier.refused(code, reason),
      },
      state,
      now,
    )
  }

  #bootstrapSolo(): void {
    // Stop participating in any other bootstrap.
    this.#bootstrapper = this.#soloBootstrapper = undefined
    const mesh = soloBootstrapDecision(this.#ports.random, this.#loadedMembers().own, this.#options)
    this.#joinMesh(mesh, mesh.founders)
  }

  /**
   * Joins the given mesh. The bootstrap decision and the roster are synced in one batch before this node acts as a
   * member.
   */
  #joinMesh(mesh: BootstrapDecision, records: readonly MemberRecord[]): void {
    if (this.#admitted || this.#isJoiningMesh || this.#exclusionReason !== undefined) return
    const members = this.#loadedMembers()
    // If this member is not among the founders, it asks them for admission later.
    const within = records.some(({ store }) => store === this.#self.store)
    this.#isJoiningMesh = true
    this.#disk.putMesh(mesh)
    if (within) members.addSelf()
    const { admissionWrite } = this.#ports
    const isFounder = mesh.founders.some(({ store }) => store === this.#self.store)
    if (within && !isFounder && admissionWrite !== undefined) this.#disk.add(admissionWrite())
    for (const record of records) members.merge(record)
    this.#disk.commit(() => {
      this.#isJoiningMesh = false
      this.#mesh = mesh
      this.#bootstrapper = this.#soloBootstrapper = undefined
      if (!within || this.#exclusionReason !== undefined) return
      this.#admitted = true
      this.#notifyJoined()
      // The hello announces the mesh to waiting peers, so that they can join.
      for (const peer of this.#peers.all) this.#handshake?.sendHello(peer, this.#now())
    })
  }

  #notifyJoined(): void {
    const mesh = this.#mesh as BootstrapDecision
    const { meshId, ranges, replicas } = mesh
    this.#hostNotifier.later(host => host.founded({ meshId, ranges, replicas }))
    this.#onViewChanged()
  }

  #onRejection(code: RejectionCode, reason: string): void {
    if (code === 'STORE_ROLLED_BACK' || code === 'REMOVED') this.#exclude(code, reason)
    else if (code === 'TOO_MANY_FRESH') this.#bootstrapper?.stop(reason)
    else this.#hostNotifier.refused(code, reason)
  }

  /** Ends this node's membership. It gives up all ownership, and can return only with a new member ID. */
  #exclude(code: 'REMOVED' | 'STORE_ROLLED_BACK', reason: string): void {
    if (this.#exclusionReason !== undefined) return
    this.#exclusionReason = code
    this.#admitted = false
    this.#bootstrapper = undefined
    this.#onViewChanged()
    if (code === 'STORE_ROLLED_BACK')
      this.#loadedMembers().discardOwnRecord(() => this.#hostNotifier.later(host => host.rolledBack(reason)))
    else if (!this.#leaving) this.#hostNotifier.refused(code, reason)
  }

  #onViewChanged(): void {
    this.#view = undefined
    this.#hostNotifier.viewMayHaveChanged(() =>
      this.#mesh === undefined ? undefined : { view: this.view, admitted: this.#admitted },
    )
  }

  #makeView(): MemberView {
    const { meshId, ranges, replicas, isKeptOnce } = this.#mesh ?? {
      meshId: undefined,
      isKeptOnce: undefined,
      ...this.#options,
    }
    const stores = meshId === undefined ? [] : (this.#members?.roster.stores() ?? [])
    const view = { id: this.viewId, meshId, ranges, replicas, stores }
    return isKeptOnce === true ? { ...view, isKeptOnce } : view
  }

  /** Runs `act`. If it throws, stops the membership protocol and notifies the host. */
  #runOrFail(act: () => void): void {
    try {
      act()
      this.#ticker.reschedule()
    } catch (error) {
      this.#fail(error)
    }
  }

  #fail(error: unknown): void {
    if (this.#state === 'stopped') return
    this.#state = 'stopped'
    this.#ticker.stop()
    this.#admitted = false
    this.#hostNotifier.end(error)
  }

  #assertMember(): void {
    if (this.#state !== 'running') throw new CarillonError('CLOSED', 'The node is not running.')
    if (!this.#admitted) throw new CarillonError('CONFLICT', 'This node has not joined a mesh yet.')
  }

  #loadedMembers(): Members {
    invariant(this.#members !== undefined, 'the member list was used before it was loaded from storage')
    return this.#members
  }

  #now(): number {
    return this.#ports.clock.monotonic()
  }
}

function removedReason(store: StoreId): string {
  return `the node with data store ${store} was removed from the mesh`
}
