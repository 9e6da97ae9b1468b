/** The filter of the Tasks view. The list, its count and its bulk operations all use the same filter. */

import {
  QUEUE_STATES,
  type QueueList,
  type QueueState,
  totalCounts,
} from '../../src/model/task/controls/queues.ts'
import { TASK_STATES } from '../../src/model/task/states.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import type { TasksFilter } from '../data/mesh.ts'
import type { Route } from '../route.ts'

export function taskFilterOf({ state, name, tag, tenant, failure }: Route['query']): TasksFilter {
  const queueState = QUEUE_STATES.find(each => each === state)
  return {
    name: name || undefined,
    queueState,
    state: queueState === undefined ? TASK_STATES.find(each => each === state) : undefined,
    tag: tag || undefined,
    tenant: tenant || undefined,
    failure: failure || undefined,
  }
}

/** True if `queues()` has the number of tasks that match the filter. Other filters need a scan. */
export function isCountedByQueues(filter: TasksFilter): boolean {
  return Object.entries(filter).every(
    ([field, value]) => value === undefined || field === 'name' || field === 'queueState',
  )
}

/** True if the filter lists dead tasks that a bulk cancellation does not delete, because it does not ask for them. */
export function omitsDeadTasks({ queueState, state, failure }: TasksFilter): boolean {
  return (queueState ?? state ?? failure) === undefined
}

export function countInQueues(queues: QueueList, { name, queueState }: TasksFilter = {}): number {
  const rows = queues.filter(queue => name === undefined || queue.name === name)
  const counts = totalCounts(rows)
  const extraRuns = rows.reduce((sum, row) => sum + (row.extraRuns ?? 0), 0)
  return queueState === undefined
    ? QUEUE_STATES.reduce((sum, state) => sum + counts[state], 0) - extraRuns
    : counts[queueState]
}

/** Returns the state under which `queues()` counts the task, or undefined if the task has finished. */
export function queueStateOfView({ state, open, nextAt }: TaskView, now: number): QueueState | undefined {
  if (state === 'completed' || state === 'cancelled' || state === 'missed') return undefined
  if (state === 'dead' || state === 'paused') return state
  const isDue = (at: number | null | undefined): boolean => at != null && at <= now
  if (open.length === 0) return isDue(nextAt) ? 'queued' : 'scheduled'
  if (open.some(run => run.state === 'running')) return 'running'
  if (open.some(run => run.state === 'queued' || isDue(run.retryAt ?? run.wakeAt))) return 'queued'
  return open.some(run => run.state === 'retrying') ? 'retrying' : 'sleeping'
}
