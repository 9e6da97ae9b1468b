/**
 * Measures the throughput and latency of three-step runs, where each result is synced before the handler receives it.
 * Compares a data directory, PostgreSQL, and DBOS with default settings on the same server. Also measures runs with
 * many or large steps, and the memory use of waiting runs.
 */

import { DBOS } from '@dbos-inc/dbos-sdk'
import type { CreateNodeOptions, Run } from '../src/index.ts'
import { PostgresServer } from '../test/support/postgres-server.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { createNode } from './built-package.ts'
import { freshDir, percentiles, removeDir, sleep, stopwatch } from './measure.ts'

const BULK = 1000
const DEPTH = 6

export const steps: Benchmark = {
  name: 'steps',
  about: 'runs of three steps, each synced, over two stores and in DBOS; runs that wait',
  async run(options) {
    const results: BenchmarkResult[] = []
    const dir = freshDir()
    results.push(...(await ours('LevelDB', { dataDir: dir }, options)))
    removeDir(dir)
    const server = await PostgresServer.start({ fsync: true })
    try {
      const here = await ours('PostgreSQL', { store: server.database() }, options)
      const there = await dbos(server.database(), options)
      results.push(...here, ...there)
      const lead = (here[0]?.perSec ?? Number.NaN) / (there[0]?.perSec ?? Number.NaN)
      results.push({ name: 'PostgreSQL over DBOS', lead })
    } finally {
      await server.stop()
    }
    return [...results, ...(await large(options)), await waiting(options)]
  },
}

const three = async (run: Run): Promise<number> => {
  const a = await run.step('a', () => 1)
  const b = await run.step('b', () => a + 1)
  return run.step('c', () => b + 1)
}

async function ours(
  name: string,
  place: Pick<CreateNodeOptions<object>, 'dataDir' | 'store'>,
  { quick, say }: BenchmarkOptions,
): Promise<BenchmarkResult[]> {
  const node = await createNode({ ...place, concurrency: 2000, handlers: { three } })
  const bulks = async (n: number): Promise<void> => {
    const before = (await node.status()).counters.completed
    const list = Array.from({ length: BULK }, () => ({ name: 'three' }) as const)
    const callers = Array.from({ length: DEPTH }, async (_, i) => {
      for (let at = i * BULK; at < n; at += DEPTH * BULK) await node.schedule(list)
    })
    await Promise.all(callers)
    while ((await node.status()).counters.completed - before < n) await sleep(1)
  }
  await bulks(10_000)
  const n = quick ? 10_000 : 100_000
  say(`${name}: ${n} runs of three steps`)
  const watch = stopwatch()
  await bulks(n)
  const { ms, cpuUs } = watch()
  say(`${name}: one at a time`)
  const each = await times(quick ? 100 : 1000, async () => (await node.schedule({ name: 'three' })).result())
  await node.close()
  return [
    { name: `${name}: in bulk`, n, perSec: (n / ms) * 1000, cpuUsPerTask: cpuUs / n },
    { name: `${name}: one at a time, result awaited`, ...each },
  ]
}

async function dbos(url: string, { quick, say }: BenchmarkOptions): Promise<BenchmarkResult[]> {
  DBOS.setConfig({ name: 'steps', systemDatabaseUrl: url, logLevel: 'error', runAdminServer: false })
  const workflow = DBOS.registerWorkflow(
    async () => {
      const a = await DBOS.runStep(async () => 1, { name: 'a' })
      const b = await DBOS.runStep(async () => a + 1, { name: 'b' })
      return DBOS.runStep(async () => b + 1, { name: 'c' })
    },
    { name: 'three' },
  )
  await DBOS.launch()
  await times(100, workflow)
  const n = quick ? 500 : 4000
  say(`DBOS: ${n} workflows of three steps, 64 at a time`)
  const from = performance.now()
  let left = n
  const callers = Array.from({ length: 64 }, async () => {
    while (left-- > 0) await workflow()
  })
  await Promise.all(callers)
  const ms = performance.now() - from
  const each = await times(quick ? 50 : 500, workflow)
  await DBOS.shutdown()
  return [
    { name: 'DBOS: 64 at a time', n, perSec: (n / ms) * 1000 },
    { name: 'DBOS: one at a time', ...each },
  ]
}

async function times(n: number, act: () => Promise<unknown>): Promise<ReturnType<typeof percentiles>> {
  const all: number[] = []
  for (let i = 0; i < n; i++) {
    const from = performance.now()
    await act()
    all.push(performance.now() - from)
  }
  return percentiles(all)
}

/** Measures one run that executes its steps, waits, and replays them. The time should grow linearly with the size. */
async function large({ quick, say }: BenchmarkOptions): Promise<BenchmarkResult[]> {
  const results: BenchmarkResult[] = []
  const sizes = [
    [300, 100_000],
    [600, 100_000],
    ...(quick
      ? []
      : [
          [50_000, 500],
          [99_000, 500],
        ]),
  ]
  for (const [n = 0, length = 0] of sizes) {
    const dir = freshDir()
    const entries: number[] = []
    const keeps = async (run: Run): Promise<void> => {
      entries.push(performance.now())
      for (let i = 0; i < n; i++) await run.step('think', () => String(i).padEnd(length, 'x'))
      entries.push(performance.now())
      await run.waitFor('more')
    }
    const node = await createNode({ dataDir: dir, handlers: { keeps } })
    say(`a run of ${n} steps of ${length} bytes`)
    const task = await node.schedule({ name: 'keeps' })
    while ((await node.status()).runs.running > 0 || entries.length < 2) await sleep(20)
    const sent = performance.now()
    await node.send(task.id, 'more')
    await task.result()
    const [begun = 0, done = 0, , again = 0] = entries
    results.push({
      name: `one run of ${n} steps of ${length} bytes; going on after a wait`,
      n,
      perSec: (n / (done - begun)) * 1000,
      startMs: again - sent,
    })
    await node.close()
    removeDir(dir)
  }
  return results
}

/** Runs that have done a step, and wait for a message. */
async function waiting({ quick, say }: BenchmarkOptions): Promise<BenchmarkResult> {
  const n = quick ? 20_000 : 1_000_000
  const dir = freshDir()
  const wait = async (run: Run): Promise<unknown> => {
    await run.step('ask', () => run.taskId)
    return run.waitFor('answer')
  }
  const open = () => createNode({ dataDir: dir, concurrency: 2000, handlers: { wait } })
  const node = await open()
  say(`${n} runs that wait`)
  const before = process.memoryUsage().rss
  const from = performance.now()
  const ids = Array.from({ length: n }, (_, i) => `w${i}`)
  for (let at = 0; at < n; at += BULK)
    await node.schedule(ids.slice(at, at + BULK).map(id => ({ id, name: 'wait' })))
  const isWaiting = async (): Promise<boolean> => {
    const { runs } = await node.status()
    return runs.queued + runs.running === 0
  }
  while (!(await isWaiting())) await sleep(20)
  const perSec = (n / (performance.now() - from)) * 1000
  await sleep(2000)
  const rssBytes = process.memoryUsage().rss - before
  await node.close()
  const started = performance.now()
  const again = await open()
  const startMs = performance.now() - started
  const sent = await times(quick ? 100 : 1000, () => again.send(ids.pop() as string, 'answer', 1))
  await again.close()
  removeDir(dir)
  return { name: 'runs that wait; a message to one, after a start', n, perSec, rssBytes, startMs, ...sent }
}
