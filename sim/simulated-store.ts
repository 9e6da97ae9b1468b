/**
 * The Store port on a SimulatedDisk, which survives process crashes. Virtual time and seeded randomness make it
 * deterministic.
 *
 * Completed writes are visible immediately, and the disk keeps an undo log of the unsynced ones. A power failure
 * reverts a random number of those, newest first. Any write in flight during a crash may or may not be applied. After a
 * crash, calls on the old store never settle.
 *
 * The store guarantees no more than LevelDB does. For example, a batch that failed on a full disk may appear after the
 * store is reopened.
 */

import { CarillonError, type ErrorCode, invariant } from '../src/errors.ts'
import { fromLatin1, toLatin1 } from '../src/lib/bytes.ts'
import { OrderedMap, type OrderedMapSnapshot } from '../src/lib/collections/ordered-map.ts'
import type { Clock } from '../src/ports/clock.ts'
import { type Random, streamOf } from '../src/ports/random.ts'
import type { CursorOptions, KeyRange, Store, StoreCursor, StoreOp } from '../src/ports/store.ts'

export interface SimulatedDiskOptions {
  /** How long a call takes, in milliseconds. Default: {@link diskLatency}. */
  readonly latencyMs?: (call: 'open' | 'read' | 'write' | 'sync', bytes: number, random: Random) => number
  /** The sizes that `space()` reports. Both can be changed later. Default: Infinity. */
  readonly freeBytes?: number
  readonly totalBytes?: number
}

export interface CrashOptions {
  /** If false, only the process dies (kill -9), and its unsynced writes survive in the page cache. Default: true. */
  readonly powerCut?: boolean
  /**
   * Truncates or corrupts the last put of the newest surviving unsynced write. LevelDB's checksums prevent this, so the
   * option tests the checksums of the higher layers. Pass a function to select which keys may be torn. Default: false.
   */
  readonly tear?: boolean | ((key: Uint8Array) => boolean)
}

/**
 * Models a 500 MB/s SSD. Reads take about 20 us, writes 50 us, and syncs 0.2 to 1 ms with rare spikes of up to 20 ms.
 */
export function diskLatency(call: 'open' | 'read' | 'write' | 'sync', bytes: number, random: Random): number {
  const transferMs = bytes / 500_000
  const float = random.float()
  if (call === 'open') return 5 + 20 * float
  if (call === 'read') return transferMs + 0.01 + 0.03 * float
  if (call === 'write') return transferMs + 0.02 + 0.06 * float
  return transferMs + (float < 0.005 ? 5 + 3000 * float : 0.2 + 0.8 * float)
}

/** The undo record of a write: the changed keys in order, with their previous values. */
type UndoRecord = Array<[key: string, before: Uint8Array | undefined]>

interface PendingWrite {
  readonly sync: boolean
  readonly bytes: number
  /** Returns the write's atomic batches. It is called only when the write executes. */
  readonly parts: () => Array<readonly StoreOp[]>
  readonly resolve: () => void
  readonly reject: (error: CarillonError) => void
}

export class SimulatedDisk {
  readonly clock: Clock
  readonly random: Random
  readonly latencyMs: (call: 'open' | 'read' | 'write' | 'sync', bytes: number) => number
  freeBytes: number
  totalBytes: number
  /** Number of cursors created. */
  cursorCount = 0
  /** Number of successful writes. `syncCount` counts the synced ones. */
  writeCount = 0
  syncCount = 0
  readonly #map = new OrderedMap<Uint8Array>()
  /** Undo records of the unsynced writes, oldest first. */
  #unsynced: UndoRecord[] = []
  #attachedStore: SimulatedStore | undefined
  #full = false
  #failNextSync = false
  /** The batch that failed because the disk was full. It may still appear after a reopen. */
  #indeterminateBatch: Array<readonly StoreOp[]> = []

