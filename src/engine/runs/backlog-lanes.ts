/**
 * The lanes of the backlog. A lane lists the waiting tasks of one handler, priority and tenant in due order. It is the
 * tail of that tenant's queue in the dispatcher.
 *
 * Each lane needs memory, so their number is limited. Further tenants are hashed to shared lanes (stochastic fair
 * queueing). A tenant gets no lane of its own while its shared lane has tasks, so its tasks stay in order.
 *
 * The tasks of a paused tenant would fill the dispatcher, so they move to a lane of their own when they leave the shared
 * lane. That lane has the tenant's oldest tasks. Newer tasks keep passing through the shared lane, also after the pause.
 *
 * A lane from a checkpoint is incomplete until the scan has passed its last task. It keeps its turn even while it is
 * empty, and offers only tasks that no unscanned task can precede.
 */

import { InvariantError } from '../../errors.ts'
import { hash32 } from '../../lib/hash.ts'
import { BEFORE_ALL_TIMES } from '../../model/task/record.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { QueueTail } from '../dispatch/due-run.ts'
import type { ByteString } from '../store/sorted-lists.ts'
import type { BacklogCheckpoint } from './backlog-checkpoint.ts'
import { LaneRequests } from './backlog-requests.ts'
import type { LiveRun } from './live-run.ts'
import { idOfEntry, timeOfEntry } from './queue-entry.ts'
import { QueuedList } from './queued-list.ts'

/** The fields of a task's definition that select its lane. */
export interface LaneKey {
  readonly queue: string
  readonly tenant: string | undefined
  readonly policy: { readonly priority: number }
}

interface LanesParts {
  readonly dispatcher: () => RunDispatcher<LiveRun>
  readonly requestTurnEnd: () => void
}

/** The lanes of one handler and priority, by tenant. A number identifies a shared lane. */
type Level = Map<string | number, Lane>

const WINDOW_MAX = 4096
const SHARED_LANES = 256
/** Each handler and priority may have this many lanes even if other handlers have used up the limit. */
const GUARANTEED_LANES = 64

export class Lane implements QueueTail {
  readonly name: string
  readonly priority: number
  readonly key: string | number
  readonly list: QueuedList
  readonly #lanes: Lanes
  /** The number of the lane's runs in the dispatcher's queue. */
  queued = 0
  /** The number of tasks that have left the list, and whose records are being read. */
  loading = 0
  /** The weight of the task that left the list last. It estimates the weight of the queued runs. */
  lastWeight = 1
  isListedForRefill = false
  /** True if the tenant's newer tasks may be in its shared lane. */
  precedesSharedLane = false

  constructor(lanes: Lanes, name: string, priority: number, key: string | number) {
    this.#lanes = lanes
    this.name = name
    this.priority = priority
    this.key = key
    this.list = new QueuedList(by => lanes.resized(this, by))
  }

  get isShared(): boolean {
    return typeof this.key === 'number'
  }

  get tenant(): string {
    return typeof this.key === 'number' ? '' : this.key
  }

  get size(): number {
    return this.list.size + this.loading
  }

  /** Returns the entry at this position, or undefined if it does not exist or is not known yet. */
  at(index: number): ByteString | undefined {
    const entry = this.list.at(index)
    return entry !== undefined && this.#lanes.isPositionKnown(this, entry) ? entry : undefined
  }

  addLoading(by: number): void {
    this.loading += by
    if (this.loading < 0)
      throw new InvariantError(`a lane of "${this.name}" is loading ${this.loading} tasks`)
    this.#lanes.resized(this, by)
  }

  headResized(queued: number): void {
    const isShorter = queued < this.queued
    this.queued = queued
    if (isShorter) this.#lanes.requestRefill(this)
  }

  demand(): void {
    this.#lanes.demand(this)
  }
}

export class Lanes {
  readonly requests = new LaneRequests<Lane>()
  readonly #parts: LanesParts
  readonly #max: number
  /** The levels by queue name and priority. */
  readonly #levels = new Map<string, Map<number, Level>>()
  /** The incomplete lanes, each with the due time of its last task. */
  readonly #incomplete = new Map<Lane, number>()
  #scannedUntil = BEFORE_ALL_TIMES
  /** The IDs that the checkpoint lists. Empty once the scan has ended. */
  listed: ReadonlySet<string> = new Set()
  count = 0
  taskCount = 0
  #hasStarted = false

  /** `max` limits both the number of lanes and the weight that they read ahead. */
  constructor(max: number, parts: LanesParts) {
    this.#max = max
    this.#parts = parts
  }

