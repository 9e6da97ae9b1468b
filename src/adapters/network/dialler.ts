/**
 * Maintains connections to the machines behind one address. Failed dials back off exponentially, and a lost connection
 * is redialled immediately. The address is resolved every few seconds (addresses.ts), and each endpoint has its own
 * backoff.
 */

import { backoffMs } from '../../lib/time/try-again.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { DialFailure } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import { type AddressLookup, type Endpoint, endpointText, type FoundEndpoints } from './addresses.ts'

export type DialResult =
  /**
   * The peer is connected, through this dial or another. `EndpointDial.ended` is called when the connection is lost.
   */
  | { kind: 'attached'; peer: string }
  /** `isReported` is set if the failure has already been reported to the operator. */
  | { kind: 'failed'; why: DialFailure; isReported?: boolean }
  /** The address is this node's own. */
  | { kind: 'self' }
  /** The dial neither failed nor connected. Retry after a backoff. */
  | { kind: 'later' }
  /** Retry immediately, for example because this node has just obtained the secret. */
  | { kind: 'again' }

export interface DialHost {
  readonly clock: Clock
  readonly random: Random
  lookup(address: string): AddressLookup
  /** Connects to one endpoint. Failures are returned in the result, so the promise never rejects. */
  dial(endpoint: Endpoint, address: string, signal: AbortSignal): Promise<DialResult>
  attached(peer: string, dial: EndpointDial): void
  failed(address: string, why: DialFailure): void
}

const FIRST_BACKOFF_MS = 100
/** Maximum random delay before redialling a lost connection, so that nodes do not all dial simultaneously. */
const REDIAL_MS_MAX = 20
/** A connection that lasted this long resets the backoff. */
const STABLE_CONNECTION_MS = 1000
const RESOLVE_INTERVAL_MS = 5000
/** Interval at which this node's own address is dialled, as it may move to another machine. */
const SELF_REDIAL_MS = 60_000

export class Dialler {
  readonly address: string
  readonly #host: DialHost
  readonly #lookup: AddressLookup
  readonly #dials = new Map<string, EndpointDial>()
  #timer: Timer | undefined
  #failures = 0
  #isCancelled = false
  #hasReportedSelf = false
  /** Whether at least one lookup of the address has completed. */
  #isResolved = false

