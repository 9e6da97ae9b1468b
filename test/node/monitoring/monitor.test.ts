/** Tests the monitoring endpoints with real threads and HTTP. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'
import { parser } from '@prometheus-io/lezer-promql'
import { expect, onTestFinished, test } from 'vitest'
import { type CreateNodeOptions, createNode, type Handlers, type Node } from '../../../src/index.ts'
import { inMemoryByDefault } from '../../support/in-memory.ts'

async function started(options: CreateNodeOptions<Handlers>): Promise<Node> {
  const node = await createNode(inMemoryByDefault({ log: false, monitor: '127.0.0.1:0', ...options }))
  onTestFinished(() => node.close({ graceMs: 0 }))
  return node as unknown as Node
}

const BLOCKED = 1
const ANSWERED = 2

/**
 * Fetches the URLs from another thread once `state` shows that this thread is blocked. Updates `state` when all
 * responses have arrived.
 */
function askedWhileBlocked(urls: readonly string[], state: Int32Array): Promise<number[]> {
  const program = `
    const { parentPort, workerData: { urls, state } } = require('node:worker_threads')
    Atomics.wait(state, 0, 0)
    Promise.all(urls.map(async url => (await fetch(url)).status)).then(statuses => {
      Atomics.store(state, 0, ${ANSWERED})
      parentPort.postMessage(statuses)
    })`
  const thread = new Worker(program, { eval: true, workerData: { urls, state } })
  return new Promise((resolve, reject) => {
    thread.once('error', reject)
    thread.once('message', resolve)
  })
}

test('a handler that blocks its thread does not make the node look dead', async () => {
  const state = new Int32Array(new SharedArrayBuffer(4))
  const node = await started({
    handlers: {
      block() {
        Atomics.store(state, 0, BLOCKED)
        Atomics.notify(state, 0)
        const until = performance.now() + 30_000
        while (Atomics.load(state, 0) === BLOCKED && performance.now() < until);
        return Atomics.load(state, 0)
      },
    },
  })
  const { url } = node.monitor as { url: string }
  const statuses = askedWhileBlocked([`${url}/healthz`, `${url}/readyz`], state)
  expect(await (await node.schedule({ name: 'block' })).result()).toBe(ANSWERED)
  expect(await statuses).toEqual([200, 200])
})

test('each query of the dashboard names metrics and labels that a node has', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'carillon-monitor-'))
  onTestFinished(() => rmSync(dataDir, { recursive: true, force: true }))
  const node = await started({ dataDir, listen: '127.0.0.1:0', handlers: { work: () => undefined } })
  const { url, token } = node.monitor as { url: string; token: string }
  await (await node.schedule({ name: 'work' })).result()
  const text = await (await fetch(`${url}/metrics`, { headers: { authorization: `Bearer ${token}` } })).text()
  const labelsOf = labelsByMetric(text)
  expect(labelsOf.size).toBeGreaterThan(20)

  const path = join(import.meta.dirname, '../../../docs/grafana-dashboard.json')
  const { panels, templating } = JSON.parse(readFileSync(path, 'utf8')) as Dashboard
  const queries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr))
  expect(queries.length).toBeGreaterThan(15)
  expect(queries.flatMap(query => faultsOf(query, labelsOf))).toEqual([])
  for (const { query } of templating.list) {
    const [, metric] =
      /^label_values\((\w+), instance\)$/.exec(typeof query === 'string' ? '' : query.query) ?? []
    if (metric !== undefined) expect(labelsOf.has(metric)).toBe(true)
  }
  // The same check finds a wrong name.
  expect(faultsOf('sum by (hadler) (rate(carillon_runs_total[5m]))', labelsOf)).toHaveLength(1)
  expect(faultsOf('rate(carillon_runs[5m])', labelsOf)).toHaveLength(1)
})

interface Dashboard {
  readonly panels: ReadonlyArray<{ readonly targets: ReadonlyArray<{ readonly expr: string }> }>
  readonly templating: {
    readonly list: ReadonlyArray<{ readonly query: string | { readonly query: string } }>
  }
}

/** The labels that Prometheus adds when it scrapes. */
const ADDED = ['instance', 'job']

function labelsByMetric(text: string): Map<string, Set<string>> {
  const found = new Map<string, Set<string>>()
  for (const [, name = '', labels = ''] of text.matchAll(/^([a-z_]+)(?:\{(.*)\})? \S+$/gm)) {
    const known = found.get(name) ?? new Set(ADDED)
    for (const [, label = ''] of labels.matchAll(/(\w+)="(?:[^"\\]|\\.)*"/g)) known.add(label)
    found.set(name, known)
  }
  return found
}

/** Returns the syntax errors, unknown metrics and unknown labels of a query. */
function faultsOf(query: string, labelsOf: ReadonlyMap<string, ReadonlySet<string>>): string[] {
  const text = query.replaceAll('$__rate_interval', '5m')
  const faults: string[] = []
  const metrics: string[] = []
  const labels: string[] = []
  parser.parse(text).iterate({
    enter(node) {
      const part = text.slice(node.from, node.to)
      if (node.type.isError) faults.push(`${query} can't be read at ${node.from}`)
      if (node.name === 'Identifier' && node.node.parent?.name === 'VectorSelector') metrics.push(part)
      if (node.name === 'LabelName') labels.push(part)
    },
  })
  const known = metrics.map(metric => labelsOf.get(metric))
  if (metrics.length === 0) faults.push(`${query} names no metric`)
  for (const metric of metrics) if (!labelsOf.has(metric)) faults.push(`there is no metric ${metric}`)
  for (const label of labels)
    if (!known.some(each => each?.has(label) === true)) faults.push(`${metrics} has no label ${label}`)
  return faults
}
