/**
 * Builds a node's metrics on demand from the engine's running totals. Names, labels and units (seconds and bytes)
 * follow the Prometheus conventions. Cardinality is bounded: engine/events/events.ts caps the number of handler labels,
 * and no metric has a per-node label.
 */

import type { Buckets } from '../lib/histogram.ts'
import type { LimitView, MeshView, StatusView } from '../model/task/views.ts'
import { labelOf, type RunTotals } from './events/events.ts'
import { gauge, type Metric, meshReadyMetric, nodeMetrics, type Sample } from './node-metrics.ts'
import type { HostInstance } from './requests/queries/node-status.ts'

interface MetricsParts {
  readonly status: StatusView
  /** The sum of `taskMetrics` over the engines of this process. */
  readonly tasks: readonly Metric[]
  readonly queues: readonly Metric[]
  readonly commitMs: Buckets
  readonly instance: HostInstance | undefined
}

const NO_LABELS = {}

/** Returns the metrics that can be added across engines. `waiting` has the due runs without a worker, by handler. */
export function taskMetrics(
  status: StatusView,
  totals: RunTotals,
  waiting: ReadonlyMap<string, number>,
): Metric[] {
  const { counters } = status
  const handlers = [...totals]
  const byHandler = (value: (of: (typeof handlers)[number]) => number | Buckets): Sample[] =>
    handlers.map(each => ({ labels: { handler: each.name }, value: value(each) }))
  return [
    {
      name: 'carillon_scheduling_lag_seconds',
      help: 'Delay between the scheduled time of a run and the start of its first attempt',
      type: 'histogram',
      samples: byHandler(({ lag }) => lag),
    },
    {
      name: 'carillon_runs_total',
      help: 'Finished runs of the tasks that this node schedules. The label named end is completed, failed, cancelled, missed, skipped or unknown',
      type: 'counter',
      samples: handlers.flatMap(({ name, ends }) =>
        Object.entries(ends).map(([end, value]) => ({ labels: { handler: name, end }, value })),
      ),
    },
    {
      name: 'carillon_run_seconds_total',
      help: 'Total time spent in handlers. Its rate is the average number of concurrent runs',
      type: 'counter',
      samples: byHandler(({ busyMs }) => busyMs / 1000),
    },
    {
      name: 'carillon_retries_total',
      help: 'Failed attempts for which a retry was scheduled',
      type: 'counter',
      samples: byHandler(({ retried }) => retried),
    },
    {
      name: 'carillon_missed_total',
      help: 'Scheduled occurrences that were missed and did not run',
      type: 'counter',
      samples: byHandler(({ missed }) => missed),
    },
    {
      name: 'carillon_limit_running_runs',
      help: 'Runs in flight under a concurrency or rate limit. The label named per shows whether the limit applies per handler or per tenant',
      type: 'gauge',
      samples: limitSamples(status, ({ running }) => running),
    },
    {
      name: 'carillon_limit_waiting_runs',
      help: 'Due runs delayed by a concurrency or rate limit. The label named per shows whether the limit applies per handler or per tenant',
      type: 'gauge',
      samples: limitSamples(status, ({ waiting }) => waiting),
    },
    {
      name: 'carillon_waiting_runs',
      help: 'Due runs that are waiting because all workers are busy or no worker has the handler',
      type: 'gauge',
      samples: waitingSamples(totals, waiting),
    },
    counter('carillon_tasks_created_total', 'Tasks created on this node', counters.created),
  ]
}

