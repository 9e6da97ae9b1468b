/**
 * Enforces mesh-wide concurrency and rate limits. Before a run is dispatched, it takes a permit from this node's share
 * of each applicable limit (allowance.ts). The shares come from the limit's coordinator, which may be another node
 * (permit-coordinator.ts). The permits are released when the run leaves its worker. Without limits, the cost is one check of
 * an empty map per turn.
 *
 * The dispatcher checks the limits before it dequeues a run, so runs that wait for a permit stay in the queue.
 */

import { CarillonError } from '../../errors.ts'
import { type HandlerLimit, type LimitValues, rateText } from '../../model/task/limits.ts'
import type { LimitView } from '../../model/task/views.ts'
import type {
  CompetingCoordinatorClaim,
  LimitKey,
  PermitGrant,
  PermitsRequest,
  PermitsResponse,
  QuotaRequest,
  SharedStarts,
} from '../../model/wire/limits.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { type BlockingLimitKind, LimitAllowance } from './allowance.ts'
import { CoordinatorClaims } from './coordinator-claims.ts'
import { limitKeyToString, MAJORITY_WINDOW_MS, PermitCoordinator } from './permit-coordinator.ts'

/** The view of the mesh that limits need. */
export interface LimitsMesh {
  readonly self: string
  /** Returns the range of a limit's key. The range's owner coordinates the limit. */
  rangeOf(text: string): number
  ownerOf(range: number): string | undefined
  /** All nodes of the mesh, this one included. */
  nodes(): ReadonlyArray<{
    readonly node: string
    readonly isLive: boolean
    /** An ID that changes whenever the node's process restarts. */
    readonly start?: string
  }>
  /**
   * When a node last reconnected without having restarted, in monotonic ms. It may hold permits from another
   * coordinator.
   */
  readonly reunitedAt: number
  /** Sends a request to a node. `done` is called once, with undefined if the request failed. */
  send(node: string, request: PermitsRequest, done: (response: PermitsResponse | undefined) => void): void
}

interface LimitsParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Returns undefined on a standalone node. */
  readonly mesh: () => LimitsMesh | undefined
  /** Called when the handler's runs may start again. If `tenant` is set, this applies only to that tenant. */
  readonly ready: (handler: string, tenant: string | undefined) => void
  /** Whether the handler may have running attempts for which no node holds a permit. */
  readonly isUncounted?: (handler: string) => boolean
  readonly requestTurnEnd: () => void
}

/** The result of a limit check. `all` blocks every run of the handler, and `tenant` blocks only that tenant's runs. */
export type Admission = 'yes' | 'all' | 'tenant'

/** A run holds its permit for as long as it occupies a worker. */
export class Permit {
  readonly #allowances: readonly LimitAllowance[]
  /** The rate-limited allowances that are waiting to learn whether the handler starts. */
  #awaitingStart: readonly LimitAllowance[]
  readonly #now: () => number
  readonly #changed: (allowance: LimitAllowance) => void

  /** `isRunning` means that the handler already started under a previous engine. */
  constructor(
    allowances: readonly LimitAllowance[],
    now: () => number,
    changed: (allowance: LimitAllowance) => void,
    isRunning = false,
  ) {
    this.#allowances = allowances
    if (isRunning) for (const allowance of allowances) allowance.takeRunning(now())
    this.#awaitingStart = isRunning ? [] : allowances.filter(allowance => allowance.take(now()))
    this.#now = now
    this.#changed = changed
  }

  /** True if `begin` must be called when the handler starts. */
  get awaitsStart(): boolean {
    return this.#awaitingStart.length > 0
  }

