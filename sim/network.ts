/**
 * The Network port of one simulated process. A dead process receives no events. A paused process receives all its
 * events in order when it resumes.
 *
 * This class models user space, so its state changes only while the process runs. Packets, loss, resets and timeouts
 * are modelled in `network/`.
 */

import { invariant } from '../src/errors.ts'
import type { DialFailure, DisconnectReason, Network, NetworkEvents, Plane } from '../src/ports/network.ts'
import { connectionBetween } from './network/connection.ts'
import { Dialler, type DiallerHolder } from './network/dialler.ts'
import type { HostedNetwork, SimulatedHost, Socket } from './network/host.ts'
import { SimulatedTopics } from './network/topics.ts'
import type { SimulatedProcess } from './process.ts'
import { KIND } from './trace.ts'

export interface NetworkOptions {
  /** This node's id. */
  readonly self: string
  /** Only nodes with the same secret can connect. Default: ''. */
  readonly secret?: string
  /** Whether the node accepts inbound connections. Default: true. */
  readonly listens?: boolean
  readonly frameBytesMax?: Readonly<Record<Plane, number>>
  /**
   * Flow-control window per peer. It must hold two maximum-size frames, because credit is returned half a window at a
   * time.
   */
  readonly creditBytes?: Readonly<Record<Plane, number>>
}

const FRAME_BYTES_MAX = { liveness: 65_536, replication: 65_536, bulk: 262_144, calls: 262_144 } as const
const CREDIT_BYTES = { liveness: 131_072, replication: 1_048_576, bulk: 4_194_304, calls: 4_194_304 } as const

export class SimulatedNetwork implements Network, DiallerHolder {
  readonly self: string
  readonly secret: string
  readonly process: SimulatedProcess
  readonly host: SimulatedHost
  readonly frameBytesMax: Readonly<Record<Plane, number>>
  readonly creditBytes: Readonly<Record<Plane, number>>
  readonly topics = new SimulatedTopics(this)
  readonly #listens: boolean
  #events: NetworkEvents | undefined
  #state: 'new' | 'up' | 'over' = 'new'
  readonly #diallers = new Map<string, Dialler>()
  /** Open sockets by peer ID. */
  readonly #ends = new Map<string, Socket>()
  /** Inbound sockets whose handshake has not finished. */
  readonly #opening = new Set<Socket>()
  /** Sockets closed by `disconnect()` whose `disconnected` event is still pending, by peer ID. */
  readonly #farewells = new Map<string, Socket>()

