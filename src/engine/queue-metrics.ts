/** Exports a process's share of the figures of `queues()` as metrics. */

import {
  mergeFigures,
  NO_FIGURES,
  type NodeQueues,
  QUEUE_STATES,
  type QueueFigures,
  totalCounts,
} from '../model/task/controls/queues.ts'
import { HANDLERS_MAX, OTHER_HANDLERS_LABEL } from './events/events.ts'
import { gauge, type Metric } from './node-metrics.ts'

export class QueueMetrics {
  /** The first handlers that had tasks. They keep their labels, so that an autoscaler's series does not disappear. */
  readonly #labels = new Set<string>()

  collect(engines: readonly NodeQueues[]): Metric[] {
    const rows = engines.flatMap(({ queues }) => queues)
    for (const row of rows) {
      const isUsed = row.outPerSecond > 0 || QUEUE_STATES.some(state => row[state] > 0)
      if (isUsed && this.#labels.size < HANDLERS_MAX) this.#labels.add(row.name)
    }
    const labels = new Set(this.#labels)
    for (const { name } of rows) if (labels.size < HANDLERS_MAX) labels.add(name)
    const labelled = rows.map(row => (labels.has(row.name) ? row : { ...row, name: OTHER_HANDLERS_LABEL }))
    // A handler whose workers have scaled to zero has no row while it has no tasks.
    const zeros = [...labels].map(name => ({ name, ...NO_FIGURES }))
    return metricsOf(mergeFigures([...labelled, ...zeros]), engines)
  }
}

function metricsOf(queues: readonly QueueFigures[], engines: readonly NodeQueues[]): Metric[] {
  const byHandler = (name: string, help: string, value: (row: QueueFigures) => number): Metric => ({
    name,
    help,
    type: 'gauge',
    samples: queues.map(row => ({ labels: { handler: row.name }, value: value(row) })),
  })
  return [
    {
      name: 'carillon_queue_tasks',
      help: 'Tasks that this node schedules. The state label is scheduled, queued, running, retrying, sleeping, paused or dead',
      type: 'gauge',
      samples: queues.flatMap(row =>
        QUEUE_STATES.map(state => ({ labels: { handler: row.name, state }, value: row[state] })),
      ),
    },
    byHandler(
      'carillon_queue_oldest_seconds',
      'Time for which the oldest queued task has been due, or 0 if no task is queued',
      row => (row.oldestQueuedMs ?? 0) / 1000,
    ),
    byHandler(
      'carillon_queue_in_rate',
      'Runs that became due per second during the last minute',
      row => row.inPerSecond,
    ),
    byHandler(
      'carillon_queue_out_rate',
      'Runs that left the queue per second during the last minute',
      row => row.outPerSecond,
    ),
    gauge(
      'carillon_dead_tasks',
      'Tasks that this node schedules whose last run failed permanently (dead letters)',
      engines.reduce((sum, { internalDead }) => sum + internalDead, totalCounts(queues).dead),
    ),
    gauge(
      'carillon_queue_partial',
      '1 while the node is loading its due tasks, so that it may report too few queued tasks',
      engines.some(({ isLoading }) => isLoading),
    ),
  ]
}
