/**
 * The run queues of all handlers. The queues are served round-robin, so a busy handler does not starve the others. A queue whose handler
 * has no worker leaves the rotation, and is reported once.
 */

import { InvariantError } from '../../errors.ts'
import { Deque } from '../../lib/collections/deque.ts'
import { LastLookupCachingMap } from '../../lib/collections/fast-maps.ts'
import type { PayloadWeigher } from '../../model/task/payload-weight.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import type { DueRun, HandlerQueue, OwnRunsHost, QueueTail } from './due-run.ts'
import { RunQueue } from './run-queue.ts'
import { WorkerGaps } from './worker-gaps.ts'
import type { Workers } from './workers.ts'

/** Maximum runs of one handler that are dispatched before the next handler's turn. */
const BATCH_MAX = 64
/** The fraction of the capacity that a handler's forwarded runs may use even if the queues are full. */
const FORWARDED_RESERVE_FRACTION = 1 / 256
/** The fraction of the capacity that one queue may use for shell commands that no worker allows. */
const FORBIDDEN_FRACTION = 1 / 10

export class HandlerQueues<R extends DueRun> {
  /** True while a host may be restarting. A forbidden command then waits as if its host were busy. */
  expectsHosts = false
  readonly #queueMax: number
  readonly #weigh: PayloadWeigher
  readonly #workers: Pick<Workers<R>, 'hasHandler' | 'freeCapacity'>
  readonly #host: Pick<OwnRunsHost<R>, 'noWorker'>
  /** The queues by handler name. */
  readonly #queues = new LastLookupCachingMap<string, RunQueue<R>>()
  /** The non-empty queues whose handler has a worker, in round-robin order. */
  readonly #rotation = new Deque<RunQueue<R>>()
  #priorityFloors: ReadonlyMap<string, number> = new Map()
  #queuedCount = 0
  #queuedWeight = 0

  constructor(queueMax: number, weigh: PayloadWeigher, workers: Workers<R>, host: OwnRunsHost<R>) {
    this.#queueMax = queueMax
    this.#weigh = weigh
    this.#workers = workers
    this.#host = host
  }

  get queuedCount(): number {
    return this.#queuedCount
  }

  /**
   * How many more runs of a handler fit. A handler may queue as many runs as there is room left for the other handlers, so one handler
   * without a worker takes at most half of the capacity, and two take a third each. The same rule applies to the tenants of a handler.
   * Capacity is measured in weight, so fewer runs fit if their payloads are large.
   */
  roomFor(name: string, tenant?: string): number {
    const queue = this.#queues.get(name)
    const free = this.#queueMax - this.#queuedWeight - (queue?.weight ?? 0)
    const isShared = queue !== undefined && (tenant !== undefined || queue.hasTenants)
    return Math.max(0, isShared ? free - queue.weightOf(tenant) : free)
  }