  constructor(host: DialHost, address: string) {
    this.#host = host
    this.address = address
    this.#lookup = host.lookup(address)
    queueMicrotask(() => void this.#resolve())
  }

  /** Whether any machine at the address has yet to accept or reject a dial. */
  get isSought(): boolean {
    return !this.#isResolved || [...this.#dials.values()].some(({ isSought }) => isSought)
  }

  cancel(): void {
    this.#isCancelled = true
    this.#timer?.cancel()
    for (const dial of this.#dials.values()) dial.cancel()
    this.#dials.clear()
  }

  /** Handles a failed dial. Reports the failure only if no other endpoint is connected or being dialled. */
  failed(why: DialFailure): void {
    if (this.#isCancelled) return
    const all = [...this.#dials.values()]
    if (all.every(({ state }) => state === 'waiting' || state === 'self'))
      this.#host.failed(this.address, why)
  }

  onDialledSelf(): void {
    const isAll = [...this.#dials.values()].every(({ state }) => state === 'self')
    if (this.#isCancelled || this.#hasReportedSelf || !isAll) return
    this.#hasReportedSelf = true
    this.#host.failed(this.address, 'rejected')
  }

  /** Returns the backoff in milliseconds after this many consecutive failures. */
  backoffAfter(failures: number): number {
    const backoff = { firstMs: FIRST_BACKOFF_MS, maxMs: this.#lookup.backoffMsMax }
    return backoffMs(backoff, Math.max(0, failures - 1), this.#host.random.float())
  }

  async #resolve(): Promise<void> {
    if (this.#isCancelled) return
    const found = await this.#lookup.find()
    if (this.#isCancelled) return
    this.#isResolved ||= found.isWhole
    if (found.endpoints.length === 0) {
      this.#failures++
      this.failed('unreachable')
      this.#scheduleResolve(this.backoffAfter(this.#failures))
      return
    }
    this.#failures = 0
    this.#dial(found)
    if (!this.#lookup.isFixed) this.#scheduleResolve(found.isWhole ? RESOLVE_INTERVAL_MS : FIRST_BACKOFF_MS)
  }

  #dial({ endpoints }: FoundEndpoints): void {
    const texts = new Set(endpoints.map(endpointText))
    for (const [text, dial] of this.#dials) {
      if (texts.has(text)) continue
      dial.cancel()
      this.#dials.delete(text)
    }
    for (const endpoint of endpoints) {
      const text = endpointText(endpoint)
      if (!this.#dials.has(text)) this.#dials.set(text, new EndpointDial(this.#host, this, endpoint))
    }
  }

  #scheduleResolve(afterMs: number): void {
    if (!this.#isCancelled) this.#timer = this.#host.clock.setTimer(afterMs, () => void this.#resolve())
  }
}

function isDialAnswered(result: DialResult): boolean {
  if (result.kind === 'failed') return result.why !== 'timeout'
  return result.kind === 'attached' || result.kind === 'self'
}

/** Dials one machine at an address. */
export class EndpointDial {
  state: 'dialling' | 'waiting' | 'attached' | 'self' | 'over' = 'dialling'
  /** True until the machine has accepted or rejected a dial. */
  isSought = true
  readonly #host: DialHost
  readonly #dialler: Dialler
  readonly #endpoint: Endpoint
  readonly #abort = new AbortController()
  #timer: Timer | undefined
  #failures = 0

  constructor(host: DialHost, dialler: Dialler, endpoint: Endpoint) {
    this.#host = host
    this.#dialler = dialler
    this.#endpoint = endpoint
    // Deferred, so that the dialler knows all machines of the address before the first dial fails.
    queueMicrotask(() => void this.#dial())
  }

  cancel(): void {
    this.state = 'over'
    this.#timer?.cancel()
    this.#abort.abort()
  }

  /** Schedules a redial after the loss of a connection that was up for `uptimeMs`. */
  ended(uptimeMs: number): void {
    if (this.state !== 'attached') return
    this.state = 'waiting'
    if (uptimeMs < STABLE_CONNECTION_MS) {
      this.#retryWithBackoff()
      return
    }
    this.#failures = 0
    this.#scheduleDial(this.#host.random.float() * REDIAL_MS_MAX)
  }

  async #dial(): Promise<void> {
    if (this.state === 'over') return
    this.state = 'dialling'
    const result = await this.#host.dial(this.#endpoint, this.#dialler.address, this.#abort.signal)
    if (this.#isCancelled()) return
    if (isDialAnswered(result)) this.isSought = false
    switch (result.kind) {
      case 'attached':
        this.state = 'attached'
        this.#host.attached(result.peer, this)
        return
      case 'self':
        this.state = 'self'
        this.#scheduleDial(SELF_REDIAL_MS)
        this.#dialler.onDialledSelf()
        return
      case 'again':
        this.state = 'waiting'
        this.#scheduleDial(0)
        return
      case 'later':
        this.state = 'waiting'
        this.#retryWithBackoff()
        return
      case 'failed':
        this.state = 'waiting'
        this.#retryWithBackoff()
        this.#dialler.failed(result.why)
    }
  }

  #isCancelled(): boolean {
    return this.state === 'over'
  }

  #retryWithBackoff(): void {
    this.#failures++
    this.#scheduleDial(this.#dialler.backoffAfter(this.#failures))
  }

  #scheduleDial(ms: number): void {
    this.#timer = this.#host.clock.setTimer(ms, () => void this.#dial())
  }
}
