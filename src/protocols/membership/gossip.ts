/**
 * Sends and receives membership frames: probes, gossip updates and full states. The handshake determines which peers
 * are members. Any frame received directly from a member proves that it is alive.
 *
 * Pings and acks carry the sender's view ID. If the IDs still differ after a quiet period, the two members exchange
 * their full states (push-pull), at most once a second. A mesh with matching views sends no states. If updates never
 * stop, a member that has long disagreed with all peers exchanges states anyway.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import type { Random } from '../../ports/random.ts'
import type { Bootstrapper } from './bootstrapper.ts'
import { pingTimeOf, sample } from './detector.ts'
import type { Handshake } from './handshake.ts'
import type { Members } from './members.ts'
import {
  decodeMessage,
  type Envelope,
  encodeMessage,
  FRAME_BYTES_MAX,
  type MembershipMessage,
  type OutgoingMessage,
} from './messages.ts'
import type { MembershipOptions, MembershipPorts, MembershipSelf } from './options.ts'
import type { ConnectedPeer, Peers } from './peers.ts'
import { stateChunks } from './state-transfer.ts'
import { settleMs, type Timings } from './timings.ts'
import type { StoreId } from './view.ts'

export interface GossipContext {
  readonly network: MembershipPorts['network']
  readonly random: Random
  readonly self: MembershipSelf
  readonly options: MembershipOptions
  readonly timings: Timings
  readonly peers: Peers
  meshId(): string | undefined
  isAdmitted(): boolean
  viewId(): string
  answered(sentAt: number): void
  members(): Members
  handshake(): Handshake
  bootstrapper(): Bootstrapper | undefined
}

/**
 * Members with different views normally wait for gossip to settle before they exchange full states. After this many
 * settling periods without agreement, they exchange states anyway.
 */
const DISAGREEMENT_PERIODS_MAX = 5

type MemberMessage = Extract<
  MembershipMessage,
  { type: 'ping' | 'ack' | 'ping-req' | 'nack' | 'news' | 'state' }
>

export class Gossip {
  readonly #context: GossipContext
  readonly #chunkBytes: number
  #nextStateExchangeAt = 0
  /** The last time at which a peer reported the same view as this member. */
  #lastViewMatchAt = 0
  /** Called with the removal markers of each received state. The markers confirm that the sender knows of the removals. */
  readonly markerListeners = new Set<(node: string, marks: readonly StoreId[]) => void>()
  /** Nodes that have confirmed this member's removal marker. */
  readonly leaveConfirmedBy = new Set<string>()

  constructor(context: GossipContext) {
    this.#context = context
    const head = 1024
    const bytesMax = Math.min(FRAME_BYTES_MAX, context.network.frameBytesMax.liveness) - head
    this.#chunkBytes = Math.min(bytesMax, context.options.limits.chunkBytes)
  }

