/**
 * A simulated machine on the switch: its address, and the network that listens there now. It outlives the processes that run
 * on it, one after the other. A running machine answers for a dead process: it resets the connections, and refuses dials. A
 * machine without power answers nothing, until it is on again.
 */

import { invariant } from '../../src/errors.ts'
import type { DisconnectReason, Plane } from '../../src/ports/network.ts'
import type { SimulatedProcess } from '../process.ts'
import type { ConnectionEnd } from './connection.ts'
import type { SimulatedSwitch } from './switch.ts'
import type { SimulatedTopics } from './topics.ts'
import { Traffic } from './traffic.ts'

/** The network of one process, as used by its host, its peers and its own connections. */
export interface HostedNetwork {
  readonly self: string
  readonly secret: string
  readonly process: SimulatedProcess
  readonly host: SimulatedHost
  readonly creditBytes: Readonly<Record<Plane, number>>
  readonly topics: SimulatedTopics
  /** It accepts dials: started, listening, not stopped, not dead. */
  readonly isListening: boolean
  /** Started, not stopped, not dead. */
  readonly isUp: boolean
  readonly ends: Iterable<ConnectionEnd>
  endWith(peer: string): ConnectionEnd | undefined
  /** The peer has the other end already; its last packet is on the way here. */
  expect(end: ConnectionEnd): void
  // The following are called inside the process.
  accept(end: ConnectionEnd): void
  received(end: ConnectionEnd, plane: Plane, frame: Uint8Array): void
  hasRoom(end: ConnectionEnd, plane: Plane): void
  lost(end: ConnectionEnd, why: DisconnectReason): void
}

/** A machine that is on again receives packets of its old connections within this, ms. */
const KEEPALIVE_MS = 5000

export class SimulatedHost {
  readonly name: string
  readonly address: string
  readonly traffic = new Traffic()
  readonly #switch: SimulatedSwitch
  #network: HostedNetwork | undefined
  #isOn = true
  /** The peers' ends of connections that the power cut took from here. */
  #ghosts: ConnectionEnd[] = []

  constructor(theSwitch: SimulatedSwitch, name: string) {
    this.#switch = theSwitch
    this.name = name
    this.address = `${name}:7400`
  }

  get switch(): SimulatedSwitch {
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
  powerOff(ghosts: Iterable<ConnectionEnd>): void {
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
