/**
 * The network between the simulated hosts. It finds hosts by address and computes the state of each link. A fault is
 * stored as one rule over two sets of hosts, so a partition of a thousand hosts needs no per-link state.
 */

import { invariant } from '../../src/errors.ts'
import { type Random, streamOf } from '../../src/ports/random.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import { type PacketKind, SimulatedHost, type Switch } from './host.ts'
import {
  applyLinkFaults,
  LAN,
  type LinkConditions,
  type LinkFault,
  type LinkState,
  latencyOf,
  RETRANSMISSION,
} from './link.ts'

export interface SwitchOptions {
  /** The conditions of a link without faults. Default: {@link LAN}. */
  readonly conditions?: LinkConditions | ((from: SimulatedHost, to: SimulatedHost) => LinkConditions)
}

interface LinkFaultRule {
  readonly from: ReadonlySet<SimulatedHost>
  readonly to: ReadonlySet<SimulatedHost>
  readonly disturbance: LinkFault
}

export class SimulatedSwitch implements Switch {
  readonly clock: VirtualClock
  readonly #random: Random
  /** Called at each retransmission over a link with loss, with how long the oldest frame of the connection has waited. */
  onHeldUp: ((from: SimulatedHost, to: SimulatedHost, waitedMs: number) => void) | undefined
  /** Called for a frame that was sent at `sentAt` and cannot arrive before `until`. */
  onInFlight: ((sentAt: number, until: number) => void) | undefined
  readonly #options: SwitchOptions
  readonly #hosts = new Map<string, SimulatedHost>()
  readonly #rules = new Set<LinkFaultRule>()
  #version = 0

  constructor(ports: { readonly clock: VirtualClock; readonly random: Random }, options: SwitchOptions = {}) {
    this.clock = ports.clock
    this.#random = ports.random
    this.#options = options
  }

  /** Changes with the state of any link, so that cached states can be checked. */
  get version(): number {
    return this.#version
  }

  get hosts(): readonly SimulatedHost[] {
    return [...this.#hosts.values()]
  }

  /** Whether a fault adds latency or loss to a link. */
  get delaysFrames(): boolean {
    return [...this.#rules].some(({ disturbance: { delayMs = 0, loss = 0 } }) => delayMs > 0 || loss > 0)
  }

  /** Connects a new host. */
  host(name: string): SimulatedHost {
    const host = new SimulatedHost(this, name)
    invariant(!this.#hosts.has(host.address), `two hosts have the name ${name}`)
    this.#hosts.set(host.address, host)
    return host
  }

  hostAt(address: string): SimulatedHost | undefined {
    return this.#hosts.get(address)
  }

  /**
   * Applies a fault to all links from the hosts in `from` to the hosts in `to`. Returns a function that ends the fault.
   */
  disturb(from: Iterable<SimulatedHost>, to: Iterable<SimulatedHost>, disturbance: LinkFault): () => void {
    const rule = { from: new Set(from), to: new Set(to), disturbance }
    this.#rules.add(rule)
    this.#notifyAffectedHosts(rule)
    return () => {
      if (this.#rules.delete(rule)) this.#notifyAffectedHosts(rule)
    }
  }

  /** Partitions two groups of hosts in both directions. Returns a function that ends the partition. */
  partition(one: Iterable<SimulatedHost>, other: Iterable<SimulatedHost>): () => void {
    const [a, b] = [[...one], [...other]]
    const there = this.disturb(a, b, { cut: true })
    const back = this.disturb(b, a, { cut: true })
    return () => {
      there()
      back()
    }
  }

  /** Ends all link faults. */
  heal(): void {
    for (const rule of [...this.#rules]) {
      this.#rules.delete(rule)
      this.#notifyAffectedHosts(rule)
    }
  }

  link(from: SimulatedHost, to: SimulatedHost): LinkState {
    const { conditions = LAN } = this.#options
    const activeFaults: LinkFault[] = []
    for (const rule of this.#rules) {
      if (rule.from.has(from) && rule.to.has(to)) activeFaults.push(rule.disturbance)
    }
    return applyLinkFaults(typeof conditions === 'function' ? conditions(from, to) : conditions, activeFaults)
  }

  /** The random stream for one purpose on the link between two addresses. */
  randomOf(from: string, to: string, purpose: string): Random {
    return streamOf(streamOf(streamOf(this.#random, from), to), purpose)
  }

  /**
   * Sends a control packet, such as a handshake or reset. Retransmits it until it arrives or `isOver` returns true.
   * Data frames use `Pipe` instead.
   */
  packet(
    kind: PacketKind,
    from: SimulatedHost,
    to: SimulatedHost,
    isOver: () => boolean,
    arrive: () => void,
    retransmitMs: number = RETRANSMISSION.firstMs,
  ): void {
    if (isOver()) return
    const link = this.link(from, to)
    const random = this.randomOf(from.address, to.address, kind)
    if (!from.isOn || link.isBlocked || (link.loss > 0 && random.float() < link.loss)) {
      const nextMs = Math.min(retransmitMs * 2, RETRANSMISSION.maxMs)
      this.clock.setTimer(retransmitMs, () => this.packet(kind, from, to, isOver, arrive, nextMs))
    } else {
      this.clock.setTimer(latencyOf(link, random), () => {
        if (!isOver()) arrive()
      })
    }
  }

  #notifyAffectedHosts({ from, to }: LinkFaultRule): void {
    this.#version++
    for (const [hosts, others] of [
      [from, to],
      [to, from],
    ] as const) {
      for (const host of hosts) host.linksChanged(others)
    }
  }
}
