/**
 * A connection to an admitted peer, with one stream per channel. The connection is up once every channel has received
 * credit, and it closes when any stream closes. A peer that stays silent after being sent data is pinged, and is
 * disconnected if it does not respond.
 */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { DisconnectReason, NetworkChannel } from '../../ports/network.ts'
import type { ConnectionHello } from './admission-messages.ts'
import { type ChannelLimits, ChannelStream } from './channel-stream.ts'
import type { ByteStream, EncryptedLink, LinkCloseReason } from './libp2p.ts'
import type { WriteBatcher } from './write-batcher.ts'

/** The channels in order of write priority. */
export const CHANNELS_BY_PRIORITY = [
  'liveness',
  'replication',
  'bulk',
  'calls',
] as const satisfies readonly NetworkChannel[]

export interface PeerConnectionHost {
  readonly limits: Readonly<Record<NetworkChannel, ChannelLimits>>
  readonly writes: Pick<WriteBatcher, 'add'>
  onUp(connection: PeerConnection): void
  frame(connection: PeerConnection, channel: NetworkChannel, frame: Uint8Array): void
  drained(connection: PeerConnection, channel: NetworkChannel): void
  /** Called once when the connection fails. It is not called after `finish`. */
  lost(connection: PeerConnection, why: DisconnectReason): void
}

interface ConnectionInfo {
  /** The connection ID, which is the same on both sides. */
  readonly id: string
  /** The dialled address, or undefined for an inbound connection. */
  readonly address: string | undefined
}

export class PeerConnection {
  readonly id: string
  readonly address: string | undefined
  readonly peer: string
  readonly link: EncryptedLink
  /**
   * The peer's list of its connections to this node, sent during admission. It is used to resolve duplicate
   * connections.
   */
  theirs: ConnectionHello | undefined
  state: 'proven' | 'opening' | 'up' | 'over' = 'proven'
  /** When all channels became ready, in monotonic ms, or 0 until then. */
  upAt = 0
  readonly #clock: Clock
  readonly #host: PeerConnectionHost
  readonly #channels = new Map<NetworkChannel, ChannelStream>()
  readonly #readyChannels = new Set<NetworkChannel>()
  /** Frames that arrived before this side was up. The peer's credit bounds their size. */
  #earlyFrames: { readonly channel: NetworkChannel; readonly frame: Uint8Array }[] = []
  #openTimer: Timer | undefined
  #lastReceivedAt: number
  /** The total of bytes sent at the time when data last arrived from the peer. */
  #sentBytesAtLastReceive = 0
  #pingedAt: number | undefined
  readonly #probes = new Set<(hasAnswered: boolean) => void>()

  constructor(link: EncryptedLink, facts: ConnectionInfo, clock: Clock, host: PeerConnectionHost) {
    this.id = facts.id
    this.address = facts.address
    this.peer = link.peer
    this.link = link
    this.#clock = clock
    this.#host = host
    this.#lastReceivedAt = clock.monotonic()
  }

