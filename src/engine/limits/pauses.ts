/**
 * Pauses limits and handlers in the whole mesh, after a rate limit error or while a circuit breaker is open.
 *
 * Each pause is a last-writer-wins register in memory. A node sends its registers to every process that has not
 * acknowledged them, so a pause survives while any node stays up. Durations are relative, so clock skew affects only
 * which of two concurrent pauses wins.
 *
 * A breaker is open during its pause, and half-open afterwards. A half-open handler has a mesh-wide concurrency limit of
 * 1 (limits.ts). The next outcome closes the breaker or reopens it.
 */

import { boundedPauseMs, type SharedPause } from '../../model/wire/limits.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { parsePauseKey, pauseKey, TENANT_PAUSES_MAX } from './pause-times.ts'

type Nodes = ReadonlyArray<{ readonly node: string; readonly isLive: boolean; readonly start?: string }>

interface PausesParts {
  readonly clock: Pick<Clock, 'now' | 'setTimer'>
  /** The monotonic time of the limits. */
  readonly now: () => number
  /** Returns the names of a handler's limits, or its own name if it has none. */
  readonly namesOf: (handler: string) => readonly string[]
  /** Whether these limits describe a quota that each tenant has separately. */
  readonly isPerTenant: (names: readonly string[]) => boolean
  /** The limits and handlers with a current pause, for any tenant. */
  readonly pausedNames: ReadonlySet<string>
  /** Applies a pause on this node. */
  readonly apply: (name: string, forMs: number, why: string) => void
  readonly peers: () => Nodes
  readonly send: (node: string, pauses: readonly SharedPause[], failed: () => void) => void
}

interface Pause extends Omit<SharedPause, 'leftMs'> {
  readonly until: number
}

/** A breaker opens if more than half of a node's latest attempts failed, given a minimum number of attempts. */
const ATTEMPTS_MIN = 10
const ATTEMPTS_MAX = 20
/** The wait before a probe. It doubles after each failed probe. */
const PROBE_DELAY_MS = 5000
const PROBE_DELAY_MS_MAX = 60_000
/** How often a node checks for peers that lack a current pause. */
const RESEND_INTERVAL_MS = 100
/** How long a register outlasts its pause, so that a delayed copy cannot start the pause again. */
const RETENTION_MS = 60_000

export const BREAKER_REASON =
  'the circuit breaker is open after repeated failures, and allows one probe at a time'

export class Pauses {
  readonly #parts: PausesParts
  readonly #rateLimits = new Map<string, Pause>()
  /** A closed breaker keeps its register, which overrides the state of a node that returns from a partition. */
  readonly #breakers = new Map<string, Pause>()
  /** For each handler with a breaker, whether each of its latest attempts failed. */
  readonly #outcomes = new Map<string, boolean[]>()
  /** The start ID of each peer that has been sent the current registers. */
  readonly #informed = new Map<string, string>()
  #hasChanged = false
  /** The tenants' pauses of this turn. They are sent on their own, because there can be thousands of registers. */
  #newTenantPauses: SharedPause[] = []
  #prunedAt = Number.NEGATIVE_INFINITY
  #timer: Timer | undefined

  constructor(parts: PausesParts) {
    this.#parts = parts
  }

  /** Pauses the limit `name`, or else the limits of `handler`. If they apply per tenant, pauses only `tenant`. */
  backOff(requestedMs: number, name: string | undefined, handler = '', tenant?: string): void {
    const names = name === undefined ? this.#parts.namesOf(handler) : [name]
    this.#extend(names, this.#parts.isPerTenant(names) ? tenant : undefined, requestedMs)
  }

  /** Never shortens a pause. */
  #extend(names: readonly string[], tenant: string | undefined, requestedMs: number): void {
    const forMs = boundedPauseMs(requestedMs)
    const version = this.#parts.clock.now() + forMs
    this.#prune()
    for (const name of names) {
      const key = pauseKey(name, tenant)
      const each = this.#rateLimits.size < TENANT_PAUSES_MAX || this.#rateLimits.has(key) ? key : name
      const known = this.#rateLimits.get(each)
      if (forMs > this.#leftMs(known))
        this.#set({ name: each, leftMs: forMs, version: Math.max(version, (known?.version ?? 0) + 1) })
    }
  }

