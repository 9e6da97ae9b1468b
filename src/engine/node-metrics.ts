/** The metrics that every node exports, including a standby, which has no engine. metrics.ts has the engine's metrics. */

import type { Buckets } from '../lib/histogram.ts'

export interface Metric {
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  readonly samples: readonly Sample[]
}

export interface Sample {
  readonly labels: Readonly<Record<string, string>>
  /** A number, or the buckets of a histogram in milliseconds. */
  readonly value: number | Buckets
}

interface NodeState {
  readonly ready: boolean
  readonly startedAt: number
  readonly isScheduler: boolean
}

/** Only schedulers count tasks and runs, so a sum over all instances counts each of them once. */
export function standbyMetrics(isReady: boolean, startedAt: number): Metric[] {
  return [...nodeMetrics({ ready: isReady, startedAt, isScheduler: false }), meshReadyMetric(isReady)]
}

export function nodeMetrics({ ready, startedAt, isScheduler }: NodeState): Metric[] {
  return [
    gauge(
      'carillon_takes_work',
      '1 if the node accepts new tasks, 0 if its storage is full or unreachable or the node is shutting down',
      ready,
    ),
    gauge(
      'carillon_start_time_seconds',
      'Start time of the node, in seconds since the Unix epoch',
      startedAt / 1000,
    ),
    gauge(
      'carillon_scheduler',
      '0 if the node is a standby on a shared database, otherwise 1. A standby exports no metrics about tasks and runs',
      isScheduler,
    ),
  ]
}

export function meshReadyMetric(ready: boolean): Metric {
  return gauge('carillon_mesh_ready', '1 if the mesh accepts tasks through this node, otherwise 0', ready)
}

export function gauge(name: string, help: string, value: number | boolean): Metric {
  return { name, help, type: 'gauge', samples: [{ labels: {}, value: Number(value) }] }
}
