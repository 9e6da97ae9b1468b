/**
 * Moves tasks from the lanes of the backlog to the dispatcher.
 *
 * The dispatcher alone decides the start order. If the next task is still in a lane, the dispatcher waits and demands
 * it. A demand is met however full the queues are, because that task starts at once. Reading ahead only avoids such
 * waits, so no limit in this file can stall a lane or change the order.
 */

import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import type { ByteString, SortedLists } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { Lane, Lanes } from './backlog-lanes.ts'
import { idOfEntry, weightOfEntry } from './queue-entry.ts'

export interface BacklogReaderParts {
  readonly lists: SortedLists
  readonly store: Pick<TaskStore<LiveRun>, 'inMemory' | 'loadForEngine' | 'release' | 'isOverloaded'>
  readonly dispatcher: () => RunDispatcher<LiveRun>
  readonly lanes: Lanes
  /** Queues the due runs of a task whose turn has come. */
  readonly admit: (record: LiveRecord) => void
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** The tasks that have left their lanes' lists, and whose records must be read. */
interface Batch {
  readonly lanes: Array<readonly [lane: Lane, ids: readonly string[]]>
  /** The lanes that an overflow has opened, each with its first entry. That entry is still in the lane. */
  readonly unnamed: Array<readonly [lane: Lane, entry: ByteString]>
  weight: number
}

/** The weight of the records that are read together. */
const BATCH_WEIGHT_MAX = 2048
/** Reading ahead skips at most this many lanes of a handler whose next entries are still in the store. */
const UNREAD_LANES_MAX = 128
/** While the scan after a restart or a takeover needs memory, each handler reads ahead only this fraction of `readAheadMax`. */
const SCAN_READ_AHEAD_FRACTION = 1 / 16

export class BacklogReader {
  readonly #readAheadMax: number
  readonly #parts: BacklogReaderParts
  #read: Promise<void> | undefined
  #isStopped = false

  /** `readAheadMax` is the weight by which the runs from lanes may exceed the dispatcher's capacity. */
  constructor(readAheadMax: number, parts: BacklogReaderParts) {
    this.#readAheadMax = readAheadMax
    this.#parts = parts
  }

