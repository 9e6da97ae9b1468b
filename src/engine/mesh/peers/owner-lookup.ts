/** Decides which node receives a request for a range, and when to retry. */

import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import { type Backoff, backoffMs } from '../../../lib/time/try-again.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { CallPart } from './forwarded-calls.ts'
import type { PeerLink } from './links.ts'

export interface RetryBackoffOptions {
  /** The backoff between retries. A shorter backoff finds a new owner sooner but wastes more requests. */
  readonly again: Backoff
}

export interface OwnerLookupParts {
  readonly self: string
  /** Whether this node currently owns the range. */
  readonly isOpen: (range: number) => boolean
  /** Returns the presumed owner of the range. This may be the local node if it is about to take over. */
  readonly nodeFor: (range: number) => string | undefined
  readonly link: (node: string) => PeerLink | undefined
}

/** What a query over many ranges needs from the forwarder, which learns the owners from redirects. */
export interface KnownOwners {
  readonly ownerOf: (range: number) => string | undefined
  readonly checkOwner: (range: number) => void
}

/** Returns the range's owner if that is this node or a connected node, and undefined otherwise. */
export function reachableOwner(
  { self, isOpen, nodeFor, link }: OwnerLookupParts,
  range: number,
): string | undefined {
  if (isOpen(range)) return self
  const node = nodeFor(range)
  return node === undefined || node === self || link(node) === undefined ? undefined : node
}

/** Caches the owners named in rejections and prefers them, because the rejecting node may have a newer view. */
export class OwnerRedirects {
  readonly #parts: OwnerLookupParts
  /** The redirect target of each range. */
  readonly #redirects = new Map<number, string>()

  constructor(parts: OwnerLookupParts) {
    this.#parts = parts
  }

  reachableOwner(range: number): string | undefined {
    const { isOpen, link } = this.#parts
    const redirect = isOpen(range) ? undefined : this.#redirects.get(range)
    return redirect !== undefined && link(redirect) !== undefined
      ? redirect
      : reachableOwner(this.#parts, range)
  }

  /** Records that `node` rejected a call and named `owner` instead. Returns true if there is a redirect to follow. */
  recordRejection(range: number, node: string, owner: string | undefined): boolean {
    if (owner !== undefined && owner !== node) this.#redirects.set(range, owner)
    else if (this.#redirects.get(range) === node) this.#redirects.delete(range)
    return this.#redirects.has(range)
  }

  /** Drops all redirects after a view change. */
  clear(): void {
    this.#redirects.clear()
  }
}

// --- Calls queued for unavailable ranges
//
// A range is unavailable if it has no connected owner, or if a call to it was rejected or lost. One probe per range,
// repeated with backoff, detects when all of its calls can continue.

export interface WaitingCallsHost {
  /**
   * Probes the range's owner. `onResult` receives undefined if the owner accepts calls, or else the reason. It may
   * never be called.
   */
  probe(part: CallPart, onResult: (why: string | undefined) => void): void
  route(part: CallPart): void
}

interface WaitingRange {
  readonly parts: Set<CallPart>
  /** When the next probe is due, in monotonic ms. */
  at: number
  tries: number
  /** The reason for the last rejection. */
  why: string | undefined
  /** True while the queued parts are being released. */
  isOpen: boolean
}

/** Probe times are rounded up to a multiple of this value, so that probes are batched. */
const PROBE_GRANULARITY_MS = 10

export class WaitingCalls {
  readonly #clock: Clock
  readonly #options: RetryBackoffOptions
  readonly #host: WaitingCallsHost
  readonly #ranges = new Map<number, WaitingRange>()
  readonly #earliestTimer: EarliestTimer

  constructor(clock: Clock, options: RetryBackoffOptions, host: WaitingCallsHost) {
    this.#clock = clock
    this.#options = options
    this.#host = host
    this.#earliestTimer = new EarliestTimer(clock, () => this.#probeDueRanges())
  }

  /** Whether the range is unavailable, so that new calls must be queued too. */
  has(range: number): boolean {
    return this.#ranges.get(range)?.isOpen === false
  }

  why(range: number): string | undefined {
    return this.#ranges.get(range)?.why
  }

  add(part: CallPart, why?: string): void {
    let range = this.#ranges.get(part.range)
    if (range === undefined) {
      range = { parts: new Set(), at: 0, tries: 0, why, isOpen: true }
      this.#ranges.set(part.range, range)
    }
    if (range.isOpen) {
      range.isOpen = false
      range.tries = part.tries
      this.#scheduleProbe(range)
    }
    range.why = why ?? range.why
    range.parts.add(part)
  }

  remove(part: CallPart): void {
    const range = this.#ranges.get(part.range)
    if (range?.parts.delete(part) === true && range.parts.size === 0) this.#ranges.delete(part.range)
  }

  /** Probes all ranges immediately, after owners or links have changed. */
  retryNow(): void {
    const now = this.#clock.monotonic()
    for (const range of this.#ranges.values()) range.at = now
    if (this.#ranges.size > 0) this.#earliestTimer.fireBy(now)
  }

  stop(): void {
    this.#earliestTimer.stop()
  }

  #scheduleProbe(range: WaitingRange): void {
    const at = this.#clock.monotonic() + backoffMs(this.#options.again, range.tries++)
    range.at = Math.ceil(at / PROBE_GRANULARITY_MS) * PROBE_GRANULARITY_MS
    this.#earliestTimer.fireBy(range.at)
  }

  #probeDueRanges(): void {
    const now = this.#clock.monotonic()
    for (const range of this.#ranges.values()) {
      if (range.at > now) this.#earliestTimer.fireBy(range.at)
      else {
        this.#scheduleProbe(range)
        const [first] = range.parts
        this.#host.probe(first as CallPart, why => {
          if (why === undefined) this.#releaseCalls(range)
          else range.why = why
        })
      }
    }
  }

  #releaseCalls(range: WaitingRange): void {
    range.isOpen = true
    for (const part of range.parts) {
      this.remove(part)
      this.#host.route(part)
      // The part was queued again, so the remaining parts must keep waiting.
      if (!range.isOpen) return
    }
  }
}
