/**
 * Implements the Topics port with gossipsub. Gossipsub gets a custom registrar that exposes only admitted peers, with
 * one connection each.
 *
 * - Gossipsub starts on the first local or remote subscription. Until then, it uses no timers or streams.
 * - A peer may open its stream before this side has admitted it. The stream is held, because the peer would not reopen
 *   it.
 * - Messages are unsigned, because connections are already authenticated. Each message starts with its ID.
 * - All nodes are connected, so a publisher sends to every subscriber directly. Subscribers also forward messages to
 *   repair losses.
 * - Peer scoring is disabled, because it would penalize processes that share an IP address.
 */

import { type GossipSub, type GossipSubComponents, gossipsub } from '@libp2p/gossipsub'
import { ByteWriter } from '../../lib/bytes.ts'
import { TOPIC_BYTES_MAX, type TopicEvents, type Topics } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'

export const GOSSIP_PROTOCOL = '/meshsub/1.2.0'

type GossipIdentity = Pick<GossipSubComponents, 'peerId' | 'privateKey' | 'logger'>
type Registrar = GossipSubComponents['registrar']
type Topology = Parameters<Registrar['register']>[1]
type Handler = Parameters<Registrar['handle']>[1]
/** The GossipSub type omits its lifecycle methods. */
type StartableGossipSub = GossipSub & { start(): Promise<void>; stop(): Promise<void> }
export type GossipStream = Parameters<Handler>[0]
export type GossipConnection = Parameters<Handler>[1]

/** A message ID consists of the publisher's random tag and a counter. */
const MESSAGE_ID_PREFIX_BYTES = 8
const ID_BYTES = MESSAGE_ID_PREFIX_BYTES + 4
/** Messages up to this size, such as subscriptions, are queued even when the peer's stream is full. */
const UNDROPPABLE_MESSAGE_BYTES_MAX = 512

const OPTIONS = {
  fallbackToFloodsub: false,
  globalSignaturePolicy: 'StrictNoSign',
  allowPublishToZeroTopicPeers: true,
  emitSelf: false,
  msgIdFn: ({ data }: { readonly data: Uint8Array }) => data.subarray(0, ID_BYTES),
  // Encode each message once for all subscribers.
  batchPublish: true,
  tagMeshPeers: false,
  // The number of peers to which a subscriber forwards messages.
  D: 2,
  Dlo: 2,
  Dhi: 4,
  Dscore: 1,
  Dout: 1,
  Dlazy: 2,
  // The number of seconds for which messages are cached for other peers.
  mcacheLength: 2,
  mcacheGossip: 1,
  seenTTL: 30_000,
  maxInboundDataLength: TOPIC_BYTES_MAX + 1024,
  scoreParams: { IPColocationFactorWeight: 0, behaviourPenaltyWeight: 0, decayInterval: 3_600_000 },
} as const

export class GossipTopics implements Topics {
  readonly #identity: GossipIdentity
  readonly #messageIdPrefix: Uint8Array
  readonly #subscriptions = new Set<string>()
  readonly #topicsWithSubscribers = new Set<string>()
  /** The active connection of each peer. */
  readonly #connections = new Map<string, GossipConnection>()
  /** The latest stream of each connection that has not been admitted yet. */
  readonly #earlyStreams = new Map<GossipConnection, GossipStream>()
  #events: TopicEvents | undefined
  #topology: Topology | undefined
  #handler: Handler | undefined
  #gossip: StartableGossipSub | undefined
  #isStarted = false
  #publishedCount = 0
  #isStopped = false

  constructor(identity: GossipIdentity, random: Random) {
    this.#identity = identity
    this.#messageIdPrefix = random.bytes(MESSAGE_ID_PREFIX_BYTES)
  }

  // --- Topics

  listen(events: TopicEvents): void {
    this.#events = events
  }

