/**
 * Moves the queued runs of a paused handler or tenant to the backlog. They would otherwise occupy the dispatcher's
 * capacity, which the other handlers and tenants need. The work is bounded by that capacity, at any backlog.
 */

import type { QueuePause } from '../../../model/task/controls/queue-controls.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import { workflowStepsOf } from '../../../model/task/steps/steps.ts'
import type { Dispatcher } from '../../dispatch/dispatcher.ts'
import type { ForwardedRun } from '../../dispatch/remote/forwarded-run.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRun } from '../live-run.ts'

export function moveToBacklog(
  {
    dispatcher,
    lifecycle,
  }: { readonly dispatcher: Dispatcher<LiveRun | ForwardedRun>; readonly lifecycle: Lifecycle },
  { name, tenant }: QueuePause,
): void {
  const queues = [...dispatcher.queues.waitingRuns().keys()].filter(queue => handlerOf(queue) === name)
  for (const run of queues.flatMap(queue => dispatcher.queues.ownRuns(queue).flat())) {
    if (!run.isForwarded && (tenant === null || run.tenant === tenant)) returnToBacklog(lifecycle, run)
  }
}

/** Moves a queued run of a paused or parked tenant to the backlog. Returns false if the run must stay queued. */
export function returnToBacklog(lifecycle: Lifecycle, run: LiveRun): boolean {
  const { record } = run
  // Schedules and resuming workflows stay in the queue, because part of their state exists only in memory.
  if (record.definition.recurring || workflowStepsOf(run) !== undefined) return false
  if (!lifecycle.context.ownership().ownsTask(record) || !withdrawQueuedRun(lifecycle, run)) return false
  lifecycle.settle(record)
  return true
}

/** Takes a run out of the dispatcher, so that its record can be evicted. Returns false if the run was not queued there. */
export function withdrawQueuedRun({ dispatcher, writer }: Lifecycle, run: LiveRun): boolean {
  if (!dispatcher.withdraw(run)) return false
  // The stored run is still `retrying`, so the stored record would not lead to its entry in the backlog.
  if (run.attempt > 0 || run.returned > 0) writer.writeRunAndTimes(run)
  return true
}
