/**
 * Fair queueing for the runs of one handler and priority. Tenants are served round-robin, one run at a time, and each
 * tenant's runs are FIFO. A tenant with a million queued runs therefore delays another tenant by only one run. Runs
 * without a tenant share one queue.
 *
 * A tenant that has reached its limit leaves the rotation, and costs nothing until `unthrottle` is called. The tenant
 * keeps its turn, because in a mesh it is also throttled while its permit is on the way from another node. Otherwise,
 * network timing would decide the order of service.
 *
 * A tenant whose next task is still in its tail also keeps its turn. The other tenants wait until that task is loaded.
 *
 * The tenants beyond the limit on lanes share one place in the rotation. While that place is at the front, each of them
 * is attached and served once.
 */

import { Deque } from '../../lib/collections/deque.ts'
import { Heap } from '../../lib/collections/heap.ts'
import type { Admission } from '../limits/limits.ts'
import { type DueRun, OVERFLOW_TENANT, type QueueTail } from './due-run.ts'

/** Decides whether the tenant's `next` run may start. It is undefined if the task is still in the tenant's tail. */
export type AdmissionCheck = (tenant: string, next: DueRun | undefined, missedTurn: number) => Admission

/** Counts the stale entries of withdrawn runs. All tenant queues of one handler share the counter. */
export interface StaleEntryCounter {
  count: number
}

/** The age of a task in a tail is unknown. The task counts as the oldest, so that it is loaded and compared. */
const IN_TAIL = -1

/** One tenant's FIFO queue. Each entry stores the run's handle, and is stale once the run's handle has changed. */
class TenantQueue<R extends DueRun> {
  readonly tenant: string
  readonly #runs = new Deque<R>()
  readonly #handles = new Deque<number>()
  readonly #staleEntries: StaleEntryCounter
  /** True while the queue is out of the rotation because its tenant has reached a limit. */
  isThrottled = false
  /** Orders the queues that were throttled at their turn. The lowest has waited longest, and 0 means no missed turn. */
  missedTurn = 0
  tail: QueueTail | undefined = undefined

  constructor(tenant: string, withdrawn: StaleEntryCounter) {
    this.tenant = tenant
    this.#staleEntries = withdrawn
  }

  get length(): number {
    return this.#runs.length
  }

  push(run: R): void {
    this.#runs.push(run)
    this.#handles.push(run.handle)
    this.tail?.headResized(this.length)
  }

  unshift(run: R): void {
    this.#runs.unshift(run)
    this.#handles.unshift(run.handle)
  }

  /** Returns a number that is lower the longer the next run has waited, or undefined if the queue is empty. */
  head(): number | undefined {
    for (let run = this.#runs.peek(); run !== undefined; run = this.#runs.peek()) {
      const handle = this.#handles.peek()
      if (run.handle === handle) return run.waitingSince ?? handle
      this.shift()
      this.#staleEntries.count--
    }
    return this.tail === undefined ? undefined : IN_TAIL
  }

