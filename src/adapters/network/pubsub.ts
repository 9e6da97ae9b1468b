/**
 * GossipTopics: the Topics port over gossipsub, whose streams run over the connections with admitted peers. It replaces the parts of
 * libp2p that gossipsub asks for: its registrar here knows only peers that are connected, and each with one connection.
 *
 * - Gossipsub starts with the first subscription of this node or of a peer: until then it has no timer and no stream.
 * - A peer may open its stream before this side has admitted it. The stream waits until then: a closed one would not be opened again.
 * - Messages are not signed, as the connections are encrypted and admitted. The first bytes of each are its id.
 * - Each node is connected with all others, so the publisher sends to all subscribers itself. Some of them pass the message on, for
 *   those that have lost it.
 * - Peers are not scored: twelve processes of one machine share an address, which would make them suspicious.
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
/** Gossipsub can be started, which its type leaves out. */
type Startable = GossipSub & { start(): Promise<void>; stop(): Promise<void> }
export type GossipStream = Parameters<Handler>[0]
export type GossipConnection = Parameters<Handler>[1]

/** Each message begins with a random part of its publisher, and a number. */
const TAG_BYTES = 8
const ID_BYTES = TAG_BYTES + 4
/** While a peer takes nothing, only shorter messages wait for it: its subscriptions are among them. */
const SHORT_BYTES = 512

const OPTIONS = {
  fallbackToFloodsub: false,
  globalSignaturePolicy: 'StrictNoSign',
  allowPublishToZeroTopicPeers: true,
  emitSelf: false,
  msgIdFn: ({ data }: { readonly data: Uint8Array }) => data.subarray(0, ID_BYTES),
  // One encoding for all subscribers.
  batchPublish: true,
  tagMeshPeers: false,
  // How many others a subscriber passes messages on to.
  D: 2,
  Dlo: 2,
  Dhi: 4,
  Dscore: 1,
  Dout: 1,
  Dlazy: 2,
  // Messages are kept for others for so many seconds.
  mcacheLength: 2,
  mcacheGossip: 1,
  seenTTL: 30_000,
  maxInboundDataLength: TOPIC_BYTES_MAX + 1024,
  scoreParams: { IPColocationFactorWeight: 0, behaviourPenaltyWeight: 0, decayInterval: 3_600_000 },
} as const

export class GossipTopics implements Topics {
  readonly #identity: GossipIdentity
  readonly #tag: Uint8Array
  readonly #wanted = new Set<string>()
  readonly #heard = new Set<string>()
  /** By peer. */
  readonly #connections = new Map<string, GossipConnection>()
  /** Streams of connections that are not admitted yet: the last of each. */
  readonly #early = new Map<GossipConnection, GossipStream>()
  #events: TopicEvents | undefined
  #topology: Topology | undefined
  #handler: Handler | undefined
  #gossip: Startable | undefined
  #isStarted = false
  #count = 0
  #isOver = false

  constructor(identity: GossipIdentity, random: Random) {
    this.#identity = identity
    this.#tag = random.bytes(TAG_BYTES)
  }

  // --- Topics

  listen(events: TopicEvents): void {
    this.#events = events
  }

