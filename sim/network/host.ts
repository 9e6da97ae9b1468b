/**
 * A simulated machine on the switch: its address, and the network that listens there now. It outlives the processes that run
 * on it, one after the other. A running machine answers for a dead process: it resets the connections, and refuses dials. A
 * machine without power answers nothing, until it is on again.
 */

import { invariant } from '../../src/errors.ts'
import type { DisconnectReason, Plane } from '../../src/ports/network.ts'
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
  readonly watchers: Set<EndWatcher>
  randomOf(purpose: string): Random
  open(): void
  send(plane: Plane, frame: Uint8Array): boolean
  close(sendsReset: boolean): void
  resetByPeer(): void
  becomeGhost(): void
  linkChanged(): void
  timedOut(): void
}

/** Called when a connection has ended, to dial again. */
export interface EndWatcher {
  connectionEnded(): void
}

/** Receives the subscription changes and topic messages of peers. */
interface TopicReceiver {
  told(end: Socket, topic: string, isWanted: boolean): void
  received(topic: string, bytes: Uint8Array): void
}

/** The network of one process, as used by its host, its peers and its own connections. */
export interface HostedNetwork {
  readonly self: string
  readonly secret: string
  readonly process: SimulatedProcess
  readonly host: SimulatedHost
  readonly creditBytes: Readonly<Record<Plane, number>>
  readonly topics: TopicReceiver
  /** It accepts dials: started, listening, not stopped, not dead. */
  readonly isListening: boolean
  /** Started, not stopped, not dead. */
  readonly isUp: boolean
  readonly ends: Iterable<Socket>
  endWith(peer: string): Socket | undefined
  /** The peer has the other end already; its last packet is on the way here. */
  expect(end: Socket): void
  // The following are called inside the process.
  accept(end: Socket): void
  received(end: Socket, plane: Plane, frame: Uint8Array): void
  hasRoom(end: Socket, plane: Plane): void
  lost(end: Socket, why: DisconnectReason): void
}

/** A machine that is on again receives packets of its old connections within this, ms. */
const KEEPALIVE_MS = 5000

export class SimulatedHost {
  readonly name: string
  readonly address: string
  readonly traffic = new Traffic()
  readonly #switch: Switch
  #network: HostedNetwork | undefined
  #isOn = true
  /** The peers' ends of connections that the power cut took from here. */
  #ghosts: Socket[] = []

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

  /** The network that accepts dials here now. */
  get listener(): HostedNetwork | undefined {
    return this.#network?.isListening === true ? this.#network : undefined
  }

  /** For the network of a new process. */
  attach(network: HostedNetwork): void {
    invariant(this.#network?.isUp !== true, `one process at a time is on the network of ${this.name}`)
    this.#network = network
    this.powerOn()
  }

  /** For the network whose process ended with the power. */
  powerOff(ghosts: Iterable<Socket>): void {
    this.#isOn = false
    this.#ghosts.push(...ghosts)
  }

  /** The machine is on again, without a process yet. It resets unknown connections. */
  powerOn(): void {
    if (this.#isOn) return
    this.#isOn = true
    const { clock } = this.#switch
    for (const ghost of this.#ghosts.splice(0)) {
      if (ghost.state === 'closed') continue
      clock.setTimer(ghost.randomOf('keepalive').float() * KEEPALIVE_MS, () => ghost.resetByPeer())
    }
  }

  /** For the switch: the links with these hosts have changed. */
  linksChanged(others: ReadonlySet<SimulatedHost>): void {
    for (const end of this.#network?.ends ?? []) {
      if (others.has(end.other.host)) end.linkChanged()
    }
  }
}