  constructor(host: SimulatedHost, process: SimulatedProcess, options: NetworkOptions) {
    this.host = host
    this.process = process
    this.self = options.self
    this.secret = options.secret ?? ''
    this.frameBytesMax = options.frameBytesMax ?? FRAME_BYTES_MAX
    this.creditBytes = options.creditBytes ?? CREDIT_BYTES
    this.#listens = options.listens ?? true
    for (const plane of ['liveness', 'replication', 'bulk', 'calls'] as const) {
      invariant(
        this.creditBytes[plane] >= 2 * this.frameBytesMax[plane],
        `the credit of ${plane} is at least two frames`,
      )
    }
    host.attach(this)
    process.onDeath(powerCut => this.#died(powerCut))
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
    return this.#ends.values()
  }

  endWith(peer: string): Socket | undefined {
    return this.#ends.get(peer)
  }

  start(events: NetworkEvents): Promise<void> {
    invariant(this.#state === 'new', 'a network is started once')
    this.#events = events
    return this.#soon(() => {
      if (this.#state === 'new') this.#state = 'up'
    })
  }

  connect(address: string): void {
    invariant(this.#state !== 'new', 'a network is started before it dials')
    if (this.#state === 'up' && !this.#diallers.has(address)) {
      this.#diallers.set(address, new Dialler(this, address))
    }
  }

  forget(address: string): void {
    this.#diallers.get(address)?.cancel()
    this.#diallers.delete(address)
  }

  isSought(address: string): boolean {
    return this.#diallers.get(address)?.isSought === true
  }

  disconnect(peer: string): void {
    const end = this.#ends.get(peer)
    if (end === undefined) return
    this.#ends.delete(peer)
    this.#farewells.set(peer, end)
    end.close(true)
    this.process.clock.defer(() => this.#sayFarewell(peer))
  }

  send(peer: string, plane: Plane, frame: Uint8Array): boolean {
    const max = this.frameBytesMax[plane]
    invariant(frame.length >= 1 && frame.length <= max, `a frame of ${plane} has 1 to ${max} bytes`)
    return this.#ends.get(peer)?.send(plane, frame) ?? false
  }

  stop(): Promise<void> {
    if (this.#state !== 'over') this.#end(true)
    return this.#soon(() => {})
  }

  // --- called by diallers

  meet(far: HostedNetwork, address: string): Socket {
    // If both sides dial concurrently, the second reuses the first connection, even if one end is still opening.
    for (const end of [this.#ends.get(far.self), far.endWith(this.self)?.other]) {
      const stands = end !== undefined && end.state !== 'closed' && end.other.state !== 'closed'
      if (stands && end.holder === this && end.other.holder === far) return end
    }
    const [near, other] = connectionBetween(this, far, address)
    far.expect(other)
    const isOver = (): boolean => other.state !== 'opening'
    this.host.switch.packet('handshake', this.host, far.host, isOver, () =>
      far.process.deliver(() => far.accept(other)),
    )
    this.#take(near)
    return near
  }

  dialFailed(address: string, why: DialFailure): void {
    this.process.trace.mark(KIND.connection, why.length)
    this.#events?.dialFailed(address, why)
  }

  // --- called by peers and by this network's sockets

  expect(end: Socket): void {
    this.#opening.add(end)
  }

  accept(end: Socket): void {
    this.#opening.delete(end)
    if (this.#state === 'up' && end.state === 'opening') this.#take(end)
  }

  received(end: Socket, plane: Plane, frame: Uint8Array): void {
    if (frame.length > this.frameBytesMax[plane]) {
      this.#drop(end, 'closed')
      return
    }
    this.process.trace.markBytes(KIND.frameIn, frame)
    this.#events?.frame(end.peer, plane, frame)
  }

  hasRoom(end: Socket, plane: Plane): void {
    this.#events?.drained(end.peer, plane)
  }

  lost(end: Socket, why: DisconnectReason): void {
    // A socket that never opened had no `connected` event, so it needs no `disconnected` event.
    if (this.#opening.delete(end)) end.close(true)
    else this.#drop(end, why)
  }

  #take(end: Socket): void {
    const { peer } = end
    const old = this.#ends.get(peer)
    if (old !== undefined) this.#drop(old, 'reset')
    this.#sayFarewell(peer)
    // A `disconnected` listener may have stopped the network.
    if (this.#state !== 'up') {
      end.close(true)
      return
    }
    this.#ends.set(peer, end)
    end.open()
    this.process.trace.mark(KIND.connection, 0)
    this.topics.connected(end)
    this.#events?.connected(peer, end.address)
  }

  #drop(end: Socket, why: DisconnectReason): void {
    this.#ends.delete(end.peer)
    end.close(true)
    this.#tellDisconnected(end, why)
  }

  #sayFarewell(peer: string): void {
    const end = this.#farewells.get(peer)
    if (end === undefined) return
    this.#farewells.delete(peer)
    this.#tellDisconnected(end, 'closed')
  }

  #tellDisconnected(end: Socket, why: DisconnectReason): void {
    this.process.trace.mark(KIND.connection, why.length)
    this.topics.disconnected(end)
    this.#events?.disconnected(end.peer, why)
  }

  #died(powerCut: boolean): void {
    if (this.#state === 'over') {
      if (powerCut) this.host.powerOff([])
      return
    }
    const others = [...this.#ends.values(), ...this.#opening].map(end => end.other)
    this.#end(!powerCut)
    if (!powerCut) return
    this.host.powerOff(others)
    for (const other of others) other.becomeGhost()
  }

  /** Stops all events and closes every connection. */
  #end(tell: boolean): void {
    this.#state = 'over'
    this.#events = undefined
    for (const dialler of this.#diallers.values()) dialler.cancel()
    this.#diallers.clear()
    this.#farewells.clear()
    const ends = [...this.#ends.values(), ...this.#opening]
    this.#ends.clear()
    this.#opening.clear()
    for (const end of ends) end.close(tell)
  }

  #soon(then: () => void): Promise<void> {
    return new Promise(resolve => {
      this.process.clock.defer(() => {
        then()
        resolve()
      })
    })
  }
}