  constructor(ports: { readonly clock: Clock; readonly random: Random }, options: SimulatedDiskOptions = {}) {
    this.clock = ports.clock
    this.random = ports.random
    const latencyMs = options.latencyMs ?? diskLatency
    this.latencyMs = (call, bytes) => latencyMs(call, bytes, streamOf(this.random, call))
    this.freeBytes = options.freeBytes ?? Infinity
    this.totalBytes = options.totalBytes ?? Infinity
  }

  /** Number of atomic writes that a power failure could revert now. */
  get unsyncedCount(): number {
    return this.#unsynced.length
  }

  get isFull(): boolean {
    return this.#full
  }

  /** Sets whether the disk is full. */
  full(full: boolean): void {
    this.#full = full
  }

  /** Makes the next synced write fail with `STORE_FAILED`. The write is still applied half of the time. */
  failNextSync(fails = true): void {
    this.#failNextSync = fails
  }

  /** Silently flips a random bit of the key's value. Returns false if the value is missing or empty. */
  flipBit(key: Uint8Array): boolean {
    const value = this.#map.get(toLatin1(key))
    if (value === undefined || value.length === 0) return false
    const flipped = new Uint8Array(value)
    const bit = this.#randomIntBelow(value.length * 8)
    flipped[bit >> 3] = (flipped[bit >> 3] as number) ^ (1 << (bit & 7))
    this.#map.set(toLatin1(key), flipped)
    return true
  }

