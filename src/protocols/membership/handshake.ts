/**
 * Identifies the peer on a new connection. Both sides send hellos until each has confirmed the other's. Two members
 * then merge each other's records. A fresh member, which has no mesh yet, asks to be admitted. Two fresh members count
 * each other for bootstrap.
 *
 * Invariants
 * - H1 Two meshes never merge. No state is accepted from a peer with a different mesh ID (OTHER_MESH).
 * - H2 Only an admitted member admits others. It syncs the new member's record before sending the welcome.
 * - H3 A member that made a promise during bootstrap joins only a mesh with the same `expect`, because its vote may
 *   have been decisive.
 * - H4 A rejection names the start to which it applies, so a delayed rejection cannot affect a later start.
 * - H5 A new member waits for all chunks of a view (state-transfer.ts). With a partial view, it could mistake itself
 *   for a majority and claim other members' ranges.
 * - H6 A member whose store does not support failover cannot join an unreplicated mesh. If it failed, its ranges would
 *   be unavailable forever.
 * - H7 Both sides check the other's version before a join or a bootstrap. A member that is rejected after its admission would still
 *   count towards the quorum.
 */

import { AdmissionOrder, type ReplicaSetState } from './admission-order.ts'
import type { BootstrapDecision } from './bootstrap-paxos.ts'
import type { Bootstrapper } from './bootstrapper.ts'
import type { Members } from './members.ts'
import type {
  Envelope,
  MemberHello,
  MemberRole,
  MembershipMessage,
  OutgoingMessage,
  RejectionCode,
} from './messages.ts'
import type { MembershipOptions, MembershipSelf } from './options.ts'
import type { ConnectedPeer, Peers } from './peers.ts'
import type { StartupRecord } from './persistence.ts'
import type { StartClaim } from './rollback-check.ts'
import { stateChunks, WelcomeAssembler } from './state-transfer.ts'
import type { Timings } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

/** The parts of `Membership` that the handshake uses. */
export interface HandshakeContext {
  readonly self: MembershipSelf
  readonly options: MembershipOptions
  readonly timings: Timings
  readonly peers: Peers
  members(): Members
  bootstrapper(): Bootstrapper | undefined
  mesh(): BootstrapDecision | undefined
  isAdmitted(): boolean
  /**
   * Returns true if this member may join a mesh. It may not after it was removed, or after its data was found to be an
   * outdated copy.
   */
  mayEnter(): boolean
  viewId(): string
  send(node: string, message: OutgoingMessage): void
  /** See `MembershipPorts.checkVersion`. */
  checkVersion(peer: ConnectedPeer, done: (rejection: string | undefined, now: number) => void): void
  /** See `MembershipPorts.replicaSets`. */
  replicaSets(): ReplicaSetState
  /** Syncs the pending writes, then calls `after`. */
  commit(after: () => void): void
  /** Sends the full state. If `want` is true, also requests the peer's state. */
  sendState(peer: ConnectedPeer, want: boolean, now: number): void
  /** Makes this member part of the given mesh. */
  adopt(mesh: BootstrapDecision, records: readonly MemberRecord[]): void
  onRejected(code: RejectionCode, line: string): void
}

export class Handshake {
  readonly #context: HandshakeContext
  readonly #members: Members
  readonly #ownStartHistory: readonly StartupRecord[]
  /** The journal's synced sequence number when this process started. */
  readonly #journalSeqAtStartup: number
  readonly #welcomeAssembler: WelcomeAssembler
  readonly #admissionOrder: AdmissionOrder

