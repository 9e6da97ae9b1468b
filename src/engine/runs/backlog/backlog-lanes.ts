/**
 * The lanes of the backlog. A lane lists the waiting tasks of one handler, priority and tenant in due order. It is the
 * tail of that tenant's queue in the dispatcher.
 *
 * Each lane needs memory, so their number is limited. The tasks of further tenants wait in an overflow
 * (backlog-overflow.ts). While a handler and priority have an overflow, only that overflow creates their lanes.
 *
 * After a restart or a takeover, a lane may lack stored tasks (lane-cursors.ts). It then keeps its turn even while it is
 * empty, and offers only tasks that no unread task can precede.
 */

import { InvariantError } from '../../../errors.ts'
import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import type { QueueTail } from '../../dispatch/due-run.ts'
import { type LaneKey, lanePrefixOf } from '../../store/indexes/lane-index.ts'
import type { ByteString } from '../../store/sorted-lists.ts'
import type { LiveRun } from '../live-run.ts'
import { LaneRequests } from './backlog-requests.ts'
import type { LaneCursors } from './lane-cursors.ts'
import { QueuedList } from './queued-list.ts'

/** The overflow from which an open lane gets its entries (backlog-overflow.ts). */
export interface LaneSource {
  tryName(lane: Lane, key: LaneKey): boolean
  mayFill(lane: Lane): boolean
  fill(lane: Lane): void
  laneThrottled(lane: Lane, isThrottled: boolean): void
  laneServed(lane: Lane): void
  laneEmptied(lane: Lane): void
}

interface LanesParts {
  readonly dispatcher: () => RunDispatcher<LiveRun>
  readonly cursors: () => LaneCursors | undefined
  readonly requestTurnEnd: () => void
}

/** The ordinary lanes of one handler and priority, by tenant. */
type Level = Map<string, Lane>

const WINDOW_MAX = 4096
/** Each handler and priority may have this many lanes even if other handlers have used up the limit. */
const GUARANTEED_LANES_MAX = 64
/** The guarantee is at most this multiple of the limit, but at least one lane. */
const GUARANTEE_FACTOR_MAX = 8

export class Lane implements QueueTail {
  readonly name: string
  readonly priority: number
  /** Only an overflow changes the tenant, when it names the lane. */
  tenant: string
  readonly list: QueuedList
  readonly #lanes: Lanes
  /** The number of the lane's runs in the dispatcher's queue. */
  queued = 0
  /** The number of tasks that have left the list, and whose records are being read. */
  loading = 0
  /** The weight of the task that left the list last. It estimates the weight of the queued runs. */
  lastWeight = 1
  isListedForRefill = false
  /** False until an open lane knows its tenant. The lane is not in the dispatcher's rotation until then. */
  isNamed = true
  /** Undefined for an ordinary lane. */
  overflow: LaneSource | undefined = undefined
  #prefix: ByteString | undefined

  constructor(lanes: Lanes, name: string, priority: number, tenant: string) {
    this.#lanes = lanes
    this.name = name
    this.priority = priority
    this.tenant = tenant
    this.list = new QueuedList(by => lanes.resized(this, by))
  }

  /** The prefix of the lane's keys in the lane index. */
  get prefix(): ByteString {
    this.#prefix ??= lanePrefixOf({ queue: this.name, tenant: this.tenant, policy: this })
    return this.#prefix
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

  setThrottled(isThrottled: boolean): void {
    this.overflow?.laneThrottled(this, isThrottled)
  }

  turnEnded(): void {
    this.overflow?.laneServed(this)
  }
}

export class Lanes {
  readonly requests = new LaneRequests<Lane>()
  readonly #parts: LanesParts
  readonly #max: number
  /** The levels by queue name and priority. */
  readonly #levels = new Map<string, Map<number, Level>>()
  readonly guaranteedCount: number
  /** The lanes that have been empty while they lacked stored tasks. */
  readonly #emptied = new Set<Lane>()
  /** The number of lanes, including the open lanes of the overflows. */
  count = 0
  #openCount = 0
  taskCount = 0
  #hasStarted = false

  /** `max` limits both the number of lanes and the weight that they read ahead. */
  constructor(max: number, parts: LanesParts) {
    this.#max = max
    this.guaranteedCount = Math.min(GUARANTEED_LANES_MAX, max * GUARANTEE_FACTOR_MAX) || 1
    this.#parts = parts
  }

  get hasStarted(): boolean {
    return this.#hasStarted
  }

  get ordinaryCount(): number {
    return this.count - this.#openCount
  }

