/** Formats metrics as Prometheus text with prom-client. This file is loaded on the first metrics request. */

import { type MetricObject, Registry } from 'prom-client'
import type { Metric, Sample } from '../../engine/node-metrics.ts'
import type { Buckets } from '../../lib/histogram.ts'

export const CONTENT_TYPE: string = Registry.PROMETHEUS_CONTENT_TYPE

interface PrometheusSample {
  readonly metricName?: string
  readonly labels: Readonly<Record<string, string | number>>
  readonly value: number
}

export function metricsText(metrics: readonly Metric[]): Promise<string> {
  const registry = new Registry()
  for (const { name, help, type, samples } of metrics) {
    const values = samples.flatMap(sample => toPrometheusSamples(name, sample))
    const metric = { name, help, type, aggregator: 'sum', values }
    // prom-client's metric classes do their own counting. The registry needs only `get`, so pass it precomputed values.
    registry.registerMetric({ ...metric, get: async () => metric } as unknown as Parameters<
      typeof registry.registerMetric
    >[0] &
      MetricObject)
  }
  return registry.metrics()
}

function toPrometheusSamples(name: string, { labels, value }: Sample): PrometheusSample[] {
  return typeof value === 'number' ? [{ labels, value }] : histogramValues(name, labels, value)
}

/** Converts a histogram to Prometheus samples, whose bucket counts are cumulative. */
function histogramValues(
  name: string,
  labels: Sample['labels'],
  { bounds, counts, sum }: Buckets,
): PrometheusSample[] {
  let count = 0
  const buckets = Array.from(counts, (each, i) => {
    count += each
    const bound = bounds[i]
    const le = bound === undefined ? '+Inf' : bound / 1000
    return { metricName: `${name}_bucket`, labels: { ...labels, le }, value: count }
  })
  return [
    ...buckets,
    { metricName: `${name}_sum`, labels, value: sum / 1000 },
    { metricName: `${name}_count`, labels, value: count },
  ]
}
