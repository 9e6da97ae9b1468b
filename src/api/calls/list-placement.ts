/**
 * Decides whether a list of tasks gets IDs in the ranges that this node owns. Such a list is not forwarded, and is
 * replicated to only one replica set. A list stays local only if storage and runs remain balanced:
 *
 * - The other members receive about as many tasks as this node schedules. A lone producer spreads its lists.
 * - This node schedules a stream of lists for the handler. A single list of slow tasks must use all nodes.
 *
 * If nodes communicate through a database, every long list stays local. Forwarding would write each payload to the
 * database twice and read it once.
 */

import { LOAD_DECAY, LOCAL_LOAD_FACTOR_MAX } from '../../model/wire/frame.ts'

/** Twice the default concurrency. A node with this many slow tasks forwards some runs, so other nodes do not stay idle. */
const SATURATING_TASKS = 200
/** The recent tasks of a handler count as a stream if they fill this many lists. */
const STREAM_LISTS_MIN = 4
/** Beyond this number, the counts of all handlers start again. */
const HANDLERS_MAX = 100

/** A sum of tasks that loses the same share each second as the engine's estimate. */
class RecentTasks {
  #sum = 0
  #at = 0

  add(count: number, now: number): number {
    this.#sum = this.#sum * LOAD_DECAY ** (Math.abs(now - this.#at) / 1000) + count
    this.#at = now
    return this.#sum
  }
}

export class ListPlacement {
  readonly #usesDatabase: boolean
  readonly #now: () => number
  /** The tasks per second that another member receives (engine/mesh/ranges/peer-load.ts). */
  peerRate = 0
  readonly #allTasks = new RecentTasks()
  readonly #tasksByHandler = new Map<string, RecentTasks>()

  constructor(usesDatabase: boolean, now: () => number) {
    this.#usesDatabase = usesDatabase
    this.#now = now
  }

  /** Counts a list, and returns true if it stays local. `handler` is that of the first task. */
  place(handler: string, length: number): boolean {
    if (this.#usesDatabase) return length >= SATURATING_TASKS
    if (length < 2) return false
    if (this.#tasksByHandler.size > HANDLERS_MAX) this.#tasksByHandler.clear()
    const ofHandler = this.#tasksByHandler.get(handler) ?? new RecentTasks()
    this.#tasksByHandler.set(handler, ofHandler)
    const now = this.#now()
    const isStream = ofHandler.add(length, now) >= Math.max(SATURATING_TASKS, STREAM_LISTS_MIN * length)
    const ownRate = this.#allTasks.add(length, now) * -Math.log(LOAD_DECAY)
    return isStream && ownRate <= LOCAL_LOAD_FACTOR_MAX * this.peerRate
  }
}