  constructor(context: HandshakeContext, starts: readonly StartupRecord[]) {
    this.#context = context
    this.#members = context.members()
    this.#ownStartHistory = starts
    this.#journalSeqAtStartup = context.self.journalSeq()
    this.#welcomeAssembler = new WelcomeAssembler(context.options.limits.membersMax)
    this.#admissionOrder = new AdmissionOrder({
      retryMs: this.#joinRetryMs,
      replicaSets: () => context.replicaSets(),
      newNodes: () =>
        [...context.peers.all].filter(
          ({ hello }) => hello?.role === 'node' && !this.#members.roster.has(hello.record.store),
        ),
    })
  }

  get #joinRetryMs(): number {
    return 2 * this.#context.timings.helloMs
  }

  /**
   * Sends the handshake message that identifies this member. Set `want` to request a reply even after the handshake is
   * complete, in case the peer's state has changed.
   */
  sendHello(peer: ConnectedPeer, now: number, want = false): void {
    const { self, options, timings } = this.#context
    const bootstrapper = this.#context.bootstrapper()
    peer.nextHelloAt = now + timings.helloMs
    const role: MemberRole = options.role
    this.#context.send(peer.node, {
      type: 'hello',
      role,
      seen: peer.hello !== undefined,
      want: want || !peer.confirmed || peer.hello === undefined,
      admitted: this.#context.isAdmitted(),
      isKeptOnce: this.#context.mesh()?.isKeptOnce,
      record: this.#members.own,
      startSeq: this.#journalSeqAtStartup,
      journalSeq: self.journalSeq(),
      starts: this.#ownStartHistory
        .filter(start => start.boot !== self.boot)
        .map(({ boot, startId }) => ({ boot, startId })),
      expect: bootstrapper?.expect ?? 0,
      viewId: this.#context.viewId(),
      fresh: bootstrapper?.fresh() ?? [],
    })
  }

  /** Resends unanswered hellos and join requests. */
  tick(now: number): void {
    const { peers, options } = this.#context
    const asks = !this.#context.isAdmitted() && this.#context.mayEnter() && options.role === 'node'
    for (const peer of peers.handshaking) if (now >= peer.nextHelloAt) this.sendHello(peer, now)
    if (!asks) return
    for (const peer of peers.all) if (now >= peer.nextJoinAt) this.#requestJoin(peer, now)
  }

  onHello(peer: ConnectedPeer, envelope: Envelope, hello: MemberHello, now: number): void {
    const mayBootstrapTogether = this.#context.bootstrapper() !== undefined && envelope.meshId === undefined
    if (!mayBootstrapTogether || peer.hello !== undefined)
      return this.#acceptHello(peer, envelope, hello, now)
    this.#context.checkVersion(peer, (rejection, checkedAt) => {
      if (peer.hello !== undefined) return
      if (rejection === undefined) return this.#acceptHello(peer, envelope, hello, checkedAt)
      this.reject(peer.node, hello.record, 'NOT_ADMITTED', rejection)
      this.#context.onRejected('NOT_ADMITTED', rejection)
    })
  }

  #acceptHello(peer: ConnectedPeer, envelope: Envelope, hello: MemberHello, now: number): void {
    const { self, peers } = this.#context
    const { record } = hello
    if (record.node !== peer.node) return
    if (hello.seen) peer.confirmed = true
    const mesh = this.#context.mesh()
    if (mesh !== undefined && envelope.meshId !== undefined && mesh.meshId !== envelope.meshId) {
      this.#onOtherMesh(peer, hello, envelope.meshId, now)
      return
    }
    const why = this.#rejectionFor(hello)
    if (why !== undefined) {
      this.reject(peer.node, record, why.code, why.line)
      return
    }
    const known = peer.hello?.record.startId === record.startId
    if (!known && !this.#members.roster.has(record.store)) {
      const strangers = peers.countNonMembers(store => this.#members.roster.has(store))
      // Too many non-members are connected. The peer repeats its hello until one of them is admitted or disconnects.
      if (strangers >= this.#context.options.limits.strangersMax) return
    }
    const hasJustJoined = known && peer.hello?.admitted === false && hello.admitted
    peers.recordHello(peer, hello, envelope.meshId)
    if (mesh !== undefined && envelope.meshId === mesh.meshId) {
      if (hello.admitted) this.#onMemberHello(peer, hello, now)
      // A welcome has no removal markers, and a new member ignores states until its admission is synced.
      if (hasJustJoined && this.#members.roster.removedCount > 0) this.#context.sendState(peer, false, now)
    } else if (
      mesh === undefined &&
      envelope.meshId === undefined &&
      hello.role === 'node' &&
      !hello.admitted
    ) {
      const bootstrapper = this.#context.bootstrapper()
      bootstrapper?.onHello(hello, now)
      if (bootstrapper !== undefined && hello.expect > 0 && hello.expect !== bootstrapper.expect) {
        const line = `${self.node} expects ${bootstrapper.expect} nodes in the new mesh, but ${record.node} expects ${hello.expect}. Set the same mesh.expect on all nodes`
        this.reject(peer.node, record, 'EXPECT_DIFFERS', line)
      }
    }
    if (hello.want) this.sendHello(peer, now)
  }

  onRejection(envelope: Envelope, message: Extract<MembershipMessage, { type: 'refuse' }>): void {
    const { self } = this.#context
    if (message.store !== self.store || message.startId !== self.startId) return
    const mesh = this.#context.mesh()
    // Only this member's own mesh can declare it removed or rolled back.
    const fatal = message.code === 'STORE_ROLLED_BACK' || message.code === 'REMOVED'
    if (fatal && mesh !== undefined && envelope.meshId !== mesh.meshId) return
    this.#context.onRejected(message.code, message.line)
  }

  /** Handles a request for admission. */
  onJoin(peer: ConnectedPeer, store: StoreId, now: number): void {
    if (this.#members.roster.has(store)) return this.#admit(peer, store, now)
    this.#context.checkVersion(peer, (rejection, checkedAt) => {
      if (rejection === undefined) this.#admit(peer, store, checkedAt)
      else if (peer.hello !== undefined) this.reject(peer.node, peer.hello.record, 'NOT_ADMITTED', rejection)
    })
  }

  #admit(peer: ConnectedPeer, store: StoreId, now: number): void {
    const { options, self } = this.#context
    const { hello } = peer
    const mesh = this.#context.mesh()
    if (mesh === undefined || !this.#context.isAdmitted() || hello === undefined) return
    const { record } = hello
    if (record.store !== store || hello.role !== 'node') return
    const why = this.#rejectionFor(hello)
    if (why !== undefined) return this.reject(peer.node, record, why.code, why.line)
    if (!this.#members.roster.has(store)) {
      if (options.mayAdmit?.({ node: peer.node, store }) === false) {
        return this.reject(peer.node, record, 'NOT_ADMITTED', `${self.node} does not admit ${peer.node}`)
      }
      if (!this.#admissionOrder.isNext(peer, now)) return
      this.#members.merge({ ...record, state: 'live' })
      if (!this.#members.roster.has(store)) {
        const line = `cannot admit ${peer.node}: the mesh already has the maximum of ${this.#members.roster.size} members. Remove dead members with \`carillon forget\``
        return this.reject(peer.node, record, 'NOT_ADMITTED', line)
      }
    } else {
      this.#members.merge({ ...record, state: 'live' })
    }
    this.#members.validateStart(store, startClaimOf(hello))
    this.#markPredecessorsAway(record)
    this.#context.commit(() => {
      const { roster } = this.#members
      const viewId = this.#context.viewId()
      for (const { records } of stateChunks(roster.records, [], this.#context.options.limits.chunkBytes)) {
        const part = { viewId, stores: roster.size, records }
        this.#context.send(peer.node, { type: 'welcome', founding: mesh, ...part })
      }
      this.#context.sendState(peer, false, now)
    })
  }

  onWelcome(message: Extract<MembershipMessage, { type: 'welcome' }>): void {
    const { self } = this.#context
    const { founding } = message
    if (this.#context.isAdmitted() || !this.#context.mayEnter()) return
    const mesh = this.#context.mesh()
    if (mesh !== undefined && mesh.meshId !== founding.meshId) return
    const records = this.#welcomeAssembler.addChunk(message)
    if (records === undefined || !records.some(({ store }) => store === self.store)) return
    const bootstrapper = this.#context.bootstrapper()
    if (bootstrapper?.hasPromised === true && founding.expect !== bootstrapper.expect) {
      const line = `this node was first started with mesh.expect ${bootstrapper.expect}, but mesh ${founding.meshId} was created with mesh.expect ${founding.expect}. Start with an empty data directory to join that mesh`
      this.#context.onRejected('OTHER_MESH', line)
      return
    }
    for (const { store } of records) if (this.#members.roster.isRemoved(store)) return
    this.#context.adopt(founding, records)
  }

  reject(node: string, target: MemberRecord, code: RejectionCode, line: string): void {
    this.#context.send(node, {
      type: 'refuse',
      code,
      store: target.store,
      startId: target.startId,
      line: toPrintableAscii(line),
    })
  }

  rejectRemoved(peer: ConnectedPeer, now: number): void {
    const { hello } = peer
    if (hello === undefined) return
    peer.nextHelloAt = now + this.#context.timings.helloMs
    const line = `the node with data store ${hello.record.store} was removed from the mesh`
    this.reject(peer.node, hello.record, 'REMOVED', line)
  }

  #requestJoin(peer: ConnectedPeer, now: number): void {
    const { self } = this.#context
    const mesh = this.#context.mesh()
    peer.nextJoinAt = now + this.#joinRetryMs
    if (peer.hello === undefined) return
    // The peer may have become a member since its last hello, so request a new one.
    if (peer.meshId === undefined || !peer.hello.admitted) return this.sendHello(peer, now, true)
    if (mesh !== undefined && mesh.meshId !== peer.meshId) return
    if (peer.hello.isKeptOnce === true && this.#context.options.isAdoptable !== true)
      return this.#context.onRejected('NOT_ADMITTED', unreplicatedMeshReason(peer.node))
    this.#context.checkVersion(peer, rejection => {
      if (this.#context.isAdmitted() || !this.#context.mayEnter()) return
      if (rejection === undefined) this.#context.send(peer.node, { type: 'join', store: self.store })
      else this.#context.onRejected('NOT_ADMITTED', rejection)
    })
  }

  #onMemberHello(peer: ConnectedPeer, hello: MemberHello, now: number): void {
    const { record } = hello
    if (!this.#context.isAdmitted()) return
    this.#members.merge(record)
    this.#members.validateStart(record.store, startClaimOf(hello))
    this.#members.markAlive(record.store, now)
    this.#markPredecessorsAway(record)
    // The views differ, for example because the peer considers this member `away`. Exchange states immediately.
    if (hello.viewId !== this.#context.viewId()) this.#context.sendState(peer, true, now)
  }

  /** A node runs only one member, so any other live member with the same node ID must have stopped. */
  #markPredecessorsAway(record: MemberRecord): void {
    for (const store of [...this.#members.roster.membersOfNode(record.node)]) {
      const other = this.#members.roster.get(store)
      if (other !== undefined && store !== record.store && other.state === 'live')
        this.#members.replaced(other)
    }
  }

  #onOtherMesh(peer: ConnectedPeer, hello: MemberHello, meshId: string, now: number): void {
    const { peers } = this.#context
    const line = `${peer.node} belongs to mesh ${meshId}, but this node belongs to mesh ${this.#context.mesh()?.meshId}. Separate meshes never merge`
    this.reject(peer.node, hello.record, 'OTHER_MESH', line)
    this.#context.onRejected('OTHER_MESH', line)
    if (peer.address !== undefined) peers.foreign(peer.address, now)
  }

  #rejectionFor(hello: MemberHello): { readonly code: RejectionCode; readonly line: string } | undefined {
    const { self } = this.#context
    const { record } = hello
    if (this.#members.roster.isRemoved(record.store)) {
      return { code: 'REMOVED', line: `the node with data store ${record.store} was removed from the mesh` }
    }
    if (record.store === self.store) {
      return {
        code: 'STORE_ROLLED_BACK',
        line: `this node uses a copy of the data of node ${self.node} (data store ${record.store}). Do not copy data directories between nodes`,
      }
    }
    const why = this.#members.validateStart(record.store, startClaimOf(hello))
    return why === undefined
      ? undefined
      : { code: 'STORE_ROLLED_BACK', line: `${why} (data store ${record.store})` }
  }
}

function unreplicatedMeshReason(node: string): string {
  return `the mesh of ${node} stores tasks in a shared database without replication. Start this node with the same \`store\`, or create the mesh with mesh.replicas 3`
}

function toPrintableAscii(line: string): string {
  return line.replace(/[^\x20-\x7e]/g, '?').slice(0, 255)
}

function startClaimOf(hello: MemberHello): StartClaim {
  const { record, startSeq, journalSeq, starts } = hello
  return { boot: record.boot, startId: record.startId, startSeq, journalSeq, starts }
}
