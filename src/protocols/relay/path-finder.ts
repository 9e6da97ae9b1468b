/**
 * Searches for a relay to each live member without a connection. It sends probes through a few neighbours at a time.
 * A probe that arrives has shown that both hops work. A fully connected mesh sends no probes and needs no timer.
 */

import { EarliestTimer } from '../../lib/time/earliest-timer.ts'
import type { Clock } from '../../ports/clock.ts'

/** The time that a direct dial gets before the search begins. */
export const DIAL_WAIT_MS = 2000
const ROUND_MS = 500
/** The neighbours that are tried per round for each member. Later rounds try the other neighbours. */
export const RELAYS_PER_ROUND = 3
/** A link counts as missing once the search has failed for this long. */
const MISSING_AFTER_MS = 3000

interface PathFinderHost {
  /** Returns the neighbours that may act as relays. `isLastResort` includes those with a bad link. */
  relays(isLastResort: boolean): readonly string[]
  /** Whether the failure detector suspects the node, which means that no member has reached it. */
  isSuspect(node: string): boolean
  probe(via: string, node: string): void
}

interface Search {
  /** When the search begins, in monotonic ms. */
  readonly beginsAt: number
  probeCount: number
}

export class PathFinder {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly #host: PathFinderHost
  readonly #searches = new Map<string, Search>()
  readonly #timer: EarliestTimer

  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>, host: PathFinderHost) {
    this.#clock = clock
    this.#host = host
    this.#timer = new EarliestTimer(clock, () => this.#sendProbes())
  }

  /** Begins a search after `waitMs`, unless one is in progress. */
  begin(node: string, waitMs: number): void {
    if (this.#searches.has(node)) return
    const beginsAt = this.#clock.monotonic() + waitMs
    this.#searches.set(node, { beginsAt, probeCount: 0 })
    this.#timer.fireBy(beginsAt)
  }

  end(node: string): void {
    if (this.#searches.delete(node) && this.#searches.size === 0) this.#timer.cancel()
  }

  get nodes(): readonly string[] {
    return [...this.#searches.keys()]
  }

  /** The members that are running, but that this node has failed to reach directly or through a relay. */
  get unreached(): readonly string[] {
    const beganBefore = this.#clock.monotonic() - MISSING_AFTER_MS
    return [...this.#searches].flatMap(([node, { beginsAt }]) =>
      beginsAt <= beganBefore && !this.#host.isSuspect(node) ? node : [],
    )
  }

  stop(): void {
    this.#timer.stop()
  }

  #sendProbes(): void {
    const now = this.#clock.monotonic()
    for (const [node, search] of this.#searches) {
      this.#timer.fireBy(search.beginsAt > now ? search.beginsAt : now + ROUND_MS)
      if (search.beginsAt > now || this.#host.isSuspect(node)) continue
      const relays = this.#host.relays(now - search.beginsAt >= MISSING_AFTER_MS)
      for (let left = Math.min(RELAYS_PER_ROUND, relays.length); left > 0; left--)
        this.#host.probe(relays[search.probeCount++ % relays.length] as string, node)
    }
  }
}
