/**
 * Orders millions of in-memory items by due time.
 *
 * This is a hierarchical timing wheel (G. Varghese and T. Lauck, Hashed and Hierarchical Timing Wheels, SOSP 1987). It
 * has five levels of 256 slots. The lowest slots are 1 ms wide and each level is 256 times wider, which covers 34
 * years. Later items go to an overflow list. An item's level is the highest base-256 digit in which its time differs
 * from the wheel's time. Each level therefore precedes the next, and equal times share a slot in insertion order. A
 * bitmap finds the next occupied slot without ticking.
 *
 * Items that are due in the current millisecond or earlier leave the slots. Most go to `#readyQueue`, a sorted queue.
 * Out-of-order items go to `#heap`, a heap. The order is therefore exact below 1 ms, no item fires early, and many
 * items with the same time cost nothing extra.
 *
 * `add` and `cancel` are O(1), or O(log n) for items in the heap. An item takes 20 bytes in typed arrays, plus its
 * reference. The arrays grow by doubling (about 10 ms at a million items) and never shrink. The wheel has no clock or
 * timer. The caller passes in the time.
 */

const LEVELS = 5
const SLOTS = 256
const OVERFLOW_SLOT = LEVELS * SLOTS
/** Nodes below this index are the sentinel heads of the slots' circular lists. */
const FIRST_ITEM_NODE = OVERFLOW_SLOT + 1
const BITMAP_WORDS = SLOTS / 32
/** Milliseconds in a slot, by level. */
const SLOT_WIDTH_MS = Array.from({ length: LEVELS }, (_, level) => SLOTS ** level)
/** Milliseconds in all levels together. */
const WHEEL_SPAN_MS = SLOTS ** LEVELS

/** Values of `#next` for an item in the queue or the heap. `#prev` then holds its index there. */
const IN_READY_QUEUE = -1
const IN_HEAP = -2

/**
 * A timer handle packs a list node's index (26 bits) and its reuse counter, or generation (25 bits). That leaves two
 * bits of a safe integer, in which record-timers.ts stores the wheel. A node is in use if its generation is odd.
 */
const NODES_MAX = 2 ** 26
const GENERATIONS_MAX = 2 ** 25

export class TimingWheel<T> {
  #size = 0
  /** The wheel's current time in whole ms. Every item in a slot is later. Only `rebase` moves it backwards. */
  #tick = 0
  /** For each level, the current tick without its lowest `level + 1` base-256 digits. */
  readonly #tickPrefixByLevel = new Float64Array(LEVELS)

  #prev: Int32Array
  #next: Int32Array
  #due: Float64Array
  #generation: Uint32Array
  readonly #items: Array<T | undefined> = new Array(FIRST_ITEM_NODE).fill(undefined)
  /** The head of the free list, which is linked through `#next`, or 0 if the list is empty. */
  #freeListHead = 0
  /** The first node that was never used. */
  #nextUnused = FIRST_ITEM_NODE

  /** A bitmap of occupied slots. `#summary` has one bit for each non-zero word, per level. */
  readonly #occupied = new Int32Array(LEVELS * BITMAP_WORDS)
  readonly #summary = new Int32Array(LEVELS)
  /** A lower bound on each slot's earliest due time. It is not updated when that item is cancelled. */
  readonly #earliestDueBySlot = new Float64Array(FIRST_ITEM_NODE)

  /** The queue of ready nodes in [head, end), sorted by due time. Cancelled entries are 0. */
  #readyQueue = new Int32Array(64)
  #queueHead = 0
  #queueEnd = 0
  #queueCount = 0
  /**
   * The latest due time added to the queue since the queue and the heap were both empty. Earlier items go to the heap.
   */
  #queueLatestDue = Number.NEGATIVE_INFINITY