  subscribe(topic: string): void {
    this.#subscriptions.add(topic)
    this.#start()
    if (this.#isStarted) this.#gossip?.subscribe(topic)
  }

  unsubscribe(topic: string): void {
    this.#subscriptions.delete(topic)
    if (this.#isStarted) this.#gossip?.unsubscribe(topic)
  }

  hasSubscribers(topic: string): boolean {
    return this.#topicsWithSubscribers.has(topic)
  }

  publish(topic: string, bytes: Uint8Array): void {
    if (!this.#topicsWithSubscribers.has(topic)) return
    const out = new ByteWriter(ID_BYTES + bytes.length)
    out.bytes(this.#messageIdPrefix)
    out.u32le(this.#publishedCount++ >>> 0)
    out.bytes(bytes)
    this.#gossip?.publish(topic, out.take()).catch(() => undefined)
  }

  // --- Network events

  /** Registers the active connection of an admitted peer. */
  connected(connection: GossipConnection): void {
    if (this.#isStopped) return
    const peer = connection.remotePeer.toString()
    // Disconnect the peer's previous connection first. Otherwise gossipsub would keep using that connection's streams.
    const former = this.#connections.get(peer)
    if (former !== undefined && former !== connection) this.disconnected(former)
    this.#connections.set(peer, connection)
    const stream = this.#earlyStreams.get(connection)
    this.#earlyStreams.delete(connection)
    if (stream !== undefined) this.#acceptStream(stream, connection)
    if (this.#isStarted) this.#addPeer(connection)
  }

  disconnected(connection: GossipConnection): void {
    const { remotePeer } = connection
    this.#earlyStreams.delete(connection)
    if (this.#connections.get(remotePeer.toString()) !== connection) return
    this.#connections.delete(remotePeer.toString())
    this.#topology?.onDisconnect?.(remotePeer)
    this.#updateSubscribers(this.#topicsWithSubscribers)
  }

  /** A peer has opened a stream. */
  opened(stream: GossipStream, connection: GossipConnection): void {
    if (this.#isStopped) return stream.abort(new Error('the node stops'))
    if (this.#connections.get(connection.remotePeer.toString()) === connection)
      this.#acceptStream(stream, connection)
    else {
      this.#earlyStreams.get(connection)?.abort(new Error('the stream was replaced by a newer stream'))
      this.#earlyStreams.set(connection, stream)
    }
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#events = undefined
    this.#earlyStreams.clear()
    await this.#gossip?.stop()
  }

  // --- gossipsub

  #acceptStream(stream: GossipStream, connection: GossipConnection): void {
    this.#start()
    if (this.#isStarted) void this.#handler?.(stream, withLoadShedding(connection))
    else this.#earlyStreams.set(connection, stream)
  }

  #start(): void {
    if (this.#gossip !== undefined || this.#isStopped) return
    const gossip = gossipsub(OPTIONS)({
      ...this.#identity,
      registrar: this.#registrar,
      peerStore: UNUSED_COMPONENT_STUB as GossipSubComponents['peerStore'],
      connectionManager: UNUSED_COMPONENT_STUB as GossipSubComponents['connectionManager'],
    }) as StartableGossipSub
    this.#gossip = gossip
    gossip.addEventListener('message', ({ detail: { topic, data } }) => {
      if (data.length > ID_BYTES && this.#subscriptions.has(topic))
        this.#events?.message(topic, data.subarray(ID_BYTES))
    })
    gossip.addEventListener('subscription-change', ({ detail: { subscriptions } }) =>
      this.#updateSubscribers(subscriptions.map(({ topic }) => topic)),
    )
    const started = async (): Promise<void> => {
      await gossip.start()
      if (this.#isStopped) return gossip.stop()
      this.#isStarted = true
      for (const topic of this.#subscriptions) gossip.subscribe(topic)
      const early = [...this.#earlyStreams].filter(([each]) => this.#isCurrent(each))
      for (const [connection, stream] of early) {
        this.#earlyStreams.delete(connection)
        this.#acceptStream(stream, connection)
      }
      for (const connection of this.#connections.values()) this.#addPeer(connection)
    }
    started().catch(() => undefined)
  }

  #isCurrent(connection: GossipConnection): boolean {
    return this.#connections.get(connection.remotePeer.toString()) === connection
  }

  #addPeer(connection: GossipConnection): void {
    this.#topology?.onConnect?.(connection.remotePeer, withLoadShedding(connection))
  }

  #updateSubscribers(topics: Iterable<string>): void {
    for (const topic of [...topics]) {
      const hasSubscribers = (this.#gossip?.getSubscribers(topic).length ?? 0) > 0
      if (hasSubscribers === this.#topicsWithSubscribers.has(topic)) continue
      if (hasSubscribers) this.#topicsWithSubscribers.add(topic)
      else this.#topicsWithSubscribers.delete(topic)
      this.#events?.subscribersChanged(topic, hasSubscribers)
    }
  }

  /** Gossipsub registers every version of its protocol. This registrar accepts only GOSSIP_PROTOCOL. */
  readonly #registrar = {
    handle: async (protocol: string, handler: Handler): Promise<void> => {
      if (protocol === GOSSIP_PROTOCOL) this.#handler = handler
    },
    unhandle: async (): Promise<void> => undefined,
    register: async (protocol: string, topology: Topology): Promise<string> => {
      if (protocol === GOSSIP_PROTOCOL) this.#topology = topology
      return protocol
    },
    unregister: (): void => undefined,
    getTopologies: (): Topology[] => [],
  } as unknown as Registrar
}

/** Wraps a connection so that its streams drop large messages while they are full. This bounds memory use. */
function withLoadShedding(connection: GossipConnection): GossipConnection {
  const { remotePeer, remoteAddr, direction } = connection
  const newStream: GossipConnection['newStream'] = async (_, options) => {
    const stream = await connection.newStream(GOSSIP_PROTOCOL, options)
    const send = stream.send.bind(stream)
    stream.send = data =>
      stream.writableNeedsDrain && data.byteLength > UNDROPPABLE_MESSAGE_BYTES_MAX ? false : send(data)
    return stream
  }
  const wrapped = { remotePeer, remoteAddr, direction, newStream, status: 'open' }
  return wrapped as unknown as GossipConnection
}

const UNUSED_COMPONENT_STUB: object = {}