  /** Keeps a rate-limited run from restarting immediately, if no pause of its handler's limits has arrived. */
  holdBack(handler: string, tenant: string, forMs: number): void {
    const { namesOf, isPerTenant, pausedNames } = this.#parts
    const isPaused = (key: string): boolean => this.#leftMs(this.#rateLimits.get(key)) > 0
    const names = namesOf(handler)
    if (names.some(name => isPaused(name) || isPaused(pauseKey(name, tenant)))) return
    // The error may have come from a `withLimit()` call with another limit.
    const isOnlyTenant = isPerTenant(names) || [...pausedNames].some(name => isPaused(pauseKey(name, tenant)))
    this.#extend([handler], isOnlyTenant ? tenant : undefined, forMs)
  }

  /** Ends the pauses of a limit or handler, by default for all tenants. A circuit breaker stays open. Returns false if there were none. */
  end(name: string, tenant?: string): boolean {
    const current = [...this.#rateLimits.values()].filter(pause => {
      const [of, ofTenant] = parsePauseKey(pause.name)
      return of === name && (tenant === undefined || ofTenant === tenant) && this.#leftMs(pause) > 0
    })
    for (const pause of current) this.#set({ name: pause.name, leftMs: 0, version: pause.version + 1 })
    return current.length > 0
  }

  /** Ends the pauses of a handler and its limits. Without `tenant`, also closes its breaker. Returns false if nothing changed. */
  resume(handler: string, tenant: string | undefined): boolean {
    const ended = [handler, ...this.#parts.namesOf(handler)].filter(name => this.end(name, tenant))
    const { trips = 0, version = 0 } = this.#breakers.get(handler) ?? {}
    if (tenant !== undefined || trips === 0) return ended.length > 0
    this.#set({ name: handler, version: Math.max(this.#parts.clock.now(), version + 1), leftMs: 0, trips: 0 })
    return true
  }

  /** For a pause that is over, whether it was ended early, so that other nodes may still apply it. A version is the planned end. */
  #isRevoked({ version }: Pick<Pause, 'version'>): boolean {
    return version > this.#parts.clock.now()
  }

  #prune(): void {
    const before = this.#parts.now() - RETENTION_MS
    if (this.#prunedAt > before) return
    this.#prunedAt = this.#parts.now()
    for (const [key, pause] of this.#rateLimits)
      if (pause.until < before && !this.#isRevoked(pause)) this.#rateLimits.delete(key)
  }

  declareBreaker(handler: string, hasBreaker: boolean): void {
    if (!hasBreaker) this.#outcomes.delete(handler)
    else if (!this.#outcomes.has(handler)) this.#outcomes.set(handler, [])
  }

  /** Whether the handler's breaker is open or half-open. */
  isTripped(handler: string): boolean {
    return (
      this.#breakers.size > 0 && this.#outcomes.has(handler) && (this.#breakers.get(handler)?.trips ?? 0) > 0
    )
  }

  get tripped(): string[] {
    return [...this.#breakers.keys()].filter(handler => this.isTripped(handler))
  }

  get hasBreakers(): boolean {
    return this.#outcomes.size > 0
  }

  recordAttempt(handler: string, hasFailed: boolean): void {
    const outcomes = this.#outcomes.get(handler)
    const breaker = this.#breakers.get(handler)
    // An attempt that ends while the breaker is open is not a probe, because it started earlier.
    if (outcomes === undefined || this.#leftMs(breaker) > 0) return
    const { trips = 0, version = 0 } = breaker ?? {}
    if (trips === 0) {
      if (outcomes.push(hasFailed) > ATTEMPTS_MAX) outcomes.shift()
      if (!hasFailed || outcomes.length < ATTEMPTS_MIN) return
      if (2 * outcomes.filter(Boolean).length <= outcomes.length) return
    }
    this.#set({
      name: handler,
      version: Math.max(this.#parts.clock.now(), version + 1),
      leftMs: hasFailed ? Math.min(PROBE_DELAY_MS * 2 ** trips, PROBE_DELAY_MS_MAX) : 0,
      trips: hasFailed ? trips + 1 : 0,
    })
  }

  receive(pauses: readonly SharedPause[]): void {
    for (const pause of pauses) {
      const known = this.#registersOf(pause).get(pause.name)
      const order = pause.version - (known?.version ?? 0) || (pause.trips ?? 0) - (known?.trips ?? 0)
      if (order > 0) this.#set(pause)
      // The sender has missed a change of the breaker, or the early end of a pause.
      else if (order < 0 && (pause.trips !== undefined || (pause.leftMs > 0 && this.#leftMs(known) === 0)))
        this.#hasChanged = true
    }
  }

  /** Sends changed registers to the peers. Call this at the end of a turn. */
  flush(): void {
    if (this.#newTenantPauses.length > 0) {
      const pauses = this.#newTenantPauses.splice(0)
      for (const node of this.#informed.keys())
        this.#parts.send(node, pauses, () => this.#informed.delete(node))
      this.#hasChanged ||= this.#timer === undefined
    }
    if (!this.#hasChanged) return
    this.#hasChanged = false
    this.#informed.clear()
    this.#informPeers()
  }

  /** Makes the next `flush` send the registers again, because another node may be about to start runs. */
  resend(): void {
    this.#hasChanged ||= this.#timer !== undefined
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #registersOf({ trips }: Pick<SharedPause, 'trips'>): Map<string, Pause> {
    return trips === undefined ? this.#rateLimits : this.#breakers
  }

  #leftMs(pause: Pause | undefined): number {
    return pause === undefined ? 0 : Math.max(0, Math.ceil(pause.until - this.#parts.now()))
  }

  #set({ leftMs, ...pause }: SharedPause): void {
    const { name, trips } = pause
    this.#registersOf(pause).set(name, { ...pause, until: this.#parts.now() + leftMs })
    if (parsePauseKey(name)[1] === undefined) this.#hasChanged = true
    else this.#newTenantPauses.push({ ...pause, leftMs })
    if (trips !== undefined) this.#outcomes.get(name)?.splice(0)
    // When a breaker closes, an empty pause of the handler's limits makes the backlog start evenly.
    for (const each of trips === 0 ? [name, ...this.#parts.namesOf(name)] : [name]) this.#apply(each)
  }

  #apply(name: string): void {
    const { clock, apply } = this.#parts
    const limitedMs = this.#leftMs(this.#rateLimits.get(name))
    const openMs = this.#leftMs(this.#breakers.get(name))
    const end = new Date(clock.now() + limitedMs).toISOString().slice(0, 19).replace('T', ' ')
    const [limit, tenant] = parsePauseKey(name)
    const scope = tenant ? ` for tenant "${tenant}"` : ''
    if (openMs > limitedMs) apply(name, openMs, BREAKER_REASON)
    else apply(name, limitedMs, `"${limit}" is paused${scope} until ${end} UTC after a rate limit error`)
  }

  #informPeers(): void {
    const { clock, peers, send } = this.#parts
    this.#timer?.cancel()
    this.#timer = undefined
    this.#prune()
    const pauses = (): SharedPause[] =>
      [...this.#rateLimits.values(), ...this.#breakers.values()]
        .map(each => ({
          name: each.name,
          version: each.version,
          trips: each.trips,
          leftMs: this.#leftMs(each),
        }))
        .filter(pause => pause.leftMs > 0 || pause.trips !== undefined || this.#isRevoked(pause))
    for (const { node, isLive, start = '' } of peers()) {
      if (!isLive) this.#informed.delete(node)
      else if (this.#informed.get(node) !== start) {
        this.#informed.set(node, start)
        send(node, pauses(), () => this.#informed.delete(node))
      }
    }
    if (this.#parts.pausedNames.size > 0 || this.tripped.length > 0)
      this.#timer = clock.setTimer(RESEND_INTERVAL_MS, () => this.#informPeers())
  }
}
