/**
 * Publish/subscribe for nodes that communicate through the database, on a dedicated channel. Whenever a node's
 * subscriptions change, it sends the full list to every peer.
 *
 *   u8 0, varuint count, topics as UTF-8           the sender's subscriptions
 *   u8 1, topic as UTF-8, payload                  a message
 */

import { ByteReader, ByteWriter, CorruptBytes, readable } from '../../../lib/bytes.ts'
import type { TopicEvents, Topics } from '../../../ports/network.ts'

const WANTED = 0
const MESSAGE = 1
const NAME_BYTES_MAX = 1024

interface TopicPeers {
  readonly peers: () => Iterable<string>
  /** May drop the frame under backpressure, unless `ignoreCredit` is set. */
  readonly send: (peer: string, frame: Uint8Array, isSure: boolean) => void
}

type Received =
  | { readonly wanted: ReadonlySet<string> }
  | { readonly topic: string; readonly bytes: Uint8Array }

export class DatabaseTopics implements Topics {
  readonly #peers: TopicPeers
  #events: TopicEvents | undefined
  readonly #own = new Set<string>()
  /** Subscribed topics by peer ID. */
  readonly #wanted = new Map<string, ReadonlySet<string>>()

  constructor(peers: TopicPeers) {
    this.#peers = peers
  }

  listen(events: TopicEvents): void {
    this.#events = events
  }

  subscribe(topic: string): void {
    if (this.#own.has(topic)) return
    this.#own.add(topic)
    for (const peer of this.#peers.peers()) this.connected(peer)
  }

  unsubscribe(topic: string): void {
    if (!this.#own.delete(topic)) return
    for (const peer of this.#peers.peers()) this.connected(peer)
  }

  isHeard(topic: string): boolean {
    for (const wanted of this.#wanted.values()) if (wanted.has(topic)) return true
    return false
  }

  publish(topic: string, bytes: Uint8Array): void {
    let frame: Uint8Array | undefined
    for (const [peer, wanted] of this.#wanted) {
      if (!wanted.has(topic)) continue
      frame ??= messageFrame(topic, bytes)
      this.#peers.send(peer, frame, false)
    }
  }

  /** Sends this node's subscriptions to a peer. */
  connected(peer: string): void {
    const out = new ByteWriter()
    out.u8(WANTED)
    out.varuint(this.#own.size)
    for (const topic of this.#own) out.utf8(topic)
    this.#peers.send(peer, out.take(), true)
  }

  disconnected(peer: string): void {
    this.#set(peer, undefined)
  }

  received(peer: string, frame: Uint8Array): void {
    const read = readable(() => readFrame(frame))
    if (read === undefined) return
    if ('wanted' in read) this.#set(peer, read.wanted)
    else if (this.#own.has(read.topic)) this.#events?.message(read.topic, read.bytes)
  }

  #set(peer: string, wanted: ReadonlySet<string> | undefined): void {
    const before = this.#wanted.get(peer) ?? new Set<string>()
    const after = wanted ?? new Set<string>()
    const changed = [...new Set([...before, ...after])].filter(
      topic => before.has(topic) !== after.has(topic),
    )
    const heard = changed.filter(topic => this.isHeard(topic))
    if (wanted === undefined) this.#wanted.delete(peer)
    else this.#wanted.set(peer, wanted)
    for (const topic of changed) {
      const isHeard = this.isHeard(topic)
      if (isHeard !== heard.includes(topic)) this.#events?.heard(topic, isHeard)
    }
  }
}

function messageFrame(topic: string, bytes: Uint8Array): Uint8Array {
  const out = new ByteWriter(bytes.length + NAME_BYTES_MAX)
  out.u8(MESSAGE)
  out.utf8(topic)
  out.bytes(bytes)
  return out.take()
}

function readFrame(frame: Uint8Array): Received {
  const reader = new ByteReader(frame)
  switch (reader.u8()) {
    case WANTED: {
      const wanted = new Set<string>()
      for (let left = reader.varuint(); left > 0; left--) wanted.add(reader.utf8(NAME_BYTES_MAX))
      return { wanted }
    }
    case MESSAGE:
      return { topic: reader.utf8(NAME_BYTES_MAX), bytes: reader.bytes(reader.remaining) }
    default:
      throw new CorruptBytes('of an unknown kind')
  }
}
