/** The metrics reference, collected from a sample node state in which every metric has a value. */

import { processMetrics } from '../../src/adapters/monitoring/monitor.ts'
import { RunTotals } from '../../src/engine/events/events.ts'
import { collectMetrics, taskMetrics } from '../../src/engine/metrics.ts'
import type { Metric } from '../../src/engine/node-metrics.ts'
import { QueueMetrics } from '../../src/engine/queue-metrics.ts'
import { NO_FIGURES } from '../../src/model/task/controls/queues.ts'
import type { StatusView } from '../../src/model/task/views.ts'
import { code, page, sentence } from './markdown.ts'

const INTRODUCTION = `A node started with the \`monitor\` option serves these metrics at \`/metrics\`. See [Monitoring](../operations/monitoring.md) for the setup.

Each node reports only the tasks that it owns, so a sum over all nodes counts each run once. Counters reset when the node restarts.
The first 100 handlers that run get their own \`handler\` label. In the \`carillon_queue_\` metrics, the first 100 handlers that have tasks do. Further handlers share the label \`other\`.`

/** Only the structure matters, because the page shows no values. */
const STATUS = { counters: {}, runs: {}, tasks: {}, limits: [{ name: 'sample' }], freeBytes: 0 }

export async function metricsPage(): Promise<string> {
  const totals = new RunTotals()
  const { lag } = totals.of('sample')
  const collect = (mesh: object | null): Metric[] =>
    collectMetrics({
      status: { ...STATUS, mesh } as unknown as StatusView,
      tasks: taskMetrics(STATUS as unknown as StatusView, totals, new Map()),
      queues: new QueueMetrics().collect([
        { queues: [{ name: 'sample', ...NO_FIGURES }], internalDead: 0, isLoading: false },
      ]),
      commitMs: lag,
      instance: undefined,
    })
  const standalone = collect(null)
  const meshOnly = collect({ ranges: {}, stores: [] }).filter(
    ({ name }) => !standalone.some(each => each.name === name),
  )
  const idle = { longestMs: 0 }
  const resources = await processMetrics({ bytes: async () => 0 }, { engine: idle, user: idle })
  return page(
    'Prometheus metrics',
    INTRODUCTION,
    '## Node metrics',
    ...standalone.map(section),
    '## Mesh metrics',
    'A standalone node does not report these metrics.',
    ...meshOnly.map(section),
    '## Process metrics',
    ...resources.map(section),
  )
}

function section({ name, help, type, samples }: Metric): string {
  const labels = Object.keys(samples[0]?.labels ?? {}).map(label => {
    const values = new Set(samples.map(sample => code(sample.labels[label] ?? '')))
    return values.size > 1 ? `${code(label)} (${[...values].join(', ')})` : code(label)
  })
  return `### ${code(name)}\n\n${sentence(help)}\n\nType: ${type}.${labels.length > 0 ? ` Labels: ${labels.join(', ')}.` : ''}`
}
