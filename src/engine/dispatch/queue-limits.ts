/** Applies the limits and pauses of handlers (engine/limits) to the dispatcher's queues and runs. */

import { isFanOutQueue } from '../../model/task/hosts/fan-out.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import type { Admission, Limits } from '../limits/limits.ts'
import type { DueRun, QueueTail } from './due-run.ts'
import { RunCosts } from './run-costs.ts'
import type { RunQueue } from './run-queue.ts'
import type { Workers } from './workers.ts'

export type DispatchLimits = Pick<
  Limits,
  | 'setLimit'
  | 'has'
  | 'needsCosts'
  | 'admit'
  | 'admitUnlessPaused'
  | 'take'
  | 'takeRunning'
  | 'queuePauses'
  | 'awaitsGrant'
  | 'isContended'
>

export class QueueLimits<R extends DueRun> {
  readonly #limits: DispatchLimits | undefined
  readonly #workers: Workers<R>
  readonly costs: RunCosts

  constructor(limits: DispatchLimits | undefined, workers: Workers<R>) {
    this.#limits = limits
    this.#workers = workers
    this.costs = new RunCosts(workers)
  }

  /** True if `pauseQueue()` has paused this particular tenant. */
  isTenantPaused(name: string, tenant: string | undefined): boolean {
    return tenant !== undefined && this.hasPause(name, tenant)
  }

  /** True if `pauseQueue()` has paused the run's handler or tenant. */
  isRunPaused(run: DueRun): boolean {
    const pauses = this.#limits?.queuePauses
    return (
      pauses?.isEmpty === false &&
      pauses.covering(handlerOf(run.name), run.tenant ?? run.reportedTenant) !== undefined
    )
  }

  hasPause(name: string, tenant: string | null): boolean {
    const pauses = this.#limits?.queuePauses
    return pauses?.isEmpty === false && pauses.exactly(handlerOf(name), tenant) !== undefined
  }

  /** True if the tail's tenant is throttled only until a limit's coordinator has answered. */
  awaitsGrant({ name, tenant }: QueueTail): boolean {
    return this.#limits?.awaitsGrant(handlerOf(name), tenant) === true
  }

  /** True if the tail's tenant takes turns with other handlers under a shared limit. */
  isContended({ name, tenant }: QueueTail): boolean {
    return this.#limits?.isContended(handlerOf(name), tenant) === true
  }

  /**
   * Passes the rate and concurrency limits that workers declare for the handler to `limits`. A name that targets a
   * specific process is skipped, because it shares the plain handler's limits.
   */
  declare(name: string): void {
    if (handlerOf(name) === name) this.#limits?.setLimit(name, this.#workers.limitOf(name))
  }

  /** The limits of a handler count the runs on the hosts, and not the workflow that starts them. */
  isLimited(queue: string): boolean {
    return this.#limits?.has(handlerOf(queue)) === true && !isFanOutQueue(queue)
  }

  needsCosts(run: DueRun): boolean {
    return !run.isForwarded && this.#limits?.needsCosts(run.name) === true && !isFanOutQueue(run.name)
  }

  /** Decides whether the tenant's next run may start. Call this only for a handler that has a limit or a pause. */
  admit(queue: RunQueue<R>, tenant: string, next: DueRun | undefined, missedTurn: number): Admission {
    const limits = this.#limits as DispatchLimits
    const handler = handlerOf(queue.name)
    if (isFanOutQueue(queue.name)) return limits.admitUnlessPaused(handler, tenant)
    // A paused tenant needs no cost. Waiting for its next task would block the other tenants.
    if (!limits.needsCosts(queue.name) || limits.queuePauses.covering(handler, tenant) !== undefined)
      return limits.admit(handler, tenant, queue.ownStartable, undefined, missedTurn)
    // The cost depends on the payload, so the task must be loaded first. It is then checked again.
    if (next === undefined) return 'yes'
    // The runs were queued before the current cost function was declared.
    if (!this.costs.has(next)) for (const run of queue.ownRuns().flat()) this.costs.add(run)
    const costs = this.costs.of(next)
    return costs === undefined
      ? 'all'
      : limits.admit(handler, tenant, queue.ownStartable, costs ?? undefined, missedTurn)
  }
}
