/**
 * Due records for which the queue has no room, or whose handler no worker has. A bounded number of them waits here, in memory.
 * Further ones may leave memory once the index has them, and are read again later (engine/timers/due-loader.ts): a handler whose worker
 * is away for a day costs disk, not memory, and delays no other.
 *
 * They wait in lines, one for each handler and tenant. A line may use as much of the bound as is still free (as in the dispatcher's
 * queue), so that none can take it all; and the lines of a handler take turns.
 */

import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

/** How many runs of a handler, and of a tenant of it, the queue has room for; it changes with each that is taken. */
type RoomFor = (name: string, tenant?: string) => number

/** Records of a handler and a tenant. */
interface Line {
  readonly name: string
  readonly tenant: string | undefined
  readonly records: Set<LiveRecord>
}

/** By handler, then by tenant, in the order of their turns. */
type Waiting = Map<string, Map<string | undefined, Line>>

/** Lines without room that are looked at, one after the other, before the handler's turn is over. */
const FULL_LINES_MAX = 64

export class Backlog {
  readonly #heldMax: number
  readonly #dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>
  readonly #held: Waiting = new Map()
  /** In memory only until the index has them. */
  readonly #leaving: Waiting = new Map()
  /** Where each record waits, and in which line: the task may have another handler or tenant by now. */
  readonly #places = new Map<LiveRecord, { readonly waiting: Waiting; readonly line: Line }>()
  #heldCount = 0
  /** Handlers with due records that have left memory. */
  #passedOver = new Set<string>()
  /** Of these since all was read again. */
  #passedOverAnew = new Set<string>()

  /** `heldMax`: most records that wait in memory. */
  constructor(heldMax: number, dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>) {
    this.#heldMax = heldMax
    this.#dispatcher = dispatcher
  }

  /** Held in memory, and those that leave it. */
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

  /** The record waits no longer. */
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

  /** Takes out the records that there is room for now: the lines of a handler take turns, each in its order. */
  take(room: RoomFor, each: (record: LiveRecord) => void): void {
    for (const waiting of [this.#held, this.#leaving])
      for (const name of [...waiting.keys()]) this.#takeOf(waiting, name, room, each)
  }

  #takeOf(waiting: Waiting, name: string, room: RoomFor, each: (record: LiveRecord) => void): void {
    // A record may be back at once.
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

  /** A record has left memory. True: it is due, and has to be read again. */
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

  /** True if records that left memory are worth reading again: there is room, and none of their handler wait here. */
  wantsBack(room: RoomFor, least: number): boolean {
    for (const name of this.#passedOver) if (!this.#held.has(name) && room(name) >= least) return true
    return false
  }

  /** All that left memory is about to be read again; the returned function is told whether it all was. */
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
