/**
 * Selects the replicas that a tick must visit: those with work in progress and those with an expired deadline. Idle
 * replicas cost nothing. A replica whose deadline has moved may get a spurious visit.
 */

const SLOT_MS = 100
const STEPS_MAX = 1000

export class TickSchedule<T> {
  readonly #awake = new Set<T>()
  readonly #later = new Map<number, Set<T>>()
  #lastSlot = Number.NaN
  /** The earliest time slot that has a scheduled item. */
  #first = Number.POSITIVE_INFINITY

  /** Includes the item in the next tick. Returns false if it was already included. */
  wake(each: T): boolean {
    const { size } = this.#awake
    return this.#awake.add(each).size > size
  }

  delete(each: T): void {
    this.#awake.delete(each)
  }

  /** When `tick` is next due, or -Infinity if it is due immediately. That tick may find no work. */
  get nextAt(): number {
    return this.#awake.size > 0 ? Number.NEGATIVE_INFINITY : this.#first * SLOT_MS
  }

  /** Calls `visit` for each due item. `visit` returns the time of the item's next visit. */
  tick(now: number, visit: (each: T) => number): void {
    this.#wakeUntil(Math.floor(now / SLOT_MS))
    for (const each of this.#awake) {
      const at = visit(each)
      if (at > now) this.#scheduleAt(each, at)
    }
  }

  #scheduleAt(each: T, at: number): void {
    this.#awake.delete(each)
    if (at === Number.POSITIVE_INFINITY) return
    const slot = Math.ceil(at / SLOT_MS)
    this.#first = Math.min(this.#first, slot)
    const others = this.#later.get(slot)
    if (others === undefined) this.#later.set(slot, new Set([each]))
    else others.add(each)
  }

  #wakeUntil(slot: number): void {
    this.#wakeSlots(slot)
    if (this.#first > slot) return
    this.#first = Number.POSITIVE_INFINITY
    for (const each of this.#later.keys()) this.#first = Math.min(this.#first, each)
  }

  #wakeSlots(slot: number): void {
    const count = slot - this.#lastSlot
    this.#lastSlot = slot
    // After a long pause, scan the occupied slots instead of stepping through many empty ones.
    if (!(count <= STEPS_MAX)) {
      for (const each of [...this.#later.keys()]) if (each <= slot) this.#wakeAll(each)
      return
    }
    for (let each = slot - count + 1; each <= slot; each++) this.#wakeAll(each)
  }

  #wakeAll(slot: number): void {
    const all = this.#later.get(slot)
    if (all === undefined) return
    this.#later.delete(slot)
    for (const each of all) this.#awake.add(each)
  }
}
