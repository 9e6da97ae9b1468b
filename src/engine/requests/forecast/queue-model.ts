/**
 * Predicts start times by simulating how the queues of all nodes drain. The model uses the dispatcher's own `RunQueue`
 * for priorities and tenants. Every run takes its handler's mean duration, and no new runs arrive.
 *
 * Each node has its own queues, and gets an equal share of a contended concurrency limit (permit-pool.ts).
 */

import { Heap } from '../../../lib/collections/heap.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import type { QueueLane, QueueLoad } from '../../../model/wire/queue-load.ts'
import type { DueRun } from '../../dispatch/due-run.ts'
import { RunQueue } from '../../dispatch/run-queue.ts'
import type { Admission, Limits } from '../../limits/limits.ts'
import { remainingMs } from '../queries/run-durations.ts'
import type { LanePlace } from './local-queues.ts'

/** Later starts are extrapolated, because the simulation blocks the engine's thread. */
const STARTS_MAX = 5000
/** A worker's window for a handler that is faster than this also includes this much prefetched work. */
const PREFETCH_MS = 20
/** The model's handles range from 1 for the oldest run to this value. */
const NEWEST_HANDLE = 2

/** Worker slots, concurrency permits or rate tokens. */
interface Pool {
  readonly size: number
  free: number
  /** The rate tokens that were used before the simulation, and the age of the oldest. */
  usedBefore: number
  ageMs: number
  /** The lanes that left their queue's rotation to wait for this pool. */
  readonly throttled: Lane[]
  /** Only for concurrency permits: the number that each node holds, and the nodes that wait for another. */
  readonly held: Map<string, number>
  readonly waiting: Set<string>
}

interface Claim {
  readonly pool: Pool
  readonly amount: number
  /** Whether a shortage blocks the whole queue or only one lane. */
  readonly scope: Exclude<Admission, 'yes'>
  /** How long the amount stays taken. Undefined means until the run ends. */
  readonly forMs?: number
  /** The node that holds a concurrency permit. */
  readonly node?: string | undefined
}

type Share = Pick<Claim, 'pool' | 'amount' | 'node'>

/** One queue on one node. */
interface Source {
  readonly node: string
  readonly queue: RunQueue<Lane>
  readonly meanMs: number
  readonly resumesAt: number
  /** The claims that all lanes of the queue have in common. */
  readonly sharedClaims: readonly Claim[]
  /** The worker slots of all nodes, starting with this node's. `credit` limits the runs forwarded to a busy node. */
  readonly workers: ReadonlyArray<{ readonly node: string; readonly pool: Pool; readonly credit: Pool }>
}

/** A lane is one entry in its queue, and rejoins the queue after each start. Its `tenant` is its index in `#lanes`. */
interface Lane extends DueRun {
  readonly given: QueueLane
  readonly source: Source
  readonly claims: readonly Claim[]
  readonly starts: QueueEstimate[]
  /** The number of runs that have not left the queue. */
  left: number
}

export interface QueueEstimate {
  readonly position: number
  /** Infinity if the model cannot tell when the run starts. */
  readonly waitMs: number
}

type ModelLimits = Pick<Limits, 'table' | 'pausedForMs' | 'queuePauses'>

export class QueueModel {
  readonly #loads: readonly QueueLoad[]
  readonly #limits: ModelLimits
  readonly #pools = new Map<string, Pool>()
  readonly #lanes: Lane[] = []
  readonly #simulated = new Map<QueueLane, Lane>()
  /** The mean duration and the end of any pause, by queue. */
  readonly #timings = new Map<string, Pick<Source, 'meanMs' | 'resumesAt'>>()
  /** The least recently served source comes first. */
  readonly #sources = new Set<Source>()
  readonly #releases = new Heap<{ at: number; claim?: Share }>([], (a, b) => a.at - b.at)
  readonly #startCounts = new Map<string, number>()
  readonly #meanCosts = new Map<string, number>()
  #startsLeft = STARTS_MAX
  /** The simulated time in ms from now. */
  #time = 0

