/**
 * The Network port of one simulated process. A dead process receives no events. A paused process receives all its
 * events in order when it resumes.
 *
 * This class models user space, so its state changes only while the process runs. Packets, loss, resets and timeouts
 * are modelled in `network/`.
 */

import { invariant } from '../src/errors.ts'
import type {
  DialFailure,
  DisconnectReason,
  Network,
  NetworkChannel,
  NetworkEvents,
} from '../src/ports/network.ts'
import { connectionBetween } from './network/connection.ts'
import { Dialler, type DiallerOwner } from './network/dialler.ts'
import type { HostedNetwork, SimulatedHost, Socket } from './network/host.ts'
import { SimulatedTopics } from './network/topics.ts'
import type { SimulatedProcess } from './process.ts'
import { TRACE_EVENT_KIND } from './trace.ts'

export interface NetworkOptions {
  /** This node's id. */
  readonly self: string
  /** Only nodes with the same secret can connect. Default: ''. */
  readonly secret?: string
  /** Whether the node accepts inbound connections. Default: true. */
  readonly listens?: boolean
  readonly frameBytesMax?: Readonly<Record<NetworkChannel, number>>
  /**
   * Flow-control window per peer. It must hold two maximum-size frames, because credit is returned half a window at a
   * time.
   */
  readonly creditBytes?: Readonly<Record<NetworkChannel, number>>
}

const FRAME_BYTES_MAX = { liveness: 65_536, replication: 65_536, bulk: 262_144, calls: 262_144 } as const
const CREDIT_BYTES = { liveness: 131_072, replication: 1_048_576, bulk: 4_194_304, calls: 4_194_304 } as const

export class SimulatedNetwork implements Network, DiallerOwner {
  readonly self: string
  readonly secret: string
  readonly process: SimulatedProcess
  readonly host: SimulatedHost
  readonly frameBytesMax: Readonly<Record<NetworkChannel, number>>
  readonly creditBytes: Readonly<Record<NetworkChannel, number>>
  readonly topics = new SimulatedTopics(this)
  readonly #listens: boolean
  #events: NetworkEvents | undefined
  #state: 'new' | 'up' | 'over' = 'new'
  readonly #diallers = new Map<string, Dialler>()
  /** Open sockets by peer ID. */
  readonly #sockets = new Map<string, Socket>()
  /** Inbound sockets whose handshake has not finished. */
  readonly #openingSockets = new Set<Socket>()
  /** Sockets closed by `disconnect()` whose `disconnected` event is still pending, by peer ID. */
  readonly #pendingDisconnects = new Map<string, Socket>()

