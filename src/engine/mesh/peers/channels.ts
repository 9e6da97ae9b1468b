/**
 * Multiplexes sessions over a connection's `calls` channel. Each session is a WorkerChannel, so remote nodes and
 * clients use the same protocol as an engine's own application thread. Either side may open sessions. Long frames are
 * fragmented.
 *
 * A session ends when it is closed, when the connection ends, or when the send buffer overflows. The side that opened
 * the session then opens a new one.
 */

import { ByteReader, ByteWriter, CorruptBytes, plainBytes } from '../../../lib/bytes.ts'
import { JSON_BYTES_MAX } from '../../../model/wire/frame.ts'
import type { Network } from '../../../ports/network.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../../ports/worker-channel.ts'

/**
 * The kind of peer that opened a session. Calls from a `node` were already forwarded and are never forwarded again. The
 * last two kinds are the application thread and a handler's worker of a standby (engine/instance).
 */
export type SessionKind = (typeof SESSION_KINDS)[number]
const SESSION_KINDS = ['node', 'client', 'instance', 'worker'] as const

interface PeerChannelsHost {
  /** Called when a peer opens a session. The host must start the channel immediately. */
  opened(node: string, kind: SessionKind, channel: WorkerChannel): void
  /** Overrides the limit on incoming sessions per peer. */
  readonly sessionsMax?: number
}

/** The maximum number of incoming sessions per peer. */
const SESSIONS_MAX = 16
/** The send buffer limit per peer. A higher value absorbs longer bursts but uses more memory when a peer is slow. */
const SEND_BUFFER_BYTES_MAX = 256 * 1024 * 1024
/** The maximum size of a reassembled frame. It fits the largest response plus the other messages sent with it. */
const CHANNEL_FRAME_BYTES_MAX = JSON_BYTES_MAX + 16 * 1024 * 1024

const FRAME_KIND = { open: 1, part: 2, last: 3, close: 4 } as const
const FRAME_HEADER_BYTES = 6

interface Peer {
  readonly node: string
  readonly channels: Map<number, PeerChannel>
  readonly waiting: Uint8Array[]
  waitingBytes: number
  nextNumber: number
}

export class PeerChannels {
  readonly #network: Pick<Network, 'send' | 'disconnect' | 'frameBytesMax'>
  readonly #host: PeerChannelsHost
  readonly #waitingBytesMax: number
  /** The connected peers, by node ID. */
  readonly #peers = new Map<string, Peer>()

  constructor(
    network: Pick<Network, 'send' | 'disconnect' | 'frameBytesMax'>,
    host: PeerChannelsHost,
    waitingBytesMax = SEND_BUFFER_BYTES_MAX,
  ) {
    this.#network = network
    this.#host = host
    this.#waitingBytesMax = waitingBytesMax
  }

  connected(node: string): void {
    this.disconnected(node)
    this.#peers.set(node, { node, channels: new Map(), waiting: [], waitingBytes: 0, nextNumber: 0 })
  }

  disconnected(node: string): void {
    const peer = this.#peers.get(node)
    if (peer === undefined) return
    this.#peers.delete(node)
    for (const channel of [...peer.channels.values()]) channel.lost()
    peer.channels.clear()
  }

  /** Opens a session with a peer's engine. Returns undefined if the peer is not connected. */
  open(node: string, kind: SessionKind): WorkerChannel | undefined {
    const peer = this.#peers.get(node)
    if (peer === undefined) return undefined
    const number = peer.nextNumber++
    const channel = this.#createChannel(peer, number, false)
    this.#send(peer, FRAME_KIND.open, false, number, new Uint8Array([SESSION_KINDS.indexOf(kind)]))
    return channel
  }

  frame(node: string, frame: Uint8Array): void {
    const peer = this.#peers.get(node)
    if (peer === undefined) return
    try {
      this.#read(peer, frame)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
      this.#network.disconnect(node)
    }
  }

  drained(node: string): void {
    const peer = this.#peers.get(node)
    if (peer !== undefined) this.#pump(peer)
  }

