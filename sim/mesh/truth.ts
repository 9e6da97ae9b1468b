/**
 * The ground truth about node health. It is recomputed from the simulated machines and links after every change, and
 * never uses a node's view.
 *
 * - A node is **healthy** if it is running, neither paused nor overloaded, and has good two-way links to a majority of
 *   the running nodes (including itself). A good link is not blocked, joins equal wire versions, loses at most {@link
 *   PACKET_LOSS_MAX}, and is fast enough for probes.
 * - A running node that is overloaded or lacks such a majority is **misled**. It may legitimately declare others dead
 *   and gossip that. It stays misled, even across a restart, until it has been healthy for `windowMs`.
 * - A lossy link is **jammed** if a frame has waited longer than the shortest suspicion timeout. Probes queue behind
 *   retransmissions, so loss that an idle mesh tolerates can partition a busy one. A node whose majority depends on
 *   jammed links is also misled for `windowMs`.
 * - Two nodes without a good link are **poorly connected** if their only indirect probe path loses packets. The failure
 *   detector then has no redundancy, and may declare either node unreachable.
 *
 * An alarm about a member that has been healthy for `windowMs` is therefore false, unless a node was misled in that
 * time.
 */

import type { SimulatedHost } from '../network/host.ts'
import { RETRANSMISSION } from '../network/link.ts'
import type { SimulatedSwitch } from '../network/switch.ts'
import type { MeshNode } from './node.ts'

/** The highest packet loss rate that the design tolerates. */
const PACKET_LOSS_MAX = 0.3

interface Health {
  /** When the node became healthy, or undefined if it is unhealthy. */
  healthySince: number | undefined
  isMisled: boolean
  downSince: number | undefined
  /** When retransmission delays last separated the node from a majority of the nodes. */
  jammedAt?: number
  /**
   * Until when the node's connectivity is so poor that others may rightly declare it unreachable. It is Infinity while
   * the condition lasts.
   */
  poorUntil?: number
}

export class GroundTruth {
  readonly #switch: SimulatedSwitch
  readonly #nodes: readonly MeshNode[]
  readonly #health: Health[]
  readonly #falseAlarmWindowMs: number
  readonly #latencyMsMax: number
  /**
   * For each link, the time until which it counts as blocked by retransmissions. Keys are pairs of host names, such as
   * `n0 n1`.
   */
  readonly #jammedUntil = new Map<string, number>()

  /**
   * @param windowMs Must exceed the longest suspicion timeout plus the gossip delay.
   * @param latencyMsMax The highest one-way latency at which a probe still succeeds.
   * @param heldMsMax A link that delays a frame for longer is jammed.
   */
  constructor(
    theSwitch: SimulatedSwitch,
    nodes: readonly MeshNode[],
    windowMs: number,
    latencyMsMax = Number.POSITIVE_INFINITY,
    heldMsMax = Number.POSITIVE_INFINITY,
  ) {
    this.#falseAlarmWindowMs = windowMs
    this.#latencyMsMax = latencyMsMax
    this.#switch = theSwitch
    this.#nodes = nodes
    this.#health = nodes.map(() => ({ healthySince: undefined, isMisled: false, downSince: undefined }))
    theSwitch.onHeldUp = (from, to, waitedMs) => {
      if (waitedMs > heldMsMax) this.#onLinkJammed(from, to)
    }
  }