  constructor(host: SimulatedHost, process: SimulatedProcess, options: NetworkOptions) {
    this.host = host
    this.process = process
    this.self = options.self
    this.secret = options.secret ?? ''
    this.frameBytesMax = options.frameBytesMax ?? FRAME_BYTES_MAX
    this.creditBytes = options.creditBytes ?? CREDIT_BYTES
    this.#listens = options.listens ?? true
    for (const channel of ['liveness', 'replication', 'bulk', 'calls'] as const) {
      invariant(
        this.creditBytes[channel] >= 2 * this.frameBytesMax[channel],
        `the credit of ${channel} is less than two frames`,
      )
    }
    host.attach(this)
    process.onDeath(powerCut => this.#onProcessDeath(powerCut))
  }

  get addresses(): readonly string[] {
    return this.#listens && this.#state !== 'new' ? [this.host.address] : []
  }

  get isUp(): boolean {
    return this.#state !== 'over' && !this.process.isDead
  }

  get isListening(): boolean {
    return this.#listens && this.#state === 'up' && !this.process.isDead
  }

  get ends(): Iterable<Socket> {
    return this.#sockets.values()
  }

  socketTo(peer: string): Socket | undefined {
    return this.#sockets.get(peer)
  }

  start(events: NetworkEvents): Promise<void> {
    invariant(this.#state === 'new', 'the network was started twice')
    this.#events = events
    return this.#defer(() => {
      if (this.#state === 'new') this.#state = 'up'
    })
  }

  connect(address: string): void {
    invariant(this.#state !== 'new', 'connect() was called before the network was started')
    if (this.#state === 'up' && !this.#diallers.has(address)) {
      this.#diallers.set(address, new Dialler(this, address))
    }
  }

  forget(address: string): void {
    this.#diallers.get(address)?.cancel()
    this.#diallers.delete(address)
  }

  isFirstContactPending(address: string): boolean {
    return this.#diallers.get(address)?.isFirstContactPending === true
  }

  disconnect(peer: string): void {
    const end = this.#sockets.get(peer)
    if (end === undefined) return
    this.#sockets.delete(peer)
    this.#pendingDisconnects.set(peer, end)
    end.close(true)
    this.process.clock.defer(() => this.#flushDisconnect(peer))
  }

  send(peer: string, channel: NetworkChannel, frame: Uint8Array): boolean {
    const max = this.frameBytesMax[channel]
    invariant(
      frame.length >= 1 && frame.length <= max,
      `a frame on the ${channel} channel must have 1 to ${max} bytes`,
    )
    return this.#sockets.get(peer)?.send(channel, frame) ?? false
  }

  stop(): Promise<void> {
    if (this.#state !== 'over') this.#shutDown(true)
    return this.#defer(() => {})
  }

  // --- called by diallers

  establishConnection(far: HostedNetwork, address: string): Socket {
    // If both sides dial concurrently, the second reuses the first connection, even if one end is still opening.
    for (const end of [this.#sockets.get(far.self), far.socketTo(this.self)?.other]) {
      const isAlive = end !== undefined && end.state !== 'closed' && end.other.state !== 'closed'
      if (isAlive && end.holder === this && end.other.holder === far) return end
    }
    const [near, other] = connectionBetween(this, far, address)
    far.expect(other)
    const isOver = (): boolean => other.state !== 'opening'
    this.host.switch.packet('handshake', this.host, far.host, isOver, () =>
      far.process.deliver(() => far.accept(other)),
    )
    this.#openSocket(near)
    return near
  }

  dialFailed(address: string, why: DialFailure): void {
    this.process.trace.mark(TRACE_EVENT_KIND.connection, why.length)
    this.#events?.dialFailed(address, why)
  }

  // --- called by peers and by this network's sockets

  expect(end: Socket): void {
    this.#openingSockets.add(end)
  }

  accept(end: Socket): void {
    this.#openingSockets.delete(end)
    if (this.#state === 'up' && end.state === 'opening') this.#openSocket(end)
  }

  received(end: Socket, channel: NetworkChannel, frame: Uint8Array): void {
    if (frame.length > this.frameBytesMax[channel]) {
      this.#dropSocket(end, 'closed')
      return
    }
    this.process.trace.markBytes(TRACE_EVENT_KIND.frameIn, frame)
    this.#events?.frame(end.peer, channel, frame)
  }

  onDrained(end: Socket, channel: NetworkChannel): void {
    this.#events?.drained(end.peer, channel)
  }

  lost(end: Socket, why: DisconnectReason): void {
    // A socket that never opened had no `connected` event, so it needs no `disconnected` event.
    if (this.#openingSockets.delete(end)) end.close(true)
    else this.#dropSocket(end, why)
  }

  #openSocket(end: Socket): void {
    const { peer } = end
    const old = this.#sockets.get(peer)
    if (old !== undefined) this.#dropSocket(old, 'reset')
    this.#flushDisconnect(peer)
    // A `disconnected` listener may have stopped the network.
    if (this.#state !== 'up') {
      end.close(true)
      return
    }
    this.#sockets.set(peer, end)
    end.open()
    this.process.trace.mark(TRACE_EVENT_KIND.connection, 0)
    this.topics.connected(end)
    this.#events?.connected(peer, end.address)
  }

  #dropSocket(end: Socket, why: DisconnectReason): void {
    this.#sockets.delete(end.peer)
    end.close(true)
    this.#emitDisconnected(end, why)
  }

  #flushDisconnect(peer: string): void {
    const end = this.#pendingDisconnects.get(peer)
    if (end === undefined) return
    this.#pendingDisconnects.delete(peer)
    this.#emitDisconnected(end, 'closed')
  }

  #emitDisconnected(end: Socket, why: DisconnectReason): void {
    this.process.trace.mark(TRACE_EVENT_KIND.connection, why.length)
    this.topics.disconnected(end)
    this.#events?.disconnected(end.peer, why)
  }

  #onProcessDeath(powerCut: boolean): void {
    if (this.#state === 'over') {
      if (powerCut) this.host.powerOff([])
      return
    }
    const others = [...this.#sockets.values(), ...this.#openingSockets].map(end => end.other)
    this.#shutDown(!powerCut)
    if (!powerCut) return
    this.host.powerOff(others)
    for (const other of others) other.markHalfOpen()
  }

  /** Stops all events and closes every connection. */
  #shutDown(sendsReset: boolean): void {
    this.#state = 'over'
    this.#events = undefined
    for (const dialler of this.#diallers.values()) dialler.cancel()
    this.#diallers.clear()
    this.#pendingDisconnects.clear()
    const ends = [...this.#sockets.values(), ...this.#openingSockets]
    this.#sockets.clear()
    this.#openingSockets.clear()
    for (const end of ends) end.close(sendsReset)
  }

  #defer(then: () => void): Promise<void> {
    return new Promise(resolve => {
      this.process.clock.defer(() => {
        then()
        resolve()
      })
    })
  }
}
