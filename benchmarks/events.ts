/**
 * Measures the cost of watching events: with many HTTP listeners on one busy node, and in a mesh where every node
 * watches all nodes.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { createNode } from './built-package.ts'
import { freshDir, PAYLOAD, percentiles, removeDir, sleep, stopwatch } from './measure.ts'
import { BenchMesh } from './mesh-nodes.ts'

const LISTENERS = 1000
const NODES = 12

export const events: Benchmark = {
  name: 'events',
  about: `${LISTENERS} listeners of one node beside 100 tasks/s; one event in a mesh of ${NODES} processes that all watch`,
  async run({ quick, say }) {
    const seconds = quick ? 5 : 20
    return [...(await besideSchedule(seconds, say)), ...(await ofMesh(quick ? 50 : 200, seconds, say))]
  },
}

async function besideSchedule(seconds: number, say: (line: string) => void): Promise<BenchmarkResult[]> {
  const dir = freshDir()
  const late: number[] = []
  const node = await createNode({
    dataDir: dir,
    http: '127.0.0.1:0',
    handlers: { work: run => void late.push(Date.now() - run.scheduledAt) },
  })
  const measure = async (name: string): Promise<BenchmarkResult> => {
    late.length = 0
    const n = seconds * 100
    const first = Date.now() + 1000
    await node.schedule(
      Array.from({ length: n }, (_, i) => ({ name: 'work', payload: PAYLOAD, at: first + i * 10 })),
    )
    const watch = stopwatch()
    while (late.length < n) await sleep(50)
    const { cpuUs, ms } = watch()
    return { name, n, ...percentiles(late), cpuPercent: cpuUs / ms / 10 }
  }
  say('no listener')
  const alone = await measure('lateness, no listener')
  const listeners = fork(fileURLToPath(new URL('event-listeners.ts', import.meta.url)), [
    node.http?.url ?? '',
    node.http?.token ?? '',
    String(LISTENERS),
  ])
  await once(listeners, 'message')
  say(`${LISTENERS} listeners`)
  const beside = await measure(`lateness, ${LISTENERS} listeners`)
  const { times, count } = await heardBy(listeners)
  listeners.kill()
  await node.close()
  removeDir(dir)
  return [alone, beside, { name: `from event to listener`, n: count, ...percentiles(times) }]
}

async function heardBy(listeners: ChildProcess): Promise<{ times: number[]; count: number }> {
  listeners.send('heard')
  const [told] = (await once(listeners, 'message')) as [{ times: number[]; count: number }]
  return told
}

async function ofMesh(
  count: number,
  seconds: number,
  say: (line: string) => void,
): Promise<BenchmarkResult[]> {
  say(`a mesh of ${NODES}`)
  const mesh = await BenchMesh.start(NODES)
  try {
    await sleep(5000)
    const idle = async (name: string): Promise<BenchmarkResult> => {
      const before = await mesh.use()
      const from = performance.now()
      await sleep(seconds * 1000)
      const { cpuUs } = await mesh.use()
      return { name, cpuPercent: (cpuUs - before.cpuUs) / (performance.now() - from) / 10 / NODES }
    }
    say(`idle for ${seconds} s`)
    const unwatched = await idle('a node, idle, nobody watches')
    await Promise.all(mesh.nodes.map(node => node.ask({ do: 'watch' })))
    await sleep(2000)
    say('the same, all watch')
    const watched = await idle('a node, idle, all watch')
    say(`${count} events, one by one`)
    for (let i = 0; i < count; i++) {
      await mesh.first.ask({ do: 'schedule', tasks: [{ name: 'work', id: `seen-${i}`, after: '1h' }] })
      await sleep(100)
    }
    await sleep(500)
    const heard = (await Promise.all(mesh.nodes.map(node => node.ask({ do: 'heard' })))).map(
      ({ times = [] }) => times,
    )
    // An event's latency is the time until the last watcher receives it.
    const last = Array.from({ length: count }, (_, i) =>
      Math.max(...heard.map(times => times[i] ?? Number.NaN)),
    )
    const missed = heard.reduce((sum, times) => sum + count - times.length, 0)
    return [unwatched, watched, { name: `one event to all ${NODES}`, n: count, missed, ...percentiles(last) }]
  } finally {
    await mesh.stop()
  }
}