  /** Counts the handler's start towards the rate limits. */
  begin(): void {
    const rated = this.#awaitingStart
    this.#awaitingStart = []
    for (const allowance of rated) {
      allowance.begin(this.#now())
      if (allowance.needsReport) this.#changed(allowance)
    }
  }

  /** Releases the permit. Pass `hasBegun: false` only if the handler certainly never started. */
  release(hasBegun = true): void {
    if (hasBegun) this.begin()
    else for (const allowance of this.#awaitingStart) allowance.returnStart(this.#now())
    this.#awaitingStart = []
    for (const allowance of this.#allowances) {
      allowance.release(this.#now())
      this.#changed(allowance)
    }
  }
}

const STANDALONE_NODE = ''
const LIMIT_KINDS: readonly BlockingLimitKind[] = ['permit', 'start']
/** The interval for renewing leases and releasing unused permits. It must be well below the lease duration. */
const HEARTBEAT_INTERVAL_MS = 300
/** The maintenance interval while no permits are held or requested. */
const IDLE_INTERVAL_MS = 10_000

export class Limits {
  readonly #parts: LimitsParts
  readonly #incarnation: number
  readonly #declaredLimits = new Map<string, HandlerLimit>()
  readonly #allowances = new Map<string, LimitAllowance>()
  readonly #allowancesToReport = new Set<LimitAllowance>()
  readonly #coordinator: PermitCoordinator
  readonly #claims = new CoordinatorClaims()
  /**
   * For each peer, the send time of the latest coordinator heartbeat that the peer acknowledged, in monotonic ms. These
   * times show whether this node still reaches a majority.
   */
  readonly #claimConfirmedAt = new Map<string, number>()
  /** When this node became the owner of each range. */
  readonly #ownedSince = new Map<number, number>()
  /** The last known start ID of each node, for detecting restarts. */
  readonly #startIds = new Map<string, string>()
  /** The incarnation in each node's latest message. */
  readonly #incarnations = new Map<string, number>()
  /** Peers that have just started and still need a copy of the recent rate-limit usage. */
  readonly #newlyStartedPeers = new Set<string>()
  #lastAdmittedAllowances: LimitAllowance[] = []
  #heartbeatSentAt = Number.NEGATIVE_INFINITY
  #timer: Timer | undefined
  #timerAt = Number.POSITIVE_INFINITY
  #nextMaintenanceAt = Number.POSITIVE_INFINITY
  #skippedMs = 0
  #isStopped = false

  constructor(parts: LimitsParts) {
    this.#parts = parts
    this.#incarnation = this.#now
    this.#coordinator = new PermitCoordinator({
      now: () => this.#now,
      isOnlyNode: () => (parts.mesh()?.nodes().length ?? 1) < 2,
      ownedSince: key => this.#ownedSinceOf(key),
      noMajorityReason: () => this.#noMajorityReason(),
      isUncounted: handler => parts.isUncounted?.(handler) === true,
      isLive: node =>
        parts
          .mesh()
          ?.nodes()
          .some(each => each.node === node && each.isLive) ?? node === STANDALONE_NODE,
    })
  }

  // --- for the dispatcher

  /** Sets the strictest limit that any live worker declares for the handler, or clears it. */
  setLimit(handler: string, limit: HandlerLimit | undefined): void {
    const before = this.#declaredLimits.get(handler)
    if (before === limit || JSON.stringify(before) === JSON.stringify(limit)) return
    if (limit === undefined) this.#declaredLimits.delete(handler)
    else this.#declaredLimits.set(handler, limit)
    for (const allowance of this.#allowances.values()) {
      const { key } = allowance
      if (key.handler !== handler) continue
      allowance.bound = (key.tenant === undefined ? limit?.all : limit?.tenant) ?? {}
      allowance.needsReport = true
      this.#onAllowanceChanged(allowance)
    }
  }

  has(handler: string): boolean {
    return this.#declaredLimits.size > 0 && this.#declaredLimits.has(handler)
  }

  /**
   * Checks whether a run may start. `waiting` is the number of queued runs. After `yes`, the caller must call `take`
   * and dispatch the run.
   */
  admit(handler: string, tenant: string, waiting: number): Admission {
    const limit = this.#declaredLimits.get(handler)
    if (limit === undefined) return 'yes'
    const now = this.#now
    const allowances = this.#allowancesOf(handler, tenant, limit)
    for (const shortage of LIMIT_KINDS)
      for (const allowance of allowances) {
        if (!allowance.isExhausted(shortage, now)) continue
        allowance.recordDemand(shortage, waiting)
        if (allowance.needsReport) this.#allowancesToReport.add(allowance)
        this.#scheduleMaintenance(now + HEARTBEAT_INTERVAL_MS)
        return allowance.key.tenant === undefined ? 'all' : 'tenant'
      }
    this.#lastAdmittedAllowances = allowances
    return 'yes'
  }

  #allowancesOf(handler: string, tenant: string, limit: HandlerLimit): LimitAllowance[] {
    const allowances: LimitAllowance[] = []
    // Always acquire in the same order. Otherwise two nodes could deadlock.
    if (needsPermits(limit.tenant)) allowances.push(this.#allowanceOf({ handler, tenant }, limit.tenant))
    if (needsPermits(limit.all)) allowances.push(this.#allowanceOf({ handler }, limit.all))
    return allowances
  }

  /** Returns a permit for an attempt that is already running, even if that exceeds the limit. */
  takeRunning(handler: string, tenant: string): Permit {
    const limit = this.#declaredLimits.get(handler) ?? {}
    const allowances = this.#allowancesOf(handler, tenant, limit)
    // Report to the coordinator now, because nothing else may trigger a report.
    for (const allowance of allowances) this.#allowancesToReport.add(allowance)
    this.#scheduleMaintenance(this.#now + HEARTBEAT_INTERVAL_MS)
    return new Permit(
      allowances,
      () => this.#now,
      allowance => this.#onAllowanceChanged(allowance),
      true,
    )
  }

  /** The permit of the run that was admitted last. */
  take(): Permit {
    return new Permit(
      this.#lastAdmittedAllowances,
      () => this.#now,
      allowance => this.#onAllowanceChanged(allowance),
    )
  }

  /**
   * Returns a QUEUE_FULL error if the `waiting` limit rejects another immediately due task. `waitingOf` counts the
   * queued runs.
   */
  rejectionOf(
    handler: string,
    tenant: string | undefined,
    waitingOf: (handler: string, tenant?: string) => number,
  ): CarillonError | undefined {
    if (!this.has(handler)) return undefined
    const { all, tenant: each } = this.#declaredLimits.get(handler) ?? {}
    if (all?.waiting !== undefined && waitingOf(handler) >= all.waiting)
      return queueFullError(`${all.waiting} runs of handler "${handler}" are waiting`)
    if (each?.waiting !== undefined && waitingOf(handler, tenant ?? '') >= each.waiting)
      return queueFullError(
        `${each.waiting} runs of handler "${handler}" are waiting for tenant "${tenant ?? ''}"`,
      )
    return undefined
  }

  // --- for the engine

  /** Advances the limits' clock by `ms` when a test fast-forwards time, so that rate-limit windows expire. */
  timeSkipped(ms: number): void {
    this.#skippedMs += ms
    this.#timerAt = Number.NaN
    this.#setTimer()
  }

  /** Sends the pending requests, grants and heartbeats. Call this at the end of a turn. */
  flush(): void {
    if (this.#isStopped) return
    if (this.#allowances.size === 0 && this.#coordinator.isIdle && this.#newlyStartedPeers.size === 0) return
    const now = this.#now
    if (now >= this.#nextMaintenanceAt) this.#runMaintenance(now)
    const messages = new OutgoingPermitMessages(this.#self, this.#incarnation)
    for (const node of this.#newlyStartedPeers)
      messages.to(node).copies = this.#coordinator.allRateSnapshots()
    this.#newlyStartedPeers.clear()
    for (const allowance of this.#allowancesToReport) {
      const coordinator = this.#coordinatorOf(allowance.key)
      if (coordinator === undefined) {
        allowance.why = 'no node is currently available to enforce the limit'
        continue
      }
      const ask = allowance.nextRequest(coordinator, now)
      if (coordinator === this.#self) this.#coordinator.receiveRequest(coordinator, ask)
      else messages.ask(coordinator, ask)
    }
    this.#allowancesToReport.clear()
    for (const { node, grant } of this.#coordinator.flush())
      if (node === this.#self) this.#onGrant(node, grant)
      else messages.grant(node, grant)
    const hasUnsharedStarts = this.#coordinator.hasUnsharedStarts && this.#livePeers.length > 0
    if (
      (this.#coordinator.isActive || hasUnsharedStarts) &&
      now >= this.#heartbeatSentAt + HEARTBEAT_INTERVAL_MS
    ) {
      // Send a heartbeat to all nodes, because granting requires recent responses from a majority.
      this.#heartbeatSentAt = now
      const copies = hasUnsharedStarts ? this.#coordinator.takeRateSnapshots() : []
      for (const { node } of this.#livePeers) {
        const message = messages.to(node)
        if (copies.length > 0) message.copies = [...(message.copies ?? []), ...copies]
      }
      messages.keeps = [...this.#ownedSince.keys()]
      this.#delayGrantsForRivals(this.#claims.record(this.#self, messages.keeps, now))
    }
    for (const request of messages.all) this.#send(request.node, request.message)
    if (this.#allowancesToReport.size > 0) this.#parts.requestTurnEnd()
    if (this.#coordinator.isActive || hasUnsharedStarts)
      this.#scheduleMaintenance(now + HEARTBEAT_INTERVAL_MS)
    this.#setTimer()
  }

  /** Handles a `permits` message from another node. */
  receive({ from, asks, grants, keeps = [], copies = [], life }: PermitsRequest): PermitsResponse {
    if (copies.length > 0) this.#coordinator.mergeStarts(copies)
    if (life !== undefined && this.#incarnations.get(from) !== life) {
      this.#incarnations.set(from, life)
      if (this.#coordinator.allRateSnapshots().length > 0) this.#newlyStartedPeers.add(from)
    }
    this.#delayGrantsForRivals(keeps.map(range => [range, 0]))
    for (const ask of asks) this.#coordinator.receiveRequest(from, ask)
    for (const grant of grants) this.#onGrant(from, grant)
    this.#parts.requestTurnEnd()
    const rivals = this.#claims.record(from, keeps, this.#now)
    return rivals.length === 0 ? {} : { rivals }
  }

  ownershipChanged(acquired: readonly number[], released: ReadonlySet<number>): void {
    const now = this.#now
    for (const range of released) this.#ownedSince.delete(range)
    for (const range of acquired) this.#ownedSince.set(range, now)
    const { rangeOf } = this.#parts.mesh() ?? {}
    const moved = new Set([...released, ...acquired])
    if (rangeOf !== undefined && !this.#coordinator.isIdle)
      this.#coordinator.drop(key => moved.has(rangeOf(limitKeyToString(key))))
    if (this.#allowances.size === 0) return
    for (const allowance of this.#allowances.values())
      if (this.#coordinatorOf(allowance.key) !== allowance.coordinator)
        this.#allowancesToReport.add(allowance)
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  /** The time in ms until blocked runs might be able to start, or Infinity if no run is blocked. */
  get waitMs(): number {
    let isWaiting = false
    for (const { blockedOn: lacking } of this.#allowances.values())
      if (lacking !== undefined) isWaiting = true
    return isWaiting
      ? Math.min(this.#nextMaintenanceAt, this.#coordinator.nextAt) - this.#now
      : Number.POSITIVE_INFINITY
  }

  /** Returns a human-readable reason why a limit blocks the handler or tenant, or undefined if none does. */
  blockedReason(handler: string, tenant: string | undefined): string | undefined {
    const limit = this.#declaredLimits.get(handler)
    if (limit === undefined) return undefined
    const keys: LimitKey[] = [{ handler, tenant: tenant ?? '' }, { handler }]
    const allowance = keys
      .map(key => this.#allowances.get(limitKeyToString(key)))
      .find(each => each?.blockedOn !== undefined)
    if (allowance === undefined) return undefined
    const { bound, key, blockedOn: lacking, taken, why } = allowance
    const of = `handler "${handler}"${key.tenant ? ` for tenant "${key.tenant}"` : ''}`
    const because = why === undefined ? '' : ` (${why})`
    if (lacking === 'start' && bound.rate !== undefined)
      return `is waiting because ${of} has reached its rate limit of ${rateText(bound.rate)}${because}`
    const most = bound.concurrency ?? 0
    return `is waiting for the concurrency limit of ${of}: ${Math.min(taken, most)} of ${most} slots are in use${because}`
  }

  /** Returns the active limits, sorted by handler. `waitingOf` counts the queued runs of a handler or tenant. */
  views(waitingOf: (handler: string, tenant?: string) => number): LimitView[] {
    const views: LimitView[] = []
    for (const [name, { all, tenant }] of [...this.#declaredLimits].sort(([a], [b]) => (a < b ? -1 : 1))) {
      const own = [...this.#allowances.values()].filter(({ key }) => key.handler === name)
      const view = (bound: LimitValues, isPerTenant: boolean): LimitView => {
        const held = own.filter(({ key }) => (key.tenant !== undefined) === isPerTenant)
        const waiting = held.filter(({ blockedOn: lacking }) => lacking !== undefined)
        return {
          name,
          ...(isPerTenant ? { per: 'tenant' } : {}),
          ...viewOf(bound),
          running: held.reduce((sum, { used }) => sum + used, 0),
          waiting: waiting.reduce((sum, { key }) => sum + waitingOf(name, key.tenant), 0),
        }
      }
      if (all !== undefined) views.push(view(all, false))
      if (tenant !== undefined) views.push(view(tenant, true))
    }
    return views
  }

  // --- this node's permits

  get #now(): number {
    return this.#parts.clock.monotonic() + this.#skippedMs
  }

  get #self(): string {
    return this.#parts.mesh()?.self ?? STANDALONE_NODE
  }

  #allowanceOf(key: LimitKey, bound: LimitValues): LimitAllowance {
    const text = limitKeyToString(key)
    let allowance = this.#allowances.get(text)
    if (allowance === undefined) {
      allowance = new LimitAllowance(key, bound, this.#incarnation)
      this.#allowances.set(text, allowance)
    } else if (allowance.bound !== bound) allowance.bound = bound
    return allowance
  }

  #onGrant(node: string, grant: PermitGrant): void {
    let allowance = this.#allowances.get(limitKeyToString(grant))
    if (allowance === undefined && grant.quota + grant.starts > 0) {
      // The grant crossed this node's release message, so the release must be sent again.
      const { handler, tenant } = grant
      allowance = this.#allowanceOf({ handler, ...(tenant === undefined ? {} : { tenant }) }, {})
      allowance.coordinator = node
      allowance.needsReport = true
    }
    // Ignore a grant from a former coordinator.
    if (allowance?.coordinator !== node) return
    allowance.applyGrant(grant, this.#now)
    this.#onAllowanceChanged(allowance)
  }

  /** Wakes blocked runs and queues a report to the coordinator, as needed after an allowance has changed. */
  #onAllowanceChanged(allowance: LimitAllowance): void {
    const { blockedOn: lacking, key } = allowance
    if (allowance.needsReport) this.#allowancesToReport.add(allowance)
    if (lacking !== undefined && !allowance.isExhausted(lacking, this.#now)) {
      allowance.blockedOn = undefined
      this.#parts.ready(key.handler, key.tenant)
    }
    this.#parts.requestTurnEnd()
  }

  #runMaintenance(now: number): void {
    this.#detectRestarts()
    let isBusy = false
    for (const [text, allowance] of this.#allowances) {
      const setLimit = allowance.tick(now)
      if (setLimit === 'over') this.#allowances.delete(text)
      else if (setLimit === 'busy') isBusy = true
      if (allowance.needsReport) this.#allowancesToReport.add(allowance)
    }
    this.#coordinator.sweep()
    const isLeft = this.#allowances.size > 0 || !this.#coordinator.isIdle
    const isActive = isBusy || this.#coordinator.isActive
    this.#nextMaintenanceAt = isLeft
      ? now + (isActive ? HEARTBEAT_INTERVAL_MS : IDLE_INTERVAL_MS)
      : Number.POSITIVE_INFINITY
  }

  // --- the other nodes

  /**
   * Delays granting permits for ranges that another node also claims to coordinate. The delay lets the other node's
   * permits expire first.
   */
  #delayGrantsForRivals(rivals: readonly CompetingCoordinatorClaim[]): void {
    for (const [range, ageMs] of rivals) {
      const since = this.#ownedSince.get(range)
      if (since !== undefined) this.#ownedSince.set(range, Math.max(since, this.#now - ageMs))
    }
  }

  get #livePeers(): Array<{ readonly node: string; readonly isLive: boolean }> {
    const { nodes, self } = { nodes: this.#parts.mesh()?.nodes() ?? [], self: this.#self }
    return nodes.filter(({ node, isLive }) => node !== self && isLive)
  }

  #coordinatorOf(key: LimitKey): string | undefined {
    const mesh = this.#parts.mesh()
    if (mesh === undefined) return STANDALONE_NODE
    return mesh.ownerOf(mesh.rangeOf(limitKeyToString(key)))
  }

  #ownedSinceOf(key: LimitKey): number | undefined {
    const mesh = this.#parts.mesh()
    if (mesh === undefined) return Number.NEGATIVE_INFINITY
    const range = mesh.rangeOf(limitKeyToString(key))
    const since = this.#ownedSince.get(range)
    return since === undefined ? undefined : Math.max(since, mesh.reunitedAt + this.#skippedMs)
  }

  #noMajorityReason(): string | undefined {
    const mesh = this.#parts.mesh()
    if (mesh === undefined) return undefined
    const from = this.#now - MAJORITY_WINDOW_MS
    const nodes = mesh.nodes()
    const answering = nodes.filter(
      ({ node, isLive }) =>
        node === mesh.self ||
        (isLive && (this.#claimConfirmedAt.get(node) ?? Number.NEGATIVE_INFINITY) > from),
    )
    if (2 * answering.length > nodes.length || nodes.length <= 2) return undefined
    // Of two equal halves, only the one with the smallest node id grants permits.
    const hasSmallest = answering.some(({ node }) => nodes.every(other => node <= other.node))
    if (2 * answering.length === nodes.length && hasSmallest) return undefined
    return `only ${answering.length} of ${nodes.length} nodes are reachable, and limits require a majority`
  }

  #send(node: string, message: PermitsRequest): void {
    const at = this.#now
    this.#parts.mesh()?.send(node, message, response => {
      if (response === undefined) return this.#onConnectionLost(node)
      this.#delayGrantsForRivals(response.rivals ?? [])
      const lackedMajority = this.#noMajorityReason() !== undefined
      // Count the response towards the majority only if the request listed the ranges that this node coordinates
      // (`keeps`). Other responses would not reveal a competing coordinator.
      if (message.keeps !== undefined) this.#claimConfirmedAt.set(node, at)
      if (lackedMajority && this.#noMajorityReason() === undefined) this.#coordinator.markAllDirty()
      this.#parts.requestTurnEnd()
    })
  }

  /** Detects restarts from the start IDs. A node that restarts quickly may never appear unreachable. */
  #detectRestarts(): void {
    for (const { node, start } of this.#parts.mesh()?.nodes() ?? []) {
      const before = this.#startIds.get(node)
      if (start === undefined || start === before) continue
      this.#startIds.set(node, start)
      if (before === undefined) continue
      this.#onConnectionLost(node)
      this.#coordinator.markRestarted(node)
    }
  }

  /** Makes the allowances resend their full state to this coordinator, because messages may have been lost. */
  #onConnectionLost(node: string): void {
    for (const allowance of this.#allowances.values()) {
      if (allowance.coordinator !== node) continue
      allowance.resetCoordinator()
    }
    this.#scheduleMaintenance(this.#now + HEARTBEAT_INTERVAL_MS)
    this.#setTimer()
  }

  // --- timers

  #scheduleMaintenance(at: number): void {
    if (at < this.#nextMaintenanceAt) this.#nextMaintenanceAt = at
  }

  #setTimer(): void {
    const at = Math.min(this.#nextMaintenanceAt, this.#coordinator.nextAt)
    if (at === this.#timerAt || this.#isStopped) return
    this.#timer?.cancel()
    this.#timer = undefined
    this.#timerAt = at
    if (at === Number.POSITIVE_INFINITY) return
    this.#timer = this.#parts.clock.setTimer(Math.max(1, at - this.#now), () => {
      this.#timer = undefined
      this.#timerAt = Number.POSITIVE_INFINITY
      this.#parts.requestTurnEnd()
    })
  }
}

/** The requests and grants for one node in one turn. */
interface PermitMessage {
  readonly asks: QuotaRequest[]
  readonly grants: PermitGrant[]
  /** Snapshots of recent rate-limit usage, shared in case the coordinator fails. */
  copies?: readonly SharedStarts[]
}

/** Collects a turn's outgoing messages by node. */
class OutgoingPermitMessages {
  readonly #from: string
  readonly #incarnation: number
  readonly #byNode = new Map<string, PermitMessage>()
  /** The ranges whose limits this node claims to coordinate. */
  keeps: readonly number[] | undefined

  constructor(from: string, life: number) {
    this.#from = from
    this.#incarnation = life
  }

  to(node: string): PermitMessage {
    let message = this.#byNode.get(node)
    if (message === undefined) {
      message = { asks: [], grants: [] }
      this.#byNode.set(node, message)
    }
    return message
  }

  ask(node: string, ask: QuotaRequest): void {
    this.to(node).asks.push(ask)
  }

  grant(node: string, grant: PermitGrant): void {
    this.to(node).grants.push(grant)
  }

  get all(): Array<{ readonly node: string; readonly message: PermitsRequest }> {
    return [...this.#byNode].map(([node, message]) => ({
      node,
      message: {
        method: 'permits',
        from: this.#from,
        life: this.#incarnation,
        ...message,
        ...(this.keeps === undefined ? {} : { keeps: this.keeps }),
      },
    }))
  }
}

function needsPermits(bound: LimitValues | undefined): bound is LimitValues {
  return bound !== undefined && (bound.concurrency !== undefined || bound.rate !== undefined)
}

function queueFullError(what: string): CarillonError {
  return new CarillonError(
    'QUEUE_FULL',
    `The queue is full: ${what} on the node responsible for this task. Retry later, or raise the \`waiting\` limit.`,
  )
}

function viewOf({
  concurrency,
  rate,
  waiting,
}: LimitValues): Pick<LimitView, 'concurrency' | 'rate' | 'waitingMax'> {
  return {
    ...(concurrency === undefined ? {} : { concurrency }),
    ...(rate === undefined ? {} : { rate: rateText(rate) }),
    ...(waiting === undefined ? {} : { waitingMax: waiting }),
  }
}
