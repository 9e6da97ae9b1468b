/**
 * Selects the replicas that a tick must visit: those with work in progress and those with an expired deadline. Idle
 * replicas cost nothing. A replica whose deadline has moved may get a spurious visit.
 */

const SLOT_MS = 100
const SLOTS_STEPPED_MAX = 1000

export class TickSchedule<T> {
  readonly #dueItems = new Set<T>()
  readonly #itemsBySlot = new Map<number, Set<T>>()
  #lastSlot = Number.NaN
  /** The earliest time slot that has a scheduled item. */
  #earliestSlot = Number.POSITIVE_INFINITY

  /** Includes the item in the next tick. Returns false if it was already included. */
  wake(each: T): boolean {
    const { size } = this.#dueItems
    return this.#dueItems.add(each).size > size
  }

  delete(each: T): void {
    this.#dueItems.delete(each)
  }

  /** When `tick` is next due, or -Infinity if it is due immediately. That tick may find no work. */
  get nextAt(): number {
    return this.#dueItems.size > 0 ? Number.NEGATIVE_INFINITY : this.#earliestSlot * SLOT_MS
  }

  /** Calls `visit` for each due item. `visit` returns the time of the item's next visit. */
  tick(now: number, visit: (each: T) => number): void {
    this.#wakeUntil(Math.floor(now / SLOT_MS))
    for (const each of this.#dueItems) {
      const at = visit(each)
      if (at > now) this.#scheduleAt(each, at)
    }
  }

  #scheduleAt(each: T, at: number): void {
    this.#dueItems.delete(each)
    if (at === Number.POSITIVE_INFINITY) return
    const slot = Math.ceil(at / SLOT_MS)
    this.#earliestSlot = Math.min(this.#earliestSlot, slot)
    const others = this.#itemsBySlot.get(slot)
    if (others === undefined) this.#itemsBySlot.set(slot, new Set([each]))
    else others.add(each)
  }

  #wakeUntil(slot: number): void {
    this.#wakeSlots(slot)
    if (this.#earliestSlot > slot) return
    this.#earliestSlot = Number.POSITIVE_INFINITY
    for (const each of this.#itemsBySlot.keys()) this.#earliestSlot = Math.min(this.#earliestSlot, each)
  }

  #wakeSlots(slot: number): void {
    const count = slot - this.#lastSlot
    this.#lastSlot = slot
    // After a long pause, scan the occupied slots instead of stepping through many empty ones.
    if (!(count <= SLOTS_STEPPED_MAX)) {
      for (const each of [...this.#itemsBySlot.keys()]) if (each <= slot) this.#wakeSlot(each)
      return
    }
    for (let each = slot - count + 1; each <= slot; each++) this.#wakeSlot(each)
  }

  #wakeSlot(slot: number): void {
    const all = this.#itemsBySlot.get(slot)
    if (all === undefined) return
    this.#itemsBySlot.delete(slot)
    for (const each of all) this.#dueItems.add(each)
  }
}
