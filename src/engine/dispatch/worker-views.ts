/** Describes workers for `status()`. A process appears once, even if its handlers have threads or processes of their own. */

import { handlerOf } from '../../model/task/policy/policy-text.ts'
import { isBuiltInQueue } from '../../model/task/record-kind.ts'
import type { WorkerView } from '../../model/task/views.ts'
import type { DueRun } from './due-run.ts'
import type { WorkerConnection } from './worker-connection.ts'

/** Lists the workers that are attached to this engine, and that have an application's handler. */
export function workerViews(connections: Iterable<WorkerConnection<DueRun>>): WorkerView[] {
  const views = [...connections].filter(({ isRemote }) => !isRemote).map(viewOf)
  return mergeWorkers(views).filter(({ handlers }) => handlers.length > 0)
}

/** Combines the entries that have the same name, and sorts the result by name. */
export function mergeWorkers(views: readonly WorkerView[]): WorkerView[] {
  return [...Map.groupBy(views, ({ name }) => name)]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, same]) => ({
      name,
      handlers: [...new Set(same.flatMap(({ handlers }) => handlers))].sort(),
      running: same.reduce((sum, { running }) => sum + running, 0),
    }))
}

function viewOf(connection: WorkerConnection<DueRun>): WorkerView {
  const queues = [...connection.credits.keys()].filter(
    queue => connection.hasHandler(queue) && !isBuiltInQueue(queue),
  )
  return { name: connection.worker, handlers: queues.map(handlerOf), running: connection.attempts.size }
}