  /** A binary heap of out-of-order ready nodes, by due time and then insertion order. */
  #heap = new Int32Array(64)
  #heapDue = new Float64Array(64)
  #heapSequence = new Float64Array(64)
  #heapCount = 0
  #sequence = 0

  constructor(now: number, options: { readonly capacity?: number } = {}) {
    const length = FIRST_ITEM_NODE + Math.max(64, options.capacity ?? 1024)
    this.#prev = new Int32Array(length)
    this.#next = new Int32Array(length)
    this.#due = new Float64Array(length)
    this.#generation = new Uint32Array(length)
    this.#emptySlots()
    this.#moveTo(tickOf(now))
  }

  get size(): number {
    return this.#size
  }

  /**
   * Returns a handle for cancel(), an integer below 2^51. `due` is in ms with a fraction, and may be past (the next advance
   * returns the item) or Infinity (the item is never returned).
   */
  add(due: number, item: T): number {
    if (Number.isNaN(due)) throw new RangeError('due is NaN')
    let node = this.#freeListHead
    if (node !== 0) {
      this.#freeListHead = this.#next[node] as number
    } else {
      if (this.#nextUnused === this.#due.length) this.#grow()
      node = this.#nextUnused++
    }
    const generation = (this.#generation[node] as number) + 1
    this.#generation[node] = generation
    this.#due[node] = due
    this.#items[node] = item
    this.#size++
    this.#place(node, due)
    return generation * NODES_MAX + node
  }

  /** Removes an item. Returns false if it has already fired or been cancelled, even if its node was reused. */
  cancel(handle: number): boolean {
    const node = this.#nodeOf(handle)
    if (node === 0) return false
    const next = this.#next[node] as number
    const prev = this.#prev[node] as number
    if (next === IN_READY_QUEUE) {
      this.#readyQueue[prev] = 0
      this.#queueCount--
      this.#resetQueueIfEmpty()
    } else if (next === IN_HEAP) {
      this.#removeFromHeap(prev)
      this.#resetQueueIfEmpty()
    } else {
      this.#next[prev] = next
      this.#prev[next] = prev
      if (prev === next) this.#markEmpty(prev)
    }
    this.#release(node)
    return true
  }

  dueOf(handle: number): number | undefined {
    const node = this.#nodeOf(handle)
    return node === 0 ? undefined : this.#due[node]
  }

  /**
   * Appends up to `max` due items to `out`, by due time and then insertion order, and returns their number. If that
   * equals `max`, more may be due. `now` may move backwards.
   */
  advance(now: number, out: T[], max: number): number {
    const tick = tickOf(now)
    let count = 0
    while (count < max) {
      count += this.#takeReady(now, out, max - count)
      // Items left in the queue or the heap are not due yet, and items in slots are later still.
      if (this.#queueCount + this.#heapCount > 0 || !this.#cascadeNext(tick)) break
    }
    return count
  }

  /**
   * The earliest instant at which advance() could return an item, Infinity if there is none. It may be too early if the earliest
   * item of a slot was cancelled; advancing to it corrects that.
   */
  nextDue(): number {
    if (this.#queueCount + this.#heapCount > 0) {
      const runDue =
        this.#queueCount > 0 ? (this.#due[this.#peekQueue()] as number) : Number.POSITIVE_INFINITY
      return this.#heapCount > 0 ? Math.min(runDue, this.#heapDue[0] as number) : runDue
    }
    for (let level = 0; level < LEVELS; level++) {
      const digit = this.#firstOccupiedSlot(level)
      if (digit >= 0) return this.#earliestDueBySlot[level * SLOTS + digit] as number
    }
    return this.#earliestDueBySlot[OVERFLOW_SLOT] as number
  }

  /** The clock has jumped: rebuilds the wheel around the new time, and keeps every item and its handle. */
  rebase(now: number): void {
    const tick = tickOf(now)
    // Items with equal due times are collected in insertion order, so the rebuild preserves it.
    const nodes = new Int32Array(this.#size)
    let count = 0
    for (let i = this.#queueHead; i < this.#queueEnd; i++) {
      if (this.#readyQueue[i] !== 0) nodes[count++] = this.#readyQueue[i] as number
    }
    while (this.#heapCount > 0) {
      nodes[count++] = this.#heap[0] as number
      this.#removeFromHeap(0)
    }
    for (let slot = 0; slot < FIRST_ITEM_NODE; slot++) {
      for (let node = this.#next[slot] as number; node !== slot; node = this.#next[node] as number) {
        nodes[count++] = node
      }
    }
    this.#emptySlots()
    this.#queueCount = 0
    this.#resetQueueIfEmpty()
    this.#moveTo(tick)
    for (const node of nodes) this.#place(node, this.#due[node] as number)
  }

  clear(): void {
    this.#emptySlots()
    this.#queueCount = 0
    this.#heapCount = 0
    this.#resetQueueIfEmpty()
    for (let node = FIRST_ITEM_NODE; node < this.#nextUnused; node++) {
      if ((this.#generation[node] as number) % 2 === 1) this.#release(node)
    }
  }

  /** The node of a live item, or 0. */
  #nodeOf(handle: number): number {
    const node = handle & (NODES_MAX - 1)
    const generation = (handle - node) / NODES_MAX
    if (node < FIRST_ITEM_NODE || node >= this.#nextUnused) return 0
    return generation % 2 === 1 && this.#generation[node] === generation ? node : 0
  }

  #release(node: number): void {
    const generation = (this.#generation[node] as number) + 1
    this.#generation[node] = generation
    this.#items[node] = undefined
    this.#size--
    // Retire a node whose generation counter is exhausted, so that an old handle can never match a new item.
    if (generation >= GENERATIONS_MAX - 1) return
    this.#next[node] = this.#freeListHead
    this.#freeListHead = node
  }

  /** Inserts a node by due time, after any nodes with the same time. */
  #place(node: number, due: number): void {
    const tick = Math.floor(due)
    if (tick <= this.#tick) {
      if (due >= this.#queueLatestDue) this.#appendToQueue(node, due)
      else this.#pushToHeap(node, due)
      return
    }
    let digits = tick
    for (let level = 0; level < LEVELS; level++) {
      const block = Math.floor(digits / SLOTS)
      if (block === this.#tickPrefixByLevel[level]) {
        const digit = digits - block * SLOTS
        const word = digit >> 5
        const at = level * BITMAP_WORDS + word
        this.#occupied[at] = (this.#occupied[at] as number) | (1 << (digit & 31))
        this.#summary[level] = (this.#summary[level] as number) | (1 << word)
        this.#link(level * SLOTS + digit, node, due)
        return
      }
      digits = block
    }
    this.#link(OVERFLOW_SLOT, node, due)
  }

  #link(slot: number, node: number, due: number): void {
    const last = this.#prev[slot] as number
    this.#next[last] = node
    this.#prev[node] = last
    this.#next[node] = slot
    this.#prev[slot] = node
    if (due < (this.#earliestDueBySlot[slot] as number)) this.#earliestDueBySlot[slot] = due
  }

  #markEmpty(slot: number): void {
    this.#earliestDueBySlot[slot] = Number.POSITIVE_INFINITY
    if (slot === OVERFLOW_SLOT) return
    const at = slot >> 5
    const bits = (this.#occupied[at] as number) & ~(1 << (slot & 31))
    this.#occupied[at] = bits
    const level = slot >> 8
    if (bits === 0)
      this.#summary[level] = (this.#summary[level] as number) & ~(1 << (at & (BITMAP_WORDS - 1)))
  }

  #emptySlots(): void {
    for (let slot = 0; slot < FIRST_ITEM_NODE; slot++) {
      this.#next[slot] = slot
      this.#prev[slot] = slot
    }
    this.#occupied.fill(0)
    this.#summary.fill(0)
    this.#earliestDueBySlot.fill(Number.POSITIVE_INFINITY)
  }

  /** The first slot of a level that is not empty; -1 if all are. */
  #firstOccupiedSlot(level: number): number {
    const summary = this.#summary[level] as number
    if (summary === 0) return -1
    const word = lowestBit(summary)
    return word * 32 + lowestBit(this.#occupied[level * BITMAP_WORDS + word] as number)
  }

  /**
   * If the first occupied slot starts by `tick`, advances to it and cascades its items to lower levels. Otherwise
   * advances to `tick` and returns false. The queue and the heap must be empty.
   */
  #cascadeNext(tick: number): boolean {
    for (let level = 0; level < LEVELS; level++) {
      const digit = this.#firstOccupiedSlot(level)
      if (digit < 0) continue
      const start =
        ((this.#tickPrefixByLevel[level] as number) * SLOTS + digit) * (SLOT_WIDTH_MS[level] as number)
      return this.#cascade(level * SLOTS + digit, start, tick)
    }
    // The overflow list cascades as soon as its first item is within the span of the levels.
    return this.#cascade(
      OVERFLOW_SLOT,
      Math.floor((this.#earliestDueBySlot[OVERFLOW_SLOT] as number) / WHEEL_SPAN_MS) * WHEEL_SPAN_MS,
      tick,
    )
  }

  #cascade(slot: number, start: number, tick: number): boolean {
    if (start > tick) {
      if (tick > this.#tick) this.#moveTo(tick)
      return false
    }
    this.#moveTo(start)
    let node = this.#next[slot] as number
    this.#next[slot] = slot
    this.#prev[slot] = slot
    this.#markEmpty(slot)
    while (node !== slot) {
      const next = this.#next[node] as number
      this.#place(node, this.#due[node] as number)
      node = next
    }
    return true
  }

  #moveTo(tick: number): void {
    this.#tick = tick
    let digits = tick
    for (let level = 0; level < LEVELS; level++) {
      digits = Math.floor(digits / SLOTS)
      if (this.#tickPrefixByLevel[level] === digits) return
      this.#tickPrefixByLevel[level] = digits
    }
  }

  /** Takes due items from the queue and the heap in order. The queue wins a tie, because its items are older. */
  #takeReady(now: number, out: T[], max: number): number {
    let count = 0
    while (count < max) {
      let node = 0
      if (this.#queueCount > 0) {
        node = this.#peekQueue()
        const due = this.#due[node] as number
        if (this.#heapCount > 0 && (this.#heapDue[0] as number) < due) node = 0
        else if (due > now) break
      }
      if (node !== 0) {
        this.#queueHead++
        this.#queueCount--
      } else {
        if (this.#heapCount === 0 || (this.#heapDue[0] as number) > now) break
        node = this.#heap[0] as number
        this.#removeFromHeap(0)
      }
      out.push(this.#items[node] as T)
      this.#release(node)
      count++
    }
    this.#resetQueueIfEmpty()
    return count
  }

  /** Returns the first node of the queue, which must not be empty. */
  #peekQueue(): number {
    while (this.#readyQueue[this.#queueHead] === 0) this.#queueHead++
    return this.#readyQueue[this.#queueHead] as number
  }

  #resetQueueIfEmpty(): void {
    if (this.#queueCount > 0) return
    this.#queueHead = 0
    this.#queueEnd = 0
    if (this.#heapCount === 0) this.#queueLatestDue = Number.NEGATIVE_INFINITY
  }

  #appendToQueue(node: number, due: number): void {
    if (this.#queueEnd === this.#readyQueue.length) this.#makeRoomInQueue()
    this.#readyQueue[this.#queueEnd] = node
    this.#prev[node] = this.#queueEnd++
    this.#next[node] = IN_READY_QUEUE
    this.#queueCount++
    this.#queueLatestDue = due
  }

  /** Compacts the queue, and doubles its capacity if it is more than half full. */
  #makeRoomInQueue(): void {
    const old = this.#readyQueue
    if (this.#queueCount > old.length / 2) this.#readyQueue = new Int32Array(old.length * 2)
    let end = 0
    for (let i = this.#queueHead; i < this.#queueEnd; i++) {
      const node = old[i] as number
      if (node === 0) continue
      this.#readyQueue[end] = node
      this.#prev[node] = end++
    }
    this.#queueHead = 0
    this.#queueEnd = end
  }

  #pushToHeap(node: number, due: number): void {
    if (this.#heapCount === this.#heap.length) {
      this.#heap = copyInto(this.#heap, new Int32Array(this.#heapCount * 2))
      this.#heapDue = copyInto(this.#heapDue, new Float64Array(this.#heapCount * 2))
      this.#heapSequence = copyInto(this.#heapSequence, new Float64Array(this.#heapCount * 2))
    }
    this.#next[node] = IN_HEAP
    this.#siftUp(this.#heapCount++, node, due, this.#sequence++)
  }

  /** Removes the heap entry at index `at`. */
  #removeFromHeap(at: number): void {
    const last = --this.#heapCount
    if (at === last) return
    const node = this.#heap[last] as number
    const due = this.#heapDue[last] as number
    const sequence = this.#heapSequence[last] as number
    let hole = at
    for (;;) {
      let child = 2 * hole + 1
      if (child >= last) break
      const right = child + 1
      if (
        right < last &&
        this.#isBefore(right, this.#heapDue[child] as number, this.#heapSequence[child] as number)
      ) {
        child = right
      }
      if (!this.#isBefore(child, due, sequence)) break
      this.#setHeapEntry(
        hole,
        this.#heap[child] as number,
        this.#heapDue[child] as number,
        this.#heapSequence[child] as number,
      )
      hole = child
    }
    this.#siftUp(hole, node, due, sequence)
  }

  #siftUp(from: number, node: number, due: number, sequence: number): void {
    let hole = from
    while (hole > 0) {
      const parent = (hole - 1) >> 1
      const parentDue = this.#heapDue[parent] as number
      const parentSequence = this.#heapSequence[parent] as number
      if (parentDue < due || (parentDue === due && parentSequence < sequence)) break
      this.#setHeapEntry(hole, this.#heap[parent] as number, parentDue, parentSequence)
      hole = parent
    }
    this.#setHeapEntry(hole, node, due, sequence)
  }

  #isBefore(at: number, due: number, sequence: number): boolean {
    const other = this.#heapDue[at] as number
    return other < due || (other === due && (this.#heapSequence[at] as number) < sequence)
  }

  #setHeapEntry(at: number, node: number, due: number, sequence: number): void {
    this.#heap[at] = node
    this.#heapDue[at] = due
    this.#heapSequence[at] = sequence
    this.#prev[node] = at
  }

  #grow(): void {
    const length = Math.min(FIRST_ITEM_NODE + (this.#due.length - FIRST_ITEM_NODE) * 2, NODES_MAX)
    if (length === this.#due.length) throw new RangeError(`the wheel is full at ${this.#size} items`)
    this.#prev = copyInto(this.#prev, new Int32Array(length))
    this.#next = copyInto(this.#next, new Int32Array(length))
    this.#due = copyInto(this.#due, new Float64Array(length))
    this.#generation = copyInto(this.#generation, new Uint32Array(length))
  }
}

function tickOf(now: number): number {
  if (!Number.isFinite(now)) throw new RangeError(`now is ${now}`)
  return Math.floor(now)
}

/** Number of the lowest bit that is set. */
function lowestBit(bits: number): number {
  return 31 - Math.clz32(bits & -bits)
}

function copyInto<A extends Int32Array | Uint32Array | Float64Array>(from: A, to: A): A {
  to.set(from)
  return to
}
