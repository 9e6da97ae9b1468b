/**
 * Measures failover after `kill -9` of one of three processes: the time until another node starts the next occurrence
 * of a recurring task, and until interrupted runs restart.
 */

import type { Guarantee } from '../src/model/task/policy/policy.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { percentiles, sleep } from './measure.ts'
import { BenchMesh, type Fire } from './mesh-nodes.ts'

const TICKS = 200
const TICK_MS = 100
/** Long runs per kill. Interrupted runs restart sequentially, so each node gets only one or two. */
const LONG = 3
const AGAIN_MS_MAX = 60_000

/** The node and time of a task's latest start. */
interface Last extends Fire {
  readonly node: number
}

export const failover: Benchmark = {
  name: 'failover',
  about: 'kill -9 of one of three nodes: the time until the others take over its tasks',
  async run({ quick, say }) {
    return killed(quick ? 2 : 9, 'at-least-once', say)
  },
}

export async function killed(
  kills: number,
  guarantee: Guarantee,
  say: (line: string) => void,
  entry?: string,
): Promise<BenchmarkResult[]> {
  const bench = await BenchMesh.start(3, entry)
  const ticks: number[] = []
  const runs: number[] = []
  try {
    await bench.first.ask({
      do: 'schedule',
      tasks: Array.from({ length: TICKS }, (_, i) => ({
        id: `tick-${i}`,
        name: 'tick',
        every: TICK_MS,
        guarantee,
      })),
    })
    for (let kill = 0; kill < kills; kill++) {
      say(`kill ${kill + 1} of ${kills}`)
      await oneKill(bench, kill, guarantee, say, ticks, runs)
    }
  } finally {
    await bench.stop()
  }
  return [
    row(`every ${TICK_MS} ms, from the kill to the next start elsewhere`, ticks),
    row('a run under way, from the kill to its next attempt', runs),
  ]
}

function row(name: string, times: number[]): BenchmarkResult {
  return { name, n: times.length, ...percentiles(times) }
}

async function oneKill(
  bench: BenchMesh,
  kill: number,
  guarantee: Guarantee,
  say: (line: string) => void,
  ticks: number[],
  runs: number[],
): Promise<void> {
  const victim = kill % bench.nodes.length
  const others = bench.nodes.filter((_, i) => i !== victim)
  const tasks = Array.from({ length: LONG }, (_, i) => ({
    id: `long-${kill}-${i}`,
    name: 'long',
    after: 10,
    retry: { max: 100 },
    guarantee,
  }))
  const schedule = () => others[0]?.ask({ do: 'schedule', tasks })
  // On a saturated machine, the node that was just restarted can take longer to catch up than one call waits.
  await schedule()?.catch((error: Error) => {
    say(`repeating a call that failed after the restart: ${error.message}`)
    return schedule()
  })
  await sleep(3000)
  const last = new Map<string, Last>()
  for (const [node, { fires = [] }] of (await firesOf(bench)).entries())
    for (const fire of fires)
      if ((last.get(fire.task)?.at ?? 0) <= fire.at) last.set(fire.task, { ...fire, node })
  const killedAt = Date.now()
  await bench.nodes[victim]?.kill()
  const hit = [...last.values()].filter(
    ({ node, attempt, task }) => node === victim && (attempt === 1 || task.startsWith('tick')),
  )
  const waits = new Set(hit.map(({ task }) => task))
  while (waits.size > 0) {
    await sleep(500)
    const responses = await Promise.all(others.map(node => node.ask({ do: 'fires' })))
    const next = responses.flatMap(({ fires = [] }) => fires).sort((a, b) => a.at - b.at)
    for (const { task, at } of next)
      if (at >= killedAt && waits.delete(task)) (task.startsWith('tick') ? ticks : runs).push(at - killedAt)
    if (Date.now() > killedAt + AGAIN_MS_MAX)
      throw new Error(`${[...waits].join(', ')} did not start again within ${AGAIN_MS_MAX} ms`)
  }
  await bench.nodes[victim]?.start()
  await bench.settled()
}

function firesOf(bench: BenchMesh): Promise<{ readonly fires?: readonly Fire[] }[]> {
  return Promise.all(bench.nodes.map(node => node.ask({ do: 'fires' })))
}
