/**
 * The failover engines that run in this engine's process (adapters/failover). They have no application and no metrics
 * port, so this engine reports their tasks. A sum over all running processes then includes every task.
 */

import type { Buckets } from '../lib/histogram.ts'
import type { NodeQueues } from '../model/task/controls/queues.ts'
import type { StatusView } from '../model/task/views.ts'
import type { Metric, Sample } from './node-metrics.ts'

interface StandIn {
  readonly status: StatusView
  readonly stopped: Promise<void>
  taskMetrics(): readonly Metric[]
  queueFigures(): NodeQueues
}

export class StandIns {
  readonly running = new Set<StandIn>()
  /** The final counters of the stopped engines. Prometheus would take a decrease for a restart. */
  #finalCounters: readonly Metric[] = []

  add(engine: StandIn): void {
    this.running.add(engine)
    const remove = (): void => {
      this.running.delete(engine)
      const counters = engine.taskMetrics().filter(({ type }) => type !== 'gauge')
      this.#finalCounters = sumMetrics([...this.#finalCounters, ...counters])
    }
    engine.stopped.then(remove, remove)
  }

  addMetrics(own: readonly Metric[]): Metric[] {
    return sumMetrics([
      ...own,
      ...this.#finalCounters,
      ...[...this.running].flatMap(each => each.taskMetrics()),
    ])
  }

  /** Running attempts are not added, because the engine whose worker has an attempt already counts it. */
  addCounts(own: StatusView): StatusView {
    const [tasks, runs] = [{ ...own.tasks }, { ...own.runs }]
    for (const { status } of this.running) {
      tasks.dead += status.tasks.dead
      runs.queued += status.runs.queued
    }
    return { ...own, tasks, runs }
  }
}

/** Adds the samples that have the same metric name and labels. */
function sumMetrics(metrics: readonly Metric[]): Metric[] {
  return [...Map.groupBy(metrics, ({ name }) => name).values()].map(same => {
    const series = Map.groupBy(
      same.flatMap(({ samples }) => samples),
      ({ labels }) => JSON.stringify(labels),
    )
    return {
      ...(same[0] as Metric),
      samples: [...series.values()].map(samples => samples.reduce(sumSamples)),
    }
  })
}

function sumSamples({ labels, value }: Sample, other: Sample): Sample {
  return {
    labels,
    value: typeof value === 'number' ? value + (other.value as number) : value.plus(other.value as Buckets),
  }
}
