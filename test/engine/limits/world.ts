/**
 * Simulates nodes that share one limit, with delays, partitions, crashes and ownership changes. The checker knows only
 * where runs execute and when each node lost contact with the majority.
 */

import { SeededRandom } from '../../../sim/seeded-random.ts'
import type { LimitsMesh } from '../../../src/engine/limits/limit-peers.ts'
import { Limits } from '../../../src/engine/limits/limits.ts'
import type { Permit } from '../../../src/engine/limits/permit.ts'
import { LEASE_MS } from '../../../src/engine/limits/permit-coordinator.ts'
import { missingMajority } from '../../../src/engine/mesh/ranges/majority.ts'
import type { HandlerLimit } from '../../../src/model/task/controls/limits.ts'
import type { PermitsRequest } from '../../../src/model/wire/limits.ts'
import { ManualClock } from '../dispatch/fixture.ts'

const RANGES = 4
/** The time until other nodes detect a failure and take over its ranges. */
const NOTICE_MS = 4000

interface Running {
  readonly permit: Permit
  readonly tenant: string
  /** Whether the node was separated from the majority at any time during the run. */
  wasCutOff: boolean
}

interface ModelNode {
  readonly name: string
  limits: Limits
  waiting: Map<string, number>
  readonly running: Set<Running>
  isUp: boolean
  /** The node's side of the partition. */
  part: number
  /** The incarnation. Messages addressed to an earlier incarnation are dropped. */
  life: number
  isFlushing: boolean
  reunitedAt: number
  readonly owned: Set<number>
}

export interface LimitWorldOptions {
  readonly seed: string
  readonly nodes: number
  readonly limit: HandlerLimit
  readonly tenants: readonly string[]
  /** The minimum and maximum run duration. */
  readonly runMs: readonly [number, number]
  /** The minimum and maximum delay between dispatch and handler start. There is no delay by default. */
  readonly delayMs?: readonly [number, number]
  /** For each node, the number of allowances beyond which tenants become dormant. The default is no limit. */
  readonly allowancesMax?: readonly number[]
}

export class LimitWorld {
  readonly clock = new ManualClock()
  readonly nodes: ModelNode[] = []
  /** Every handler start, in order. */
  readonly starts: Array<{ readonly at: number; readonly tenant: string; readonly node: string }> = []
  ended = 0
  readonly #options: LimitWorldOptions
  readonly #random: SeededRandom
  /** The owner of each range, per side of the partition. */
  readonly #owners = new Map<number, Array<string | undefined>>()
  #changes = 0
  /** The arrival time of the latest message, per pair of nodes. */
  readonly #arrivals = new Map<string, number>()

  constructor(options: LimitWorldOptions) {
    this.#options = options
    this.#random = new SeededRandom(options.seed)
    for (let i = 0; i < options.nodes; i++) {
      const node: ModelNode = {
        ...{ name: `n${i}`, waiting: new Map(), running: new Set(), isUp: true, part: 0, life: 0 },
        ...{ limits: undefined as unknown as Limits, isFlushing: false },
        reunitedAt: Number.NEGATIVE_INFINITY,
        owned: new Set(),
      }
      node.limits = this.#limitsOf(node)
      this.nodes.push(node)
    }
    this.#settle(0)
  }

  between(min: number, max: number): number {
    return min + Math.floor(this.#random.float() * (max - min + 1))
  }

  /** Makes `count` runs due on a node. */
  add(node: ModelNode, tenant: string, count: number): void {
    if (!node.isUp) return
    node.waiting.set(tenant, (node.waiting.get(tenant) ?? 0) + count)
    this.#requestTurnEnd(node)
  }

  cut(parts: readonly number[]): void {
    const before = this.nodes.map(({ part }) => part)
    for (const [i, node] of this.nodes.entries()) node.part = parts[i] ?? 0
    for (const [i, node] of this.nodes.entries()) {
      const isReunited = this.nodes.some(({ part }, j) => part === node.part && before[i] !== before[j])
      if (isReunited) node.reunitedAt = this.clock.monotonic()
    }
    this.#changed()
  }

  crash(node: ModelNode): void {
    node.isUp = false
    node.life++
    node.limits.stop()
    node.running.clear()
    node.owned.clear()
    node.waiting.clear()
    this.#changed()
  }

  restart(node: ModelNode): void {
    if (node.isUp) return
    node.isUp = true
    node.limits = this.#limitsOf(node)
    this.#changed()
  }

  /** Moves ranges between live nodes, as a join does. */
  move(): void {
    this.#settle(++this.#changes)
  }

  #isMost(part: number): boolean {
    const together = this.nodes.filter(each => each.isUp && each.part === part).length
    return 2 * together >= this.nodes.length
  }

  /**
   * Counts the active runs of one tenant, or of all if undefined. Excludes runs whose node lost the majority, because
   * the majority cannot know about them.
   */
  counted(tenant: string | undefined): number {
    let count = 0
    for (const node of this.nodes) {
      for (const run of node.running)
        if (!run.wasCutOff && (tenant === undefined || run.tenant === tenant)) count++
    }
    return count
  }

  /** The number of runs that started on a minority node after its lease had expired. */
  get late(): number {
    return this.#late
  }
  #late = 0
  readonly #cutAt = new Map<string, number>()

