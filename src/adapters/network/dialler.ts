/**
 * Maintains connections to the machines behind one address. Failed dials back off exponentially, and a lost connection
 * is redialled immediately. The address is resolved every few seconds (addresses.ts), and each endpoint has its own
 * backoff.
 */

import { backoffMs } from '../../lib/try-again.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { DialFailure } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import { type AddressLookup, type Endpoint, endpointText, type FoundEndpoints } from './addresses.ts'

export type Dialled =
  /**
   * The peer is connected, through this dial or another. `EndpointDial.ended` is called when the connection is lost.
   */
  | { kind: 'attached'; peer: string }
  /** `isTold` is set if the failure has already been reported to the operator. */
  | { kind: 'failed'; why: DialFailure; isTold?: boolean }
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
  /** Never rejects. */
  dial(endpoint: Endpoint, address: string, signal: AbortSignal): Promise<Dialled>
  attached(peer: string, dial: EndpointDial): void
  failed(address: string, why: DialFailure): void
}

const FIRST_BACKOFF_MS = 100
/** Maximum random delay before redialling a lost connection, so that nodes do not all dial simultaneously. */
const REDIAL_MS_MAX = 20
/** A connection that lasted this long resets the backoff. */
const GOOD_MS = 1000
const RESOLVE_MS = 5000
/** Interval at which this node's own address is dialled, as it may move to another machine. */
const SELF_MS = 60_000

export class Dialler {
  readonly address: string
  readonly #host: DialHost
  readonly #lookup: AddressLookup
  readonly #dials = new Map<string, EndpointDial>()
  #timer: Timer | undefined
  #failures = 0
  #isOver = false
  #isSelfTold = false
  /** Whether at least one lookup of the address has completed. */
  #isResolved = false

  constructor(host: DialHost, address: string) {
    this.#host = host
    this.address = address
    this.#lookup = host.lookup(address)
    queueMicrotask(() => void this.#look())
  }

  /** Whether any machine at the address has yet to accept or reject a dial. */
  get isSought(): boolean {
    return !this.#isResolved || [...this.#dials.values()].some(({ isSought }) => isSought)
  }

  cancel(): void {
    this.#isOver = true
    this.#timer?.cancel()
    for (const dial of this.#dials.values()) dial.cancel()
    this.#dials.clear()
  }

  /** Handles a failed dial. Reports the failure only if no other endpoint is connected or being dialled. */
  failed(why: DialFailure): void {
    if (this.#isOver) return
    const all = [...this.#dials.values()]
    if (all.every(({ state }) => state === 'waiting' || state === 'self'))
      this.#host.failed(this.address, why)
  }

  isSelf(): void {
    const isAll = [...this.#dials.values()].every(({ state }) => state === 'self')
    if (this.#isOver || this.#isSelfTold || !isAll) return
    this.#isSelfTold = true
    this.#host.failed(this.address, 'rejected')
  }

  /** Returns the backoff in milliseconds after this many consecutive failures. */
  pauseAfter(failures: number): number {
    const backoff = { firstMs: FIRST_BACKOFF_MS, mostMs: this.#lookup.backoffMsMax }
    return backoffMs(backoff, Math.max(0, failures - 1), this.#host.random.float())
  }

  async #look(): Promise<void> {
    if (this.#isOver) return
    const found = await this.#lookup.find()
    if (this.#isOver) return
    this.#isResolved ||= found.isWhole
    if (found.endpoints.length === 0) {
      this.#failures++
      this.failed('unreachable')
      this.#again(this.pauseAfter(this.#failures))
      return
    }
    this.#failures = 0
    this.#dial(found)
    if (!this.#lookup.isFixed) this.#again(found.isWhole ? RESOLVE_MS : FIRST_BACKOFF_MS)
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

  #again(afterMs: number): void {
    if (!this.#isOver) this.#timer = this.#host.clock.setTimer(afterMs, () => void this.#look())
  }
}

function showsWhoIsThere(dialled: Dialled): boolean {
  if (dialled.kind === 'failed') return dialled.why !== 'timeout'
  return dialled.kind === 'attached' || dialled.kind === 'self'
}

/** Dials one machine at an address. */
export class EndpointDial {
  state: 'dialling' | 'waiting' | 'attached' | 'self' | 'over' = 'dialling'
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
  ended(stoodMs: number): void {
    if (this.state !== 'attached') return
    this.state = 'waiting'
    if (stoodMs < GOOD_MS) {
      this.#later()
      return
    }
    this.#failures = 0
    this.#after(this.#host.random.float() * REDIAL_MS_MAX)
  }

  async #dial(): Promise<void> {
    if (this.state === 'over') return
    this.state = 'dialling'
    const dialled = await this.#host.dial(this.#endpoint, this.#dialler.address, this.#abort.signal)
    if (this.#isOver()) return
    if (showsWhoIsThere(dialled)) this.isSought = false
    switch (dialled.kind) {
      case 'attached':
        this.state = 'attached'
        this.#host.attached(dialled.peer, this)
        return
      case 'self':
        this.state = 'self'
        this.#after(SELF_MS)
        this.#dialler.isSelf()
        return
      case 'again':
        this.state = 'waiting'
        this.#after(0)
        return
      case 'later':
        this.state = 'waiting'
        this.#later()
        return
      case 'failed':
        this.state = 'waiting'
        this.#later()
        this.#dialler.failed(dialled.why)
    }
  }

  #isOver(): boolean {
    return this.state === 'over'
  }

  #later(): void {
    this.#failures++
    this.#after(this.#dialler.pauseAfter(this.#failures))
  }

  #after(ms: number): void {
    this.#timer = this.#host.clock.setTimer(ms, () => void this.#dial())
  }
}