  /** No run starts within `frozenMs`. */
  constructor(loads: readonly QueueLoad[], limits: ModelLimits, frozenMs: number) {
    this.#loads = loads
    this.#limits = limits
    this.#addRateUsage()
    const queues = new Set<string>()
    for (const { lanes, running } of loads) for (const { queue } of [...lanes, ...running]) queues.add(queue)
    for (const queue of queues)
      this.#addQueue(queue, Math.max(frozenMs, limits.pausedForMs(handlerOf(queue))))
    do this.#dispatch()
    while (this.#startsLeft > 0 && this.#sources.size > 0 && this.#advance())
  }

  estimate(place: LanePlace): QueueEstimate {
    return this.#simulated.get(place.lane)?.starts[place.index] ?? this.#extrapolate(place)
  }

  #extrapolate(place: LanePlace): QueueEstimate {
    const { lane, index } = place
    const started = this.#startCounts.get(handlerOf(lane.queue)) ?? 0
    const position = started + this.#unstartedBefore(place) + 1
    if (this.#startsLeft > 0 || started === 0 || lane.sequence?.width === 0 || this.#isTenantPaused(lane))
      return { position, waitMs: Number.POSITIVE_INFINITY }
    const { meanMs = 0, resumesAt = 0 } = this.#timings.get(lane.queue) ?? {}
    let waitMs = resumesAt + (Math.max(meanMs, this.#time - resumesAt) * position) / started
    // A limit may take effect only after the simulated starts, for example a large hourly rate.
    for (const { pool, amount, scope, forMs = meanMs } of this.#claimsOf(lane)) {
      const before = scope === 'all' ? position - 1 : index
      const periods = Math.floor((pool.usedBefore + before * amount) / pool.size)
      if (periods > 0) waitMs = Math.max(waitMs, periods * forMs - pool.ageMs)
    }
    return { position, waitMs }
  }

  /** Counts the runs ahead that were not simulated. They start by priority, and round-robin within a priority. */
  #unstartedBefore({ lane: own, index }: LanePlace): number {
    const ownTurn = Math.max(...this.#loads.map(({ lanes }) => lanes.indexOf(own)))
    const rounds = index - (this.#simulated.get(own)?.starts.length ?? 0)
    let before = 0
    for (const { lanes } of this.#loads)
      lanes.forEach((lane, turn) => {
        if (lane.queue !== own.queue || lane.priority < own.priority) return
        if (lane !== own && this.#isTenantPaused(lane)) return
        const left = lane.count - (this.#simulated.get(lane)?.starts.length ?? 0)
        before += lane.priority > own.priority ? left : Math.min(left, rounds + Number(turn < ownTurn))
      })
    return before
  }

  #isTenantPaused({ queue, tenant }: QueueLane): boolean {
    return this.#limits.queuePauses.exactly(handlerOf(queue), tenant) !== undefined
  }

  #addRateUsage(): void {
    const rates = this.#loads.flatMap(load => load.rates)
    for (const { name, tenant, starts } of rates) {
      const rate = this.#limits.table.limits.get(name)?.[tenant === undefined ? 'all' : 'tenant']?.rate
      if (rate === undefined) continue
      const pool = this.#pool(rate.max, 'rate', name, tenant)
      for (const [ageMs, amount] of starts) {
        if (ageMs >= rate.periodMs) continue
        this.#take({ pool, amount }, rate.periodMs - ageMs)
        pool.usedBefore += amount
        pool.ageMs = Math.max(pool.ageMs, ageMs)
      }
    }
    for (const [name, all] of Map.groupBy(
      rates.filter(rate => rate.meanCost > 0),
      rate => rate.name,
    ))
      this.#meanCosts.set(name, Math.round(meanOf(all.map(({ meanCost }) => meanCost))))
  }

  #addQueue(name: string, resumesAt: number): void {
    const handler = handlerOf(name)
    const sorted = this.#loads
      .flatMap(load => new Map(load.durations).get(handler) ?? [])
      .sort((a, b) => a - b)
    const meanMs = sorted.length === 0 ? Number.POSITIVE_INFINITY : Math.max(0.01, meanOf(sorted))
    const workers = this.#loads.flatMap(({ node, windows }) => {
      const window = new Map(windows).get(name) ?? 0
      const slots = meanMs < PREFETCH_MS ? Math.ceil((window * meanMs) / (meanMs + PREFETCH_MS)) : window
      return slots === 0 ? [] : [{ node, slots, pool: this.#pool(slots, 'workers', handler, node) }]
    })
    this.#releases.push({ at: resumesAt })
    this.#timings.set(name, { meanMs, resumesAt })
    for (const { node, lanes } of this.#loads) {
      const sharedClaims = this.#claimsOf({ queue: name, tenant: '' }, node).filter(
        ({ scope }) => scope === 'all',
      )
      const share = workers.some(each => each.node === node)
        ? 0
        : 1 / (this.#loads.length - workers.length + 1)
      const localFirst = workers
        .toSorted((a, b) => Number(b.node === node) - Number(a.node === node))
        .map(each => ({
          ...each,
          credit: this.#pool(Math.ceil(each.slots * share), 'credit', name, node, each.node),
        }))
      const source = {
        node,
        queue: new RunQueue<Lane>(name),
        meanMs,
        resumesAt,
        sharedClaims,
        workers: localFirst,
      }
      // Lanes are served round-robin, so the simulation ends before it reaches any further lanes.
      for (const given of lanes.filter(({ queue }) => queue === name).slice(0, STARTS_MAX))
        if (!this.#isTenantPaused(given)) this.#addLane(source, given)
    }
    const running = this.#loads
      .flatMap(load => load.running.map(each => ({ ...each, owner: load.node })))
      .filter(({ queue }) => queue === name)
    for (const [i, attempt] of running.entries()) {
      // Spread the ends over the distribution, because attempts that started together do not end together.
      const leftMs =
        remainingMs(sorted, attempt.elapsedMs, (i + 0.5) / running.length) ??
        Math.max(meanMs, attempt.elapsedMs)
      for (const { node, pool } of workers) if (node === attempt.node) this.#take({ pool, amount: 1 }, leftMs)
      const credit = this.#pool(0, 'credit', name, attempt.owner, attempt.node)
      this.#take({ pool: credit, amount: 1 }, leftMs)
      for (const claim of this.#claimsOf(attempt, attempt.owner))
        if (claim.forMs === undefined) this.#take(claim, leftMs)
    }
  }

  #addLane(source: Source, given: QueueLane): void {
    const lane: Lane = {
      given,
      source,
      claims: this.#claimsOf(given, source.node),
      starts: [],
      left: given.count,
      name: given.queue,
      priority: given.priority,
      tenant: String(this.#lanes.length),
      handle: 1,
      attempt: 0,
      timeoutMs: 0,
      payloadBytes: 0,
      isForwarded: false,
      place: 'queued',
      queue: undefined,
      queuedTenant: undefined,
      queuedWeight: 1,
      hasEnteredGate: false,
    }
    this.#lanes.push(lane)
    this.#simulated.set(given, lane)
    this.#sources.add(source)
    source.queue.push(lane)
  }

  #claimsOf(
    { queue, tenant, sequence }: Pick<QueueLane, 'queue' | 'tenant' | 'sequence'>,
    node?: string,
  ): Claim[] {
    const { table } = this.#limits
    const claims: Claim[] = []
    for (const scope of ['all', 'tenant'] as const)
      for (const { name, cost = 1, lookahead } of table.withOtherRates(table.usesOf(handlerOf(queue)))) {
        const of = scope === 'all' ? undefined : tenant
        const { concurrency, rate } = table.boundOf(name, of) ?? {}
        if (concurrency !== undefined)
          claims.push({ pool: this.#pool(concurrency, 'permits', name, of), amount: 1, scope, node })
        if (rate === undefined) continue
        // Only workers can evaluate a cost function, so the model uses the average of the earlier costs.
        const amount = Math.min(
          rate.max,
          lookahead === undefined ? cost : (this.#meanCosts.get(name) ?? cost),
        )
        claims.push({ pool: this.#pool(rate.max, 'rate', name, of), amount, scope, forMs: rate.periodMs })
      }
    if (sequence !== undefined)
      claims.push({ pool: this.#pool(sequence.width, 'order', sequence.key), amount: 1, scope: 'tenant' })
    return claims
  }

  #pool(size: number, ...names: Array<string | undefined>): Pool {
    const key = JSON.stringify(names)
    const pool = this.#pools.get(key) ?? {
      size,
      free: size,
      usedBefore: 0,
      ageMs: 0,
      throttled: [],
      held: new Map(),
      waiting: new Set(),
    }
    this.#pools.set(key, pool)
    return pool
  }

  #take(claim: Share, forMs: number): void {
    use(claim, 1)
    this.#releases.push({ at: this.#time + forMs, claim })
  }

  /** Moves the time to the next release. Returns false if there is none. */
  #advance(): boolean {
    const { at = Number.POSITIVE_INFINITY, claim } = this.#releases.pop() ?? {}
    if (at === Number.POSITIVE_INFINITY) return false
    this.#time = at
    if (claim === undefined) return true
    use(claim, -1)
    for (const { source, tenant } of claim.pool.throttled.splice(0)) source.queue.unthrottle(tenant)
    return true
  }

  /** Like a limit's coordinator, serves the node with the fewest permits first, and then the least recently served. */
  #dispatch(): void {
    while (this.#startsLeft > 0) {
      const source = [...this.#sources]
        .sort((a, b) => permitsOf(a) - permitsOf(b))
        .find(each => each.resumesAt <= this.#time && this.#serve(each))
      if (source === undefined) return
      this.#sources.delete(source)
      if (source.queue.waiting > 0) this.#sources.add(source)
    }
  }

  /** Starts or forwards one run. Returns false if the source is blocked. */
  #serve(source: Source): boolean {
    const { node: self, queue, workers } = source
    for (const { node, pool, credit } of workers) {
      const host =
        node === self
          ? undefined
          : [...this.#sources].find(each => each.node === node && each.queue.name === queue.name)
      // A node that has queued runs of its own accepts only a fixed share, and only from nodes without workers.
      if ((host === undefined ? pool : credit).free <= 0) continue
      const run = this.#shift(source, node === self)
      if (run === undefined) return false
      if (host === undefined) this.#start(run, pool)
      else {
        credit.free--
        const claims = [...run.claims, { pool: credit, amount: 1, scope: 'all' as const }]
        host.queue.push({ ...run, claims, isForwarded: true, tenant: undefined, handle: NEWEST_HANDLE })
      }
      return true
    }
    return false
  }

  /** Removes the next run from the queue, and takes its claims unless its owner has done so. */
  #shift({ queue, sharedClaims }: Source, isLocal: boolean): Lane | undefined {
    const isBlocked = sharedClaims.some(isShort)
    if (isBlocked && queue.waiting === queue.ownWaiting) return undefined
    const admit = isBlocked ? (): Admission => 'all' : this.#admit
    const lane = isLocal ? queue.shift(admit) : queue.shiftOwn(admit)
    if (lane === undefined || lane.isForwarded) return lane
    for (const claim of lane.claims) use(claim, 1)
    lane.left--
    // The queue compares handles to find the oldest run. Assume that all lanes filled up over the same period.
    lane.handle = NEWEST_HANDLE - lane.left / lane.given.count
    if (lane.left > 0) queue.push(lane)
    return lane
  }

  #start({ name, claims, starts, source: { meanMs } }: Lane, worker: Pool): void {
    this.#take({ pool: worker, amount: 1 }, meanMs)
    for (const claim of claims) this.#releases.push({ at: this.#time + (claim.forMs ?? meanMs), claim })
    const position = (this.#startCounts.get(handlerOf(name)) ?? 0) + 1
    this.#startCounts.set(handlerOf(name), position)
    starts.push({ position, waitMs: this.#time })
    this.#startsLeft--
  }

  readonly #admit = (index: string): Admission => {
    const lane = this.#lanes[Number(index)] as Lane
    const short = lane.claims.find(isShort)
    short?.pool.throttled.push(lane)
    for (const { pool, node } of lane.claims) if (node !== undefined) pool.waiting.delete(node)
    if (short?.node !== undefined) short.pool.waiting.add(short.node)
    return short === undefined ? 'yes' : 'tenant'
  }
}

/** Takes a share from its pool, or returns it if `sign` is -1. */
function use({ pool, amount, node }: Share, sign: 1 | -1): void {
  pool.free -= sign * amount
  if (node !== undefined) pool.held.set(node, heldBy(node, pool) + sign * amount)
}

function heldBy(node: string, pool: Pool): number {
  return pool.held.get(node) ?? 0
}

/** Counts the permits of overall concurrency limits that the source's node holds. */
function permitsOf({ node, sharedClaims }: Source): number {
  return sharedClaims.reduce((sum, { pool }) => sum + heldBy(node, pool), 0)
}

/** A coordinator gives free permits to the waiting nodes that hold fewer, even if those nodes cannot use them yet. */
function isShort({ pool, amount, node }: Claim): boolean {
  let reserved = 0
  if (node !== undefined)
    for (const other of pool.waiting) reserved += Number(heldBy(other, pool) < heldBy(node, pool))
  return pool.free - reserved < amount
}

function meanOf(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}
