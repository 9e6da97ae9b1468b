/**
 * The queue of one handler's runs. Higher priorities go first. Within a priority, tenants are served round-robin
 * (tenant-queues.ts), and each tenant's runs are FIFO. To prevent starvation, one in every LOW_PRIORITY_INTERVAL runs is
 * the oldest run of a lower priority.
 *
 * Withdrawing a run is O(1), because it leaves a stale entry that is skipped later. An entry is stale if its handle
 * differs from the run's, which changes with every offer. The queue is compacted when most entries are stale.
 *
 * Forwarded runs have separate queues. They cannot go to a remote worker, so they must not block runs that can.
 * Forwarded and own runs alternate, so that local work does not starve other engines.
 */

import type { DueRun, HandlerQueue, QueueTail } from './due-run.ts'
import { ParkedRuns } from './parked-runs.ts'
import { type AdmissionCheck, type StaleEntryCounter, TenantQueues } from './tenant-queues.ts'
import type { WorkerGaps } from './worker-gaps.ts'

/** The queue is compacted when stale entries outnumber live entries by more than this. */
const EXCESS_STALE_ENTRIES_MAX = 64
/** While runs of a lower priority are waiting, they get one in this many dispatches. */
export const LOW_PRIORITY_INTERVAL = 20
/** The queue key for runs without a tenant. */
const NO_TENANT = ''

interface PriorityLevel<R extends DueRun> {
  readonly priority: number
  readonly own: TenantQueues<R>
  readonly forwarded: TenantQueues<R>
}

export class RunQueue<R extends DueRun> implements HandlerQueue {
  readonly name: string
  /** Sorted by descending priority. Most queues have only one priority. */
  #priorities: Array<PriorityLevel<R>> = []
  readonly #staleEntries: StaleEntryCounter = { count: 0 }
  #waiting = 0
  #forwardedWaiting = 0
  #tailCount = 0
  /** The number of queued runs per tenant, excluding runs without a tenant. */
  readonly #countByTenant = new Map<string, number>()
  #withTenantCount = 0
  #weight = 0
  #forwardedWeight = 0
  /** For each tenant with large payloads, how much the weight of its queued runs exceeds their number. */
  readonly #extraWeightByTenant = new Map<string, number>()
  /** The number of runs dispatched ahead of lower priorities since a lower priority was last served. */
  #highPriorityStreak = 0
  #lastRunWasForwarded = true
  /** The number of due runs that wait outside this queue, for a worker with the handler or for queue capacity. */
  held = 0
  /** True while this queue is in the round-robin rotation of handlers. */
  inRotation = false
  /** True if the user has been warned that no worker has this handler. */
  reportedNoWorker = false
  /** Undefined if the queue has always had a worker. */
  workerGaps: WorkerGaps | undefined = undefined
  /** This engine's runs of a lower priority wait, because a task of this priority may be about to join the queue. */
  priorityFloor: number | undefined = undefined
  /** Parked runs still count as waiting, and use the queue's capacity. */
  parked: ParkedRuns<R> | undefined = undefined

  constructor(name: string) {
    this.name = name
  }

  get waiting(): number {
    return this.#waiting
  }

  /** True if there is a queued run, or a tail from which a run can be demanded. */
  get hasRuns(): boolean {
    return this.#waiting + this.#tailCount > 0
  }

  /** A tail can be attached before it has any task. */
  get isEmpty(): boolean {
    return this.due + this.#tailCount === 0
  }

  /** The number of this engine's runs that could start next. Each tail counts as one run. */
  get ownStartable(): number {
    return this.ownWaiting + this.#tailCount - (this.parked?.ownCount ?? 0)
  }

  /** The number of runs that need a worker, whether queued or held outside the queue. */
  get due(): number {
    return this.#waiting + this.held
  }

  /** The number of queued runs that this engine owns. They may go to any worker. */
  get ownWaiting(): number {
    return this.#waiting - this.#forwardedWaiting
  }

  /** The number of entries, including stale ones. */
  get length(): number {
    return this.#waiting + this.#staleEntries.count
  }

