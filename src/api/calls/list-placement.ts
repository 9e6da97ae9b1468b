/**
 * Decides whether a list of tasks gets IDs in the ranges that this node owns. Such a list is not forwarded, and is
 * replicated to only one replica set. A list stays local only if each other member finishes about as many runs of its
 * handler as this node schedules. A lone producer therefore spreads its lists, and so does a node of an idle mesh.
 *
 * If nodes communicate through a database, every long list stays local. Forwarding would write each payload to the
 * database twice and read it once.
 */

import { LOAD_DECAY, LOCAL_LOAD_FACTOR_MAX, type PeerRates } from '../../model/wire/frame.ts'

/** Twice the default concurrency. A node with this many slow tasks forwards some runs, so other nodes do not stay idle. */
const LONG_LIST_LENGTH_MIN = 200
/** Beyond this number, the counts of all handlers start again. */
const HANDLERS_MAX = 1000

/** A task count that decays by LOAD_DECAY per second. `at` is the time of its last update. */
interface RecentTasks {
  readonly count: number
  readonly at: number
}

export class ListPlacement {
  readonly #usesDatabase: boolean
  readonly #now: () => number
  readonly #tasksByHandler = new Map<string, RecentTasks>()
  #peerRates: ReadonlyMap<string, number> = new Map()

  constructor(usesDatabase: boolean, now: () => number) {
    this.#usesDatabase = usesDatabase
    this.#now = now
  }

  /** Takes the engine's latest estimate (engine/mesh/ranges/peer-load.ts). */
  setPeerRates(rates: PeerRates): void {
    this.#peerRates = new Map(rates)
  }

  /** Counts a list, and returns true if it stays local. `handler` is that of the first task. */
  place(handler: string, length: number): boolean {
    if (this.#usesDatabase) return length >= LONG_LIST_LENGTH_MIN
    if (length < 2) return false
    if (this.#tasksByHandler.size > HANDLERS_MAX) this.#tasksByHandler.clear()
    const at = this.#now()
    const before = this.#tasksByHandler.get(handler) ?? { count: 0, at }
    const count = before.count * LOAD_DECAY ** (Math.abs(at - before.at) / 1000) + length
    this.#tasksByHandler.set(handler, { count, at })
    const ownRate = count * -Math.log(LOAD_DECAY)
    return ownRate <= LOCAL_LOAD_FACTOR_MAX * (this.#peerRates.get(handler) ?? 0)
  }
}