  subscribe(topic: string): void {
    this.#wanted.add(topic)
    this.#start()
    if (this.#isStarted) this.#gossip?.subscribe(topic)
  }

  unsubscribe(topic: string): void {
    this.#wanted.delete(topic)
    if (this.#isStarted) this.#gossip?.unsubscribe(topic)
  }

  isHeard(topic: string): boolean {
    return this.#heard.has(topic)
  }

  publish(topic: string, bytes: Uint8Array): void {
    if (!this.#heard.has(topic)) return
    const out = new ByteWriter(ID_BYTES + bytes.length)
    out.bytes(this.#tag)
    out.u32le(this.#count++ >>> 0)
    out.bytes(bytes)
    this.#gossip?.publish(topic, out.take()).catch(() => undefined)
  }

  // --- the network

  /** The peer is admitted, and this is the connection with it. */
  connected(connection: GossipConnection): void {
    if (this.#isOver) return
    const peer = connection.remotePeer.toString()
    // Gossipsub would keep to the streams of the former one, which ends.
    const former = this.#connections.get(peer)
    if (former !== undefined && former !== connection) this.disconnected(former)
    this.#connections.set(peer, connection)
    const stream = this.#early.get(connection)
    this.#early.delete(connection)
    if (stream !== undefined) this.#take(stream, connection)
    if (this.#isStarted) this.#introduce(connection)
  }

  disconnected(connection: GossipConnection): void {
    const { remotePeer } = connection
    this.#early.delete(connection)
    if (this.#connections.get(remotePeer.toString()) !== connection) return
    this.#connections.delete(remotePeer.toString())
    this.#topology?.onDisconnect?.(remotePeer)
    this.#lookWhoHears(this.#heard)
  }

  /** A peer has opened a stream. */
  opened(stream: GossipStream, connection: GossipConnection): void {
    if (this.#isOver) return stream.abort(new Error('the node stops'))
    if (this.#connections.get(connection.remotePeer.toString()) === connection) this.#take(stream, connection)
    else {
      this.#early.get(connection)?.abort(new Error('the stream was replaced by a newer stream'))
      this.#early.set(connection, stream)
    }
  }

  async stop(): Promise<void> {
    this.#isOver = true
    this.#events = undefined
    this.#early.clear()
    await this.#gossip?.stop()
  }

  // --- gossipsub

  #take(stream: GossipStream, connection: GossipConnection): void {
    this.#start()
    if (this.#isStarted) void this.#handler?.(stream, writingGently(connection))
    else this.#early.set(connection, stream)
  }

  #start(): void {
    if (this.#gossip !== undefined || this.#isOver) return
    const gossip = gossipsub(OPTIONS)({
      ...this.#identity,
      registrar: this.#registrar,
      peerStore: NOT_USED as GossipSubComponents['peerStore'],
      connectionManager: NOT_USED as GossipSubComponents['connectionManager'],
    }) as Startable
    this.#gossip = gossip
    gossip.addEventListener('message', ({ detail: { topic, data } }) => {
      if (data.length > ID_BYTES && this.#wanted.has(topic))
        this.#events?.message(topic, data.subarray(ID_BYTES))
    })
    gossip.addEventListener('subscription-change', ({ detail: { subscriptions } }) =>
      this.#lookWhoHears(subscriptions.map(({ topic }) => topic)),
    )
    const started = async (): Promise<void> => {
      await gossip.start()
      if (this.#isOver) return gossip.stop()
      this.#isStarted = true
      for (const topic of this.#wanted) gossip.subscribe(topic)
      const early = [...this.#early].filter(([each]) => this.#isCurrent(each))
      for (const [connection, stream] of early) {
        this.#early.delete(connection)
        this.#take(stream, connection)
      }
      for (const connection of this.#connections.values()) this.#introduce(connection)
    }
    started().catch(() => undefined)
  }

  #isCurrent(connection: GossipConnection): boolean {
    return this.#connections.get(connection.remotePeer.toString()) === connection
  }

  #introduce(connection: GossipConnection): void {
    this.#topology?.onConnect?.(connection.remotePeer, writingGently(connection))
  }

  #lookWhoHears(topics: Iterable<string>): void {
    for (const topic of [...topics]) {
      const isHeard = (this.#gossip?.getSubscribers(topic).length ?? 0) > 0
      if (isHeard === this.#heard.has(topic)) continue
      if (isHeard) this.#heard.add(topic)
      else this.#heard.delete(topic)
      this.#events?.heard(topic, isHeard)
    }
  }

  /** Gossipsub registers once for each version of its protocol: this node has one of them. */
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

/** The connection, for gossipsub: of its streams that are full what is long is left out, as it would take memory. */
function writingGently(connection: GossipConnection): GossipConnection {
  const { remotePeer, remoteAddr, direction } = connection
  const newStream: GossipConnection['newStream'] = async (_, options) => {
    const stream = await connection.newStream(GOSSIP_PROTOCOL, options)
    const send = stream.send.bind(stream)
    stream.send = data => (stream.writableNeedsDrain && data.byteLength > SHORT_BYTES ? false : send(data))
    return stream
  }
  const wrapped = { remotePeer, remoteAddr, direction, newStream, status: 'open' }
  return wrapped as unknown as GossipConnection
}

const NOT_USED: object = {}
