/**
 * Holds due records whose queue is full or whose handler has no worker. A bounded number stay in memory. The rest can
 * be evicted once they are indexed, and are reloaded later (engine/timers/due-loader.ts). A worker that is down for a
 * day therefore costs disk space instead of memory, and delays no other handler.
 *
 * Each handler and tenant has its own queue. A queue may grow only to the size of the remaining capacity, so it cannot
 * take all of it. A handler's queues are served round-robin.
 */

import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

/** Returns the dispatcher's remaining queue capacity for a handler, or for one of its tenants. */
type RoomFor = (name: string, tenant?: string) => number

/** The waiting records of one handler and tenant. */
interface Line {
  readonly name: string
  readonly tenant: string | undefined
  readonly records: Set<LiveRecord>
}

/** The queues by handler and then by tenant, in round-robin order. */
type Waiting = Map<string, Map<string | undefined, Line>>

/** Serving a handler stops after this many consecutive tenants have no capacity. */
const FULL_LINES_MAX = 64

export class Backlog {
  readonly #heldMax: number
  readonly #dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>
  readonly #held: Waiting = new Map()
  /** Overflow records, which stay in memory only until they are indexed. */
  readonly #leaving: Waiting = new Map()
  /** The queue that holds each record. It cannot be derived, because the task's handler or tenant may have changed. */
  readonly #places = new Map<LiveRecord, { readonly waiting: Waiting; readonly line: Line }>()
  #heldCount = 0
  /** The handlers that have evicted due records. */
  #passedOver = new Set<string>()
  /** The handlers that have had due records evicted since the latest reload began. */
  #passedOverAnew = new Set<string>()

  /** `heldMax` is the maximum number of records that stay in memory. */
  constructor(heldMax: number, dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>) {
    this.#heldMax = heldMax
    this.#dispatcher = dispatcher
  }

  /** The number of waiting records, including those that await eviction. */
  get size(): number {
    return this.#places.size
  }

  add(record: LiveRecord): void {
    const { queue: name, tenant } = record.definition
    const place = this.#places.get(record)
    if (place?.waiting === this.#held && place.line.name === name && place.line.tenant === tenant) return
    this.remove(record)
    const free = this.#heldMax - this.#heldCount
    const waiting = (this.#held.get(name)?.get(tenant)?.records.size ?? 0) < free ? this.#held : this.#leaving
    if (waiting === this.#held) this.#heldCount++
    const line = lineIn(waiting, name, tenant)
    line.records.add(record)
    this.#places.set(record, { waiting, line })
    this.#dispatcher().hold(name)
  }

  remove(record: LiveRecord): void {
    const place = this.#places.size === 0 ? undefined : this.#places.get(record)
    if (place === undefined) return
    this.#places.delete(record)
    const { waiting, line } = place
    const { name, tenant, records } = line
    this.#dispatcher().release(name)
    if (waiting === this.#held) this.#heldCount--
    records.delete(record)
    if (records.size > 0) return
    const lines = waiting.get(name)
    lines?.delete(tenant)
    if (lines?.size === 0) waiting.delete(name)
  }

  isLeaving(record: LiveRecord): boolean {
    return this.#places.get(record)?.waiting === this.#leaving
  }

  /**
   * Removes the records that the dispatcher now has capacity for, and passes them to `each`. Tenants are served
   * round-robin.
   */
  take(room: RoomFor, each: (record: LiveRecord) => void): void {
    for (const waiting of [this.#held, this.#leaving])
      for (const name of [...waiting.keys()]) this.#takeOf(waiting, name, room, each)
  }

  #takeOf(waiting: Waiting, name: string, room: RoomFor, each: (record: LiveRecord) => void): void {
    // Bound the loop, because `each` may immediately add a record back.
    let left = this.#places.size
    for (let full = 0; left > 0 && full < FULL_LINES_MAX; ) {
      const lines = waiting.get(name)
      const line: Line | undefined = lines?.values().next().value
      if (lines === undefined || line === undefined) return
      const { tenant, records } = line
      if (lines.size > 1) {
        lines.delete(tenant)
        lines.set(tenant, line)
      }
      if (room(name, tenant) === 0) {
        full++
        if (lines.size === 1) return
        continue
      }
      full = 0
      left--
      const record = records.values().next().value as LiveRecord
      this.remove(record)
      each(record)
    }
  }

  /** Handles the eviction of a record. Returns true if the record is due and must be reloaded. */
  left(record: LiveRecord): boolean {
    const wasLeaving = this.isLeaving(record)
    if (wasLeaving) {
      this.#passedOver.add(record.definition.queue)
      this.#passedOverAnew.add(record.definition.queue)
    }
    this.remove(record)
    return wasLeaving
  }

  get hasPassedOver(): boolean {
    return this.#passedOver.size > 0
  }

  /** Returns true if a handler with evicted records has capacity for `least` runs and no records waiting in memory. */
  wantsBack(room: RoomFor, least: number): boolean {
    for (const name of this.#passedOver) if (!this.#held.has(name) && room(name) >= least) return true
    return false
  }

  /**
   * Starts a reload of the evicted records. Call the returned function afterwards, with true if all of them were
   * reloaded.
   */
  readAgain(): (whole: boolean) => void {
    const anew = new Set<string>()
    this.#passedOverAnew = anew
    return whole => {
      if (whole) this.#passedOver = anew
    }
  }
}

function lineIn(waiting: Waiting, name: string, tenant: string | undefined): Line {
  let lines = waiting.get(name)
  if (lines === undefined) {
    lines = new Map()
    waiting.set(name, lines)
  }
  let line = lines.get(tenant)
  if (line === undefined) {
    line = { name, tenant, records: new Set() }
    lines.set(tenant, line)
  }
  return line
}