  /** Activates the connection, which fails unless all channels open within `withinMs`. */
  open(withinMs: number): void {
    if (this.state !== 'proven') return
    this.state = 'opening'
    this.link.admit()
    this.#openTimer = this.#clock.setTimer(withinMs, () => {
      if (this.state === 'opening') this.fail('timeout')
    })
  }

  attach(channel: NetworkChannel, stream: ByteStream): void {
    if (this.state === 'over') return
    if (this.#channels.has(channel)) {
      this.fail('closed')
      return
    }
    const limits = this.#host.limits[channel]
    const channelStream = new ChannelStream(stream, limits, {
      onReady: () => this.#onChannelReady(channel),
      frame: frame => this.#onFrame(channel, frame),
      drained: () => this.#host.drained(this, channel),
      onActivity: () => this.#onActivity(),
      onPong: () => this.#endProbes(true),
      // Defer the failure, so that a closing link can report its more specific reason first.
      ended: why => {
        if (why === 'corrupt') this.fail('closed')
        else queueMicrotask(() => this.fail('reset'))
      },
    })
    this.#channels.set(channel, channelStream)
    if (this.#channels.size === CHANNELS_BY_PRIORITY.length)
      for (const each of CHANNELS_BY_PRIORITY) this.#channels.get(each)?.start()
  }

  send(channel: NetworkChannel, frame: Uint8Array): boolean {
    if (this.state !== 'up' || this.#channels.get(channel)?.send(frame) !== true) return false
    this.#host.writes.add(this)
    return true
  }

  flush(): void {
    for (const channel of CHANNELS_BY_PRIORITY) this.#channels.get(channel)?.flush()
  }

  linkEnded(why: LinkCloseReason): void {
    this.fail(why)
  }

  /** Pings or disconnects a silent peer. `now` is monotonic. */
  checkSilence(now: number, silenceMs: number): void {
    if (this.state !== 'up') return
    const isSilent =
      now - this.#lastReceivedAt >= silenceMs && this.#allSentBytes() > this.#sentBytesAtLastReceive
    if (!isSilent) return
    if (this.#pingedAt === undefined) {
      this.#pingedAt = now
      this.#channels.get('liveness')?.ping()
    } else if (now - this.#pingedAt >= silenceMs) {
      this.fail('timeout')
    }
  }

  /** Pings the peer. Resolves to false if the connection ends, or if no answer arrives within `withinMs`. */
  probe(withinMs: number): Promise<boolean> {
    if (this.state !== 'up') return Promise.resolve(false)
    return new Promise(resolve => {
      const timer = this.#clock.setTimer(withinMs, () => end(false))
      const end = (hasAnswered: boolean): void => {
        timer.cancel()
        this.#probes.delete(end)
        resolve(hasAnswered)
      }
      this.#probes.add(end)
      this.#channels.get('liveness')?.ping()
    })
  }

  /** Restarts the silence timeout after this process was suspended. */
  resetSilence(now: number): void {
    this.#lastReceivedAt = now
    this.#pingedAt = undefined
  }

  /** Aborts the connection and notifies the host. */
  fail(why: DisconnectReason): void {
    if (this.state === 'over') return
    this.#end()
    this.link.abort()
    this.#host.lost(this, why)
  }

  /** Flushes pending data and closes the connection without notifying the host. */
  async finish(): Promise<void> {
    if (this.state === 'over') return
    this.flush()
    this.#end()
    await this.link.close()
  }

  #end(): void {
    this.state = 'over'
    this.#openTimer?.cancel()
    this.#earlyFrames = []
    for (const channel of this.#channels.values()) channel.stop()
    this.#endProbes(false)
  }

  #endProbes(hasAnswered: boolean): void {
    for (const end of this.#probes) end(hasAnswered)
  }

  #onChannelReady(channel: NetworkChannel): void {
    this.#readyChannels.add(channel)
    if (this.#readyChannels.size < CHANNELS_BY_PRIORITY.length || this.state !== 'opening') return
    this.state = 'up'
    this.upAt = this.#clock.monotonic()
    this.#openTimer?.cancel()
    this.#host.onUp(this)
    for (const { channel, frame } of this.#earlyFrames.splice(0)) this.#onFrame(channel, frame)
  }

  #onFrame(channel: NetworkChannel, frame: Uint8Array): void {
    if (this.state === 'up') this.#host.frame(this, channel, frame)
    else if (this.state === 'opening') this.#earlyFrames.push({ channel, frame })
  }

  #onActivity(): void {
    this.#lastReceivedAt = this.#clock.monotonic()
    this.#pingedAt = undefined
    this.#sentBytesAtLastReceive = this.#allSentBytes()
  }

  #allSentBytes(): number {
    let bytes = 0
    for (const channel of this.#channels.values()) bytes += channel.sentBytes
    return bytes
  }
}
