/**
 * Sends replication messages over the network's `replication` and `bulk` channels. One turn's messages for a peer share
 * frames. Frames are buffered under backpressure. Messages are dropped if the buffer is full or the peer is
 * disconnected, because replication retransmits them.
 */

import { CorruptBytes, tryDecode } from '../../../lib/bytes.ts'
import type { Network } from '../../../ports/network.ts'
import { FrameReader, FrameWriter, isBulk } from '../../../protocols/replication/frames.ts'
import type { ReplicationMessage } from '../../../protocols/replication/messages.ts'
import type { ActorNames } from '../../../protocols/replication/state-codec.ts'

type ReplicationChannel = 'replication' | 'bulk'

export interface TransportHost {
  /** Returns the mesh ID as 32 hex digits, or undefined before this node has joined. */
  meshId(): string | undefined
  /** Returns the node that runs a member. */
  nodeOf(store: string): string | undefined
  /** Records that a node is alive, and returns its member ID if known. */
  markAlive(node: string): string | undefined
  received(store: string, message: ReplicationMessage): void
  bulkFrameArrived(store: string): void
}

/**
 * The send buffer limit per peer and channel. A higher value absorbs longer bursts but uses more memory when a peer is
 * slow.
 */
const SEND_BUFFER_BYTES_MAX = 16 * 1024 * 1024

class ChannelQueue {
  readonly channel: ReplicationChannel
  readonly writer: FrameWriter
  readonly reader: FrameReader
  readonly waiting: Uint8Array[] = []
  bytes = 0

  constructor(channel: ReplicationChannel, mesh: string, names: ActorNames, bytesMax: number) {
    this.channel = channel
    this.writer = new FrameWriter(mesh, names, bytesMax)
    this.reader = new FrameReader(mesh, names)
  }
}

interface PeerQueues {
  readonly replication: ChannelQueue
  readonly bulk: ChannelQueue
  /** True once the peer has sent a frame. A peer that has not joined the mesh discards frames without decoding them. */
  hasJoined: boolean
  /** Identifies the connection. A dropped message changes it too. */
  connection: number
}

export class Transport {
  readonly #network: Network
  readonly #names: ActorNames
  readonly #host: TransportHost
  /** The queues of each node. They are created on first use and dropped with the connection. */
  readonly #peers = new Map<string, PeerQueues>()
  readonly #connected = new Set<string>()
  /**
   * The nodes whose version was accepted on their current connection. Other nodes get only messages that every release can decode. An
   * unsupported node would otherwise disconnect before it is told to upgrade.
   */
  readonly #accepted = new Set<string>()
  readonly #queuesToFlush = new Map<ChannelQueue, string>()
  #lastConnection = 0
  /** The number of messages dropped because a send buffer was full. */
  dropped = 0

  constructor(network: Network, names: ActorNames, host: TransportHost) {
    this.#network = network
    this.#names = names
    this.#host = host
  }

  connected(node: string): void {
    this.#connected.add(node)
    this.#peers.delete(node)
  }

  disconnected(node: string): void {
    this.#connected.delete(node)
    this.#accepted.delete(node)
    this.#peers.delete(node)
  }

  versionAccepted(node: string): void {
    if (this.#connected.has(node)) this.#accepted.add(node)
  }

  answersRecordsQueries(store: string): boolean {
    return this.#accepted.has(this.#host.nodeOf(store) ?? '')
  }

  isConnected(store: string): boolean {
    const node = this.#host.nodeOf(store)
    return node !== undefined && this.#connected.has(node)
  }

  connectionTo(store: string): number | undefined {
    return this.#peer(this.#host.nodeOf(store) ?? '')?.connection
  }

  send(store: string, message: ReplicationMessage): void {
    const node = this.#host.nodeOf(store)
    const peer = node === undefined ? undefined : this.#peer(node)
    if (node === undefined || peer === undefined) return
    const queue = isBulk(message) ? peer.bulk : peer.replication
    if (queue.bytes > SEND_BUFFER_BYTES_MAX) {
      this.dropped++
      peer.connection = ++this.#lastConnection
      return
    }
    const isAccepted = this.#accepted.has(node)
    const isUnknown = message.type === 'urgent-copy-offer' && !isAccepted
    const known: ReplicationMessage = isUnknown ? { type: 'copy-offer', range: message.range } : message
    queue.writer.add(known, peer.hasJoined && isAccepted)
    this.#queuesToFlush.set(queue, node)
  }

  /** Sends the buffered messages. */
  flush(): void {
    for (const [queue, node] of this.#queuesToFlush) {
      for (const frame of queue.writer.take()) {
        queue.waiting.push(frame)
        queue.bytes += frame.length
      }
      this.#pump(node, queue)
    }
    this.#queuesToFlush.clear()
  }

  drained(node: string, channel: ReplicationChannel): void {
    const peer = this.#peers.get(node)
    if (peer !== undefined) this.#pump(node, peer[channel])
  }

  frame(node: string, channel: ReplicationChannel, frame: Uint8Array): void {
    const store = this.#host.markAlive(node)
    const peer = this.#peer(node)
    if (peer === undefined) return
    peer.hasJoined = true
    // The messages of an unknown member are ignored. They are still decoded, because later frames depend on them.
    if (store === undefined) return void tryDecode(() => peer[channel].reader.read(frame))
    let messages: ReplicationMessage[]
    try {
      messages = peer[channel].reader.read(frame)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
      // Later frames depend on this frame, so reconnect to reset the decoder.
      this.#network.disconnect(node)
      return
    }
    if (channel === 'bulk') this.#host.bulkFrameArrived(store)
    for (const message of messages) this.#host.received(store, message)
  }

  #pump(node: string, { channel, waiting }: ChannelQueue): void {
    const queue = this.#peers.get(node)?.[channel]
    if (queue?.waiting !== waiting) return
    let sent = 0
    while (sent < waiting.length && this.#network.send(node, channel, waiting[sent] as Uint8Array)) {
      queue.bytes -= (waiting[sent] as Uint8Array).length
      sent++
    }
    if (sent > 0) waiting.splice(0, sent)
  }

  #peer(node: string): PeerQueues | undefined {
    const known = this.#peers.get(node)
    const mesh = this.#host.meshId()
    if (known !== undefined || mesh === undefined || !this.#connected.has(node)) return known
    const { frameBytesMax } = this.#network
    const queue = (channel: ReplicationChannel): ChannelQueue =>
      new ChannelQueue(channel, mesh, this.#names, frameBytesMax[channel])
    const connection = ++this.#lastConnection
    const peer = { replication: queue('replication'), bulk: queue('bulk'), hasJoined: false, connection }
    this.#peers.set(node, peer)
    return peer
  }
}