  /** The weight that each lane keeps in the dispatcher. */
  get window(): number {
    return Math.min(WINDOW_MAX, this.#max / 2 / this.count)
  }

  /** Does nothing while the lane has more than half of its window in the dispatcher. */
  requestRefill(lane: Lane): void {
    if (lane.isListedForRefill || lane.queued * lane.lastWeight > this.window / 2) return
    if (lane.isNamed) this.requests.addRefill(lane)
  }

  demand(lane: Lane): void {
    if (lane.loading > 0 || this.requests.demanded.has(lane)) return
    this.requests.demanded.add(lane)
    this.#parts.requestTurnEnd()
  }

  /** Returns the tenant's ordinary lane. */
  find({ queue, policy, tenant = '' }: LaneKey): Lane | undefined {
    return this.#levels.get(queue)?.get(policy.priority)?.get(tenant)
  }

  /** The caller must add a task of this weight to the new lane. A lane is removed with its last task. */
  create({ queue, policy: { priority }, tenant = '' }: LaneKey, weight: number): Lane {
    const lane = this.#add(queue, priority, tenant)
    lane.lastWeight = weight
    if (this.#hasStarted) this.attach(lane)
    return lane
  }

  get isCatchingUp(): boolean {
    return this.#parts.cursors() !== undefined
  }

  isPositionKnown(lane: Lane, entry: ByteString): boolean {
    const cursors = this.#parts.cursors()
    return cursors === undefined || (lane.isNamed && cursors.mayOffer(lane.prefix, entry))
  }

  /** Returns true if the lane index may have due tasks that belong to the lane. */
  lacksTasks(lane: Lane): boolean {
    return lane.isNamed && this.#parts.cursors()?.isExhausted(lane.prefix) === false
  }

  /** Requests stored tasks if one of them may be the lane's next task. */
  requestStored(lane: Lane): void {
    const { list } = lane
    const isUnknown = list.size === 0 || (list.at(0) !== undefined && lane.at(0) === undefined)
    if (isUnknown && this.lacksTasks(lane)) this.#parts.cursors()?.requestUntilQueued(lane.prefix)
  }

  removeExhausted(): void {
    for (const lane of this.#emptied) {
      if (lane.size > 0) this.#emptied.delete(lane)
      else if (!this.lacksTasks(lane)) this.#remove(lane)
    }
  }

  /** Omits the open lanes of the overflows. */
  *of(queue: string): Iterable<Lane> {
    for (const level of this.#levels.get(queue)?.values() ?? []) yield* level.values()
  }

  /** Gives the lanes their turns by age, and returns them in that order. */
  start(): Lane[] {
    const lanes = [...this.#levels.keys()]
      .flatMap(queue => [...this.of(queue)])
      .sort((a, b) => (a.list.lowerBound < b.list.lowerBound ? -1 : 1))
    this.#hasStarted = true
    for (const lane of lanes) this.attach(lane)
    return lanes
  }

  resized(lane: Lane, by: number): void {
    const dispatcher = this.#parts.dispatcher()
    this.taskCount += by
    // An open lane, or a lane that lacks stored tasks, can be empty in between.
    if (by > 0 && lane.size === by && this.#hasStarted) this.requestRefill(lane)
    if (by > 0) return dispatcher.queues.hold(lane.name, by)
    if (lane.size === 0 && lane.overflow !== undefined) lane.overflow.laneEmptied(lane)
    else if (lane.size === 0 && this.lacksTasks(lane)) this.#emptied.add(lane)
    else if (lane.size === 0) this.#remove(lane)
    dispatcher.queues.release(lane.name, -by)
  }

  /** Returns true if the handler and priority may have another ordinary lane. */
  hasRoom(queue: string, priority: number): boolean {
    return (
      this.ordinaryCount < this.#max ||
      (this.#levels.get(queue)?.get(priority)?.size ?? 0) < this.guaranteedCount
    )
  }

  attach(lane: Lane, isInTurn = false): void {
    this.#parts.dispatcher().queues.attachTail(lane, isInTurn)
    this.requestRefill(lane)
  }

  /** Counts a new open lane. */
  opened(): void {
    this.count++
    this.#openCount++
  }

  /** Removes an empty open lane. */
  close(lane: Lane): void {
    this.#openCount--
    this.#drop(lane)
  }

  /** The overflow must have no entry of the open lane's tenant. */
  makeOrdinary(lane: Lane): void {
    lane.overflow = undefined
    this.#openCount--
    this.#addToLevel(lane)
  }

  #add(queue: string, priority: number, tenant: string): Lane {
    const lane = new Lane(this, queue, priority, tenant)
    this.#addToLevel(lane)
    this.count++
    return lane
  }

  #addToLevel(lane: Lane): void {
    const { name, priority, tenant } = lane
    const levels = this.#levels.get(name) ?? new Map<number, Level>()
    const level: Level = levels.get(priority) ?? new Map()
    if (level.has(tenant)) throw new InvariantError(`a new lane of "${name}" would replace an existing lane`)
    this.#levels.set(name, levels.set(priority, level.set(tenant, lane)))
  }

  #remove(lane: Lane): void {
    const levels = this.#levels.get(lane.name)
    const level = levels?.get(lane.priority)
    if (levels === undefined || level?.get(lane.tenant) !== lane)
      throw new InvariantError(`a lane of "${lane.name}" was used after its removal`)
    level.delete(lane.tenant)
    if (level.size === 0) levels.delete(lane.priority)
    if (levels.size === 0) this.#levels.delete(lane.name)
    this.#drop(lane)
  }

  #drop(lane: Lane): void {
    this.count--
    if (this.count === 0 && this.taskCount !== 0)
      throw new InvariantError(`the backlog has no lane, but counts ${this.taskCount} tasks`)
    if (this.#hasStarted && lane.isNamed) this.#parts.dispatcher().queues.detachTail(lane)
    this.requests.delete(lane)
    this.#emptied.delete(lane)
    // The dispatcher may be waiting for this lane.
    this.#parts.requestTurnEnd()
  }
}