  /** Counts the tenant's queued runs. An undefined `tenant` means the runs without a tenant. */
  waitingOf(tenant: string | undefined): number {
    return tenant === undefined
      ? this.#waiting - this.#withTenantCount
      : (this.#countByTenant.get(tenant) ?? 0)
  }

  /** Counts the tasks in the tenant's tails. */
  tailSizeOf(tenant: string): number {
    return this.#priorities.reduce((sum, { own }) => sum + own.tailSizeOf(tenant), 0)
  }

  attachTail(tail: QueueTail, isInTurn = false): void {
    this.#tailCount++
    this.#priorityOf(tail.priority).own.attachTail(tail, isInTurn)
  }

  detachTail(tail: QueueTail): void {
    this.#tailCount--
    this.#priorityOf(tail.priority).own.detachTail(tail)
  }

  runsAheadOf({ priority, tenant }: QueueTail): R[] {
    return this.#priorityOf(priority).own.runsOf(tenant)
  }

  /** The total weight of the queued runs. */
  get weight(): number {
    return this.#weight
  }

  get forwardedWeight(): number {
    return this.#forwardedWeight
  }

  /** Returns the weight of the tenant's queued runs. An undefined `tenant` means the runs without a tenant. */
  weightOf(tenant: string | undefined): number {
    return this.waitingOf(tenant) + (this.#extraWeightByTenant.get(tenant ?? NO_TENANT) ?? 0)
  }

  /** True if any queued run has a tenant. */
  get hasTenants(): boolean {
    return this.#withTenantCount > 0
  }

  /** Lists the queued runs that this engine owns, with one list for each priority and tenant. Parked runs have separate lists. */
  ownRuns(): R[][] {
    const parked = this.parked?.runs().filter(run => !run.isForwarded) ?? []
    const parkedLists = Map.groupBy(parked, ({ priority, tenant = NO_TENANT }) => `${priority} ${tenant}`)
    return [...this.#priorities.flatMap(({ own }) => own.runs()), ...parkedLists.values()]
  }

  push(run: R): void {
    this.#tenantQueuesOf(run).push(run, run.tenant ?? NO_TENANT)
    this.#incrementCounts(run)
  }

  /** Puts a run before the others of its priority. */
  unshift(run: R): void {
    this.#tenantQueuesOf(run).unshift(run, run.tenant ?? NO_TENANT)
    this.#incrementCounts(run)
  }

  /** Takes back a run that was just shifted, and keeps it out of the order until `unpark`. */
  park(run: R, workers: readonly number[]): void {
    this.parked ??= new ParkedRuns()
    this.parked.add(run, workers)
    this.#incrementCounts(run)
  }

  /** Puts a parked run before the others of its priority. */
  unpark(run: R): void {
    this.parked?.delete(run)
    this.#decrementCounts(run)
    this.unshift(run)
  }

  /** Resumes serving a tenant that a limit had throttled. An undefined `tenant` means the runs without a tenant. */
  unthrottle(tenant: string | undefined): void {
    for (const { own } of this.#priorities) own.unthrottle(tenant ?? NO_TENANT)
  }

  /** Removes and returns the next run. Forwarded runs bypass `admit`. */
  shift(admit?: AdmissionCheck): R | undefined {
    if (this.#forwardedWaiting === 0) return this.shiftOwn(admit)
    const levels = this.#levelsToServe(true)
    let isOwnBlocked = false
    for (const { priority, own, forwarded } of levels) {
      const isBelowFloor = this.#isBelowFloor(priority)
      const startable = isOwnBlocked || isBelowFloor ? undefined : own
      const run = this.#lastRunWasForwarded
        ? (startable?.take(admit) ?? forwarded.take())
        : (forwarded.take() ?? startable?.take(admit))
      if (run !== undefined) {
        this.#countDispatch(levels)
        return this.#recordDequeued(run)
      }
      if (isBelowFloor || own.head() === undefined) continue
      // The level waits for a tail or a permit. Forwarded runs may hold that permit, so only they can go ahead.
      if (admit === undefined) break
      isOwnBlocked = true
    }
    return undefined
  }

  /** Removes and returns the next run that this engine owns. */
  shiftOwn(admit?: AdmissionCheck): R | undefined {
    if (this.#priorities.length === 1 && this.priorityFloor === undefined) {
      const run = (this.#priorities[0] as PriorityLevel<R>).own.take(admit)
      return run === undefined ? undefined : this.#recordDequeued(run)
    }
    const levels = this.#levelsToServe(false)
    for (const { priority, own } of levels) {
      if (this.#isBelowFloor(priority)) continue
      const run = own.take(admit)
      if (run !== undefined) {
        this.#countDispatch(levels)
        return this.#recordDequeued(run)
      }
      // A limit blocks all tenants, or the next task is being loaded. A lower priority must not take its place.
      if (own.head() !== undefined) break
    }
    return undefined
  }

  /** Records that a queued run was withdrawn. The caller must already have changed the run's handle. */
  withdraw(run: R): void {
    this.#decrementCounts(run)
    if (this.parked?.delete(run) !== true) this.#staleEntries.count++
    if (!this.hasRuns) {
      this.#priorities = []
      this.#staleEntries.count = 0
    } else if (this.#staleEntries.count > this.#waiting + EXCESS_STALE_ENTRIES_MAX) this.#clearWithdrawn()
  }

  #isBelowFloor(priority: number): boolean {
    return this.priorityFloor !== undefined && priority < this.priorityFloor
  }

  /** Returns the priority levels in the order in which to try them for this dispatch. */
  #levelsToServe(withForwarded: boolean): ReadonlyArray<PriorityLevel<R>> {
    const all = this.#priorities
    if (all.length < 2) return all
    const headOf = ({ own, forwarded }: PriorityLevel<R>): number =>
      Math.min(
        own.head() ?? Number.POSITIVE_INFINITY,
        (withForwarded && forwarded.head()) || Number.POSITIVE_INFINITY,
      )
    const waiting = all.filter(each => headOf(each) < Number.POSITIVE_INFINITY)
    if (waiting.length < 2 || this.#highPriorityStreak < LOW_PRIORITY_INTERVAL - 1) return waiting
    const [, ...lower] = waiting
    const first = lower.reduce((a, b) => (headOf(b) < headOf(a) ? b : a))
    return [first, ...waiting.filter(each => each !== first)]
  }

  /** Only dispatches count towards the turn of the lower priorities. A check that a limit blocks must not use it up. */
  #countDispatch(levels: ReadonlyArray<PriorityLevel<R>>): void {
    if (levels.length > 1) this.#highPriorityStreak = (this.#highPriorityStreak + 1) % LOW_PRIORITY_INTERVAL
  }

  #recordDequeued(run: R): R {
    this.#decrementCounts(run)
    this.#lastRunWasForwarded = run.isForwarded
    return run
  }

  #incrementCounts(run: R): void {
    this.#waiting++
    if (run.isForwarded) this.#forwardedWaiting++
    const { tenant } = run
    run.queuedTenant = tenant
    this.#countWeight(run, 1)
    if (tenant === undefined) return
    this.#withTenantCount++
    this.#countByTenant.set(tenant, (this.#countByTenant.get(tenant) ?? 0) + 1)
  }

  /**
   * Updates the counts. Uses the tenant under which the run was queued, because the task's tenant may have changed
   * since.
   */
  #decrementCounts(run: R): void {
    this.#waiting--
    if (run.isForwarded) this.#forwardedWaiting--
    this.#countWeight(run, -1)
    const { queuedTenant } = run
    run.queuedTenant = undefined
    if (queuedTenant === undefined) return
    this.#withTenantCount--
    const left = (this.#countByTenant.get(queuedTenant) ?? 0) - 1
    if (left > 0) this.#countByTenant.set(queuedTenant, left)
    else this.#countByTenant.delete(queuedTenant)
  }

  #countWeight({ queuedWeight, queuedTenant = NO_TENANT, isForwarded }: R, sign: 1 | -1): void {
    this.#weight += sign * queuedWeight
    if (isForwarded) this.#forwardedWeight += sign * queuedWeight
    if (queuedWeight === 1) return
    const extra = (this.#extraWeightByTenant.get(queuedTenant) ?? 0) + sign * (queuedWeight - 1)
    if (extra > 0) this.#extraWeightByTenant.set(queuedTenant, extra)
    else this.#extraWeightByTenant.delete(queuedTenant)
  }

  #clearWithdrawn(): void {
    for (const { own, forwarded } of this.#priorities) {
      own.clearWithdrawn()
      forwarded.clearWithdrawn()
    }
  }

  #tenantQueuesOf(run: R): TenantQueues<R> {
    const { own, forwarded } = this.#priorityOf(run.priority)
    return run.isForwarded ? forwarded : own
  }

  #priorityOf(priority: number): PriorityLevel<R> {
    let at = 0
    for (const known of this.#priorities) {
      if (known.priority === priority) return known
      if (known.priority < priority) break
      at++
    }
    const added: PriorityLevel<R> = {
      priority,
      own: new TenantQueues<R>(this.#staleEntries),
      forwarded: new TenantQueues<R>(this.#staleEntries),
    }
    this.#priorities.splice(at, 0, added)
    return added
  }
}