  #changed(): void {
    const change = ++this.#changes
    const now = this.clock.monotonic()
    for (const node of this.nodes) {
      if (node.isUp && this.#isMost(node.part)) this.#cutAt.delete(node.name)
      else {
        if (!this.#cutAt.has(node.name)) this.#cutAt.set(node.name, now)
        for (const run of node.running) run.wasCutOff = true
      }
    }
    this.clock.setTimer(NOTICE_MS, () => change === this.#changes && this.#settle(change))
  }

  /** Assigns owners on each side. Old owners release their ranges before new owners acquire them. */
  #settle(change: number): void {
    for (const part of new Set(this.nodes.map(each => each.part))) {
      const members = this.nodes.filter(each => each.isUp && each.part === part)
      if (members.length === 0) continue
      const after = Array.from(
        { length: RANGES },
        (_, range) => members[(range + change) % members.length]?.name as string,
      )
      this.#owners.set(part, after)
      for (const isLoss of [true, false])
        for (const node of members) {
          const ranges = Array.from({ length: RANGES }, (_, range) => range)
          const lost = ranges.filter(range => node.owned.has(range) && after[range] !== node.name)
          const got = ranges.filter(range => !node.owned.has(range) && after[range] === node.name)
          if (isLoss) for (const range of lost) node.owned.delete(range)
          else for (const range of got) node.owned.add(range)
          node.limits.ownershipChanged(isLoss ? [] : got, new Set(isLoss ? lost : []))
          this.#requestTurnEnd(node)
        }
    }
  }

  #limitsOf(node: ModelNode): Limits {
    const life = node.life
    const mesh: LimitsMesh = {
      self: node.name,
      rangeOf: text => text.length % RANGES,
      ownerOf: range => this.#owners.get(node.part)?.[range],
      nodes: () =>
        this.nodes.map(({ name, isUp, part, life }) => ({
          node: name,
          start: `${life}`,
          isLive: isUp && part === node.part,
        })),
      missingMajority: reachable =>
        missingMajority({ nodes: this.nodes.map(({ name }) => name), voterSets: [] }, reachable),
      get reunitedAt() {
        return node.reunitedAt
      },
      send: (to, request, done) => this.#say(node, life, to, request, done),
    }
    const limits = new Limits({
      clock: this.clock,
      mesh: () => mesh,
      allowancesMax: this.#options.allowancesMax?.[Number(node.name.slice(1))],
      boot: () => life + 1,
      ready: () => this.#requestTurnEnd(node),
      requestTurnEnd: () => this.#requestTurnEnd(node),
    })
    limits.setLimit('work', this.#options.limit)
    return limits
  }

  #say(
    node: ModelNode,
    life: number,
    to: string,
    request: PermitsRequest,
    done: Parameters<LimitsMesh['send']>[2],
  ): void {
    const target = this.nodes.find(({ name }) => name === to) as ModelNode
    const targetLife = target.life
    const isThere = (): boolean =>
      node.isUp &&
      target.isUp &&
      node.part === target.part &&
      node.life === life &&
      target.life === targetLife
    const text = JSON.stringify(request)
    // Messages between two nodes arrive in order, as on a connection.
    const pair = `${node.name} ${to}`
    const now = this.clock.monotonic()
    const delayMs = Math.max(this.between(0, 30), (this.#arrivals.get(pair) ?? 0) - now)
    this.#arrivals.set(pair, now + delayMs)
    this.clock.setTimer(delayMs, () => {
      const hasCome = isThere()
      const response = hasCome ? target.limits.receive(JSON.parse(text) as PermitsRequest) : undefined
      this.clock.setTimer(hasCome ? delayMs : 1000, () => {
        if (node.isUp && node.life === life) done(isThere() ? response : undefined)
      })
    })
  }

  #requestTurnEnd(node: ModelNode): void {
    if (node.isFlushing) return
    node.isFlushing = true
    this.clock.defer(() => {
      node.isFlushing = false
      if (!node.isUp) return
      this.#handOut(node)
      node.limits.flush()
    })
  }

  #handOut(node: ModelNode): void {
    for (const [tenant, count] of node.waiting) {
      for (let left = count; left > 0; left--) {
        if (node.limits.admit('work', tenant, left) !== 'yes') break
        this.#start(node, tenant, node.limits.take())
        node.waiting.set(tenant, left - 1)
      }
    }
  }

  #start(node: ModelNode, tenant: string, permit: Permit): void {
    const now = this.clock.monotonic()
    const cutAt = this.#cutAt.get(node.name)
    const run: Running = { permit, tenant, wasCutOff: cutAt !== undefined }
    node.running.add(run)
    const { life } = node
    const [min, max] = this.#options.runMs
    const [delayMin, delayMax] = this.#options.delayMs ?? [0, 0]
    const begin = (): void => {
      if (node.life !== life) return
      this.starts.push({ at: this.clock.monotonic(), tenant, node: node.name })
      permit.begin()
      this.clock.setTimer(this.between(min, max), () => {
        if (node.life !== life || !node.running.delete(run)) return
        this.ended++
        permit.release()
      })
    }
    if (delayMax === 0) begin()
    else this.clock.setTimer(this.between(delayMin, delayMax), begin)
    if (cutAt !== undefined && now > cutAt + LEASE_MS + 1000) this.#late++
  }
}