  /** Removes and returns the next run, or returns undefined if the queue is empty. */
  take(): R | undefined {
    for (let run = this.#runs.shift(); run !== undefined; run = this.#runs.shift()) {
      if (run.handle === this.#handles.shift()) return run
      this.#staleEntries.count--
    }
    return undefined
  }

  /** Returns the first entry. After `head()`, that entry is not stale. */
  peek(): R | undefined {
    return this.#runs.peek()
  }

  /** Removes the first entry. After `head()`, that entry is not stale. */
  shift(): R {
    this.#handles.shift()
    this.tail?.headResized(this.length - 1)
    return this.#runs.shift() as R
  }

  runs(): R[] {
    const runs = this.#runs.toArray()
    if (this.#staleEntries.count === 0) return runs
    const handles = this.#handles.toArray()
    return runs.filter((run, i) => run.handle === handles[i])
  }

  clearWithdrawn(): void {
    for (let left = this.#runs.length; left > 0; left--) {
      const run = this.#runs.shift() as R
      const handle = this.#handles.shift() as number
      if (run.handle === handle) {
        this.#runs.push(run)
        this.#handles.push(handle)
      } else this.#staleEntries.count--
    }
    this.tail?.headResized(this.length)
  }
}

export class TenantQueues<R extends DueRun> {
  readonly #staleEntries: StaleEntryCounter
  readonly #queues = new Map<string, TenantQueue<R>>()
  /** The unthrottled queues in round-robin order. A queue may be empty if its runs were withdrawn. */
  readonly #rotation = new Deque<TenantQueue<R>>()
  /** The queues that missed their turn and are no longer throttled. They are served before the rotation. */
  readonly #resumed = new Heap<TenantQueue<R>>([], (a, b) => a.missedTurn - b.missedTurn)
  /** The queues that were attached during the overflow's turn. They are served after the resumed queues. */
  readonly #fromOverflow = new Deque<TenantQueue<R>>()
  #missedTurns = 0
  /** The most recently used queue. If only one queue exists, this is always that queue. */
  #lastUsedQueue: TenantQueue<R> | undefined
  /** The queue of a requeued run, which is served once ahead of the rotation. */
  #queueToServeFirst: TenantQueue<R> | undefined

  constructor(withdrawn: StaleEntryCounter) {
    this.#staleEntries = withdrawn
  }

  push(run: R, tenant: string): void {
    this.#queueOf(tenant).push(run)
  }

  /** Queues the run so that it is dispatched next. */
  unshift(run: R, tenant: string): void {
    const queue = this.#queueOf(tenant)
    queue.unshift(run)
    if (!queue.isThrottled) this.#queueToServeFirst = queue
  }

  /** With `isInTurn`, a tenant that has no place in the rotation is served before the rotation. */
  attachTail(tail: QueueTail, isInTurn = false): void {
    const queue = this.#queueOf(tail.tenant, isInTurn ? this.#fromOverflow : this.#rotation)
    queue.tail = tail
    if (queue.isThrottled) tail.setThrottled?.(true)
    tail.headResized(queue.length)
  }

  detachTail({ tenant }: QueueTail): void {
    const queue = this.#queueOf(tenant)
    queue.tail = undefined
    if (queue.isThrottled && queue.head() === undefined) this.#delete(queue)
    // The overflow would keep its turn if it were attached again immediately.
    else if (tenant === OVERFLOW_TENANT && queue === this.#rotation.peek())
      this.#delete(this.#rotation.shift() as TenantQueue<R>)
  }

  runsOf(tenant: string): R[] {
    return this.#queues.get(tenant)?.runs() ?? []
  }

  tailSizeOf(tenant: string): number {
    return this.#queues.get(tenant)?.tail?.size ?? 0
  }

  /** Resumes serving a throttled tenant. */
  unthrottle(tenant: string): void {
    const queue = this.#queues.get(tenant)
    if (queue?.isThrottled !== true) return
    queue.isThrottled = false
    queue.tail?.setThrottled?.(false)
    this.#resumed.push(queue)
  }

  /** Returns a number that is lower the longer the next run has waited, or undefined if no run can be dispatched. */
  head(): number | undefined {
    return this.#next()?.head()
  }

  /** Removes and returns the next run that `admit` allows. */
  take(admit?: AdmissionCheck): R | undefined {
    // Fast path: most handlers have no tenants, so there is nothing to rotate.
    if (admit === undefined && this.#queues.size === 1 && this.#lastUsedQueue?.tail === undefined)
      return this.#lastUsedQueue?.take()
    for (let queue = this.#next(); queue !== undefined; queue = this.#next()) {
      const isUnlimited = admit === undefined || queue.tenant === OVERFLOW_TENANT
      const resumedCount = this.#resumed.length
      const admission = isUnlimited ? 'yes' : admit(queue.tenant, queue.peek(), queue.missedTurn)
      // The check can unthrottle other tenants, for example if a temporary rate has ended. The front has then changed.
      if (this.#resumed.length !== resumedCount) continue
      if (admission === 'all') return undefined
      if (admission === 'yes' && queue.length === 0) return void queue.tail?.demand()
      const isFirst = queue === this.#queueToServeFirst
      this.#queueToServeFirst = undefined
      if (!isFirst) this.#leaveFront()
      if (admission === 'yes') {
        const run = queue.shift()
        if (!isFirst) this.#rotate(queue)
        return run
      }
      if (isFirst) continue
      queue.isThrottled = true
      queue.tail?.setThrottled?.(true)
      queue.missedTurn ||= ++this.#missedTurns
    }
    return undefined
  }

  /** Lists each tenant's queued runs. The tenants are in round-robin order. */
  runs(): R[][] {
    return [...this.#queues.values()]
      .filter(queue => queue.missedTurn > 0)
      .sort((a, b) => a.missedTurn - b.missedTurn)
      .concat(this.#fromOverflow.toArray(), this.#rotation.toArray())
      .map(queue => queue.runs())
  }

  clearWithdrawn(): void {
    for (const queue of this.#queues.values()) {
      queue.clearWithdrawn()
      if (queue.isThrottled && queue.head() === undefined) this.#delete(queue)
    }
  }

  /** Returns the next non-empty queue in the rotation. */
  #next(): TenantQueue<R> | undefined {
    if (this.#queueToServeFirst !== undefined) {
      if (this.#queueToServeFirst.head() !== undefined) return this.#queueToServeFirst
      this.#queueToServeFirst = undefined
    }
    for (let queue = this.#front(); queue !== undefined; queue = this.#front()) {
      if (queue.head() !== undefined) return queue
      this.#leaveFront()
      this.#delete(queue)
    }
    return undefined
  }

  #front(): TenantQueue<R> | undefined {
    return this.#resumed.peek() ?? this.#fromOverflow.peek() ?? this.#rotation.peek()
  }

  #leaveFront(): void {
    if ((this.#resumed.pop() ?? this.#fromOverflow.shift()) === undefined) this.#rotation.shift()
  }

  #rotate(queue: TenantQueue<R>): void {
    queue.missedTurn = 0
    if (queue.head() === IN_TAIL) queue.tail?.turnEnded?.()
    if (queue.head() === undefined) this.#delete(queue)
    else this.#rotation.push(queue)
  }

  #queueOf(tenant: string, order: Deque<TenantQueue<R>> = this.#rotation): TenantQueue<R> {
    if (this.#lastUsedQueue?.tenant === tenant) return this.#lastUsedQueue
    let queue = this.#queues.get(tenant)
    if (queue === undefined) {
      queue = new TenantQueue<R>(tenant, this.#staleEntries)
      this.#queues.set(tenant, queue)
      order.push(queue)
    }
    this.#lastUsedQueue = queue
    return queue
  }

  #delete({ tenant }: TenantQueue<R>): void {
    this.#queues.delete(tenant)
    // The fast path in `take` needs `#lastUsedQueue` to be the only remaining queue.
    if (this.#queues.size === 1) for (const queue of this.#queues.values()) this.#lastUsedQueue = queue
    else if (this.#lastUsedQueue?.tenant === tenant) this.#lastUsedQueue = undefined
  }
}