  send(node: string, message: OutgoingMessage): void {
    const { network, self } = this.#context
    const frame = encodeMessage(this.#context.meshId(), self.startId, message)
    // The liveness channel is best effort, so a rejected frame is treated as packet loss.
    network.send(node, 'liveness', frame)
  }

  /** Peers that are live members. */
  livePeers(): ConnectedPeer[] {
    const { roster } = this.#context.members()
    const peers: ConnectedPeer[] = []
    for (const peer of this.#context.peers.all) {
      const store = peer.hello?.record.store
      if (store !== undefined && roster.get(store)?.state === 'live') peers.push(peer)
    }
    return peers
  }

  samplePeers(count: number): ConnectedPeer[] {
    return sample(this.livePeers(), count, this.#context.random)
  }

  ping(store: StoreId, seq: number): void {
    const { peers, self } = this.#context
    const peer = peers.of(store)
    if (peer === undefined) return
    const news = this.#updatesFor(store)
    const viewId = this.#context.viewId()
    this.send(peer.node, { type: 'ping', seq, target: store, viewId, journalSeq: self.journalSeq(), news })
  }

  /** Pings one connected member that is not marked as live. It may not know that it needs to refute that state. */
  pingNonLiveMember(): void {
    const { members, peers, random } = this.#context
    const away: StoreId[] = []
    for (const { state, store } of members().roster.records) {
      if (state !== 'live' && peers.of(store) !== undefined) away.push(store)
    }
    for (const store of sample(away, 1, random)) this.ping(store, 0)
  }

  ack(node: string, seq: number): void {
    const { peers, self } = this.#context
    const news = this.#updatesFor(peers.get(node)?.hello?.record.store)
    this.send(node, { type: 'ack', seq, viewId: this.#context.viewId(), journalSeq: self.journalSeq(), news })
  }

  pingThrough(helper: StoreId, store: StoreId, seq: number): void {
    const peer = this.#context.peers.of(helper)
    if (peer === undefined) return
    this.send(peer.node, { type: 'ping-req', seq, target: store, news: this.#updatesFor(helper) })
  }

  /** Sends queued updates to a few random members. */
  gossip(): void {
    const members = this.#context.members()
    for (const peer of this.samplePeers(this.#context.timings.gossipFanout)) {
      const news = members.takeUpdates(peer.hello?.record.store, this.#chunkBytes / 8)
      if (news.length > 0) this.send(peer.node, { type: 'news', news })
    }
  }

  sendUrgent(news: Uint8Array, count: number): void {
    for (const peer of this.samplePeers(count)) this.send(peer.node, { type: 'news', news: [news] })
  }

  /** Sends the full state. If `want` is true, also requests the peer's state. */
  sendState(peer: ConnectedPeer, want: boolean, now: number): void {
    if (want) {
      if (now < this.#nextStateExchangeAt) return
      this.#nextStateExchangeAt = now + this.#context.timings.pushPullMs
    }
    const { roster } = this.#context.members()
    const chunks = stateChunks(roster.records, roster.marks, this.#chunkBytes)
    chunks.forEach((chunk, i) => {
      this.send(peer.node, { type: 'state', want: want && i === chunks.length - 1, ...chunk })
    })
  }

  receive(node: string, frame: Uint8Array, now: number): void {
    const { peers } = this.#context
    const peer = peers.get(node)
    if (peer === undefined) return
    let envelope: Envelope
    try {
      envelope = decodeMessage(frame)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
      return
    }
    const handshake = this.#context.handshake()
    const { message } = envelope
    if (message.type === 'hello') return handshake.onHello(peer, envelope, message, now)
    if (message.type === 'refuse') return handshake.onRejection(envelope, message)
    // The peer has sent no hello, or has restarted since its last hello.
    if (peer.hello === undefined || peer.hello.record.startId !== envelope.startId) {
      if (now >= peer.nextHelloAt) handshake.sendHello(peer, now)
      return
    }
    const { store } = peer.hello.record
    switch (message.type) {
      case 'join':
        return handshake.onJoin(peer, message.store, now)
      case 'welcome':
        return handshake.onWelcome(message)
      case 'prepare':
      case 'promise':
      case 'accept':
      case 'accepted':
      case 'outvoted':
        // The mesh already exists. This member's hello will make the peer ask to join.
        if (this.#context.meshId() !== undefined) return handshake.sendHello(peer, now)
        if (peer.meshId === undefined && peer.hello.role === 'node')
          this.#context.bootstrapper()?.receive(store, message, now)
        return
      default:
        if (envelope.meshId !== undefined && envelope.meshId === this.#context.meshId()) {
          this.#onMemberMessage(peer, store, message, now)
        }
    }
  }

  #onMemberMessage(peer: ConnectedPeer, store: StoreId, message: MemberMessage, now: number): void {
    const members = this.#context.members()
    const handshake = this.#context.handshake()
    if (members.roster.isRemoved(store)) {
      // Accept `state` frames from a removed member, because a leaving member uses them to get its removal confirmed.
      if (message.type !== 'state' && now >= peer.nextHelloAt) handshake.rejectRemoved(peer, now)
      if (message.type !== 'state') return
    } else if (members.roster.has(store)) {
      members.markAlive(store, now)
    } else {
      if (now >= peer.nextHelloAt) handshake.sendHello(peer, now)
      return
    }
    if (message.type === 'state') return this.#onState(peer, store, message, now)
    if (!this.#context.isAdmitted()) return
    if (message.type === 'nack') return members.detector.nacked(message.seq)
    if (message.type === 'ack') {
      members.detector.onAck(message.seq, now)
      this.#context.answered(Math.min(now, pingTimeOf(message.seq)))
    }
    members.receiveUpdates(message.news, store, now)
    if (message.type === 'ping-req') members.detector.probeFor(peer.node, message.seq, message.target, now)
    if (message.type !== 'ping' && message.type !== 'ack') return
    this.#onPeerView(peer, store, message, now)
    if (message.type === 'ping' && message.target === this.#context.self.store)
      this.ack(peer.node, message.seq)
  }

  #onState(
    peer: ConnectedPeer,
    sender: StoreId,
    message: Extract<MembershipMessage, { type: 'state' }>,
    now: number,
  ): void {
    const { self, timings } = this.#context
    const members = this.#context.members()
    for (const store of message.marks) members.remove(store)
    for (const record of message.records) members.mergeReported(record, sender, now)
    // A full state has only the recent markers, so the peer may not learn of these removals otherwise.
    const marks = message.records.map(({ store }) => store).filter(store => members.roster.isRemoved(store))
    if (marks.length > 0) this.send(peer.node, { type: 'state', want: false, records: [], marks })
    if (message.marks.includes(self.store)) this.leaveConfirmedBy.add(peer.node)
    for (const listener of this.markerListeners) listener(peer.node, message.marks)
    if (message.want && now >= peer.nextStateAt) {
      peer.nextStateAt = now + timings.pushPullMs / 4
      this.sendState(peer, false, now)
    }
  }

  #onPeerView(
    peer: ConnectedPeer,
    store: StoreId,
    frame: { viewId: string; journalSeq: number },
    now: number,
  ): void {
    const members = this.#context.members()
    members.recordJournalSeq(
      store,
      (peer.hello as NonNullable<ConnectedPeer['hello']>).record.boot,
      frame.journalSeq,
    )
    if (frame.viewId === this.#context.viewId()) {
      this.#lastViewMatchAt = now
      return
    }
    const settle = settleMs(this.#context.timings, members.roster.liveCount)
    const quiet = now - members.changedAt >= settle
    if (quiet || now - this.#lastViewMatchAt >= DISAGREEMENT_PERIODS_MAX * settle)
      this.sendState(peer, true, now)
  }

  #updatesFor(store: StoreId | undefined): Uint8Array[] {
    return this.#context.members().takeUpdates(store, this.#context.options.limits.piggybackBytes)
  }
}
