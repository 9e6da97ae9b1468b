/**
 * A simulated machine with a network address. It runs one process at a time, and survives process restarts. If the
 * process is dead, the host resets its connections and refuses new ones. A host without power does not respond at all.
 */

import { invariant } from '../../src/errors.ts'
import type { DisconnectReason, NetworkChannel } from '../../src/ports/network.ts'
import type { Random } from '../../src/ports/random.ts'
import type { SimulatedProcess } from '../process.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import type { LinkState } from './link.ts'
import { Traffic } from './traffic.ts'

export type PacketKind = 'handshake' | 'reset' | 'credit' | 'subscription'

/** The part of the switch that hosts and their connections use. SimulatedSwitch implements and documents it. */
export interface Switch {
  readonly clock: VirtualClock
  readonly version: number
  readonly onHeldUp: ((from: SimulatedHost, to: SimulatedHost, waitedMs: number) => void) | undefined
  readonly onInFlight: ((sentAt: number, until: number) => void) | undefined
  hostAt(address: string): SimulatedHost | undefined
  link(from: SimulatedHost, to: SimulatedHost): LinkState
  randomOf(from: string, to: string, purpose: string): Random
  packet(
    kind: PacketKind,
    from: SimulatedHost,
    to: SimulatedHost,
    isOver: () => boolean,
    arrive: () => void,
    againMs?: number,
  ): void
}

/** One end of a connection. ConnectionEnd implements and documents it. */
export interface Socket {
  readonly other: Socket
  readonly holder: HostedNetwork
  readonly host: SimulatedHost
  readonly address: string | undefined
  readonly peer: string
  readonly state: 'opening' | 'open' | 'closed'
  readonly link: LinkState
  readonly watchers: Set<CloseListener>
  randomOf(purpose: string): Random
  open(): void
  send(channel: NetworkChannel, frame: Uint8Array): boolean
  close(sendsReset: boolean): void
  resetByPeer(): void
  markHalfOpen(): void
  linkChanged(): void
  timedOut(): void
}

/** Called when a connection has ended, to dial again. */
export interface CloseListener {
  connectionEnded(): void
}

/** Receives the subscription changes and topic messages of peers. */
interface TopicReceiver {
  onSubscription(end: Socket, topic: string, isWanted: boolean): void
  received(topic: string, bytes: Uint8Array): void
}

/** The network of one process, as used by its host, its peers and its own connections. */
export interface HostedNetwork {
  readonly self: string
  readonly secret: string
  readonly process: SimulatedProcess
  readonly host: SimulatedHost
  readonly creditBytes: Readonly<Record<NetworkChannel, number>>
  readonly topics: TopicReceiver
  /** Whether the network is running and accepts inbound connections. */
  readonly isListening: boolean
  /** False once the network has stopped or its process has died. */
  readonly isUp: boolean
  readonly ends: Iterable<Socket>
  socketTo(peer: string): Socket | undefined
  /** Registers an inbound socket whose final handshake packet is still in flight. */
  expect(end: Socket): void
  // The following are called inside the process.
  accept(end: Socket): void
  received(end: Socket, channel: NetworkChannel, frame: Uint8Array): void
  onDrained(end: Socket, channel: NetworkChannel): void
  lost(end: Socket, why: DisconnectReason): void
}

/** After a reboot, a host receives a keepalive for each of its old connections within this time. */
const KEEPALIVE_MS = 5000

export class SimulatedHost {
  readonly name: string
  readonly address: string
  readonly traffic = new Traffic()
  readonly #switch: Switch
  #network: HostedNetwork | undefined
  #isOn = true
  /** The peers' sockets that were left half-open when this host lost power. */
  #halfOpenSockets: Socket[] = []

  constructor(theSwitch: Switch, name: string) {
    this.#switch = theSwitch
    this.name = name
    this.address = `${name}:7400`
  }

  get switch(): Switch {
    return this.#switch
  }

  get isOn(): boolean {
    return this.#isOn
  }

  /** The network that currently accepts connections on this host, if any. */
  get listener(): HostedNetwork | undefined {
    return this.#network?.isListening === true ? this.#network : undefined
  }

  /** Attaches the network of a newly started process, and powers the host on. */
  attach(network: HostedNetwork): void {
    invariant(this.#network?.isUp !== true, `two processes use the network of host ${this.name}`)
    this.#network = network
    this.powerOn()
  }

  /** Cuts the host's power. The given peer sockets stay half-open. */
  powerOff(halfOpen: Iterable<Socket>): void {
    this.#isOn = false
    this.#halfOpenSockets.push(...halfOpen)
  }

  /** Powers the host on. It then resets the connections from before the power failure. */
  powerOn(): void {
    if (this.#isOn) return
    this.#isOn = true
    const { clock } = this.#switch
    for (const socket of this.#halfOpenSockets.splice(0)) {
      if (socket.state === 'closed') continue
      clock.setTimer(socket.randomOf('keepalive').float() * KEEPALIVE_MS, () => socket.resetByPeer())
    }
  }

  /** Called by the switch when the links between this host and `others` change. */
  linksChanged(others: ReadonlySet<SimulatedHost>): void {
    for (const end of this.#network?.ends ?? []) {
      if (others.has(end.other.host)) end.linkChanged()
    }
  }
}
