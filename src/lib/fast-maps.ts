/** Maps for what is done 100,000 times a second. */

/** A Map that knows its latest answer: consecutive tasks mostly have the same handler and caller, and who asks for a key often goes on to change it. */
export class RecentMap<K, V> extends Map<K, V> {
  #key: K | undefined
  #value: V | undefined

  override get(key: K): V | undefined {
    if (key !== this.#key) {
      this.#key = key
      this.#value = super.get(key)
    }
    return this.#value
  }

  override set(key: K, value: V): this {
    this.#key = key
    this.#value = value
    return super.set(key, value)
  }

  override delete(key: K): boolean {
    this.#key = key
    this.#value = undefined
    return super.delete(key)
  }

  override clear(): void {
    this.#value = undefined
    super.clear()
  }
}

/**
 * For values that come and go. V8 gives a Map a new table whenever its deleted entries have filled it. The table before keeps its values, and
 * points to the next one. Once one of that chain is in the old generation, each value that any of them ever held survives the collections of the
 * young one. So here the Map has only places, and the values lie in an array that is cleared as they go.
 */
export class ChurnMap<K, V> {
  readonly #places = new RecentMap<K, number>()
  #values: Array<V | undefined> = []
  #free: number[] = []

  constructor() {
    // V8 would take both lists for constants, and compile all users anew after the first burst.
    this.#shrink()
  }

  get size(): number {
    return this.#places.size
  }

  has(key: K): boolean {
    return this.#places.get(key) !== undefined
  }

  get(key: K): V | undefined {
    const place = this.#places.get(key)
    return place === undefined ? undefined : this.#values[place]
  }

  set(key: K, value: V): void {
    let place = this.#places.get(key)
    if (place === undefined) {
      place = this.#free.pop() ?? this.#values.length
      this.#places.set(key, place)
    }
    this.#values[place] = value
  }

  delete(key: K): boolean {
    const place = this.#places.get(key)
    if (place === undefined) return false
    this.#places.delete(key)
    this.#values[place] = undefined
    this.#free.push(place)
    if (this.#free.length > FREE_MAX + 8 * this.#places.size) this.#shrink()
    return true
  }

  clear(): void {
    this.#places.clear()
    this.#shrink()
  }

  /** In the order in which they were added. It may be changed meanwhile, as a Map may. */
  keys(): IterableIterator<K> {
    return this.#places.keys()
  }

  *values(): IterableIterator<V> {
    for (const place of this.#places.values()) yield this.#values[place] as V
  }

  /** Gives back the room of a burst. */
  #shrink(): void {
    const values: V[] = []
    for (const [key, place] of this.#places) this.#places.set(key, values.push(this.#values[place] as V) - 1)
    this.#values = values
    this.#free = []
  }
}

/** So many free places stay, however few are taken: the ups and downs of a steady load cost nothing. */
const FREE_MAX = 16_384

/** Finds the items of a list by id. A new id is mostly above all others: so the list is indexed only once another one is asked for. */
export class LazyIndex<T extends { readonly id: string }> {
  readonly #items: () => Iterable<T>
  #byId: ChurnMap<string, T> | undefined
  #idMax = ''

  constructor(items: () => Iterable<T>) {
    this.#items = items
  }

  get(id: string): T | undefined {
    if (id > this.#idMax) return undefined
    if (this.#byId === undefined) {
      this.#byId = new ChurnMap()
      for (const item of this.#items()) this.#byId.set(item.id, item)
    }
    return this.#byId.get(id)
  }

  added(item: T): void {
    if (item.id > this.#idMax) this.#idMax = item.id
    this.#byId?.set(item.id, item)
  }

  deleted({ id }: T): void {
    this.#byId?.delete(id)
  }

  emptied(): void {
    this.#byId = undefined
    this.#idMax = ''
  }
}

/**
 * For whole numbers that are given out one after the other, and mostly go soon. A Map would make a new table every few of them, and at
 * each one that leaves it empty. Here each lies at the place of its low bits, and only one that stays until a later one needs that place
 * moves to a Map.
 */
export class HandleMap<V> {
  #handles: number[] = []
  #values: Array<V | undefined> = []
  readonly #displaced = new Map<number, V>()
  size = 0

  constructor() {
    this.#resize(PLACES_MIN)
  }

  has(handle: number): boolean {
    return this.get(handle) !== undefined
  }

  get(handle: number): V | undefined {
    const at = handle & (this.#values.length - 1)
    return this.#handles[at] === handle ? this.#values[at] : this.#displaced.get(handle)
  }

  set(handle: number, value: V): void {
    if (this.size === this.#values.length && this.size < PLACES_MAX) this.#resize(2 * this.size)
    const at = handle & (this.#values.length - 1)
    const before = this.#handles[at] as number
    if (before !== handle && !(this.#displaced.size > 0 && this.#displaced.delete(handle))) this.size++
    if (before !== handle && before !== NO_HANDLE) this.#displaced.set(before, this.#values[at] as V)
    this.#handles[at] = handle
    this.#values[at] = value
  }

  delete(handle: number): boolean {
    const at = handle & (this.#values.length - 1)
    if (this.#handles[at] === handle) {
      this.#handles[at] = NO_HANDLE
      this.#values[at] = undefined
    } else if (!this.#displaced.delete(handle)) return false
    this.size--
    return true
  }

  clear(): void {
    for (const handle of this.keys()) this.delete(handle)
  }

  /** As they are now, the least first. */
  keys(): number[] {
    if (this.size === 0) return []
    const placed = this.#handles.filter(handle => handle !== NO_HANDLE)
    return [...placed, ...this.#displaced.keys()].sort((a, b) => a - b)
  }

  /** Of those keys, but for the ones that go meanwhile. */
  *values(): IterableIterator<V> {
    for (const handle of this.keys()) {
      const value = this.get(handle)
      if (value !== undefined) yield value
    }
  }

  #resize(places: number): void {
    const entries = this.keys().map(handle => [handle, this.get(handle) as V] as const)
    this.#handles = new Array<number>(places).fill(NO_HANDLE)
    this.#values = new Array<V | undefined>(places).fill(undefined)
    this.#displaced.clear()
    this.size = 0
    for (const [handle, value] of entries) this.set(handle, value)
  }
}

const NO_HANDLE = -1
/** Powers of two. It has as many places as it ever had entries; more: fewer are displaced, more memory after a burst. */
const PLACES_MIN = 16
const PLACES_MAX = 16_384