  /** Called at the end of each turn, before the dispatcher serves its queues. */
  refill(): void {
    const { requests } = this.#parts.lanes
    if (requests.isEmpty || this.#read !== undefined || this.#isStopped) return
    const { store, dispatcher, requestTurnEnd, failed } = this.#parts
    const batch: Batch = { lanes: [], unnamed: [], weight: 0 }
    for (const lane of [...requests.demanded]) {
      if (!dispatcher().isServing(lane.name)) continue
      const first = lane.list.at(0)
      if (!lane.isNamed && first !== undefined) batch.unnamed.push([lane, first])
      else this.#take(lane, this.#roomFor(lane), batch)
    }
    // Records that were changed by their runs stay in memory until the index has caught up.
    if (!store.isOverloaded)
      for (const [name, lanes] of [...requests.toRefill])
        if (dispatcher().isServing(name)) this.#readAhead(lanes, batch)
    if (batch.lanes.length + batch.unnamed.length === 0) return
    this.#read = this.#load(batch).then(
      () => {
        this.#read = undefined
        requestTurnEnd()
      },
      (error: unknown) => void (this.#isStopped || failed(error)),
    )
  }

  /** Queues the lane's first tasks as far as they are in memory and fit, even if their handler has no worker. */
  admitLoaded(lane: Lane): void {
    const { lists, store, dispatcher } = this.#parts
    let room = dispatcher().roomFor(lane.name, lane.tenant || undefined) / 3
    let count = 0
    for (let entry = lane.at(0); entry !== undefined && room > 0; entry = lane.at(++count)) {
      if (store.inMemory(idOfEntry(entry)) === undefined) break
      room -= weightOfEntry(entry)
    }
    if (count === 0) return
    lane.addLoading(count)
    this.#admit(lane, lists.shift(lane.list, count).map(idOfEntry))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#read
  }

  #roomFor({ name, lastWeight }: Lane): number {
    const { store, dispatcher } = this.#parts
    if (store.isOverloaded) return 0
    const room = dispatcher().queues.readAheadRoomFor(name, this.#readAheadMax)
    if (!this.#parts.lanes.isCatchingUp) return room
    return Math.min(
      room,
      this.#readAheadMax * SCAN_READ_AHEAD_FRACTION - dispatcher().queues.waiting(name) * lastWeight,
    )
  }

  #readAhead(lanes: ReadonlySet<Lane>, batch: Batch): void {
    const weightMax = batch.weight + BATCH_WEIGHT_MAX
    let unread = 0
    let remaining = lanes.size
    for (const lane of lanes) {
      // A lane is listed again if its tasks ended without a run.
      if (remaining-- === 0 || unread >= UNREAD_LANES_MAX || batch.weight >= weightMax) return
      const room = this.#roomFor(lane) - batch.weight
      if (room <= 0) return
      const isDry = lane.list.size === 0 && lane.overflow?.mayFill(lane) === false
      // At its next turn, the dispatcher demands the lane's first task, which lists the lane again.
      if (isDry || this.#parts.dispatcher().limits.isTenantPaused(lane.name, lane.tenant))
        this.#parts.lanes.requests.delete(lane)
      else if (lane.loading === 0 && !this.#take(lane, room, batch)) unread++
    }
  }

  /** Takes at least one task from the lane. Returns false if the lane's next entry is not known yet. */
  #take(lane: Lane, room: number, batch: Batch): boolean {
    const { lists, store } = this.#parts
    const wanted = Math.min(room, BATCH_WEIGHT_MAX, this.#parts.lanes.window - lane.queued * lane.lastWeight)
    let count = 0
    let weight = 0
    for (let entry = lane.at(0); entry !== undefined; entry = lane.at(count)) {
      lane.lastWeight = weightOfEntry(entry)
      weight += lane.lastWeight
      count++
      if (weight >= wanted) break
    }
    if (count > 0) {
      this.#parts.lanes.requests.delete(lane)
      lane.addLoading(count)
      const ids = lists.shift(lane.list, count).map(idOfEntry)
      if (ids.every(id => store.inMemory(id) !== undefined)) this.#admit(lane, ids)
      else {
        batch.lanes.push([lane, ids])
        batch.weight += weight
      }
    }
    lists.readHead(lane.list)
    lane.overflow?.fill(lane)
    this.#parts.lanes.requestStored(lane)
    return count > 0
  }

  async #load({ lanes, unnamed }: Batch): Promise<void> {
    const firstIds = unnamed.map(([, entry]) => idOfEntry(entry))
    await this.#parts.store.loadForEngine([...lanes.flatMap(([, ids]) => ids), ...firstIds])
    if (this.#isStopped) return
    for (const [lane, ids] of lanes) this.#admit(lane, ids)
    for (const [lane, entry] of unnamed) this.#name(lane, entry)
  }

  /** Names a lane after its first task. That task stays in the lane if throttled tenants have filled the dispatcher. */
  #name(lane: Lane, entry: ByteString): void {
    const { lists, store, dispatcher } = this.#parts
    const record = store.inMemory(idOfEntry(entry))
    if (lane.list.at(0) === entry) {
      const isStale = record === undefined || lane.overflow?.tryName(lane, record.definition) !== true
      if (
        isStale ||
        (lane.at(0) === entry && dispatcher().queues.hasOverflowRoom(lane.name, this.#readAheadMax))
      ) {
        lane.addLoading(1)
        return this.#admit(lane, lists.shift(lane.list, 1).map(idOfEntry))
      }
    }
    if (record !== undefined) store.release(record)
  }

  #admit(lane: Lane, ids: readonly string[]): void {
    const { store, admit } = this.#parts
    for (const id of ids) {
      const record = store.inMemory(id)
      if (record === undefined) continue
      admit(record)
      store.release(record)
    }
    lane.addLoading(-ids.length)
    if (lane.size > 0) this.#parts.lanes.requestRefill(lane)
  }
}