  #read(peer: Peer, frame: Uint8Array): void {
    const reader = new ByteReader(frame)
    const kind = reader.u8()
    // Each side numbers its own sessions, so a flag identifies the side that opened this session.
    const isIncoming = reader.u8() === 0
    const number = reader.u32le()
    if (kind === FRAME_KIND.open)
      return this.#acceptSession(peer, number, isIncoming, SESSION_KINDS[reader.u8()])
    const channel = peer.channels.get(keyOf(number, isIncoming))
    // The peer may not know yet that this side closed the session.
    if (channel === undefined) return
    if (kind === FRAME_KIND.close) channel.lost()
    else if (kind === FRAME_KIND.part || kind === FRAME_KIND.last)
      channel.received(reader.bytes(reader.remaining), kind === FRAME_KIND.last)
    else throw new CorruptBytes(`unknown session frame kind ${kind}`)
  }

  #acceptSession(peer: Peer, number: number, isIncoming: boolean, kind: SessionKind | undefined): void {
    if (!isIncoming || kind === undefined || peer.channels.has(keyOf(number, true)))
      throw new CorruptBytes(
        `the peer cannot open session ${number}: the session exists, belongs to this node or has an unknown kind`,
      )
    let incomingCount = 0
    for (const key of peer.channels.keys()) if (key >= 0) incomingCount++
    const { sessionsMax = SESSIONS_MAX } = this.#host
    if (incomingCount >= sessionsMax)
      throw new CorruptBytes(`the peer opened more than ${sessionsMax} sessions`)
    this.#host.opened(peer.node, kind, this.#createChannel(peer, number, true))
  }

  #createChannel(peer: Peer, number: number, isIncoming: boolean): PeerChannel {
    const key = keyOf(number, isIncoming)
    const partMax = this.#network.frameBytesMax.calls - FRAME_HEADER_BYTES
    const channel = new PeerChannel({
      send: bytes => {
        const parts = Math.ceil(bytes.length / partMax)
        if (peer.waitingBytes + bytes.length + parts * FRAME_HEADER_BYTES > this.#waitingBytesMax)
          return channel.close()
        for (let from = 0; from < bytes.length; from += partMax) {
          const to = Math.min(bytes.length, from + partMax)
          const kind = to === bytes.length ? FRAME_KIND.last : FRAME_KIND.part
          this.#send(peer, kind, isIncoming, number, bytes.subarray(from, to))
        }
      },
      ended: notifyPeer => {
        peer.channels.delete(key)
        if (notifyPeer) this.#send(peer, FRAME_KIND.close, isIncoming, number, EMPTY_BYTES)
      },
    })
    peer.channels.set(key, channel)
    return channel
  }

  #send(peer: Peer, kind: number, isIncoming: boolean, number: number, bytes: Uint8Array): void {
    if (this.#peers.get(peer.node) !== peer) return
    out.reset()
    out.u8(kind)
    out.u8(isIncoming ? 1 : 0)
    out.u32le(number)
    out.bytes(bytes)
    const frame = out.take()
    peer.waiting.push(frame)
    peer.waitingBytes += frame.length
    this.#pump(peer)
  }

  #pump(peer: Peer): void {
    const { waiting, node } = peer
    let sent = 0
    while (sent < waiting.length && this.#network.send(node, 'calls', waiting[sent] as Uint8Array)) {
      peer.waitingBytes -= (waiting[sent] as Uint8Array).length
      sent++
    }
    if (sent > 0) waiting.splice(0, sent)
  }
}

const EMPTY_BYTES = new Uint8Array(0)
const out = new ByteWriter(4096)

/** Incoming sessions have keys from 0 up. Outgoing sessions have keys from -1 down. */
function keyOf(number: number, isIncoming: boolean): number {
  return isIncoming ? number : -1 - number
}

interface PeerChannelHost {
  send(bytes: Uint8Array): void
  ended(notifyPeer: boolean): void
}

class PeerChannel implements WorkerChannel {
  readonly #host: PeerChannelHost
  #events: WorkerChannelEvents | undefined
  #isOpen = true
  #fragments: Uint8Array[] = []
  #fragmentBytes = 0

  constructor(host: PeerChannelHost) {
    this.#host = host
  }

  start(events: WorkerChannelEvents): void {
    this.#events = events
  }

  send(bytes: Uint8Array): void {
    if (this.#isOpen && bytes.length > 0) this.#host.send(bytes)
  }

  close(): void {
    this.#end(true)
  }

  /** Ends the session after the peer closed it or the connection broke. */
  lost(): void {
    this.#end(false)
  }

  received(part: Uint8Array, isLast: boolean): void {
    if (!this.#isOpen) return
    this.#fragmentBytes += part.length
    if (this.#fragmentBytes > CHANNEL_FRAME_BYTES_MAX)
      throw new CorruptBytes(
        `a session frame has at least ${this.#fragmentBytes} bytes (the limit is ${CHANNEL_FRAME_BYTES_MAX})`,
      )
    this.#fragments.push(part)
    if (!isLast) return
    const whole = this.#fragments.length === 1 ? part : plainBytes(Buffer.concat(this.#fragments))
    this.#fragments = []
    this.#fragmentBytes = 0
    this.#events?.frame(whole)
  }

  #end(notifyPeer: boolean): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    this.#fragments = []
    this.#host.ended(notifyPeer)
    this.#events?.closed()
  }
}
