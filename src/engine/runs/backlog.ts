/**
 * Holds due records whose queue is full or whose handler has no worker. A bounded number stay in memory. The rest can
 * be evicted once they are indexed, and are reloaded later (engine/timers/due-loader.ts). A worker that is down for a
 * day therefore costs disk space instead of memory, and delays no other handler.
 *
 * Each handler and tenant has its own queue. A queue may grow only to the size of the remaining capacity, so it cannot
 * take all of it. A handler's queues are served round-robin.
 */

import { EQUAL_WEIGHTS, type PayloadWeigher, weightOf } from '../../model/task/payload-weight.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

/** Returns the dispatcher's remaining queue capacity for a handler, or for one of its tenants. */
type QueueCapacityLookup = (name: string, tenant?: string) => number

/** The waiting records of one handler and tenant. */
interface BacklogQueue {
  readonly name: string
  readonly tenant: string | undefined
  readonly records: Set<LiveRecord>
  /** The total weight of the records (payload-weight.ts). */
  weight: number
}

/** The queues by handler and then by tenant, in round-robin order. */
type QueuesByHandler = Map<string, Map<string | undefined, BacklogQueue>>

/** Serving a handler stops after this many consecutive tenants have no capacity. */
const FULL_TENANTS_MAX = 64

export class Backlog {
  readonly #inMemoryWeightMax: number
  readonly #weigh: PayloadWeigher
  readonly #dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>
  readonly #inMemoryQueues: QueuesByHandler = new Map()
  /** Overflow records, which stay in memory only until they are indexed. */
  readonly #evictable: QueuesByHandler = new Map()
  /** The queue that holds each record. It cannot be derived, because the task's handler or tenant may have changed. */
  readonly #locations = new Map<
    LiveRecord,
    { readonly waiting: QueuesByHandler; readonly line: BacklogQueue; readonly weight: number }
  >()
  #inMemoryWeight = 0
  /** The handlers that have evicted due records. */
  #evictedHandlers = new Set<string>()
  /** The handlers that have had due records evicted since the latest reload began. */
  #evictedSinceReload = new Set<string>()

  /** `heldMax` is the maximum weight of the records that stay in memory. */
  constructor(
    heldMax: number,
    dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>,
    weigh: PayloadWeigher = EQUAL_WEIGHTS,
  ) {
    this.#inMemoryWeightMax = heldMax
    this.#weigh = weigh
    this.#dispatcher = dispatcher
  }

  /** The number of waiting records, including those that await eviction. */
  get size(): number {
    return this.#locations.size
  }

  add(record: LiveRecord): void {
    const { queue: name, tenant } = record.definition
    const place = this.#locations.get(record)
    if (place?.waiting === this.#inMemoryQueues && place.line.name === name && place.line.tenant === tenant)
      return
    this.remove(record)
    const free = this.#inMemoryWeightMax - this.#inMemoryWeight
    const waiting =
      (this.#inMemoryQueues.get(name)?.get(tenant)?.weight ?? 0) < free
        ? this.#inMemoryQueues
        : this.#evictable
    const weight = weightOf(record.definition, this.#weigh)
    if (waiting === this.#inMemoryQueues) this.#inMemoryWeight += weight
    const line = ensureQueue(waiting, name, tenant)
    line.records.add(record)
    line.weight += weight
    this.#locations.set(record, { waiting, line, weight })
    this.#dispatcher().hold(name)
  }

  remove(record: LiveRecord): void {
    const place = this.#locations.size === 0 ? undefined : this.#locations.get(record)
    if (place === undefined) return
    this.#locations.delete(record)
    const { waiting, line, weight } = place
    const { name, tenant, records } = line
    this.#dispatcher().release(name)
    if (waiting === this.#inMemoryQueues) this.#inMemoryWeight -= weight
    line.weight -= weight
    records.delete(record)
    if (records.size > 0) return
    const queues = waiting.get(name)
    queues?.delete(tenant)
    if (queues?.size === 0) waiting.delete(name)
  }

  isEvictable(record: LiveRecord): boolean {
    return this.#locations.get(record)?.waiting === this.#evictable
  }

  /**
   * Removes the records that the dispatcher now has capacity for, and passes them to `each`. Tenants are served
   * round-robin.
   */
  take(room: QueueCapacityLookup, each: (record: LiveRecord) => void): void {
    for (const waiting of [this.#inMemoryQueues, this.#evictable])
      for (const name of [...waiting.keys()]) this.#takeForHandler(waiting, name, room, each)
  }

  #takeForHandler(
    waiting: QueuesByHandler,
    name: string,
    room: QueueCapacityLookup,
    each: (record: LiveRecord) => void,
  ): void {
    // Bound the loop, because `each` may immediately add a record back.
    let remaining = this.#locations.size
    for (let full = 0; remaining > 0 && full < FULL_TENANTS_MAX; ) {
      const queues = waiting.get(name)
      const line: BacklogQueue | undefined = queues?.values().next().value
      if (queues === undefined || line === undefined) return
      const { tenant, records } = line
      if (queues.size > 1) {
        queues.delete(tenant)
        queues.set(tenant, line)
      }
      if (room(name, tenant) === 0) {
        full++
        if (queues.size === 1) return
        continue
      }
      full = 0
      remaining--
      const record = records.values().next().value as LiveRecord
      this.remove(record)
      each(record)
    }
  }

  /** Handles the eviction of a record. Returns true if the record is due and must be reloaded. */
  onEvicted(record: LiveRecord): boolean {
    const wasEvictable = this.isEvictable(record)
    if (wasEvictable) {
      this.#evictedHandlers.add(record.definition.queue)
      this.#evictedSinceReload.add(record.definition.queue)
    }
    this.remove(record)
    return wasEvictable
  }

  /** Yields the waiting records of a queue that are in memory, grouped by tenant. */
  *recordsOf(name: string): Iterable<ReadonlySet<LiveRecord>> {
    for (const waiting of [this.#inMemoryQueues, this.#evictable])
      for (const { records } of waiting.get(name)?.values() ?? []) yield records
  }

  hasEvictedOf(name: string): boolean {
    return this.#evictedHandlers.has(name)
  }

  get hasEvicted(): boolean {
    return this.#evictedHandlers.size > 0
  }

  /** Returns true if a handler with evicted records has capacity for `least` runs and no records waiting in memory. */
  shouldReload(room: QueueCapacityLookup, least: number): boolean {
    for (const name of this.#evictedHandlers)
      if (!this.#inMemoryQueues.has(name) && room(name) >= least) return true
    return false
  }

  /**
   * Starts a reload of the evicted records. Call the returned function afterwards, with true if all of them were
   * reloaded.
   */
  beginReload(): (whole: boolean) => void {
    const evicted = new Set<string>()
    this.#evictedSinceReload = evicted
    return whole => {
      if (whole) this.#evictedHandlers = evicted
    }
  }
}

function ensureQueue(waiting: QueuesByHandler, name: string, tenant: string | undefined): BacklogQueue {
  let queues = waiting.get(name)
  if (queues === undefined) {
    queues = new Map()
    waiting.set(name, queues)
  }
  let line = queues.get(tenant)
  if (line === undefined) {
    line = { name, tenant, records: new Set(), weight: 0 }
    queues.set(tenant, line)
  }
  return line
}
