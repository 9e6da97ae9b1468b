/**
 * Tracks which members belong to the mesh and which are live. It connects bootstrap, the handshake, the roster, the
 * failure detector and gossip to the ports. It owns their only timer and produces the view. It uses only the liveness
 * channel, and assumes only that frames arrive intact.
 *
 * The caller starts the network with `membership.events` (or forwards those events), and then calls `start`. See
 * docs/internals/membership.md.
 */

import { CarillonError, invariant } from '../../errors.ts'
import { waitUntil } from '../../lib/try-again.ts'
import type { Clock } from '../../ports/clock.ts'
import type { NetworkEvents } from '../../ports/network.ts'
import { Founder, foundedAlone, LoneFounder, MeshSearch } from './founder.ts'
import type { FoundingState, FoundingValue } from './founding.ts'
import { type ExchangeContext, Gossip } from './gossip.ts'
import { Handshake, type HandshakeContext } from './handshake.ts'
import { ADDRESSES_MAX } from './member-codec.ts'
import { Members } from './members.ts'
import type { MemberHello, RefusalCode } from './messages.ts'
import {
  checkOptions,
  HostCalls,
  type MembershipHost,
  type MembershipOptions,
  type MembershipPorts,
  type MembershipSelf,
  ownRecord,
} from './options.ts'
import { Peers } from './peers.ts'
import { MembershipDisk, startsWith } from './persistence.ts'
import { Heartbeat, quorumOf, SLOW, stretched, TIMINGS, type Timings } from './timings.ts'
import type { MemberRecord, MemberView, StoreId } from './view.ts'

const NO_VIEW = '0'.repeat(16)
const AWAY_NEWS_COUNT = 8

export class Membership {
  readonly #ports: MembershipPorts
  readonly #options: MembershipOptions
  readonly #calls: HostCalls
  readonly #self: MembershipSelf
  readonly #timings: Timings
  readonly #disk: MembershipDisk
  readonly #peers: Peers
  readonly #gossip: Gossip
  #members: Members | undefined
  #handshake: Handshake | undefined
  #founder: Founder | undefined
  #loneFounder: LoneFounder | undefined
  #mesh: FoundingValue | undefined
  #admitted = false
  #shutOut: 'REMOVED' | 'STORE_ROLLED_BACK' | undefined
  #state: 'new' | 'running' | 'stopped' = 'new'
  readonly #heartbeat: Heartbeat
  #newsAt = 0
  #slowAt = 0
  #flushAt = 0
  #knockAt = 0
  #view: MemberView | undefined
  #adopting = false
  #leaving = false

