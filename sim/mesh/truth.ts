/**
 * MeshTruth: which nodes are healthy, by the faults of nodes and links and not by any node's view. It is computed again at
 * every change.
 *
 * - A node is **healthy** while its process runs, does not stand still, its machine is not overloaded, and it has good links
 *   both ways with enough other running nodes to be, with itself, a majority of all running ones. A link is good if it is
 *   neither cut nor clogged, both ends have one wire version, it loses at most {@link LOSS_MAX}, and is fast enough for
 *   answers to come in time.
 * - A running node that is not healthy for lack of good links, or because all events reach it late, is **misled**: it may
 *   rightly hold others for dead, and spread that. It stays misled, also over a restart, until it was healthy for the
 *   window.
 * - A link is **jammed** while it loses packets and a frame has waited on it for longer than the shortest suspicion: probes wait
 *   behind all that is sent again, so a loss that an idle mesh tolerates cuts a busy one. A node that lacks its majority without
 *   the jammed links is misled for the window, too.
 * - Two nodes without a good link are **poorly connected** if their only indirect probe path loses packets. The failure detector has
 *   no redundancy then, and may declare either of these two nodes unreachable.
 *
 * So an alarm about a member that was healthy for the window is false, unless a node was misled in that time.
 */

import type { SimulatedHost } from '../network/host.ts'
import { RETRANSMISSION } from '../network/link.ts'
import type { SimulatedSwitch } from '../network/switch.ts'
import type { MeshNode } from './node.ts'

/** The loss that the design tolerates. */
const LOSS_MAX = 0.3

interface Health {
  /** Undefined: it is not healthy. */
  healthySince: number | undefined
  isMisled: boolean
  downSince: number | undefined
  /** When jammed links last left it without a majority. */
  jammedAt?: number
  /** Infinity while the node is poorly connected. */
  poorUntil?: number
}

export class MeshTruth {
  readonly #switch: SimulatedSwitch
  readonly #nodes: readonly MeshNode[]
  readonly #health: Health[]
  readonly #windowMs: number
  readonly #latencyMsMax: number
  /** By link: until when it counts as jammed. */
  readonly #jammedUntil = new Map<string, number>()

  /**
   * `windowMs`: longer than the longest suspicion of a member, and the spread of its news. `latencyMsMax`: with this latency
   * in both directions an answer still comes in time. `heldMsMax`: a link that holds a frame up for longer is jammed.
   */
  constructor(
    theSwitch: SimulatedSwitch,
    nodes: readonly MeshNode[],
    windowMs: number,
    latencyMsMax = Number.POSITIVE_INFINITY,
    heldMsMax = Number.POSITIVE_INFINITY,
  ) {
    this.#windowMs = windowMs
    this.#latencyMsMax = latencyMsMax
    this.#switch = theSwitch
    this.#nodes = nodes
    this.#health = nodes.map(() => ({ healthySince: undefined, isMisled: false, downSince: undefined }))
    theSwitch.onHeldUp = (from, to, waitedMs) => {
      if (waitedMs > heldMsMax) this.#jammed(from, to)
    }
  }

  /** A node or a link has changed. */
  update(): void {
    const now = this.#now()
    const up = this.#nodes.filter(node => node.isUp)
    for (const node of this.#nodes) {
      const health = this.#health[node.number] as Health
      this.#relieve(health, now)
      if (node.isUp) health.downSince = undefined
      else health.downSince ??= now
      const isReachable = node.isUp && this.#reaches(node, up)
      if (isReachable && !node.isPaused && !node.isBusy) health.healthySince ??= now
      else health.healthySince = undefined
      if (node.isUp && (!isReachable || node.isBusy)) health.isMisled = true
      if (node.isUp && up.some(other => this.#isPoor(node, other, up)))
        health.poorUntil = Number.POSITIVE_INFINITY
      else if (health.poorUntil !== undefined)
        health.poorUntil = Math.min(health.poorUntil, now + this.#windowMs)
    }
  }

  /** A new process counts as another one, even if it starts at once. */
  restarted(node: MeshNode): void {
    const health = this.#health[node.number] as Health
    health.healthySince = undefined
    this.update()
  }

  /** How long it has been healthy, ms; undefined if it is not. */
  healthyMs(number: number): number | undefined {
    const since = this.#health[number]?.healthySince
    return since === undefined ? undefined : this.#now() - since
  }

  /** A node that may have spread a false alarm in good faith. */
  misled(): string | undefined {
    const now = this.#now()
    for (const node of this.#nodes) {
      const health = this.#health[node.number] as Health
      this.#relieve(health, now)
      // A node that was down for so long has no messages on their way.
      const isSilent = health.downSince !== undefined && now - health.downSince > this.#windowMs
      if (health.isMisled && !isSilent) return node.name
      if (health.jammedAt !== undefined && now - health.jammedAt < this.#windowMs) return node.name
    }
    return undefined
  }

  /** The node's name, if the node was poorly connected within the window. */
  poorlyConnected(number: number): string | undefined {
    const until = this.#health[number]?.poorUntil
    return until !== undefined && this.#now() < until ? this.#nodes[number]?.name : undefined
  }

  #isPoor(a: MeshNode, b: MeshNode, up: readonly MeshNode[]): boolean {
    const isLinked = (x: MeshNode, y: MeshNode): boolean => this.#isGood(x, y) && this.#isGood(y, x)
    if (a === b || isLinked(a, b)) return false
    const [relay, second] = up.filter(each => isLinked(a, each) && isLinked(each, b))
    if (relay === undefined || second !== undefined) return false
    return [a, b].some(
      ({ host }) => this.#switch.link(host, relay.host).loss + this.#switch.link(relay.host, host).loss > 0,
    )
  }

  #jammed(from: SimulatedHost, to: SimulatedHost): void {
    const now = this.#now()
    // A link that stays jammed says so again by then.
    this.#jammedUntil.set(`${from.name} ${to.name}`, now + RETRANSMISSION.mostMs)
    const isJammed = (a: MeshNode, b: MeshNode): boolean =>
      now <= (this.#jammedUntil.get(`${a.host.name} ${b.host.name}`) ?? Number.NEGATIVE_INFINITY)
    const up = this.#nodes.filter(node => node.isUp)
    for (const node of up.filter(({ host }) => host === from || host === to)) {
      const health = this.#health[node.number] as Health
      if (!this.#reaches(node, up, other => isJammed(node, other) || isJammed(other, node)))
        health.jammedAt = now
    }
  }

  #relieve(health: Health, now: number): void {
    if (health.healthySince !== undefined && now - health.healthySince >= this.#windowMs)
      health.isMisled = false
  }

  #reaches(node: MeshNode, up: readonly MeshNode[], isLeftOut?: (other: MeshNode) => boolean): boolean {
    let reached = 1
    for (const other of up) {
      if (other === node || other.isPaused || isLeftOut?.(other) === true) continue
      if (this.#isGood(node, other) && this.#isGood(other, node)) reached++
    }
    return reached > up.length / 2
  }

  #isGood(from: MeshNode, to: MeshNode): boolean {
    const { isBlocked, loss, latencyMs, jitterMs } = this.#switch.link(from.host, to.host)
    // Combined chances of several causes have rounding errors.
    return (
      !isBlocked &&
      from.wire === to.wire &&
      loss < LOSS_MAX + 1e-9 &&
      latencyMs + jitterMs <= this.#latencyMsMax
    )
  }

  #now(): number {
    return this.#switch.clock.monotonic()
  }
}