  /** The weight that each lane keeps in the dispatcher. */
  get window(): number {
    return Math.min(WINDOW_MAX, this.#max / 2 / this.count)
  }

  /** Does nothing while the lane has more than half of its window in the dispatcher. */
  requestRefill(lane: Lane): void {
    if (lane.isListedForRefill || lane.queued * lane.lastWeight > this.window / 2) return
    this.requests.addRefill(lane)
  }

  demand(lane: Lane): void {
    if (lane.loading > 0 || this.requests.demanded.has(lane)) return
    this.requests.demanded.add(lane)
    this.#parts.requestTurnEnd()
  }

  /** Returns the lane that a new task would join. */
  find({ queue, policy, tenant = '' }: LaneKey): Lane | undefined {
    const level = this.#levels.get(queue)?.get(policy.priority)
    const own = level?.get(tenant)
    return own?.precedesSharedLane === false ? own : (level?.get(sharedKeyOf(tenant)) ?? own)
  }

  findOwn({ queue, policy, tenant = '' }: LaneKey): Lane | undefined {
    return this.#levels.get(queue)?.get(policy.priority)?.get(tenant)
  }

  /** Returns true if a task that leaves its shared lane must move to its tenant's own lane. */
  mustMove(key: LaneKey): boolean {
    return this.findOwn(key) !== undefined || this.#parts.dispatcher().isTenantPaused(key.queue, key.tenant)
  }

  /** The caller must add a task of this weight to the new lane. A lane is removed with its last task. */
  create({ queue, policy: { priority }, tenant = '' }: LaneKey, weight: number): Lane {
    const lane = this.#add(queue, priority, this.#newKeyOf(queue, priority, tenant))
    lane.lastWeight = weight
    lane.precedesSharedLane = this.#levels.get(queue)?.get(priority)?.has(sharedKeyOf(tenant)) === true
    if (this.#hasStarted) this.#attach(lane)
    return lane
  }

  /** Creates the lanes of the previous engine. Call this before any task is added. */
  restore({ ids, levels }: BacklogCheckpoint): void {
    this.listed = new Set(ids)
    for (const { queue, priority, lanes } of levels)
      for (const [stored, lastDue = BEFORE_ALL_TIMES] of lanes) {
        const key = typeof stored === 'number' ? stored : this.#newKeyOf(queue, priority, stored)
        const lane = this.#levels.get(queue)?.get(priority)?.get(key) ?? this.#add(queue, priority, key)
        this.#incomplete.set(lane, Math.max(lastDue, this.#incomplete.get(lane) ?? lastDue))
      }
  }

  get isAnyIncomplete(): boolean {
    return this.#incomplete.size > 0
  }

  isPositionKnown(lane: Lane, entry: ByteString): boolean {
    if (this.#incomplete.size === 0 || !this.#incomplete.has(lane)) return true
    return timeOfEntry(entry) < this.#scannedUntil || this.listed.has(idOfEntry(entry))
  }

  /** Called when the lanes have all tasks that are due before this time. */
  scanAdvanced(until: number): void {
    this.#scannedUntil = until
    if (!this.#hasStarted || this.#incomplete.size === 0) return
    for (const [lane, lastDue] of this.#incomplete) {
      if (lastDue >= until) continue
      this.#incomplete.delete(lane)
      if (lane.size === 0) this.#remove(lane)
    }
    this.#parts.requestTurnEnd()
  }

  *of(queue: string): Iterable<Lane> {
    for (const level of this.#levels.get(queue)?.values() ?? []) yield* level.values()
  }

  /** Gives the lanes their turns, and returns them in that order. The checkpoint's lanes come first. The others follow by age. */
  start(): Lane[] {
    const others = [...this.#levels.keys()]
      .flatMap(queue => [...this.of(queue)])
      .filter(lane => !this.#incomplete.has(lane))
      .sort((a, b) => (a.list.lowerBound < b.list.lowerBound ? -1 : 1))
    const lanes = [...this.#incomplete.keys(), ...others]
    this.#hasStarted = true
    for (const lane of lanes) this.#attach(lane)
    this.scanAdvanced(this.#scannedUntil)
    return lanes
  }

  resized(lane: Lane, by: number): void {
    const dispatcher = this.#parts.dispatcher()
    this.taskCount += by
    // An incomplete lane can be empty in between, and nothing else would make the reader return to a shared lane.
    if (by > 0 && lane.size === by && this.#hasStarted) this.requestRefill(lane)
    if (by > 0) return dispatcher.hold(lane.name, by)
    if (lane.size === 0 && !this.#incomplete.has(lane)) this.#remove(lane)
    dispatcher.release(lane.name, -by)
  }

  #newKeyOf(queue: string, priority: number, tenant: string): Lane['key'] {
    const hasRoom =
      this.count < this.#max ||
      (this.#levels.get(queue)?.get(priority)?.size ?? 0) < GUARANTEED_LANES ||
      this.#parts.dispatcher().isTenantPaused(queue, tenant)
    return hasRoom ? tenant : sharedKeyOf(tenant)
  }

  #add(queue: string, priority: number, key: Lane['key']): Lane {
    const levels = this.#levels.get(queue) ?? new Map<number, Level>()
    const level: Level = levels.get(priority) ?? new Map()
    if (level.has(key)) throw new InvariantError(`a new lane of "${queue}" would replace an existing lane`)
    const lane = new Lane(this, queue, priority, key)
    this.#levels.set(queue, levels.set(priority, level.set(key, lane)))
    this.count++
    return lane
  }

  #attach(lane: Lane): void {
    if (!lane.isShared) this.#parts.dispatcher().attachTail(lane)
    this.requestRefill(lane)
  }

  #remove(lane: Lane): void {
    const levels = this.#levels.get(lane.name)
    const level = levels?.get(lane.priority)
    if (levels === undefined || level?.get(lane.key) !== lane)
      throw new InvariantError(`a lane of "${lane.name}" was used after its removal`)
    level.delete(lane.key)
    if (level.size === 0) levels.delete(lane.priority)
    if (levels.size === 0) this.#levels.delete(lane.name)
    this.count--
    if (this.count === 0 && this.taskCount !== 0)
      throw new InvariantError(`the backlog has no lane, but counts ${this.taskCount} tasks`)
    if (this.#hasStarted && !lane.isShared) this.#parts.dispatcher().detachTail(lane)
    this.requests.delete(lane)
    // The dispatcher may be waiting for this lane.
    this.#parts.requestTurnEnd()
  }
}

function sharedKeyOf(tenant: string): number {
  return hash32(tenant) % SHARED_LANES
}