export function collectMetrics({ status, tasks, queues, commitMs, instance }: MetricsParts): Metric[] {
  const { mesh } = status
  return [
    ...tasks,
    gauge('carillon_running_runs', 'Attempts currently running', status.runs.running),
    ...queues,
    gauge(
      'carillon_frozen',
      '1 while the mesh is frozen and starts no runs, otherwise 0. Use it to silence alerting rules during a freeze',
      status.freeze !== undefined,
    ),
    {
      name: 'carillon_commit_seconds',
      help: 'Time taken to write and sync one batch of changes',
      type: 'histogram',
      samples: [{ labels: NO_LABELS, value: commitMs }],
    },
    counter(
      'carillon_wakeups_total',
      'Number of times the scheduler woke up to check for due tasks',
      status.wakeUps,
    ),
    gauge(
      'carillon_journal_bytes',
      'Size of the changes in the write-ahead log that are not yet written to the task index',
      status.journalBytes,
    ),
    ...(status.freeBytes === null
      ? []
      : [
          gauge('carillon_store_free_bytes', 'Free space available to the storage backend', status.freeBytes),
        ]),
    ...nodeMetrics({
      ready: status.ready,
      startedAt: instance?.startedAt ?? status.startedAt,
      isScheduler: true,
    }),
    ...(mesh === null ? [] : meshMetrics(mesh, instance?.standbys().length ?? 0)),
  ]
}

function meshMetrics(mesh: MeshView, standbyCount: number): Metric[] {
  const { ranges, stores, indirectLinks = [], ready = true } = mesh
  const missingCount = indirectLinks.filter(({ via }) => via === null).length
  const skews = stores.map(({ skewMs }) => Math.abs(skewMs ?? 0))
  const states = { live: standbyCount, away: 0, gone: 0 }
  for (const { state } of stores) states[state]++
  return [
    meshReadyMetric(ready),
    {
      name: 'carillon_mesh_stores',
      help: 'Mesh members as seen by this node. The state label is live, away (unreachable) or gone (presumed lost)',
      type: 'gauge',
      samples: Object.entries(states).map(([state, value]) => ({ labels: { state }, value })),
    },
    {
      name: 'carillon_mesh_indirect_links',
      help: 'Running members to which this node has no direct connection. The state label is relayed (another node carries the traffic) or missing (calls fail)',
      type: 'gauge',
      samples: [
        { labels: { state: 'relayed' }, value: indirectLinks.length - missingCount },
        { labels: { state: 'missing' }, value: missingCount },
      ],
    },
    gauge('carillon_mesh_ranges', 'Number of hash ranges that the mesh divides its tasks into', ranges.of),
    gauge(
      'carillon_mesh_ranges_owned',
      'Hash ranges (groups of tasks) that this node schedules',
      ranges.owned,
    ),
    gauge(
      'carillon_mesh_ranges_copies_missing',
      'Hash ranges (groups of tasks) with fewer live replicas than configured',
      ranges.belowReplicas,
    ),
    gauge(
      'carillon_mesh_ranges_without_quorum',
      'Hash ranges (groups of tasks) with too few live replicas to accept writes',
      ranges.belowQuorum,
    ),
    gauge(
      'carillon_clock_skew_seconds',
      'Largest clock difference between this node and another member of the mesh',
      Math.max(0, ...skews) / 1000,
    ),
  ]
}

function limitSamples({ limits = [] }: StatusView, value: (limit: LimitView) => number): Sample[] {
  return limits.map(limit => ({
    labels: { handler: limit.name, per: limit.per ?? 'handler' },
    value: value(limit),
  }))
}

/**
 * Sums the handlers beyond the label limit under one label. A handler may have waiting runs before it appears in
 * `totals`.
 */
function waitingSamples(totals: RunTotals, waiting: ReadonlyMap<string, number>): Sample[] {
  const sums = new Map<string, number>()
  for (const { name } of totals) sums.set(name, 0)
  for (const [name, count] of waiting) {
    const label = labelOf(name, sums)
    sums.set(label, (sums.get(label) ?? 0) + count)
  }
  return [...sums].map(([handler, value]) => ({ labels: { handler }, value }))
}

function counter(name: string, help: string, value: number): Metric {
  return { name, help, type: 'counter', samples: [{ labels: NO_LABELS, value }] }
}
