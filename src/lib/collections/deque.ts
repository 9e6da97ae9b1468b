/** A FIFO queue on a ring buffer. It replaces Array.shift(), which moves every item of a long array. */

const CAPACITY_MIN = 4
/** A ring up to this size never shrinks, because every bulk call would make it grow again. */
const RETAINED_CAPACITY_MAX = 4096

export class Deque<T> implements Iterable<T> {
  #ring: Array<T | undefined> = new Array(CAPACITY_MIN).fill(undefined)
  #head = 0
  #length = 0

  get length(): number {
    return this.#length
  }

  push(item: T): void {
    if (this.#length === this.#ring.length) this.#resize(this.#length * 2)
    this.#ring[(this.#head + this.#length) & (this.#ring.length - 1)] = item
    this.#length++
  }

  /** Prepends the item, typically to requeue it. */
  unshift(item: T): void {
    if (this.#length === this.#ring.length) this.#resize(this.#length * 2)
    this.#head = (this.#head - 1) & (this.#ring.length - 1)
    this.#ring[this.#head] = item
    this.#length++
  }

  /** Takes the first item; undefined if there is none. */
  shift(): T | undefined {
    if (this.#length === 0) return undefined
    const item = this.#ring[this.#head]
    this.#ring[this.#head] = undefined
    this.#head = (this.#head + 1) & (this.#ring.length - 1)
    this.#length--
    const capacity = this.#ring.length
    if (capacity > RETAINED_CAPACITY_MAX && this.#length < capacity / 8) this.#resize(capacity / 2)
    return item
  }

  peek(): T | undefined {
    return this.#length === 0 ? undefined : this.#ring[this.#head]
  }

  clear(): void {
    this.#ring = new Array(CAPACITY_MIN).fill(undefined)
    this.#head = 0
    this.#length = 0
  }

  /** Iterates from first to last. The queue must not change during iteration. */
  *[Symbol.iterator](): IterableIterator<T> {
    for (let i = 0; i < this.#length; i++) yield this.#ring[(this.#head + i) & (this.#ring.length - 1)] as T
  }

  /** Copies the items from first to last. This is much faster than iterating. */
  toArray(): T[] {
    const first = this.#ring.slice(this.#head, this.#head + this.#length)
    const wrapped = this.#length - first.length
    return (wrapped === 0 ? first : first.concat(this.#ring.slice(0, wrapped))) as T[]
  }

  #resize(capacity: number): void {
    const ring = new Array<T | undefined>(capacity).fill(undefined)
    for (let i = 0; i < this.#length; i++) ring[i] = this.#ring[(this.#head + i) & (this.#ring.length - 1)]
    this.#ring = ring
    this.#head = 0
  }
}
