/** Specialized maps for hot paths that run about 100,000 times per second. */

/**
 * A Map that caches its last lookup. Consecutive tasks usually have the same handler and caller, and a key that is read
 * is often updated next.
 */
export class LastLookupCachingMap<K, V> extends Map<K, V> {
  #lastKey: K | undefined
  #lastValue: V | undefined

  override get(key: K): V | undefined {
    if (key !== this.#lastKey) {
      this.#lastKey = key
      this.#lastValue = super.get(key)
    }
    return this.#lastValue
  }

  override set(key: K, value: V): this {
    this.#lastKey = key
    this.#lastValue = value
    return super.set(key, value)
  }

  override delete(key: K): boolean {
    this.#lastKey = key
    this.#lastValue = undefined
    return super.delete(key)
  }

  override clear(): void {
    this.#lastValue = undefined
    super.clear()
  }
}

/**
 * A map for short-lived values that keeps them out of the old generation.
 *
 * V8 replaces a Map's table when deleted entries fill it. The old table retains its values and points to the new table.
 * Once one table in that chain is promoted, the values of all later tables survive young-generation collections. This
 * class therefore stores only slot numbers in the Map, and keeps the values in an array whose slots are cleared on
 * deletion.
 */
export class ChurnMap<K, V> {
  readonly #slotByKey = new LastLookupCachingMap<K, number>()
  #values: Array<V | undefined> = []
  #freeSlots: number[] = []

  constructor() {
    // Reassign both arrays now. Otherwise V8 treats the fields as constants and deoptimizes all callers after the first
    // burst.
    this.#shrink()
  }

  get size(): number {
    return this.#slotByKey.size
  }

  has(key: K): boolean {
    return this.#slotByKey.get(key) !== undefined
  }

  get(key: K): V | undefined {
    const slot = this.#slotByKey.get(key)
    return slot === undefined ? undefined : this.#values[slot]
  }

  set(key: K, value: V): void {
    let slot = this.#slotByKey.get(key)
    if (slot === undefined) {
      slot = this.#freeSlots.pop() ?? this.#values.length
      this.#slotByKey.set(key, slot)
    }
    this.#values[slot] = value
  }

  delete(key: K): boolean {
    const slot = this.#slotByKey.get(key)
    if (slot === undefined) return false
    this.#slotByKey.delete(key)
    this.#values[slot] = undefined
    this.#freeSlots.push(slot)
    if (this.#freeSlots.length > FREE_SLOTS_MAX + 8 * this.#slotByKey.size) this.#shrink()
    return true
  }

  clear(): void {
    this.#slotByKey.clear()
    this.#shrink()
  }

  /** Iterates in insertion order. As with a Map, changes during iteration are allowed. */
  keys(): IterableIterator<K> {
    return this.#slotByKey.keys()
  }

  *values(): IterableIterator<V> {
    for (const slot of this.#slotByKey.values()) yield this.#values[slot] as V
  }

  /** Compacts the value array to release memory after a burst. */
  #shrink(): void {
    const values: V[] = []
    for (const [key, slot] of this.#slotByKey)
      this.#slotByKey.set(key, values.push(this.#values[slot] as V) - 1)
    this.#values = values
    this.#freeSlots = []
  }
}

/**
 * ChurnMap compacts its value array only when more than this many slots are free, so small changes in load cause no
 * compaction.
 */
const FREE_SLOTS_MAX = 16_384

/**
 * Looks up the items of a list by ID. Most lookups are for a new ID above all existing IDs, so the index is built only
 * when a lower ID is requested.
 */
export class LazyIndex<T extends { readonly id: string }> {
  readonly #items: () => Iterable<T>
  #byId: ChurnMap<string, T> | undefined
  #highestId = ''

  constructor(items: () => Iterable<T>) {
    this.#items = items
  }

  get(id: string): T | undefined {
    if (id > this.#highestId) return undefined
    if (this.#byId === undefined) {
      this.#byId = new ChurnMap()
      for (const item of this.#items()) this.#byId.set(item.id, item)
    }
    return this.#byId.get(id)
  }

  added(item: T): void {
    if (item.id > this.#highestId) this.#highestId = item.id
    this.#byId?.set(item.id, item)
  }

  deleted({ id }: T): void {
    this.#byId?.delete(id)
  }

  emptied(): void {
    this.#byId = undefined
    this.#highestId = ''
  }
}

/**
 * A map for sequential integer keys with short-lived entries. A Map would reallocate its table every few entries and
 * whenever it becomes empty. Here, the key's low bits select an array slot. An entry moves to an overflow Map only if a
 * later key needs its slot.
 */
export class HandleMap<V> {
  #handles: number[] = []
  #values: Array<V | undefined> = []
  readonly #overflowEntries = new Map<number, V>()
  size = 0

  constructor() {
    this.#resize(SLOTS_MIN)
  }

  has(handle: number): boolean {
    return this.get(handle) !== undefined
  }

  get(handle: number): V | undefined {
    const at = handle & (this.#values.length - 1)
    return this.#handles[at] === handle ? this.#values[at] : this.#overflowEntries.get(handle)
  }

  set(handle: number, value: V): void {
    if (this.size === this.#values.length && this.size < SLOTS_MAX) this.#resize(2 * this.size)
    const at = handle & (this.#values.length - 1)
    const before = this.#handles[at] as number
    if (before !== handle && !(this.#overflowEntries.size > 0 && this.#overflowEntries.delete(handle)))
      this.size++
    if (before !== handle && before !== NO_HANDLE) this.#overflowEntries.set(before, this.#values[at] as V)
    this.#handles[at] = handle
    this.#values[at] = value
  }

  delete(handle: number): boolean {
    const at = handle & (this.#values.length - 1)
    if (this.#handles[at] === handle) {
      this.#handles[at] = NO_HANDLE
      this.#values[at] = undefined
    } else if (!this.#overflowEntries.delete(handle)) return false
    this.size--
    return true
  }

  clear(): void {
    for (const handle of this.keys()) this.delete(handle)
  }

  /** Returns a snapshot of the keys in ascending order. */
  keys(): number[] {
    if (this.size === 0) return []
    const placed = this.#handles.filter(handle => handle !== NO_HANDLE)
    return [...placed, ...this.#overflowEntries.keys()].sort((a, b) => a - b)
  }

  /** Iterates in key order, skipping entries that are deleted during iteration. */
  *values(): IterableIterator<V> {
    for (const handle of this.keys()) {
      const value = this.get(handle)
      if (value !== undefined) yield value
    }
  }

  #resize(slots: number): void {
    const entries = this.keys().map(handle => [handle, this.get(handle) as V] as const)
    this.#handles = new Array<number>(slots).fill(NO_HANDLE)
    this.#values = new Array<V | undefined>(slots).fill(undefined)
    this.#overflowEntries.clear()
    this.size = 0
    for (const [handle, value] of entries) this.set(handle, value)
  }
}

const NO_HANDLE = -1
/**
 * Bounds of the slot array, as powers of two. The array never shrinks, so a higher maximum displaces fewer entries but
 * retains more memory after a burst.
 */
const SLOTS_MIN = 16
const SLOTS_MAX = 16_384
