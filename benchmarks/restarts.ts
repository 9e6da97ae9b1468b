/**
 * Compares a young mesh with an old one. Three nodes go through rolling restarts in virtual time, with default options.
 * Their data is then copied to data directories, where real processes measure a restart. The nodes listen on several
 * loopback addresses, which requires Linux.
 */

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { LevelStore } from '../src/adapters/stores/level-store.ts'
import { createNode } from '../src/index.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { percentiles, sleep } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'
import { ScaleMesh, type ScaleNode } from './scale-mesh.ts'

const ROOT = join(import.meta.dirname, '..')
const YOUNG_RESTARTS = 20
/** At this interval, 2,000 restarts take almost a year. */
const RESTART_INTERVAL_MS = 4 * 3_600_000
const SCHEDULES = 20
/** Between two restarts, every schedule is triggered, and this many one-off tasks run. A tenth of them is strict. */
const TASKS_PER_RESTART = 200
const MEASURED_RESTARTS = 5
/** The time between a startup and the measurement of its CPU time and memory. */
const REST_MS = 3000

type StoredEntries = ReadonlyArray<readonly [key: string, value: Uint8Array]>

export const restarts: Benchmark = {
  name: 'restarts',
  about: 'startup time, memory and record sizes of a mesh after 20 and after 2,000 restarts',
  async run({ quick, size, say }) {
    const total = Number(size ?? (quick ? 200 : 2000))
    const mesh = await ScaleMesh.founded(3, i => `127.0.77.${i + 1}`)
    const addresses = mesh.nodes.map(({ host }) => host.address)
    const dataByAge = new Map<number, StoredEntries[]>()
    for (let age = 1; age <= total; age++) {
      const node = mesh.nodes[age % mesh.nodes.length] as ScaleNode
      mesh.clock.jump(RESTART_INTERVAL_MS)
      await mesh.finish(node.stop().then(() => node.start(addresses)))
      await mesh.clock.advanceBy(1000)
      await mesh.finish(runTasks(node))
      await mesh.clock.advanceBy(500)
      if (age % 100 === 0) say(`${age} restarts`)
      if (age === YOUNG_RESTARTS || age === total) dataByAge.set(age, mesh.nodes.map(entriesOf))
    }
    // Loading the source would take most of the startup time, and would hide the cost of the data.
    execFileSync(process.execPath, ['scripts/build.ts'], { cwd: ROOT })
    const results: BenchmarkResult[] = []
    for (const [age, data] of dataByAge) results.push(await measure(age, addresses, data))
    return results
  },
}

async function runTasks({ api }: ScaleNode): Promise<void> {
  const ids = Array.from({ length: SCHEDULES }, (_, i) => `schedule-${i}`)
  await api.schedule(ids.map(id => ({ id, name: 'work', cron: '@yearly' })))
  await Promise.all(ids.map(id => api.trigger(id)))
  await api.schedule(
    Array.from({ length: TASKS_PER_RESTART }, (_, i) => ({
      name: 'work',
      guarantee: i % 10 === 0 ? ('exactly-once' as const) : ('at-least-once' as const),
    })),
  )
}

function entriesOf({ disk }: ScaleNode): StoredEntries {
  const snapshot = disk.snapshot()
  const entries = snapshot.ascending('', '\xff', Number.POSITIVE_INFINITY)
  snapshot.close()
  return entries
}

async function writeDataDirectory(dataDir: string, entries: StoredEntries): Promise<void> {
  await (await createNode({ dataDir, log: false })).close()
  const store = new LevelStore(join(dataDir, 'db'))
  await store.open()
  await store.clear({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) })
  await store.write(
    entries.map(([key, value]) => ({ type: 'put', key: Buffer.from(key, 'latin1'), value })),
    { sync: true },
  )
  await store.close()
}

async function measure(
  age: number,
  addresses: readonly string[],
  data: readonly StoredEntries[],
): Promise<BenchmarkResult> {
  const mesh = await BenchMesh.withData(addresses, join(ROOT, 'dist/index.js'), (dir, i) =>
    writeDataDirectory(dir, data[i] as StoredEntries),
  )
  const [times, cpuTimes, memory]: [number[], number[], number[]] = [[], [], []]
  try {
    await sleep(REST_MS)
    for (let i = 0; i < MEASURED_RESTARTS; i++) {
      await mesh.first.kill()
      await sleep(REST_MS)
      const from = performance.now()
      await mesh.first.start()
      while ((await mesh.first.status()).mesh?.ranges.owned === 0) await sleep(10)
      await mesh.settled()
      times.push(performance.now() - from)
      await sleep(REST_MS)
      const { cpuUs = 0, rssBytes = 0 } = await mesh.first.ask({ do: 'status' })
      cpuTimes.push(cpuUs / 1000)
      memory.push(rssBytes)
    }
  } finally {
    await mesh.stop()
  }
  const sizesOf = (pattern: RegExp): number[] =>
    data.flat().flatMap(([key, value]) => (pattern.test(key) ? value.length : []))
  const median = (values: number[]): number => percentiles(values).p50Ms
  return {
    name: `after ${age} restarts`,
    startMs: median(times),
    startMsMin: Math.min(...times),
    startMsMax: Math.max(...times),
    cpuMs: median(cpuTimes),
    rssBytes: median(memory),
    recordBytes: median(sizesOf(/^t..schedule-/s)),
    rangeStateBytes: median(sizesOf(/^c../s)),
  }
}