  /** Like `roomFor`, for other engines' runs. They have no lane, and this engine's backlog can keep the queues full. */
  forwardedRoomFor(name: string): number {
    const reserve = Math.ceil(this.#queueMax * FORWARDED_RESERVE_FRACTION) || 1
    return Math.max(this.roomFor(name), reserve - (this.#queues.get(name)?.forwardedWeight ?? 0))
  }

  /** A handler may read ahead a third of the free capacity, including `extra`. An empty queue always has room for one run. */
  readAheadRoomFor(name: string, extra: number): number {
    const weight = this.#queues.get(name)?.weight ?? 0
    return Math.max(weight === 0 ? 1 : 0, this.#queueMax + extra - this.#queuedWeight - 2 * weight)
  }

  /** Like `readAheadRoomFor`, for an overflow's runs. They may fill half of the capacity, because reading ahead already fills a third. */
  hasOverflowRoom(name: string, extra: number): boolean {
    return this.#queueMax + extra > this.#queuedWeight + (this.#queues.get(name)?.weight ?? 0)
  }

  /** True if the queue may park another run that no worker allows. */
  hasForbiddenRoom({ parked }: RunQueue<R>): boolean {
    return this.expectsHosts || (parked?.forbiddenWeight ?? 0) < this.#queueMax * FORBIDDEN_FRACTION
  }

  /** True if the queue may park another run whose workers are busy. Such runs may fill half of the queue. */
  hasParkingRoom({ parked }: RunQueue<R>): boolean {
    if (parked === undefined) return true
    return parked.busyWeight + (this.expectsHosts ? parked.forbiddenWeight : 0) < this.#queueMax / 2
  }

  /**
   * Makes the tail's tasks take part in the start order. The caller must count them with `hold`. With `isInTurn`, the
   * tenant is served in the current turn of the overflow.
   */
  attachTail(tail: QueueTail, isInTurn = false): void {
    const queue = this.#queueOf(tail.name)
    queue.attachTail(tail, isInTurn)
    if (queue.held > 0 && !queue.reportedNoWorker) this.#joinRotation(queue)
  }

  detachTail(tail: QueueTail): void {
    const queue = this.#queueOf(tail.name)
    queue.detachTail(tail)
    if (!queue.inRotation && !this.#workers.hasHandler(queue.name)) this.#deleteIfEmpty(queue.name)
  }

  /** Lists this engine's queued runs of the tail's tenant and priority. */
  runsAheadOf(tail: QueueTail): R[] {
    return this.#queueOf(tail.name).runsAheadOf(tail)
  }

  /** Makes this engine's runs wait if their priority is below the floor of their queue. Replaces the earlier floors. */
  setPriorityFloors(floors: ReadonlyMap<string, number>): void {
    const names = [...this.#priorityFloors.keys(), ...floors.keys()]
    this.#priorityFloors = floors
    for (const name of names) {
      const queue = this.#queues.get(name)
      if (queue !== undefined) queue.priorityFloor = floors.get(name)
    }
  }

  /**
   * Counts a due run that is waiting outside the dispatcher's queue. The count appears in the warning about a handler
   * that has no worker.
   */
  hold(name: string, count = 1): void {
    const queue = this.#queueOf(name)
    queue.held += count
    if (!queue.reportedNoWorker) this.#joinRotation(queue)
  }

  /** Stops counting a run that `hold` counted, because the run is about to be queued or is no longer needed. */
  release(name: string, count = 1): void {
    const queue = this.#queues.get(name)
    if (queue === undefined || queue.held < count)
      throw new InvariantError(
        `a run of handler "${name}" was released, but the count of held runs is ${queue?.held}`,
      )
    queue.held -= count
    if (queue.reportedNoWorker) this.#deleteIfEmpty(queue.name)
  }

  /** Adds the run to the end of its handler's queue, or with `isFirst` to the front. */
  add(run: R, isFirst: boolean): void {
    const queue = this.#queueOf(run.name)
    run.place = 'queued'
    run.queue = queue
    run.queuedWeight = this.#weigh(run.payloadBytes)
    this.#queuedCount++
    this.#queuedWeight += run.queuedWeight
    if (!queue.reportedNoWorker) this.#joinRotation(queue)
    if (isFirst) queue.unshift(run)
    else queue.push(run)
  }

  /** Records that the run was shifted from its queue to be dispatched. */
  dequeued(run: R): void {
    this.#queuedCount--
    this.#queuedWeight -= run.queuedWeight
    run.queue = undefined
  }

  withdraw(run: R, queue: HandlerQueue): void {
    this.#queuedCount--
    this.#queuedWeight -= run.queuedWeight
    queue.withdraw(run)
    if (queue.reportedNoWorker) this.#deleteIfEmpty(queue.name)
  }

  unthrottle(name: string, tenant: string | undefined): void {
    for (const queue of this.#queues.values()) if (handlerOf(queue.name) === name) queue.unthrottle(tenant)
  }

  /** Returns all parked runs to their queues, because other workers may allow their commands now. */
  unparkAll(onForbidden: (run: R) => void): void {
    for (const queue of this.#queues.values()) {
      for (const run of queue.parked?.forbiddenRuns ?? []) onForbidden(run)
      for (const run of queue.parked?.runs().reverse() ?? []) queue.unpark(run)
    }
  }

  /** Serves the queues until none makes progress. `dispatch` takes at most `max` runs from a queue, and returns how many it took. */
  serve(dispatch: (queue: RunQueue<R>, max: number) => number): void {
    if (this.#rotation.length === 0) return
    // When workers have little room, each handler gets an equal share.
    const turn = Math.min(
      BATCH_MAX,
      Math.max(1, Math.floor(this.#workers.freeCapacity / this.#rotation.length)),
    )
    for (let idle = 0; idle < this.#rotation.length; ) {
      const queue = this.#rotation.shift() as RunQueue<R>
      const count = dispatch(queue, turn)
      if (count > 0) idle = 0
      if (queue.hasRuns && (count > 0 || this.#workers.hasHandler(queue.name))) {
        this.#rotation.push(queue)
        if (count === 0) idle++
      } else this.#leaveRotation(queue)
    }
  }

  /** A worker has announced the handler. */
  workerAdded(name: string, now: number): void {
    const queue = this.#queues.get(name)
    queue?.workerGaps?.end(now)
    if (queue?.reportedNoWorker !== true) return
    queue.reportedNoWorker = false
    this.#joinRotation(queue)
    this.#host.noWorker(name, 0)
  }

  /** A worker no longer runs the handler. A queue that is in the rotation is checked on its next turn. */
  workerRemoved(name: string, now: number): void {
    const queue = this.#queues.get(name)
    if (queue === undefined) return
    this.#beginGapIfUnserved(queue, now)
    if (!queue.inRotation && !queue.reportedNoWorker) this.#leaveRotation(queue)
  }

  #beginGapIfUnserved(queue: RunQueue<R>, from: number): void {
    if (this.#workers.hasHandler(queue.name)) return
    queue.workerGaps ??= new WorkerGaps()
    queue.workerGaps.begin(from)
  }

  /** If the handler's waiting tasks had no worker at `at`, returns when they got one, or Infinity. In epoch ms. */
  withoutWorkerUntil(name: string, at: number): number | undefined {
    const queue = this.#queues.get(name)
    return queue === undefined ? Number.POSITIVE_INFINITY : queue.workerGaps?.endOf(at)
  }

  withoutWorker(): Array<{ name: string; waiting: number }> {
    return [...this.#queues.values()]
      .map(({ name, due, parked }) => ({
        name,
        waiting: this.#workers.hasHandler(name) ? (parked?.withoutWorkerCount ?? 0) : due,
      }))
      .filter(({ waiting }) => waiting > 0)
  }

  /** Returns the number of due runs per handler. */
  waitingRuns(): ReadonlyMap<string, number> {
    return new Map([...this.#queues.values()].map(({ name, due }) => [name, due]))
  }

  /** Returns `ownWaiting` for every handler that has waiting runs. */
  ownWaitingByHandler(): Map<string, number> {
    const lengths = new Map<string, number>()
    for (const { name, ownWaiting, held } of this.#queues.values()) {
      const handler = handlerOf(name)
      if (ownWaiting + held > 0) lengths.set(handler, (lengths.get(handler) ?? 0) + ownWaiting + held)
    }
    return lengths
  }

  /**
   * Counts a handler's due runs that this engine owns. With `tenant`, counts only that tenant's queued runs ('' means
   * no tenant).
   */
  ownWaiting(name: string, tenant?: string): number {
    let waiting = 0
    for (const queue of this.#queues.values()) {
      if (handlerOf(queue.name) !== name) continue
      waiting +=
        tenant === undefined
          ? queue.ownWaiting + queue.held
          : queue.waitingOf(tenant === '' ? undefined : tenant) + queue.tailSizeOf(tenant)
    }
    return waiting
  }

  /** Lists the runs in one queue that this engine owns, with one list for each priority and tenant. */
  ownRuns(name: string): R[][] {
    return this.#queues.get(name)?.ownRuns() ?? []
  }

  /** Counts a handler's queued runs, except parked runs. */
  waiting(name: string): number {
    const queue = this.#queues.get(name)
    return queue === undefined ? 0 : queue.waiting - (queue.parked?.size ?? 0)
  }

  /** Counts the queued runs that wait for room among the parked runs. */
  blocked(name: string): number {
    const queue = this.#queues.get(name)
    return queue?.parked === undefined || this.hasParkingRoom(queue)
      ? 0
      : queue.ownWaiting - queue.parked.ownCount
  }

  #queueOf(name: string): RunQueue<R> {
    let queue = this.#queues.get(name)
    if (queue === undefined) {
      queue = new RunQueue<R>(name)
      this.#beginGapIfUnserved(queue, Number.NEGATIVE_INFINITY)
      queue.priorityFloor = this.#priorityFloors.get(name)
      this.#queues.set(name, queue)
    }
    return queue
  }

  #deleteIfEmpty(name: string): void {
    if (this.#queues.get(name)?.isEmpty === true) this.#queues.delete(name)
  }

  #joinRotation(queue: RunQueue<R>): void {
    if (queue.inRotation) return
    queue.inRotation = true
    this.#rotation.push(queue)
  }

  /** Removes a queue from the rotation, because it is empty or no worker has its handler. */
  #leaveRotation(queue: RunQueue<R>): void {
    queue.inRotation = false
    if (this.#workers.hasHandler(queue.name)) return
    if (queue.due === 0) return this.#deleteIfEmpty(queue.name)
    queue.reportedNoWorker = true
    this.#host.noWorker(queue.name, queue.due)
  }
}
