/**
 * Enforces mesh-wide concurrency and rate limits. Before a run is dispatched, it takes a permit from this node's share
 * of each applicable limit (allowance.ts). The shares come from the limit's coordinator, which may be another node
 * (permit-coordinator.ts). The permits are released when the run leaves its worker. Without limits, the cost is one check of
 * an empty map per turn.
 *
 * The dispatcher checks the limits before it dequeues a run, so runs that wait for a permit stay in the queue.
 */

import { CarillonError } from '../../errors.ts'
import { TimerGroup } from '../../lib/time/timer-group.ts'
import {
  type HandlerLimit,
  isRateOverride,
  type LimitValues,
  type RateOverride,
} from '../../model/task/controls/limits.ts'
import { isActive, type QueueControl } from '../../model/task/controls/queue-controls.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import type { LimitView } from '../../model/task/views.ts'
import type {
  LimitCosts,
  LimitKey,
  PermitGrant,
  PermitsRequest,
  PermitsResponse,
} from '../../model/wire/limits.ts'
import type { RateUsage } from '../../model/wire/queue-load.ts'
import type { SettingEntry } from '../../model/wire/settings.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { type BlockingLimitKind, LimitAllowance, type PermitSize } from './allowance.ts'
import { CoordinatorClaims } from './coordinator-claims.ts'
import { DormantTenants, type TenantWait } from './dormant-tenants.ts'
import { KeptTurns } from './kept-turns.ts'
import { LimitPeers, type LimitsMesh } from './limit-peers.ts'
import { LimitTable } from './limit-table.ts'
import { blockedReason, type LimitsState, limitViews } from './limit-views.ts'
import { OutgoingPermitMessages } from './outgoing-messages.ts'
import { PauseTimes, parsePauseKey } from './pause-times.ts'
import { Pauses } from './pauses.ts'
import { Permit, type PermitHost, type PermitPart } from './permit.ts'
import { limitKeyToString, PermitCoordinator, UNRECORDED_PERIOD_MS_MAX } from './permit-coordinator.ts'
import { processOf } from './permit-pool.ts'
import { QueuePauses } from './queue-pauses.ts'
import { Reservations } from './reservations.ts'
import { SlicedScan } from './sliced-scan.ts'
import { UsageLog } from './usage-log.ts'
import type { UsageStore } from './usage-store.ts'

interface LimitsParts {
  readonly clock: Pick<Clock, 'now' | 'monotonic' | 'setTimer'>
  /** Returns undefined on a standalone node. */
  readonly mesh: () => LimitsMesh | undefined
  /** Called when the handler's runs may start again. If `tenant` is set, this applies only to that tenant. */
  readonly ready: (handler: string, tenant: string | undefined) => void
  /** Whether the handler may have running attempts for which no node holds a permit. */
  readonly isUncounted?: (handler: string) => boolean
  /** Whether single calls may occupy concurrency slots for which no node holds a permit. */
  readonly hasUncountedCalls?: (limit: string) => boolean
  /** Subscribes to the rates that are set at run time. Called when the first limit is declared. */
  readonly watchOverrides?: (listener: (entries: ReadonlyMap<string, SettingEntry>) => void) => void
  /** Undefined if the node's storage does not survive a restart. */
  readonly usageStore?: UsageStore | undefined
  /** Beyond this number of allowances, those of a rate per tenant are freed early (dormant-tenants.ts). */
  readonly allowancesMax?: number | undefined
  /** Returns how often this member has started. */
  readonly boot?: () => number
  readonly requestTurnEnd: () => void
}

/** The result of a limit check. `all` blocks every run of the handler, and `tenant` blocks only that tenant's runs. */
export type Admission = 'yes' | 'all' | 'tenant'

/** What a run or call needs from the named limit. */
export interface LimitClaim extends PermitSize {
  readonly name: string
}

/** The limit of a handler whose circuit breaker is half-open. No user's limit can have this prefix. */
const PROBE_PREFIX = '~probe/'
const PROBE_LIMIT: HandlerLimit = { all: { concurrency: 1 } }
const LIMIT_KINDS: readonly BlockingLimitKind[] = ['permit', 'start']
/** The interval for renewing leases and releasing unused permits. It must be well below the lease duration. */
const HEARTBEAT_INTERVAL_MS = 300
/** The maintenance interval while no permits are held or requested. */
const IDLE_INTERVAL_MS = 10_000

