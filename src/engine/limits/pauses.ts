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

type Nodes = ReadonlyArray<{ readonly node: string; readonly isLive: boolean; readonly start?: string }>

interface PausesParts {
  readonly clock: Pick<Clock, 'now' | 'setTimer'>
  /** The monotonic time of the limits. */
  readonly now: () => number
  /** Returns the names of a handler's limits, or its own name if it has none. */
  readonly namesOf: (handler: string) => readonly string[]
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
  #timer: Timer | undefined

  constructor(parts: PausesParts) {
    this.#parts = parts
  }

  /** Pauses the limit `name`, or else the limits of `handler`. Never shortens a pause. */
  backOff(requestedMs: number, name: string | undefined, handler = ''): void {
    const forMs = boundedPauseMs(requestedMs)
    const version = this.#parts.clock.now() + forMs
    for (const each of name === undefined ? this.#parts.namesOf(handler) : [name]) {
      const known = this.#rateLimits.get(each)
      if (forMs > this.#leftMs(known))
        this.#set({ name: each, leftMs: forMs, version: Math.max(version, (known?.version ?? 0) + 1) })
    }
  }

  /** Keeps a rate-limited run from restarting immediately, if no pause of its handler's limits has arrived. */
  holdBack(handler: string, forMs: number): void {
    if (this.#parts.namesOf(handler).every(name => this.#leftMs(this.#rateLimits.get(name)) === 0))
      this.backOff(forMs, handler)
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
      // The sender has missed a change of the breaker.
      else if (order < 0 && pause.trips !== undefined) this.#hasChanged = true
    }
  }

  /** Sends changed registers to the peers. Call this at the end of a turn. */
  flush(): void {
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
    this.#hasChanged = true
    if (trips !== undefined) this.#outcomes.get(name)?.splice(0)
    // When a breaker closes, an empty pause of the handler's limits makes the backlog start evenly.
    for (const each of trips === 0 ? [name, ...this.#parts.namesOf(name)] : [name]) this.#apply(each)
  }

  #apply(name: string): void {
    const { clock, apply } = this.#parts
    const limitedMs = this.#leftMs(this.#rateLimits.get(name))
    const openMs = this.#leftMs(this.#breakers.get(name))
    const end = new Date(clock.now() + limitedMs).toISOString().slice(0, 19).replace('T', ' ')
    if (openMs > limitedMs) apply(name, openMs, BREAKER_REASON)
    else apply(name, limitedMs, `"${name}" is paused until ${end} UTC after a rate limit error`)
  }

  #informPeers(): void {
    const { clock, peers, send } = this.#parts
    this.#timer?.cancel()
    this.#timer = undefined
    const pauses = [...this.#rateLimits.values(), ...this.#breakers.values()]
      .map(each => ({
        name: each.name,
        version: each.version,
        trips: each.trips,
        leftMs: this.#leftMs(each),
      }))
      .filter(({ leftMs, trips }) => leftMs > 0 || trips !== undefined)
    for (const { node, isLive, start = '' } of peers()) {
      if (!isLive) this.#informed.delete(node)
      else if (this.#informed.get(node) !== start) {
        this.#informed.set(node, start)
        send(node, pauses, () => this.#informed.delete(node))
      }
    }
    if (pauses.some(({ name, leftMs }) => leftMs > 0 || this.isTripped(name)))
      this.#timer = clock.setTimer(RESEND_INTERVAL_MS, () => this.#informPeers())
  }
}
