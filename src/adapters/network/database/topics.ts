/**
 * Publish/subscribe for nodes that communicate through the database, on a dedicated channel. Whenever a node's
 * subscriptions change, it sends the full list to every peer.
 *
 *   u8 0, varuint count, topics as UTF-8           the sender's subscriptions
 *   u8 1, topic as UTF-8, payload                  a message
 */

import { ByteReader, ByteWriter, CorruptBytes, tryDecode } from '../../../lib/bytes.ts'
import type { TopicEvents, Topics } from '../../../ports/network.ts'

const SUBSCRIPTIONS_FRAME_TYPE = 0
const MESSAGE_FRAME_TYPE = 1
const NAME_BYTES_MAX = 1024

interface TopicPeers {
  readonly peers: () => Iterable<string>
  /** May drop the frame under backpressure, unless `ignoreCredit` is set. */
  readonly send: (peer: string, frame: Uint8Array, ignoreCredit: boolean) => void
}

type TopicFrame =
  | { readonly wanted: ReadonlySet<string> }
  | { readonly topic: string; readonly bytes: Uint8Array }

export class DatabaseTopics implements Topics {
  readonly #peers: TopicPeers
  #events: TopicEvents | undefined
  readonly #subscriptions = new Set<string>()
  /** Subscribed topics by peer ID. */
  readonly #peerSubscriptions = new Map<string, ReadonlySet<string>>()

  constructor(peers: TopicPeers) {
    this.#peers = peers
  }

  listen(events: TopicEvents): void {
    this.#events = events
  }

  subscribe(topic: string): void {
    if (this.#subscriptions.has(topic)) return
    this.#subscriptions.add(topic)
    for (const peer of this.#peers.peers()) this.connected(peer)
  }

  unsubscribe(topic: string): void {
    if (!this.#subscriptions.delete(topic)) return
    for (const peer of this.#peers.peers()) this.connected(peer)
  }

  hasSubscribers(topic: string): boolean {
    for (const wanted of this.#peerSubscriptions.values()) if (wanted.has(topic)) return true
    return false
  }

  publish(topic: string, bytes: Uint8Array): void {
    let frame: Uint8Array | undefined
    for (const [peer, wanted] of this.#peerSubscriptions) {
      if (!wanted.has(topic)) continue
      frame ??= messageFrame(topic, bytes)
      this.#peers.send(peer, frame, false)
    }
  }

  /** Sends this node's subscriptions to a peer. */
  connected(peer: string): void {
    const out = new ByteWriter()
    out.u8(SUBSCRIPTIONS_FRAME_TYPE)
    out.varuint(this.#subscriptions.size)
    for (const topic of this.#subscriptions) out.utf8(topic)
    this.#peers.send(peer, out.take(), true)
  }

  disconnected(peer: string): void {
    this.#setPeerSubscriptions(peer, undefined)
  }

  received(peer: string, frame: Uint8Array): void {
    const read = tryDecode(() => readFrame(frame))
    if (read === undefined) return
    if ('wanted' in read) this.#setPeerSubscriptions(peer, read.wanted)
    else if (this.#subscriptions.has(read.topic)) this.#events?.message(read.topic, read.bytes)
  }

  #setPeerSubscriptions(peer: string, wanted: ReadonlySet<string> | undefined): void {
    const before = this.#peerSubscriptions.get(peer) ?? new Set<string>()
    const after = wanted ?? new Set<string>()
    const changed = [...new Set([...before, ...after])].filter(
      topic => before.has(topic) !== after.has(topic),
    )
    const subscribedBefore = changed.filter(topic => this.hasSubscribers(topic))
    if (wanted === undefined) this.#peerSubscriptions.delete(peer)
    else this.#peerSubscriptions.set(peer, wanted)
    for (const topic of changed) {
      const hasSubscribers = this.hasSubscribers(topic)
      if (hasSubscribers !== subscribedBefore.includes(topic))
        this.#events?.subscribersChanged(topic, hasSubscribers)
    }
  }
}

function messageFrame(topic: string, bytes: Uint8Array): Uint8Array {
  const out = new ByteWriter(bytes.length + NAME_BYTES_MAX)
  out.u8(MESSAGE_FRAME_TYPE)
  out.utf8(topic)
  out.bytes(bytes)
  return out.take()
}

function readFrame(frame: Uint8Array): TopicFrame {
  const reader = new ByteReader(frame)
  switch (reader.u8()) {
    case SUBSCRIPTIONS_FRAME_TYPE: {
      const wanted = new Set<string>()
      for (let left = reader.varuint(); left > 0; left--) wanted.add(reader.utf8(NAME_BYTES_MAX))
      return { wanted }
    }
    case MESSAGE_FRAME_TYPE:
      return { topic: reader.utf8(NAME_BYTES_MAX), bytes: reader.bytes(reader.remaining) }
    default:
      throw new CorruptBytes('unknown kind of topic message')
  }
}