export class Limits {
  readonly #parts: LimitsParts
  readonly #createdAt: number
  readonly table = new LimitTable()
  readonly pauses: Pauses
  readonly queuePauses = new QueuePauses()
  #overrides: 'unwatched' | 'loading' | 'loaded' = 'unwatched'
  readonly #pauseTimes: PauseTimes
  /** The allowances for which several handlers or queues of calls compete. */
  readonly #contended = new Set<LimitAllowance>()
  /** The number of dispatched runs that have yet to take their rate tokens in a worker, by handler and tenant. */
  readonly #sentAhead = new Map<string, number>()
  /** A run that outlives a graceful shutdown never releases its permit, so `stop` must cancel the permit's timer. */
  readonly #permitTimers = new TimerGroup()
  readonly #permitHost: PermitHost = {
    now: () => this.#now,
    setTimer: (ms, callback) => this.#permitTimers.set(this.#parts.clock, ms, callback),
    changed: allowance => this.#onAllowanceChanged(allowance),
  }
  readonly #reservations = new Reservations(this.#permitHost)
  readonly #keptTurns = new KeptTurns()
  readonly #allowances = new Map<string, LimitAllowance>()
  /** The allowances that may hold permits or tokens, or must repeat a request. Each heartbeat visits them, and a slice of the others. */
  readonly #holding = new Set<LimitAllowance>()
  readonly #allowanceScan = new SlicedScan(this.#allowances)
  readonly #allowancesToReport = new Set<LimitAllowance>()
  readonly #coordinator: PermitCoordinator
  readonly #claims = new CoordinatorClaims()
  readonly #peers: LimitPeers
  readonly #usage: UsageLog
  readonly #dormant: DormantTenants
  #lastAdmitted: {
    readonly who: string
    readonly tenant: string
    readonly parts: readonly PermitPart[]
    costs?: LimitCosts | undefined
  } = {
    who: '',
    tenant: '',
    parts: [],
  }
  #heartbeatSentAt = Number.NEGATIVE_INFINITY
  #timer: Timer | undefined
  #timerAt = Number.POSITIVE_INFINITY
  #nextMaintenanceAt = Number.POSITIVE_INFINITY
  #skippedMs = 0
  #isStopped = false

  constructor(parts: LimitsParts) {
    this.#parts = parts
    this.#createdAt = parts.clock.now()
    this.#peers = new LimitPeers({ mesh: parts.mesh, now: () => this.#now, skippedMs: () => this.#skippedMs })
    this.#pauseTimes = new PauseTimes({
      clock: parts.clock,
      now: () => this.#now,
      ended: (name, tenant) => {
        if (tenant !== undefined)
          for (const handler of [name, ...this.#handlersOf(name)]) parts.ready(handler, tenant)
        parts.requestTurnEnd()
      },
    })
    this.pauses = new Pauses({
      clock: parts.clock,
      now: () => this.#now,
      namesOf: handler => this.namesOf(handler),
      isPerTenant: names => this.table.isPerTenant(names),
      pausedNames: this.#pauseTimes.names,
      apply: (name, forMs, why) => this.pause(name, forMs, why),
      peers: () =>
        parts
          .mesh()
          ?.nodes()
          .filter(({ node }) => node !== this.#peers.self) ?? [],
      send: (node, pauses, failed) => {
        const request = { method: 'permits', from: this.#peers.self, asks: [], grants: [], pauses } as const
        parts.mesh()?.send(node, request, response => response ?? failed())
        parts.requestTurnEnd()
      },
    })
    this.#usage = new UsageLog({
      now: () => this.#now,
      epochNow: () => parts.clock.now(),
      mesh: parts.mesh,
      store: parts.usageStore,
      learned: copy => this.#coordinator.mergeStarts(copy),
      requestTurnEnd: parts.requestTurnEnd,
    })
    this.#dormant = new DormantTenants({
      usage: this.#usage,
      process: () => processOf({ node: this.#peers.self, incarnation: this.#incarnation }),
    })
    this.#coordinator = new PermitCoordinator({
      poolsMax: parts.allowancesMax,
      usage: this.#usage,
      now: () => this.#now,
      isOnlyNode: () => (parts.mesh()?.nodes().length ?? 1) < 2,
      ownedSince: key => this.#peers.ownedSinceOf(key),
      noMajorityReason: () => this.#peers.noMajorityReason(),
      isUncounted: name =>
        parts.hasUncountedCalls?.(name) === true ||
        this.#handlersOf(name).some(handler => parts.isUncounted?.(handler)),
      resumeAt: key => this.#resumeAt(key),
      isLive: node => this.#peers.isLive(node),
    })
  }

  // --- for the dispatcher

  /** Sets the strictest limit that any live worker declares for the handler, or clears it. */
  setLimit(handler: string, declared: HandlerLimit | undefined): void {
    this.pauses.declareBreaker(handler, declared?.breaker === true)
    const limit = (declared?.all ?? declared?.tenant) === undefined ? undefined : declared
    this.#applyChanges(this.table.declare(handler, limit))
    const { watchOverrides } = this.#parts
    if (limit === undefined || this.#overrides !== 'unwatched' || watchOverrides === undefined) return
    this.#overrides = 'loading'
    watchOverrides(entries => {
      const overrides = new Map<string, RateOverride>()
      for (const [name, { value }] of entries) if (isRateOverride(value)) overrides.set(name, value)
      this.#overrides = 'loaded'
      this.#applyChanges([...this.table.override(overrides), ...this.table.expire(this.#parts.clock.now())])
      this.#parts.requestTurnEnd()
    })
  }

  /** Applies the concurrency changes among the controls. Returns true if any limit has changed. */
  overrideConcurrency(controls: readonly QueueControl[], now: number): boolean {
    const names = this.table.overrideConcurrency(
      controls.filter(each => each.kind === 'concurrency' && isActive(each, now)),
    )
    this.#applyChanges(names)
    return names.length > 0
  }

  #applyChanges(names: readonly string[]): void {
    if (names.length === 0) return
    // Load the stored usage even if no run is due, because a node that joins the mesh needs a copy.
    if (names.some(name => hasRecordedRate(this.table.limits.get(name)))) this.#usage.load()
    this.#resume(this.#dormant.takeAllOf(names))
    for (const name of new Set(names))
      this.#usage.extendPeriod(name, this.table.limits.get(name)?.tenant?.rate?.periodMs ?? 0)
    for (const allowance of this.#allowances.values()) {
      const { key } = allowance
      if (!names.includes(key.handler)) continue
      allowance.bound = this.table.boundOf(key.handler, key.tenant) ?? {}
      allowance.needsReport = true
      this.#onAllowanceChanged(allowance)
      // The waiters' costs and limits may have changed, so each must ask again.
      this.#wake(allowance)
      allowance.waiters.clear()
    }
  }

  #expireOverrides(): void {
    this.#applyChanges(this.table.expire(this.#parts.clock.now()))
  }

  has(handler: string): boolean {
    const { names } = this.#pauseTimes
    return (
      this.table.has(handler) ||
      this.queuePauses.has(handler) ||
      (names.size > 0 && names.has(handler)) ||
      this.pauses.isTripped(handler)
    )
  }

  /** Returns the names of a handler's limits, or the handler's own name if it has none. */
  namesOf(handler: string): string[] {
    const names = this.table.usesOf(handler).map(({ name }) => name)
    return names.length === 0 ? [handler] : names
  }

  #handlersOf(name: string): readonly string[] {
    return this.table.limits.get(name)?.handlers ?? [name]
  }

  /**
   * Pauses a limit or a handler on this node, replacing any earlier pause. If this node is the limit's coordinator, it
   * grants the rate evenly afterwards. `why` completes the phrase "is waiting because".
   */
  pause(key: string, forMs: number, why: string): void {
    this.#pauseTimes.set(key, forMs, why)
    if (parsePauseKey(key)[1] === undefined) this.#coordinator.markAllDirty()
    this.#parts.requestTurnEnd()
  }

  /** Whether the limit or handler is paused for all tenants, or for `tenant`. */
  isPaused(name: string, tenant?: string): boolean {
    return this.#pauseTimes.reasonOf(name, tenant) !== undefined
  }

  /** Returns the time from which a rate is paced. Of several rates, the slowest is not paced, because it can be a daily quota. */
  #resumeAt({ handler: name, tenant }: LimitKey): number | undefined {
    const limit = this.table.limits.get(name)
    if (limit?.[tenant === undefined ? 'all' : 'tenant']?.otherRates !== undefined) return undefined
    const at = this.#pauseTimes.endOf(limit?.partOf ?? name, tenant)
    return Number.isFinite(at) ? at : undefined
  }

  /**
   * Checks whether a run may start. `waiting` is the number of queued runs. After `yes`, the caller must call `take`
   * and dispatch the run. `costs` are the results of the handler's `cost` functions, if they are known.
   * `missedTurn` is the tenant's place among the tenants that a limit has blocked at their turn, or 0.
   */
  admit(handler: string, tenant: string, waiting: number, costs?: LimitCosts, missedTurn = 0): Admission {
    const unlessPaused = this.admitUnlessPaused(handler, tenant)
    if (unlessPaused !== 'yes') return unlessPaused
    const now = this.#now
    if (this.#keptTurns.isFull(handler, now)) return 'all'
    const lookahead = costs === undefined ? this.#lookaheadOf(handler) : undefined
    if (
      lookahead !== undefined &&
      (this.#sentAhead.get(limitKeyToString({ handler, tenant })) ?? 0) >= lookahead
    )
      return 'tenant'
    const claims = this.table.usesOf(handler).map(({ name, cost = 1 }) => ({
      name,
      cost: lookahead === undefined ? (costs?.find(([of]) => of === name)?.[1] ?? cost) : 0,
      hasSlot: true,
    }))
    if (this.pauses.isTripped(handler))
      claims.unshift({ name: PROBE_PREFIX + handler, cost: 0, hasSlot: true })
    const admission = this.admitClaims(handler, claims, tenant, waiting)
    if (admission === 'tenant' && !this.#isDormant(handler, claims, tenant, now))
      for (const { allowance } of this.#partsOf(claims, tenant))
        if (allowance.key.tenant !== undefined && allowance.blockedOn !== undefined && allowance.needsReport)
          this.#keptTurns.keep(handler, allowance, missedTurn, now)
    if (admission !== 'yes') return admission
    this.#lastAdmitted.costs = costs
    return this.#keptTurns.mayTake(handler, missedTurn, now) ? 'yes' : 'all'
  }

  /** Checks only the pauses, for a run that uses none of the handler's limits. */
  admitUnlessPaused(handler: string, tenant: string): Admission {
    const pause = this.queuePauses.covering(handler, tenant)
    if (pause !== undefined) return pause.tenant === null ? 'all' : 'tenant'
    if (this.isPaused(handler)) return 'all'
    return this.isPaused(handler, tenant) ? 'tenant' : 'yes'
  }

  /** Whether the costs of the runs in this queue are computed by a function. */
  needsCosts(queue: string): boolean {
    return this.table.declared.size > 0 && this.#lookaheadOf(handlerOf(queue)) !== undefined
  }

  /** Returns undefined unless all workers of the handler have a `cost` function. */
  #lookaheadOf(handler: string): number | undefined {
    const uses = this.table.usesOf(handler)
    return uses.every(({ lookahead }) => lookahead !== undefined) ? uses[0]?.lookahead : undefined
  }

  /** Like `admit`, for any waiter. `who` identifies the handler or queue of calls, which has `count` such claims. */
  admitClaims(who: string, claims: readonly LimitClaim[], tenant: string, count: number): Admission {
    // A standalone node could exceed a lowered rate just after a restart. A mesh pauses for longer than loading takes.
    if (this.#overrides === 'loading' && this.#parts.mesh() === undefined) return 'all'
    if (claims.some(({ name }) => this.isPaused(name))) return 'all'
    if (claims.some(({ name }) => this.isPaused(name, tenant))) return 'tenant'
    this.#expireOverrides()
    const now = this.#now
    if (this.#isDormant(who, claims, tenant, now)) return 'tenant'
    const parts = this.#partsOf(claims, tenant)
    const wait = ({ allowance, cost, hasSlot }: PermitPart, shortage?: BlockingLimitKind): Admission => {
      allowance.waiters.set(who, { who, cost, hasSlot, count, isFresh: true })
      if (allowance.waiters.size > 1) this.#contended.add(allowance)
      if (shortage !== undefined) allowance.recordDemand(shortage, now)
      if (allowance.needsReport) this.#allowancesToReport.add(allowance)
      this.#scheduleMaintenance(now + HEARTBEAT_INTERVAL_MS)
      return allowance.key.tenant === undefined ? 'all' : 'tenant'
    }
    const check = (needed: readonly PermitPart[]): Admission => {
      for (const shortage of LIMIT_KINDS)
        for (const part of needed)
          if (part.allowance.isExhausted(shortage, now, part)) return wait(part, shortage)
      for (const part of needed)
        if (part.allowance.restricts(part) && (part.allowance.firstWaiter(now)?.who ?? who) !== who)
          return wait(part)
      return 'yes'
    }
    const reserves = parts.length > 1 && parts.some(this.#isShared)
    if (reserves) parts.sort(this.#reservationOrder)
    const missing = this.#reservations.missing(who, tenant, parts)
    for (const part of reserves ? missing.splice(0, missing.length - 1) : []) {
      const admission = check([part])
      if (admission !== 'yes') return admission
      this.#reservations.add(who, part)
    }
    const admission = check(missing)
    if (admission !== 'yes') return admission
    this.#lastAdmitted = { who, tenant, parts: missing }
    return 'yes'
  }

  /** A tenant without an allowance becomes dormant here if its rate is used up, which saves a request. */
  #isDormant(who: string, claims: readonly LimitClaim[], tenant: string, now: number): boolean {
    if (!this.#dormant.isInUse) return false
    this.#scheduleMaintenance(now + HEARTBEAT_INTERVAL_MS)
    return this.table.withOtherRates(claims).some(({ name, cost }) => {
      const rate = this.table.boundOf(name, tenant)?.rate
      if (cost === 0 || rate === undefined) return false
      return this.#allowances.has(limitKeyToString({ handler: name, tenant }))
        ? this.#dormant.has({ name, who, tenant })
        : this.#dormant.trySuspend({ name, who, tenant }, rate, now)
    })
  }

  /** Withdraws the allowance's request if its tenant becomes dormant. */
  #suspendIfUsedUp(allowance: LimitAllowance, now: number): void {
    const { key, bound, blockedOn, waiters } = allowance
    const [{ handler: name, tenant }, { rate }] = [key, bound]
    if (tenant === undefined || rate === undefined || blockedOn !== 'start') return
    const waiting = new Set([...this.#handlersOf(name), ...waiters.keys()])
    if ([...waiting].every(who => this.#dormant.trySuspend({ name, who, tenant }, rate, now)))
      allowance.close()
  }

  /** Returns true if the tenant has just asked for a permit for the handler. */
  awaitsGrant(handler: string, tenant: string): boolean {
    return this.#keptTurns.has(handler, tenant, this.#now)
  }

  /** Returns true if the handler competes with others for one of the tenant's limits. Each heartbeat then wakes it. */
  isContended(handler: string, tenant: string): boolean {
    if (this.#contended.size === 0) return false
    return this.table.withOtherRates(this.table.usesOf(handler)).some(({ name }) => {
      const allowance = this.#allowances.get(limitKeyToString({ handler: name, tenant }))
      return allowance !== undefined && this.#contended.has(allowance)
    })
  }

  readonly #isShared = ({ allowance }: PermitPart): boolean =>
    this.table.limits.get(allowance.key.handler)?.isShared === true

  /** A reservation should delay few runs, and briefly. Limits with fewer users come first, and then slower rates. */
  readonly #reservationOrder = (a: PermitPart, b: PermitPart): number =>
    Number(a.allowance.key.tenant === undefined) - Number(b.allowance.key.tenant === undefined) ||
    Number(this.#isShared(a)) - Number(this.#isShared(b)) ||
    (b.allowance.bound.rate?.periodMs ?? 0) - (a.allowance.bound.rate?.periodMs ?? 0)

  #partsOf(claims: readonly LimitClaim[], tenant: string): PermitPart[] {
    const parts: PermitPart[] = []
    // Always acquire in the same order. Otherwise two nodes could deadlock.
    for (const scope of ['tenant', 'all'] as const)
      for (const { name: handler, cost, hasSlot } of this.table.withOtherRates(claims)) {
        const isProbe = handler.startsWith(PROBE_PREFIX)
        const bound = isProbe
          ? PROBE_LIMIT[scope]
          : this.table.boundOf(handler, scope === 'all' ? undefined : tenant)
        if (!needsPermits(bound)) continue
        const allowance = this.#allowanceOf(scope === 'all' ? { handler } : { handler, tenant }, bound)
        // If the rate has been lowered below the cost, the run uses a whole period instead of waiting forever.
        parts.push({ allowance, cost: Math.min(cost, bound.rate?.max ?? 0), hasSlot, isProbe })
      }
    return parts
  }

  /**
   * Returns a permit for an attempt that is already running, even if that exceeds the limit. A previous engine has
   * counted its start. If the attempt has the permit `held`, that permit is extended to the current limits.
   */
  takeRunning(handler: string, tenant: string, held?: Permit): Permit {
    return this.takeOccupied(this.table.usesOf(handler), tenant, held)
  }

  /** Returns a permit for concurrency slots that are already occupied. */
  takeOccupied(limits: ReadonlyArray<{ readonly name: string }>, tenant: string, held?: Permit): Permit {
    const claims = limits.map(({ name }) => ({ name, cost: 0, hasSlot: true }))
    const parts = this.#partsOf(claims, tenant)
    // Report to the coordinator now, because nothing else may trigger a report.
    for (const { allowance } of parts) {
      allowance.needsReport = true
      this.#allowancesToReport.add(allowance)
    }
    this.#scheduleMaintenance(this.#now + HEARTBEAT_INTERVAL_MS)
    held?.occupy(parts)
    return held ?? new Permit(this.#permitHost, parts, false)
  }

  /** The permit of the run or call that was admitted last. */
  take(): Permit {
    const { who: handler, tenant, parts: missing, costs } = this.#lastAdmitted
    const parts = [...this.#reservations.remove(handler, tenant), ...missing]
    for (const { allowance } of parts) allowance.waiters.delete(handler)
    const permit = new Permit(this.#permitHost, parts, parts.some(this.#isShared))
    permit.computedCosts = costs
    if (costs !== undefined || this.#lookaheadOf(handler) === undefined) return permit
    const key = limitKeyToString({ handler, tenant })
    const add = (change: number): void => {
      const count = (this.#sentAhead.get(key) ?? 0) + change
      if (count === 0) this.#sentAhead.delete(key)
      else this.#sentAhead.set(key, count)
    }
    add(1)
    permit.onStart = () => {
      add(-1)
      this.#parts.ready(handler, tenant)
    }
    return permit
  }

  /**
   * Returns a QUEUE_FULL error if the `waiting` limit rejects another immediately due task. `hasReached` compares
   * the number of queued runs with a limit.
   */
  rejectionOf(
    handler: string,
    tenant: string | undefined,
    hasReached: (limit: number, handler: string, tenant?: string) => boolean,
  ): CarillonError | undefined {
    if (!this.has(handler)) return undefined
    const { all, tenant: each } = this.table.declared.get(handler) ?? {}
    if (all?.waiting !== undefined && hasReached(all.waiting, handler))
      return queueFullError(`${all.waiting} runs of handler "${handler}" are waiting`)
    if (each?.waiting !== undefined && hasReached(each.waiting, handler, tenant ?? ''))
      return queueFullError(
        `${each.waiting} runs of handler "${handler}" are waiting for tenant "${tenant ?? ''}"`,
      )
    return undefined
  }

  // --- for the engine

  /** Advances the limits' clock by `ms` when a test fast-forwards time, so that rate-limit windows expire. */
  timeSkipped(ms: number): void {
    this.#skippedMs += ms
    this.#pauseTimes.update()
    this.#timerAt = Number.NaN
    this.#setTimer()
  }

  /** Sends the pending requests, grants and heartbeats. Call this at the end of a turn. */
  flush(): void {
    if (this.#isStopped) return
    this.pauses.flush()
    if (this.#isInUse) this.#exchangePermits()
    else this.#nextMaintenanceAt = Number.POSITIVE_INFINITY
    this.#usage.flush()
    this.#setTimer()
  }

  get #isInUse(): boolean {
    return this.#allowances.size > 0 || !this.#coordinator.isIdle || !this.#dormant.isEmpty
  }

  #exchangePermits(): void {
    const now = this.#now
    if (now >= this.#dormant.nextAt) this.#resume(this.#dormant.takeDue(now))
    if (now >= this.#nextMaintenanceAt) this.#runMaintenance(now)
    for (const allowance of this.#contended) this.#serveFirstWaiter(allowance, now)
    const messages = new OutgoingPermitMessages(this.#peers.self, this.#incarnation)
    for (const allowance of this.#allowancesToReport) {
      const coordinator = this.#peers.coordinatorOf(allowance.key)
      if (coordinator === undefined) {
        allowance.why = 'no node is currently available to enforce the limit'
        continue
      }
      const ask = allowance.nextRequest(coordinator, now)
      if (coordinator === this.#peers.self) this.#coordinator.receiveRequest(coordinator, ask)
      else messages.ask(coordinator, ask)
    }
    this.#allowancesToReport.clear()
    for (const { node, grant } of this.#coordinator.flush())
      if (node === this.#peers.self) this.#onGrant(node, grant)
      else messages.grant(node, grant)
    if (this.#coordinator.isActive && now >= this.#heartbeatSentAt + HEARTBEAT_INTERVAL_MS) {
      // Send a heartbeat to all nodes, because granting requires recent responses from a majority.
      this.#heartbeatSentAt = now
      for (const { node } of this.#peers.livePeers) messages.to(node)
      messages.keeps = this.#peers.ownedRanges
      this.#peers.delayGrantsForRivals(this.#claims.record(this.#peers.self, messages.keeps, now))
    }
    for (const request of messages.all) this.#send(request.node, request.message)
    if (this.#allowancesToReport.size > 0) this.#parts.requestTurnEnd()
    if (this.#coordinator.isActive) this.#scheduleMaintenance(now + HEARTBEAT_INTERVAL_MS)
  }

  /** Handles a `permits` message from another node. */
  receive({ from, asks, grants, keeps = [], copies = [], pauses = [] }: PermitsRequest): PermitsResponse {
    this.pauses.receive(pauses)
    if (copies.length > 0) this.#usage.receive(copies)
    this.#peers.delayGrantsForRivals(keeps.map(range => [range, 0]))
    for (const ask of asks) this.#coordinator.receiveRequest(from, ask)
    for (const grant of grants) this.#onGrant(from, grant)
    this.#parts.requestTurnEnd()
    const rivals = this.#claims.record(from, keeps, this.#now)
    return rivals.length === 0 ? {} : { rivals }
  }

  /** Like `receive`, but waits for the disk if the sender needs that. */
  answer(request: PermitsRequest): PermitsResponse | Promise<PermitsResponse> {
    const response = this.receive(request)
    if (request.needsSync !== true) return response
    return this.#usage.whenStored().then(isStored => ({ ...response, isUnstored: !isStored }))
  }

  ownershipChanged(acquired: readonly number[], released: ReadonlySet<number>): void {
    this.pauses.resend()
    this.#peers.ownershipChanged(acquired, released)
    const { rangeOf } = this.#parts.mesh() ?? {}
    const moved = new Set([...released, ...acquired])
    if (rangeOf !== undefined && !this.#coordinator.isIdle)
      this.#coordinator.drop(key => moved.has(rangeOf(limitKeyToString(key))))
    if (this.#allowances.size === 0) return
    for (const allowance of this.#allowances.values())
      if (this.#peers.coordinatorOf(allowance.key) !== allowance.coordinator)
        this.#allowancesToReport.add(allowance)
  }

  /**
   * Returns the unused rate tokens at shutdown, so that the next coordinator does not count them as used. Call this until
   * it returns true.
   */
  returnTokens(): boolean {
    for (const allowance of this.#allowances.values()) {
      if (allowance.bound.rate === undefined) continue
      allowance.close()
      if (allowance.needsReport) this.#allowancesToReport.add(allowance)
    }
    const isDone = this.#allowancesToReport.size === 0 && !this.#coordinator.hasUnrecordedUsage
    if (!isDone) this.#parts.requestTurnEnd()
    return isDone
  }

  stop(): void {
    this.#isStopped = true
    this.pauses.stop()
    this.#permitTimers.stop()
    this.#pauseTimes.stop()
    this.#timer?.cancel()
  }

  /** The time in ms until blocked runs might be able to start, or Infinity if no run is blocked. */
  get waitMs(): number {
    let isWaiting = !this.#dormant.isEmpty
    for (const { blockedOn: lacking } of this.#allowances.values())
      if (lacking !== undefined) isWaiting = true
    const permitAt = isWaiting
      ? Math.min(this.#nextMaintenanceAt, this.#coordinator.nextAt, this.#dormant.nextAt)
      : Number.POSITIVE_INFINITY
    return Math.min(permitAt, this.#pauseTimes.nextEndAt) - this.#now
  }

  /** Returns a human-readable reason why a limit blocks the handler or tenant, or undefined if none does. */
  blockedReason(handler: string, tenant: string | undefined): string | undefined {
    return blockedReason(this.#state, handler, tenant)
  }

  /** Returns the active limits, sorted by name. `waitingOf` counts the queued runs of a handler or tenant, and `callsOf` a limit's waiting calls. */
  views(
    waitingOf: (handler: string, tenant?: string) => number,
    callsOf: (name: string) => number = () => 0,
  ): LimitView[] {
    this.#expireOverrides()
    return limitViews(this.#state, waitingOf, callsOf)
  }

  /** Lists the tenants whose waiting runs `views` counts. */
  tenantsInViews(): Array<{ name: string; tenant: string }> {
    const tenants: Array<{ name: string; tenant: string }> = []
    this.views((name, tenant) => (tenant === undefined ? 0 : tenants.push({ name, tenant })))
    return tenants
  }

  /** Returns this node's recent use of the named rate limits. */
  rateUsage(names: readonly string[]): RateUsage[] {
    return [...this.#allowances.values()]
      .filter(({ bound }) => bound.rate !== undefined)
      .map(allowance => allowance.rateUsage(this.#now))
      .concat(this.#dormant.rateUsage(key => !this.#allowances.has(key)))
      .filter(({ name }) => names.includes(this.table.limits.get(name)?.partOf ?? name))
  }

  /** Returns how long the handler stays paused, or Infinity while its circuit breaker is open. */
  pausedForMs(handler: string): number {
    if (this.pauses.isTripped(handler)) return Number.POSITIVE_INFINITY
    const queuePauseMs = this.queuePauses.endOf(handler, undefined) - this.#parts.clock.now()
    return Math.max(0, queuePauseMs, this.#pauseEndMs(handler, undefined))
  }

  /** Returns the time until the latest pause of the tenant's runs ends. It is negative after that, and -Infinity without a pause. */
  pauseEndMs(handler: string, tenant = ''): number {
    return this.#pauseEndMs(handler, tenant)
  }

  #pauseEndMs(handler: string, tenant: string | undefined): number {
    if (this.#pauseTimes.isUnused) return Number.NEGATIVE_INFINITY
    return (
      Math.max(...[handler, ...this.namesOf(handler)].map(name => this.#pauseTimes.endOf(name, tenant))) -
      this.#now
    )
  }

  get #state(): LimitsState {
    return {
      table: this.table,
      pauses: this.pauses,
      allowances: this.#allowances,
      dormant: this.#dormant,
      reservations: this.#reservations,
      pauseTimes: this.#pauseTimes,
    }
  }

  // --- this node's permits

  /** Identifies this process in the stored usage, so it must differ from the node's earlier processes. */
  get #incarnation(): number {
    return this.#createdAt + (this.#parts.boot?.() ?? 0)
  }

  get #now(): number {
    return this.#parts.clock.monotonic() + this.#skippedMs
  }

  #allowanceOf(key: LimitKey, bound: LimitValues): LimitAllowance {
    const text = limitKeyToString(key)
    let allowance = this.#allowances.get(text)
    if (allowance === undefined) {
      allowance = new LimitAllowance(key, bound, this.#incarnation)
      this.#dormant.restore(allowance, this.#now)
      this.#allowances.set(text, allowance)
    } else if (allowance.bound !== bound) allowance.bound = bound
    this.#holding.add(allowance)
    return allowance
  }

  #onGrant(node: string, grant: PermitGrant): void {
    let allowance = this.#allowances.get(limitKeyToString(grant))
    if (allowance === undefined && grant.quota + grant.starts > 0) {
      // The grant crossed this node's release message, so the release must be sent again.
      const { handler, tenant } = grant
      const key = { handler, ...(tenant === undefined ? {} : { tenant }) }
      allowance = this.#allowanceOf(key, this.table.boundOf(handler, tenant) ?? {})
      allowance.coordinator = node
      allowance.needsReport = true
      this.#scheduleMaintenance(this.#now + HEARTBEAT_INTERVAL_MS)
    }
    // Ignore a grant from a former coordinator.
    if (allowance?.coordinator !== node) return
    this.#keptTurns.answered(allowance)
    this.#holding.add(allowance)
    allowance.applyGrant(grant, this.#now, node !== this.#peers.self)
    this.#onAllowanceChanged(allowance)
  }

  /** Wakes blocked runs and queues a report to the coordinator, as needed after an allowance has changed. */
  #onAllowanceChanged(allowance: LimitAllowance): void {
    const { blockedOn: lacking } = allowance
    if (allowance.needsReport) this.#allowancesToReport.add(allowance)
    if (lacking !== undefined && !allowance.isExhausted(lacking, this.#now)) {
      allowance.blockedOn = undefined
      this.#wake(allowance)
    }
    this.#parts.requestTurnEnd()
  }

  /** Makes the waiters ask again in the next turn. */
  #wake({ key, waiters }: LimitAllowance): void {
    for (const handler of new Set([...this.#handlersOf(key.handler), ...waiters.keys()]))
      this.#parts.ready(handler, key.tenant)
    this.#parts.requestTurnEnd()
  }

  #resume(waits: readonly TenantWait[]): void {
    for (const { who, tenant } of waits) this.#parts.ready(who, tenant)
    if (waits.length > 0) this.#parts.requestTurnEnd()
  }

  /** Requests what the first waiter lacks, or wakes it. A waiter that ignores the offer must not block the others. */
  #serveFirstWaiter(allowance: LimitAllowance, now: number): void {
    const first = allowance.firstWaiter(now)
    if (allowance.waiters.size === 0) this.#contended.delete(allowance)
    else if (first === undefined || allowance.isExhausted('start', now, first)) {
      allowance.isOffered = false
      allowance.recordDemand(first === undefined ? 'permit' : 'start', now)
      if (allowance.needsReport) this.#allowancesToReport.add(allowance)
    } else {
      this.#wake(allowance)
      if (allowance.isOffered) allowance.waiters.clear()
      allowance.isOffered = !allowance.isOffered
    }
  }

  #runMaintenance(now: number): void {
    for (const node of this.#peers.takeRestarted()) {
      this.#onConnectionLost(node)
      this.#coordinator.markRestarted(node)
    }
    this.#expireOverrides()
    for (const { who, tenant } of this.#reservations.expire(now)) this.#parts.ready(who, tenant)
    // Remove the waiters whose runs or calls have been cancelled.
    for (const allowance of this.#contended) {
      this.#wake(allowance)
      for (const waiter of allowance.waiters.values())
        if (waiter.isFresh) waiter.isFresh = false
        else allowance.waiters.delete(waiter.who)
    }
    let isBusy = false
    const unvisited = new Set(this.#holding)
    const visit = (allowance: LimitAllowance): void => {
      if (this.#maintain(allowance, now)) isBusy = true
      unvisited.delete(allowance)
    }
    const mayStop = (): boolean => isBusy || unvisited.size > 0
    for (const allowance of this.#allowanceScan.next(mayStop)) visit(allowance)
    for (const allowance of unvisited) visit(allowance)
    this.#coordinator.sweep()
    // A dormant tenant needs the maintenance, because a temporary change of its rate can expire.
    const isActive =
      isBusy || this.#allowanceScan.wasPartial || this.#coordinator.isActive || !this.#dormant.isEmpty
    this.#nextMaintenanceAt = this.#isInUse
      ? now + (isActive ? HEARTBEAT_INTERVAL_MS : IDLE_INTERVAL_MS)
      : Number.POSITIVE_INFINITY
  }

  /** Deletes the allowance if it is no longer needed. Returns true if it needs the next heartbeat. */
  #maintain(allowance: LimitAllowance, now: number): boolean {
    const hasTooMany = this.#allowances.size > (this.#parts.allowancesMax ?? Number.POSITIVE_INFINITY)
    if (hasTooMany) this.#suspendIfUsedUp(allowance, now)
    const state = allowance.tick(now, allowance.coordinator !== this.#peers.self)
    const isUnused = state !== 'busy' && !this.#contended.has(allowance)
    if (isUnused && (state === 'over' || (hasTooMany && this.#dormant.tryEvict(allowance, now)))) {
      this.#allowances.delete(limitKeyToString(allowance.key))
      this.#holding.delete(allowance)
      return false
    }
    if (allowance.needsReport) this.#allowancesToReport.add(allowance)
    // The scan needs several seconds to reach an allowance whose short period has ended.
    if (allowance.holdsNothing && !(hasTooMany && state === 'quiet')) this.#holding.delete(allowance)
    return state !== 'quiet'
  }

  // --- the other nodes

  #send(node: string, message: PermitsRequest): void {
    const at = this.#now
    this.#parts.mesh()?.send(node, message, response => {
      if (response === undefined) return this.#onConnectionLost(node)
      this.#peers.delayGrantsForRivals(response.rivals ?? [])
      const lackedMajority = this.#peers.noMajorityReason() !== undefined
      // Count the response towards the majority only if the request listed the ranges that this node coordinates
      // (`keeps`). Other responses would not reveal a competing coordinator.
      if (message.keeps !== undefined) this.#peers.confirmClaim(node, at)
      if (lackedMajority && this.#peers.noMajorityReason() === undefined) this.#coordinator.markAllDirty()
      this.#parts.requestTurnEnd()
    })
  }

  /** Makes the allowances resend their full state to this coordinator, because messages may have been lost. */
  #onConnectionLost(node: string): void {
    for (const allowance of this.#allowances.values()) {
      if (allowance.coordinator !== node) continue
      allowance.resetCoordinator()
      this.#holding.add(allowance)
    }
    this.#scheduleMaintenance(this.#now + HEARTBEAT_INTERVAL_MS)
    this.#setTimer()
  }

  // --- timers

  #scheduleMaintenance(at: number): void {
    if (at < this.#nextMaintenanceAt) this.#nextMaintenanceAt = at
  }

  #setTimer(): void {
    const at = Math.min(
      this.#nextMaintenanceAt,
      this.#coordinator.nextAt,
      this.#usage.nextAt,
      this.#dormant.nextAt,
    )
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

function needsPermits(bound: LimitValues | undefined): bound is LimitValues {
  return bound !== undefined && (bound.concurrency !== undefined || bound.rate !== undefined)
}

function hasRecordedRate(limit: HandlerLimit | undefined): boolean {
  return [limit?.all, limit?.tenant].some(bound => (bound?.rate?.periodMs ?? 0) > UNRECORDED_PERIOD_MS_MAX)
}

function queueFullError(what: string): CarillonError {
  return new CarillonError(
    'QUEUE_FULL',
    `The queue is full: ${what} on the node responsible for this task. Retry later, or raise the \`waiting\` limit.`,
  )
}
