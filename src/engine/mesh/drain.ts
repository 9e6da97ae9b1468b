/**
 * Drain: a node gives all that it has to the others, and leaves the mesh for good. Step by step, and no step begins before
 * the one before has ended:
 *
 *   ranges    the next stores of the lists own its ranges
 *   runs      what runs here ends here
 *   copies    it is out of every list (others copy what it held), and keeps what it has until the others have it:
 *             until each store that keeps a range now has confirmed all of it
 *   leaving   its store is removed from the roster
 *
 * Where each range is kept once nobody has one to take over before the third step. So its tasks wait while they are copied, and its past runs
 * are fetched before it leaves.
 *
 * It waits for as long as that takes, and says what is left: a store that is away in a list holds it up until it is back, or
 * gone. A process that ends meanwhile is a member still, and its next start is as before; what was drained comes back to it.
 */

import { CarillonError } from '../../errors.ts'
import type { NamedNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/try-again.ts'
import type { DrainView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Membership } from '../../protocols/membership/membership.ts'
import type { ViewStore } from '../../protocols/membership/view.ts'
import type { PastCopies } from '../store/history/past-copies.ts'
import type { Ranges } from './ranges/ranges.ts'

/** Where nobody else keeps a range, its next owner fetches what ended there: so long may pass between two pages. */
const PAST_MS_MAX = 60_000
/** How often it looks. */
const LOOK_MS = 50
/** How long ranges are handed over at a time: one that nobody takes is offered again. */
const HAND_OVER_MS = 3000

interface DrainParts {
  readonly clock: Clock
  readonly ranges: Pick<Ranges, 'handOver' | 'status' | 'holding'>
  readonly membership: Pick<Membership, 'withdraw' | 'leave' | 'isAdmitted'>
  /** Nobody else has what is here. */
  readonly isKeptOnce: () => boolean
  /** Ranges of which anything is here. */
  readonly kept: () => readonly number[]
  /** Undefined: no past runs are kept. */
  readonly copies: Pick<PastCopies, 'given' | 'pagesGiven'> | undefined
  /** Attempts that run here. */
  readonly running: () => number
  /** The next start of this data directory is another store. */
  readonly renew: () => Promise<void>
}

export class Drain {
  readonly #parts: DrainParts
  #step: DrainView['step'] = 'ranges'

  constructor(parts: DrainParts) {
    this.#parts = parts
  }

  get view(): DrainView {
    const { ranges, running } = this.#parts
    return { step: this.#step, acting: ranges.status().acting, running: running(), holding: ranges.holding }
  }

  /** Resolves when the store has left; or after `limitMs` a step, when it leaves with what was not done. */
  async run(limitMs = Number.POSITIVE_INFINITY): Promise<void> {
    const { ranges, membership, running, renew, isKeptOnce, kept, copies } = this.#parts
    const leftAlone = isKeptOnce() ? kept() : []
    if (!isKeptOnce())
      await this.#until(async () => {
        await ranges.handOver(Math.min(limitMs, HAND_OVER_MS))
        return ranges.status().acting === 0
      }, limitMs)
    this.#step = 'runs'
    await this.#until(() => running() === 0, limitMs)
    this.#step = 'copies'
    copies?.given.clear()
    // Somebody may have forgotten this store meanwhile.
    if (membership.isAdmitted) membership.withdraw()
    await this.#until(() => ranges.holding === 0, limitMs)
    if (copies !== undefined) await this.#givePast(copies, leftAlone, Math.min(limitMs, PAST_MS_MAX))
    this.#step = 'leaving'
    if (membership.isAdmitted) await membership.leave()
    await renew()
    this.#step = 'left'
  }

  async #givePast(
    copies: NonNullable<DrainParts['copies']>,
    ranges: readonly number[],
    limitMs: number,
  ): Promise<void> {
    const isDone = (): boolean => ranges.every(range => copies.given.has(range))
    for (let before = -1; !isDone() && copies.pagesGiven !== before; ) {
      before = copies.pagesGiven
      await this.#until(isDone, limitMs)
    }
  }

  #until(isDone: () => boolean | Promise<boolean>, forMs: number): Promise<void> {
    return waitUntil(this.#parts.clock, isDone, { pauseMs: LOOK_MS, forMs })
  }
}

// --- Whom an operator means who wants stores forgotten.

/** A shorter piece of an id is more likely a slip of the hand. */
const PIECE_LENGTH_MIN = 6

/**
 * The stores that are to go: one, by the beginning of its id, or all of a node that are not live, by the end of the node's id
 * (as `peers` prints it) or all of it.
 */
export function storesToForget(stores: ReadonlyArray<ViewStore & NamedNode>, who: string): ViewStore[] {
  const isPiece = who.length >= PIECE_LENGTH_MIN
  const found = stores.filter(
    ({ store, node, name }) =>
      node === who || name === who || (isPiece && (store.startsWith(who) || node.endsWith(who))),
  )
  const [first] = found
  if (first === undefined)
    throw new CarillonError(
      'NOT_FOUND',
      `Cannot forget ${who}: no member has this name or id. \`carillon peers\` lists the members.`,
    )
  if (found.some(({ node }) => node !== first.node))
    throw new CarillonError(
      'CONFLICT',
      `Cannot forget ${who}: it matches more than one node. Use a longer part of the id.`,
    )
  const dead = found.filter(({ state }) => state !== 'live')
  if (dead.length > 0) return dead
  throw new CarillonError(
    'CONFLICT',
    `Cannot forget ${who}: the node is live. Use \`carillon drain\` to remove a live node.`,
  )
}
