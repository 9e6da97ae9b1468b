/** The node that is asked about a range, and when it is asked again: the same for calls (forwarder.ts) and for lists (task-listing.ts). */

import { EarliestTimer } from '../../../lib/earliest-timer.ts'
import { type Backoff, backoffMs } from '../../../lib/try-again.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { CallPart } from './forwarded-calls.ts'
import type { PeerLink } from './links.ts'

export interface AgainOptions {
  /** Between two tries. Shorter: sooner at the new owner, more questions in vain. */
  readonly again: Backoff
}

export interface AskingParts {
  readonly self: string
  /** This node may change tasks of the range now. */
  readonly isOpen: (range: number) => boolean
  /** The node that owns it, as far as is known here; this one, if it is about to. */
  readonly nodeFor: (range: number) => string | undefined
  readonly link: (node: string) => PeerLink | undefined
}

/** This node, or one that is linked; undefined: nobody can be asked now. */
export function nodeToAsk({ self, isOpen, nodeFor, link }: AskingParts, range: number): string | undefined {
  if (isOpen(range)) return self
  const node = nodeFor(range)
  return node === undefined || node === self || link(node) === undefined ? undefined : node
}

/** The same, where a node that refused a call has named another owner: it may know of a newer view. */
export class NamedOwners {
  readonly #parts: AskingParts
  /** By range. */
  readonly #named = new Map<number, string>()

  constructor(parts: AskingParts) {
    this.#parts = parts
  }

  nodeToAsk(range: number): string | undefined {
    const { isOpen, link } = this.#parts
    const named = isOpen(range) ? undefined : this.#named.get(range)
    return named !== undefined && link(named) !== undefined ? named : nodeToAsk(this.#parts, range)
  }

  /** The node did not take a call, and named this owner. True: another node is to be asked. */
  refused(range: number, node: string, owner: string | undefined): boolean {
    if (owner !== undefined && owner !== node) this.#named.set(range, owner)
    else if (this.#named.get(range) === node) this.#named.delete(range)
    return this.#named.has(range)
  }

  /** There is a new view. */
  clear(): void {
    this.#named.clear()
  }
}

// --- Parts of calls that no node takes now, by range: nobody owns it, its owner is not linked, or a call about it was refused or lost.
// However many wait, one question tells when they can go on: the owner is asked it now and then, at longer and longer intervals.

interface WaitingCallsHost {
  /** Asks whether a node takes calls about the range now. `told`, if it is called: it does, or why not. */
  ask(part: CallPart, told: (why: string | undefined) => void): void
  route(part: CallPart): void
}

interface WaitingRange {
  readonly parts: Set<CallPart>
  /** The next question, monotonic ms. */
  at: number
  tries: number
  /** The last reason. */
  why: string | undefined
  /** Its parts go on just now. */
  isOpen: boolean
}

/** Ranges are asked about at multiples of this, ms: so many are together. */
const GRID_MS = 10

export class WaitingCalls {
  readonly #clock: Clock
  readonly #options: AgainOptions
  readonly #host: WaitingCallsHost
  readonly #ranges = new Map<number, WaitingRange>()
  readonly #earliestTimer: EarliestTimer

  constructor(clock: Clock, options: AgainOptions, host: WaitingCallsHost) {
    this.#clock = clock
    this.#options = options
    this.#host = host
    this.#earliestTimer = new EarliestTimer(clock, () => this.#ask())
  }

  /** New calls about the range have to wait as well. */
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
      this.#pause(range)
    }
    range.why = why ?? range.why
    range.parts.add(part)
  }

  remove(part: CallPart): void {
    const range = this.#ranges.get(part.range)
    if (range?.parts.delete(part) === true && range.parts.size === 0) this.#ranges.delete(part.range)
  }

  /** There may be other owners, or other links. */
  retryNow(): void {
    const now = this.#clock.monotonic()
    for (const range of this.#ranges.values()) range.at = now
    if (this.#ranges.size > 0) this.#earliestTimer.by(now)
  }

  stop(): void {
    this.#earliestTimer.cancel()
  }

  #pause(range: WaitingRange): void {
    const at = this.#clock.monotonic() + backoffMs(this.#options.again, range.tries++)
    range.at = Math.ceil(at / GRID_MS) * GRID_MS
    this.#earliestTimer.by(range.at)
  }

  #ask(): void {
    const now = this.#clock.monotonic()
    for (const range of this.#ranges.values()) {
      if (range.at > now) this.#earliestTimer.by(range.at)
      else {
        this.#pause(range)
        const [first] = range.parts
        this.#host.ask(first as CallPart, why => {
          if (why === undefined) this.#open(range)
          else range.why = why
        })
      }
    }
  }

  #open(range: WaitingRange): void {
    range.isOpen = true
    for (const part of range.parts) {
      this.remove(part)
      this.#host.route(part)
      // It has to wait again, and so has the rest.
      if (!range.isOpen) return
    }
  }
}