  /** Crashes the process that has the disk open. Another store can open the disk immediately. */
  crash(options: CrashOptions = {}): void {
    const inFlight = this.#attachedStore?.die() ?? []
    this.#attachedStore = undefined
    // A random prefix of the writes in flight reached the page cache.
    const parts = inFlight.flatMap(pending => pending.parts())
    for (const part of parts.slice(0, this.#randomIntBelow(parts.length + 1))) this.#apply(part)
    const powerCut = options.powerCut ?? true
    if (powerCut) {
      const survivors = this.#randomIntBelow(this.#unsynced.length + 1)
      // The batch that failed on a full disk is newer than these writes, so it cannot survive without them.
      if (survivors < this.#unsynced.length) this.#indeterminateBatch = []
      while (this.#unsynced.length > survivors) this.#undoNewest()
    }
    if (options.tear !== undefined && options.tear !== false) this.#tearLastWrite(options.tear)
    if (powerCut) this.#unsynced = []
  }

  /** Locks the disk for a store that is opening. */
  attach(store: SimulatedStore): void {
    if (this.#attachedStore !== undefined) {
      throw new CarillonError('STORE_LOCKED', 'another store has this simulated disk')
    }
    this.#attachedStore = store
  }

  detach(store: SimulatedStore): void {
    if (this.#attachedStore === store) this.#attachedStore = undefined
  }

  /** Executes a write. Returns the error if it fails. */
  carryOut(parts: Array<readonly StoreOp[]>, sync: boolean): CarillonError | undefined {
    if (this.#full) {
      this.#indeterminateBatch = parts.map(part => part.map(copyOp))
      return storeError('STORE_FULL', 'no space left on the simulated disk')
    }
    if (sync && this.#failNextSync) {
      this.#failNextSync = false
      if (this.random.float() < 0.5) for (const part of parts) this.#apply(part)
      return storeError('STORE_FAILED', 'the simulated disk failed to sync')
    }
    for (const part of parts) this.#apply(part)
    this.writeCount++
    if (sync) {
      this.syncCount++
      this.#unsynced = []
    }
    return undefined
  }

  /** Called on open. Applies the batch that failed on a full disk half of the time. */
  recover(): void {
    if (this.random.float() < 0.5) for (const part of this.#indeterminateBatch) this.#apply(part)
    this.#indeterminateBatch = []
  }

  read(key: Uint8Array): Uint8Array | undefined {
    const value = this.#map.get(toLatin1(key))
    return value && new Uint8Array(value)
  }

  snapshot(): OrderedMapSnapshot<Uint8Array> {
    return this.#map.snapshot()
  }

  #apply(ops: readonly StoreOp[]): void {
    const undo: UndoRecord = ops.map(op => {
      const key = toLatin1(op.key)
      return [key, op.type === 'put' ? this.#map.set(key, new Uint8Array(op.value)) : this.#map.delete(key)]
    })
    this.#unsynced.push(undo)
  }

  #undoNewest(): void {
    for (const [key, before] of this.#unsynced.pop()?.reverse() ?? []) {
      if (before === undefined) this.#map.delete(key)
      else this.#map.set(key, before)
    }
  }

  #tearLastWrite(which: true | ((key: Uint8Array) => boolean)): void {
    const keys = this.#unsynced.at(-1)?.map(([key]) => key) ?? []
    const key = keys.findLast(key => this.#map.get(key) !== undefined)
    if (key === undefined || (which !== true && !which(fromLatin1(key)))) return
    const value = this.#map.get(key) as Uint8Array
    const cut = this.#randomIntBelow(value.length)
    const torn = this.random.float() < 0.5 ? value.slice(0, cut) : new Uint8Array(value)
    if (torn.length === value.length)
      torn.set(streamOf(this.random, 'garbage').bytes(value.length - cut), cut)
    this.#map.set(key, torn)
  }

  #randomIntBelow(bound: number): number {
    return Math.floor(this.random.float() * bound)
  }
}

export class SimulatedStore implements Store {
  readonly durable = true
  readonly #disk: SimulatedDisk
  #state: 'closed' | 'open' | 'dead' = 'closed'
  #queue: PendingWrite[] = []
  #failure: CarillonError | undefined
  #idleWaiters: Array<() => void> = []
  /** Snapshots held by open cursors. */
  readonly #snapshots = new Set<OrderedMapSnapshot<Uint8Array>>()

  constructor(disk: SimulatedDisk) {
    this.#disk = disk
  }

  async open(): Promise<void> {
    if (this.#state === 'dead') return neverSettles()
    invariant(this.#state === 'closed', 'the simulated store was opened twice')
    this.#disk.attach(this)
    await this.#simulateLatency('open', 0)
    if (this.#disk.isFull) {
      this.#disk.detach(this)
      throw storeError('STORE_FULL', 'no space left on the simulated disk')
    }
    this.#disk.recover()
    this.#state = 'open'
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    const bytes = ops.reduce((sum, op) => sum + op.key.length + (op.type === 'put' ? op.value.length : 0), 0)
    return this.#enqueue(options.sync, bytes, () => [ops])
  }

  clear(range: KeyRange): Promise<void> {
    // Clearing is not atomic, so each key is deleted in a separate batch.
    return this.#enqueue(false, 0, () => {
      const snapshot = this.#disk.snapshot()
      const entries = snapshot.ascending(toLatin1(range.gte), toLatin1(range.lt), Infinity)
      snapshot.close()
      return entries.map(([key]) => [{ type: 'del', key: fromLatin1(key) }])
    })
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    this.#assertUsable()
    await this.#simulateLatency('read', 0)
    return this.#disk.read(key)
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    this.#assertUsable()
    await this.#simulateLatency('read', 0)
    return keys.map(key => this.#disk.read(key))
  }

  cursor(options: CursorOptions): StoreCursor {
    this.#assertUsable()
    const { reverse = false, values = true } = options
    let gte = toLatin1(options.gte)
    let lt = toLatin1(options.lt)
    // Database backends read each page from a fresh snapshot. Every second cursor imitates that.
    const isLive = this.#disk.cursorCount++ % 2 === 1
    const snapshot = this.#disk.snapshot()
    if (this.#state === 'dead') snapshot.close()
    else this.#snapshots.add(snapshot)
    return {
      next: async max => {
        if (this.#state === 'dead') return neverSettles()
        if (!this.#snapshots.has(snapshot)) throw storeError('CLOSED', 'the cursor is closed')
        const source = isLive ? this.#disk.snapshot() : snapshot
        const entries = reverse ? source.descending(gte, lt, max) : source.ascending(gte, lt, max)
        if (isLive) source.close()
        const last = entries.at(-1)?.[0]
        if (last !== undefined && reverse) lt = last
        else if (last !== undefined) gte = `${last}\0`
        const bytes = entries.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
        await this.#simulateLatency('read', bytes)
        return entries.map(([key, value]) => [
          fromLatin1(key),
          values ? new Uint8Array(value) : new Uint8Array(0),
        ])
      },
      close: async () => {
        this.#snapshots.delete(snapshot)
        snapshot.close()
      },
    }
  }

  async reopen(): Promise<void> {
    if (this.#state === 'dead') return neverSettles()
    this.#assertUsable()
    if (this.#failure !== undefined && this.#failure.code !== 'STORE_FULL') throw this.#failure
    await this.#untilIdle()
    await this.#simulateLatency('open', 0)
    if (this.#disk.isFull) throw storeError('STORE_FULL', 'still no space left on the simulated disk')
    this.#closeSnapshots()
    this.#disk.recover()
    this.#failure = undefined
  }

  async space(): Promise<{ freeBytes: number; totalBytes: number }> {
    this.#assertUsable()
    await this.#simulateLatency('read', 0)
    const { isFull, freeBytes, totalBytes } = this.#disk
    return { freeBytes: isFull ? 0 : freeBytes, totalBytes }
  }

  async close(): Promise<void> {
    if (this.#state === 'dead') return neverSettles()
    if (this.#state === 'open') this.#state = 'closed'
    this.#closeSnapshots()
    await this.#untilIdle()
    this.#disk.detach(this)
  }

  /** Called by the disk when the process crashes. Returns the writes that were in flight. */
  die(): PendingWrite[] {
    this.#state = 'dead'
    const inFlight = this.#failure === undefined ? this.#queue : []
    this.#queue = []
    this.#idleWaiters = []
    this.#closeSnapshots()
    return inFlight
  }

  #closeSnapshots(): void {
    for (const snapshot of this.#snapshots) snapshot.close()
    this.#snapshots.clear()
  }

  #assertUsable(): void {
    if (this.#state === 'closed') throw new CarillonError('CLOSED', 'the simulated store is not open')
  }

  #enqueue(sync: boolean, bytes: number, parts: () => Array<readonly StoreOp[]>): Promise<void> {
    if (this.#state === 'dead') return neverSettles()
    return new Promise((resolve, reject) => {
      this.#assertUsable()
      if (this.#failure !== undefined) throw this.#failure
      this.#queue.push({ sync, bytes, parts, resolve, reject })
      if (this.#queue.length === 1) this.#startNext()
    })
  }

  /** Starts the write at the head of the queue. Writes execute one at a time. */
  #startNext(): void {
    const head = this.#queue[0]
    if (head === undefined) {
      for (const resolve of this.#idleWaiters.splice(0)) resolve()
      return
    }
    this.#disk.clock.setTimer(this.#disk.latencyMs(head.sync ? 'sync' : 'write', head.bytes), () => {
      if (this.#state === 'dead') return
      this.#queue.shift()
      this.#failure ??= this.#disk.carryOut(head.parts(), head.sync)
      if (this.#failure === undefined) head.resolve()
      else head.reject(this.#failure)
      this.#startNext()
    })
  }

  #untilIdle(): Promise<void> {
    if (this.#queue.length === 0) return Promise.resolve()
    return new Promise(resolve => this.#idleWaiters.push(resolve))
  }

  /** Resolves after the operation's latency, or never if the process dies first. */
  #simulateLatency(call: 'open' | 'read', bytes: number): Promise<void> {
    if (this.#state === 'dead') return neverSettles()
    return new Promise(resolve => {
      this.#disk.clock.setTimer(this.#disk.latencyMs(call, bytes), () => {
        if (this.#state !== 'dead') resolve()
      })
    })
  }
}

/** Copies an operation, because the caller may reuse its buffers after the write fails. */
function copyOp(op: StoreOp): StoreOp {
  const key = new Uint8Array(op.key)
  return op.type === 'put' ? { type: 'put', key, value: new Uint8Array(op.value) } : { type: 'del', key }
}

function neverSettles(): Promise<never> {
  return new Promise(() => {})
}

function storeError(code: ErrorCode, message: string): CarillonError {
  return new CarillonError(code, message)
}