  constructor(
    ports: MembershipPorts,
    options: MembershipOptions,
    self: MembershipSelf,
    host: MembershipHost,
  ) {
    checkOptions(options)
    invariant(self.node === ports.network.self, 'membership speaks for the node that the network proves')
    this.#ports = ports
    this.#options = options
    this.#self = self
    this.#calls = new HostCalls(ports.clock, host)
    this.#timings = TIMINGS[options.profile]
    this.#disk = new MembershipDisk(ports.store, error => this.#fail(error))
    this.#peers = new Peers(ports.network)
    this.#gossip = new Gossip(this.#context())
    this.#heartbeat = new Heartbeat(ports.clock, this.#timings.beatMs, {
      isBusy: () => this.#isBusy,
      nextAt: () => Math.min(this.#slowAt + SLOW.slackMs, this.#loaded().detector.nextProbeAt),
      beat: (now, late) => this.#guard(() => this.#beat(now, late)),
    })
  }

  /** Network event handlers. Before `start`, connections are recorded and frames are dropped. */
  readonly events: NetworkEvents = {
    connected: (node, address) => this.#guard(() => this.#onConnected(node, address)),
    disconnected: (node, why) => this.#guard(() => this.#onDisconnected(node, why)),
    dialFailed: (address, why) => this.#guard(() => this.#onDialFailed(address, why)),
    frame: (node, plane, frame) => {
      if (plane !== 'liveness' || this.#state !== 'running') return
      this.#guard(() => this.#gossip.receive(node, frame, this.#now()))
    },
    drained: () => {},
  }

  /** Loads the persisted state, syncs a record of this start, and starts the protocol. */
  async start(): Promise<void> {
    invariant(this.#state === 'new', 'membership is started once')
    const kept = await this.#disk.load()
    const starts = startsWith(kept.starts, this.#self)
    const now = this.#now()
    const members = this.#makeMembers(now)
    members.load(kept.members, now)
    this.#members = members
    this.#mesh = kept.mesh
    this.#disk.putStarts(starts)
    if (members.roster.isRemoved(this.#self.store)) this.#shutOut = 'REMOVED'
    else if (kept.mesh !== undefined && members.roster.has(this.#self.store)) {
      members.enter()
      this.#admitted = true
    }
    await this.#disk.synced()
    if (this.#state !== 'new') return
    this.#handshake = new Handshake(this.#context(), starts)
    this.#state = 'running'
    this.#makeFounder(kept.founding, this.#now())
    this.#slowBeat(this.#now())
    for (const peer of this.#peers.all) this.#handshake.sendHello(peer, this.#now())
    if (this.#admitted) this.#announce()
    else if (this.#shutOut !== undefined) this.#calls.refused(this.#shutOut, removedLine(this.#self.store))
    this.#heartbeat.start()
  }

  /** Announces the shutdown, so that peers need not detect it, and flushes pending writes. */
  async stop(): Promise<void> {
    const ran = this.#state === 'running'
    if (ran && this.#admitted) this.#gossip.urgent(this.#loaded().awayNews(), AWAY_NEWS_COUNT)
    this.#state = 'stopped'
    this.#heartbeat.stop()
    if (ran) this.#members?.flush()
    await this.#disk.close()
    this.#calls.end()
  }

  /** Removes this member from all replica sets before it leaves, so that peers copy its data. This cannot be undone. */
  withdraw(): void {
    this.#assertMember()
    this.#loaded().withdraw()
  }

  /**
   * Removes this member from the mesh permanently. Resolves when a peer confirms the removal, or after `LEAVE_MS_MAX`.
   */
  async leave(): Promise<void> {
    this.#assertMember()
    this.#leaving = true
    await leaveMesh(this.#self.store, {
      clock: this.#ports.clock,
      members: this.#loaded(),
      gossip: this.#gossip,
      retryMs: this.#timings.helloMs,
      isRunning: () => this.#state === 'running',
    })
  }

  /** Permanently removes a member that is not live. Resolves when the removal marker is synced locally. */
  async forget(store: StoreId): Promise<void> {
    this.#assertMember()
    return forgetStore(store, this.#loaded())
  }

  get view(): MemberView {
    this.#view ??= this.#makeView()
    return this.#view
  }

  /** The current view id; zeros before there is a mesh. */
  get viewId(): string {
    const mesh = this.#mesh
    if (mesh === undefined || this.#members === undefined) return NO_VIEW
    return this.#members.roster.hash(mesh.ranges, mesh.replicas)
  }

  get meshId(): string | undefined {
    return this.#mesh?.meshId
  }

  /** During bootstrap, the number of expected members and of connected members (`here`). */
  get founding(): { readonly expect: number; readonly here: number } | undefined {
    return this.#founder && { expect: this.#founder.expect, here: this.#founder.here }
  }

  get isAdmitted(): boolean {
    return this.#admitted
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
  heard(node: string): StoreId | undefined {
    const store = this.#peers.get(node)?.hello?.record.store
    if (store !== undefined) this.#members?.heard(store, this.#now())
    return store
  }

  /** Returns true if the member has left or was forgotten. Its node can return only with a new member ID. */
  isRemoved(store: StoreId): boolean {
    return this.#members?.roster.isRemoved(store) === true
  }

  /** Exchanges full states with a member whose messages show a different view. */
  exchangeViews(store: StoreId): void {
    const peer = this.#state === 'running' && this.#admitted ? this.#peers.of(store) : undefined
    if (peer !== undefined) this.#gossip.sendState(peer, true, this.#now())
  }

  /** Sends a connected node the reason for its rejection. Every release reports this code to its operator. */
  reject(node: string, reason: string): void {
    const record = this.#peers.get(node)?.hello?.record
    if (record !== undefined) this.#handshake?.refuse(node, record, 'NOT_ADMITTED', reason)
  }

  #onConnected(node: string, address: string | undefined): void {
    const now = this.#now()
    const peer = this.#peers.connected(node, address, now)
    if (this.#state === 'running') this.#handshake?.sendHello(peer, now)
  }

  #onDisconnected(node: string, why: 'closed' | 'reset' | 'timeout'): void {
    const now = this.#now()
    const store = this.#peers.disconnected(node, now)
    if (this.#state !== 'running' || store === undefined || why !== 'reset') return
    this.#members?.reset(store, now)
    this.#dial(now)
  }

  #onDialFailed(address: string, why: string): void {
    if (this.#state !== 'running' || why !== 'refused') return
    this.#loaded().dialRefused(address, node => this.#peers.get(node) !== undefined, this.#now())
  }

  /** True if frequent ticks are needed because admission, a hello, a probe or gossip is pending. */
  get #isBusy(): boolean {
    if (!this.#admitted || this.#founder !== undefined || this.#loneFounder !== undefined) return true
    const { detector, newsWaiting } = this.#loaded()
    return detector.isWaiting || (newsWaiting && this.#peers.hasAny) || this.#peers.hasUnmet
  }

  #beat(now: number, late: number): void {
    const handshake = this.#handshake as Handshake
    handshake.beat(now)
    this.#founder?.beat(now)
    if (this.#loneFounder?.isTime(now)) this.#foundAlone()
    if (this.#admitted) {
      const members = this.#loaded()
      members.detector.beat(now, late)
      if (now >= this.#newsAt && members.newsWaiting) {
        this.#newsAt = now + this.#timings.gossipMs
        this.#gossip.gossip()
      }
    }
    if (now >= this.#slowAt) this.#slowBeat(now)
  }

  #slowBeat(now: number): void {
    this.#slowAt = now + SLOW.beatMs
    const members = this.#loaded()
    this.#dial(now)
    if (!this.#admitted) return
    members.slowBeat(
      now,
      this.#mesh?.isKeptOnce === true ? Number.POSITIVE_INFINITY : this.#options.goneAfterMs,
    )
    if (now >= this.#flushAt) {
      this.#flushAt = now + SLOW.flushMs
      members.flush()
    }
    if (now < this.#knockAt) return
    this.#knockAt = now + stretched(5 * this.#timings.probeMs, members.detector.health)
    this.#gossip.pingAway()
  }

  #dial(now: number): void {
    const members = this.#loaded()
    const dials = this.#shutOut === undefined
    const founders = this.#mesh === undefined ? (this.#founder?.addresses ?? []) : []
    this.#peers.dial(
      {
        seeds: dials ? [...this.#options.join, ...founders] : [],
        own: this.#ports.network.addresses,
        members: dials ? members.roster.records : [],
        fallbackMs: this.#timings.dialFallbackMs,
        crashWaits: store => members.crash.waits(store, now),
      },
      now,
    )
  }

  #makeMembers(now: number): Members {
    const { random, network } = this.#ports
    const own = ownRecord(this.#self, this.#options, network.addresses.slice(0, ADDRESSES_MAX))
    const [disk, self, options, timings] = [this.#disk, this.#self, this.#options, this.#timings]
    const probeRestMs = (): number => (this.#mesh?.isKeptOnce === true ? (options.probeRestMs ?? 0) : 0)
    const deps = { random, disk, self, options, timings, now, probeRestMs }
    const gossip = this.#gossip
    return new Members(deps, own, {
      now: () => this.#now(),
      changed: () => this.#changed(),
      newsCame: () => this.#heartbeat.retime(),
      suspected: store => this.#calls.later(host => host.suspected(store)),
      refuted: store => this.#calls.later(host => host.refuted(store)),
      rolledBack: line => this.#shut('STORE_ROLLED_BACK', line),
      removed: () => this.#shut('REMOVED', removedLine(this.#self.store)),
      urgent: news => gossip.urgent(news, this.#timings.gossipFanout),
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
  #context(): ExchangeContext & HandshakeContext {
    return {
      network: this.#ports.network,
      random: this.#ports.random,
      self: this.#self,
      options: this.#options,
      timings: this.#timings,
      peers: this.#peers,
      members: () => this.#loaded(),
      handshake: () => this.#handshake as Handshake,
      founder: () => this.#founder,
      mesh: () => this.#mesh,
      meshId: () => this.#mesh?.meshId,
      isAdmitted: () => this.#admitted,
      mayEnter: () => this.#shutOut === undefined,
      viewId: () => this.viewId,
      send: (node, message) => this.#gossip.send(node, message),
      sendState: (peer, want, now) => this.#gossip.sendState(peer, want, now),
      commit: after => this.#disk.commit(after),
      adopt: (mesh, records) => this.#adopt(mesh, records),
      refusedBy: (code, line) => this.#onRefusal(code, line),
    }
  }

  /**
   * Chooses how a member without a mesh starts. With `expect`, it participates in a bootstrap. With only `join`, it
   * waits for admission. With neither, it bootstraps by itself. It also does so if `foundsAlone` is true and it finds
   * no peer.
   */
  #makeFounder(state: FoundingState | undefined, now: number): void {
    if (this.#mesh !== undefined || this.#shutOut !== undefined || this.#options.role !== 'node') return
    const { join, ranges, replicas, isAdoptable, foundsAlone } = this.#options
    const [members, timings, context] = [this.#loaded(), this.#timings, this.#context()]
    const search = new MeshSearch(context, { join, timings }, now)
    // A persisted promise still applies if the node restarts without `expect`.
    const expect = this.#options.expect ?? state?.expect
    if (expect === undefined && join.length === 0) return this.#foundAlone()
    if (foundsAlone !== undefined) {
      const isAlone = (): boolean => expect === undefined || this.#founder?.isAlone === true
      this.#loneFounder = new LoneFounder(search, { foundsAlone: () => isAlone() && foundsAlone(), timings })
    }
    if (expect === undefined) return
    if (state !== undefined && state.expect !== expect) {
      const line = `this node was first started with mesh.expect ${state.expect}, but the option is now ${expect}. Restore the old value, or start with an empty data directory`
      this.#calls.refused('EXPECT_DIFFERS', line)
      return
    }
    this.#founder = new Founder(
      { ...context, members, disk: this.#disk, search },
      { self: this.#self.store, expect, ranges, replicas, isAdoptable, timings, seeded: join.length > 0 },
      {
        decided: value => this.#adopt(value, value.founders),
        refused: (code, line) => this.#calls.refused(code, line),
      },
      state,
      now,
    )
  }

  #foundAlone(): void {
    // Stop participating in any other bootstrap.
    this.#founder = this.#loneFounder = undefined
    const mesh = foundedAlone(this.#ports.random, this.#loaded().own, this.#options)
    this.#adopt(mesh, mesh.founders)
  }

  /**
   * Joins the given mesh. The bootstrap decision and the roster are synced in one batch before this node acts as a
   * member.
   */
  #adopt(mesh: FoundingValue, records: readonly MemberRecord[]): void {
    if (this.#admitted || this.#adopting || this.#shutOut !== undefined) return
    const members = this.#loaded()
    // If this member is not among the founders, it asks them for admission later.
    const within = records.some(({ store }) => store === this.#self.store)
    this.#adopting = true
    this.#disk.putMesh(mesh)
    if (within) members.enter()
    for (const record of records) members.merge(record)
    this.#disk.commit(() => {
      this.#adopting = false
      this.#mesh = mesh
      this.#founder = this.#loneFounder = undefined
      if (!within || this.#shutOut !== undefined) return
      this.#admitted = true
      this.#announce()
      // The hello announces the mesh to waiting peers, so that they can join.
      for (const peer of this.#peers.all) this.#handshake?.sendHello(peer, this.#now())
    })
  }

  #announce(): void {
    const mesh = this.#mesh as FoundingValue
    const { meshId, ranges, replicas } = mesh
    this.#calls.later(host => host.founded({ meshId, ranges, replicas }))
    this.#changed()
  }

  #onRefusal(code: RefusalCode, line: string): void {
    if (code === 'STORE_ROLLED_BACK' || code === 'REMOVED') this.#shut(code, line)
    else if (code === 'TOO_MANY_FRESH') this.#founder?.stop(line)
    else this.#calls.refused(code, line)
  }

  /** Ends this node's membership. It gives up all ownership, and can return only with a new member ID. */
  #shut(code: 'REMOVED' | 'STORE_ROLLED_BACK', line: string): void {
    if (this.#shutOut !== undefined) return
    this.#shutOut = code
    this.#admitted = false
    this.#founder = undefined
    this.#changed()
    if (code === 'STORE_ROLLED_BACK') this.#calls.later(host => host.rolledBack(line))
    else if (!this.#leaving) this.#calls.refused(code, line)
  }

  #changed(): void {
    this.#view = undefined
    this.#calls.viewMayHaveChanged(() =>
      this.#mesh === undefined ? undefined : { view: this.view, admitted: this.#admitted },
    )
  }

  #makeView(): MemberView {
    const { meshId, ranges, replicas, isKeptOnce } = this.#mesh ?? {
      ...{ meshId: undefined, isKeptOnce: undefined },
      ...this.#options,
    }
    const stores = meshId === undefined ? [] : (this.#members?.roster.stores() ?? [])
    const view = { id: this.viewId, meshId, ranges, replicas, stores }
    return isKeptOnce === true ? { ...view, isKeptOnce } : view
  }

  /** Runs `act`. If it throws, stops the membership protocol and notifies the host. */
  #guard(act: () => void): void {
    try {
      act()
      this.#heartbeat.retime()
    } catch (error) {
      this.#fail(error)
    }
  }

  #fail(error: unknown): void {
    if (this.#state === 'stopped') return
    this.#state = 'stopped'
    this.#heartbeat.stop()
    this.#admitted = false
    this.#calls.end(error)
  }

  #assertMember(): void {
    if (this.#state !== 'running') throw new CarillonError('CLOSED', 'The node is not running.')
    if (!this.#admitted) throw new CarillonError('CONFLICT', 'This node has not joined a mesh yet.')
  }

  #loaded(): Members {
    invariant(this.#members !== undefined, 'members are there once the disk is read')
    return this.#members
  }

  #now(): number {
    return this.#ports.clock.monotonic()
  }
}

// --- Permanent removal of a member, by itself (leave) or by an operator (forget). The removal marker is synced before
// it is sent. A leaving member also waits until a peer has the marker, because its own disk is about to disappear.

/** How long `leave` waits for a peer to confirm the removal marker. */
const LEAVE_MS_MAX = 5000
/** Number of peers that are sent the removal marker in each attempt. */
const TOLD = 3

interface DepartureContext {
  readonly clock: Clock
  readonly members: Members
  readonly gossip: Gossip
  readonly retryMs: number
  isRunning(): boolean
}

/**
 * Resolves when a peer confirms the removal marker. Also resolves if no member is connected or `LEAVE_MS_MAX` passes,
 * in which case the marker may exist only locally.
 */
async function leaveMesh(self: StoreId, context: DepartureContext): Promise<void> {
  const { clock, members, gossip } = context
  await new Promise<void>(resolve => {
    members.remove(self, resolve)
  })
  const isTold = (): boolean => {
    const peers = context.isRunning() && gossip.leaveHeard.size === 0 ? gossip.somePeers(TOLD) : []
    for (const { node } of peers) gossip.send(node, { type: 'state', want: true, records: [], marks: [self] })
    return peers.length === 0
  }
  await waitUntil(clock, isTold, { pauseMs: context.retryMs, forMs: LEAVE_MS_MAX })
}

/** Resolves when the removal marker is synced locally. Gossip then spreads it. */
async function forgetStore(store: StoreId, members: Members): Promise<void> {
  if (members.roster.isRemoved(store)) return
  const record = members.roster.get(store)
  if (record === undefined)
    throw new CarillonError('NOT_FOUND', `No node in the mesh has a data store with the id ${store}.`)
  if (record.state === 'live') {
    throw new CarillonError(
      'CONFLICT',
      `Cannot forget node ${record.node}, because it is live. Use \`carillon drain\` to remove a live node.`,
    )
  }
  await new Promise<void>(resolve => {
    members.remove(store, resolve)
  })
}

function removedLine(store: StoreId): string {
  return `the node with data store ${store} was removed from the mesh`
}