  /** Recomputes the health of all nodes. Call it whenever a node or link changes. */
  update(): void {
    const now = this.#now()
    const up = this.#nodes.filter(node => node.isUp)
    for (const node of this.#nodes) {
      const health = this.#health[node.number] as Health
      this.#expireFalseAlarmExemption(health, now)
      if (node.isUp) health.downSince = undefined
      else health.downSince ??= now
      const isReachable = node.isUp && this.#reachesMajority(node, up)
      if (isReachable && !node.isPaused && !node.isBusy) health.healthySince ??= now
      else health.healthySince = undefined
      if (node.isUp && (!isReachable || node.isBusy)) health.isMisled = true
      if (node.isUp && up.some(other => this.#isPoorlyConnected(node, other, up)))
        health.poorUntil = Number.POSITIVE_INFINITY
      else if (health.poorUntil !== undefined)
        health.poorUntil = Math.min(health.poorUntil, now + this.#falseAlarmWindowMs)
    }
  }

  /** Resets the node's healthy period, even if the restart was immediate. */
  restarted(node: MeshNode): void {
    const health = this.#health[node.number] as Health
    health.healthySince = undefined
    this.update()
  }

  /** Returns how long the node has been healthy, or undefined if it is unhealthy. */
  healthyMs(number: number): number | undefined {
    const since = this.#health[number]?.healthySince
    return since === undefined ? undefined : this.#now() - since
  }

  /** Returns the name of a node that may legitimately have gossiped a false alarm, if any. */
  findPossibleFalseAlarmSource(): string | undefined {
    const now = this.#now()
    for (const node of this.#nodes) {
      const health = this.#health[node.number] as Health
      this.#expireFalseAlarmExemption(health, now)
      // A node that has been down for the whole window has no gossip in flight.
      const isSilent = health.downSince !== undefined && now - health.downSince > this.#falseAlarmWindowMs
      if (health.isMisled && !isSilent) return node.name
      if (health.jammedAt !== undefined && now - health.jammedAt < this.#falseAlarmWindowMs) return node.name
    }
    return undefined
  }

  /** The node's name, if the node was poorly connected within the window. */
  nameIfPoorlyConnected(number: number): string | undefined {
    const until = this.#health[number]?.poorUntil
    return until !== undefined && this.#now() < until ? this.#nodes[number]?.name : undefined
  }

  #isPoorlyConnected(a: MeshNode, b: MeshNode, up: readonly MeshNode[]): boolean {
    const isLinked = (x: MeshNode, y: MeshNode): boolean => this.#isGoodLink(x, y) && this.#isGoodLink(y, x)
    if (a === b || isLinked(a, b)) return false
    const [relay, second] = up.filter(each => isLinked(a, each) && isLinked(each, b))
    if (relay === undefined || second !== undefined) return false
    return [a, b].some(
      ({ host }) => this.#switch.link(host, relay.host).loss + this.#switch.link(relay.host, host).loss > 0,
    )
  }

  #onLinkJammed(from: SimulatedHost, to: SimulatedHost): void {
    const now = this.#now()
    // If the link stays jammed, its next retransmission extends this deadline.
    this.#jammedUntil.set(`${from.name} ${to.name}`, now + RETRANSMISSION.maxMs)
    const isJammed = (a: MeshNode, b: MeshNode): boolean =>
      now <= (this.#jammedUntil.get(`${a.host.name} ${b.host.name}`) ?? Number.NEGATIVE_INFINITY)
    const up = this.#nodes.filter(node => node.isUp)
    for (const node of up.filter(({ host }) => host === from || host === to)) {
      const health = this.#health[node.number] as Health
      if (!this.#reachesMajority(node, up, other => isJammed(node, other) || isJammed(other, node)))
        health.jammedAt = now
    }
  }

  #expireFalseAlarmExemption(health: Health, now: number): void {
    if (health.healthySince !== undefined && now - health.healthySince >= this.#falseAlarmWindowMs)
      health.isMisled = false
  }

  #reachesMajority(
    node: MeshNode,
    up: readonly MeshNode[],
    isLeftOut?: (other: MeshNode) => boolean,
  ): boolean {
    let reached = 1
    for (const other of up) {
      if (other === node || other.isPaused || isLeftOut?.(other) === true) continue
      if (this.#isGoodLink(node, other) && this.#isGoodLink(other, node)) reached++
    }
    return reached > up.length / 2
  }

  #isGoodLink(from: MeshNode, to: MeshNode): boolean {
    const { isBlocked, loss, latencyMs, jitterMs } = this.#switch.link(from.host, to.host)
    // The epsilon allows for rounding errors in combined loss probabilities.
    return (
      !isBlocked &&
      from.wire === to.wire &&
      loss < PACKET_LOSS_MAX + 1e-9 &&
      latencyMs + jitterMs <= this.#latencyMsMax
    )
  }

  #now(): number {
    return this.#switch.clock.monotonic()
  }
}
