/** Measures the throughput of empty runs for each kind of worker. Tasks are scheduled in bulk on one in-memory node. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { Worker as Thread } from 'node:worker_threads'
import type { HandlerAtOptions, Node } from '../src/index.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { createNode } from './built-package.ts'
import { percentiles, sleep, stopwatch } from './measure.ts'

const BULK = 1000
/** Number of bulk calls in flight. */
const DEPTH = 6
const FILE = new URL('./nothing.ts', import.meta.url)
const SINGLE = 300

interface Place {
  readonly name: string
  readonly n: number
  /** Starts the worker. Returns a function that stops it, if one is needed. */
  readonly open: (node: Node) => Promise<(() => void) | undefined>
}

const at =
  (url: URL, options: HandlerAtOptions): Place['open'] =>
  async node => {
    await node.handle('nothing', url, options)
    return undefined
  }

async function python(node: Node): Promise<() => void> {
  const { url, token } = node.http ?? {}
  const worker = spawn('python3', [fileURLToPath(new URL('./nothing.py', import.meta.url))], {
    env: { ...process.env, CARILLON_URL: url, CARILLON_TOKEN: token },
    stdio: 'inherit',
  })
  await (await node.schedule({ name: 'nothing' })).result()
  return () => void worker.kill()
}

export const workers: Benchmark = {
  name: 'workers',
  about: 'empty runs by where they are carried out, one node in memory',
  async run({ quick, say }) {
    const service = new Thread(new URL('./http-service.ts', import.meta.url))
    const [url] = (await once(service, 'message')) as [string]
    const places: readonly Place[] = [
      { name: 'inline', n: 200_000, open: at(FILE, { run: 'inline' }) },
      { name: 'thread', n: 200_000, open: at(FILE, { run: 'thread' }) },
      { name: 'process', n: 100_000, open: at(FILE, { run: 'process' }) },
      { name: 'http', n: 50_000, open: at(new URL(url), { run: 'http', secret: 'secret' }) },
      { name: 'fetched (Python)', n: 50_000, open: python },
    ]
    const results: BenchmarkResult[] = []
    for (const place of places) {
      say(place.name)
      results.push(await measured(place, quick ? place.n / 10 : place.n))
    }
    await service.terminate()
    return results
  },
}

async function measured({ name, open }: Place, n: number): Promise<BenchmarkResult> {
  const node = await createNode({ store: 'memory', http: '127.0.0.1:0', log: false })
  const from = performance.now()
  const close = await open(node)
  const startMs = performance.now() - from
  await complete(node, n / 5)
  const watch = stopwatch()
  await complete(node, n)
  const { ms, cpuUs } = watch()
  const times: number[] = []
  for (let i = 0; i < SINGLE; i++) {
    const began = performance.now()
    await (await node.schedule({ name: 'nothing' })).result()
    times.push(performance.now() - began)
  }
  close?.()
  await node.close()
  // The measured CPU time does not include other processes.
  const isAllHere = name === 'inline' || name === 'thread'
  const cpu = isAllHere ? { cpuUsPerTask: cpuUs / n } : {}
  return { name, n, perSec: (n / ms) * 1000, ...cpu, startMs, ...percentiles(times) }
}

async function complete(node: Node, count: number): Promise<void> {
  const completed = async (): Promise<number> => (await node.status()).counters.completed
  const before = await completed()
  const task = { name: 'nothing' }
  let left = Math.ceil(count / BULK)
  const schedule = async (): Promise<void> => {
    while (left-- > 0) await node.schedule(Array.from({ length: BULK }, () => task))
  }
  await Promise.all(Array.from({ length: DEPTH }, schedule))
  while ((await completed()) < before + count) await sleep(2)
}
