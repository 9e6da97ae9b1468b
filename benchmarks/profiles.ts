/**
 * Measures what the profiles and the precision classes cost. The part `profiles` runs each profile on its typical store,
 * first as fast as possible and then at a steady rate. The part `precision` runs 300 previously scheduled tasks per
 * second with each precision. Its three nodes run simultaneously, so they see the same machine.
 */

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { Guarantee, Precision, Profile } from '../src/model/task/policy/policy.ts'
import { DATABASES, type Database } from '../test/support/databases.ts'
import type { Benchmark, BenchmarkOptions, BenchmarkResult } from './benchmark.ts'
import { builtProgram, packageEntry } from './built.ts'
import { freshDir, removeDir } from './measure.ts'
import type { Job, Measurement, Place } from './profiles-node.ts'

type StoreName = 'memory' | 'directory' | 'redis' | 'postgres'

const CHILD = fileURLToPath(new URL('profiles-node.ts', import.meta.url))
const PRECISIONS: readonly Precision[] = ['high', 'normal', 'low']
/** `targetRate` is in tasks per second. */
const PROFILES: ReadonlyArray<{ profile: Profile; store: StoreName; targetRate: number }> = [
  { profile: 'performance', store: 'memory', targetRate: 100_000 },
  { profile: 'performance', store: 'directory', targetRate: 100_000 },
  { profile: 'balanced', store: 'redis', targetRate: 10_000 },
  { profile: 'economy', store: 'postgres', targetRate: 1000 },
]
const PARTS = { profiles: measureProfiles, precision: measurePrecisions }

export const profiles: Benchmark = {
  name: 'profiles',
  about: 'throughput, lag, CPU, memory and commits of each profile and each precision',
  async run(options) {
    // Some jobs have a fixed start time, which a later build could miss.
    packageEntry()
    const results: BenchmarkResult[] = []
    for (const part of options.only?.split(',') ?? Object.keys(PARTS)) {
      if (!Object.hasOwn(PARTS, part))
        throw new Error(`--only is "${part}". Use some of ${Object.keys(PARTS).join(',')}.`)
      results.push(...(await PARTS[part as keyof typeof PARTS](options)))
    }
    return results
  },
}

async function measureProfiles({ quick, say }: BenchmarkOptions): Promise<BenchmarkResult[]> {
  const results: BenchmarkResult[] = []
  const seconds = quick ? 1 : 8
  for (const { profile, store, targetRate } of PROFILES) {
    const name = `${profile}, ${store}`
    say(name)
    await withStore(store, async newPlace => {
      const bulk = await measure({ kind: 'bulk', place: await newPlace(), profile, seconds })
      // Lag has a meaning only at a rate that the node can sustain.
      const rate = Math.min(targetRate, Math.round(bulk.perSec / 3))
      const steady = await measure({ kind: 'steady', place: await newPlace(), profile, seconds, rate })
      results.push({ name: `${name}, bulk`, ...bulk }, { name: `${name}, steady`, ...steady })
    })
  }
  return results
}

async function measurePrecisions({ quick, say }: BenchmarkOptions): Promise<BenchmarkResult[]> {
  const results: BenchmarkResult[] = []
  // The node reads its index every 30 seconds, so this period includes one read.
  const seconds = quick ? 4 : 30
  const cases: ReadonlyArray<readonly [StoreName, Guarantee]> = [
    ['directory', 'at-least-once'],
    ['postgres', 'at-least-once'],
    ['postgres', 'at-most-once'],
  ]
  for (const [store, guarantee] of cases) {
    say(`${store}, ${guarantee}`)
    await withStore(store, async newPlace => {
      const jobs: Job[] = []
      const startAt = Date.now() + 20_000
      for (const precision of PRECISIONS) {
        const place = await newPlace()
        jobs.push({ kind: 'stored', place, guarantee, precision, seconds, rate: 300, startAt })
      }
      const rows = await Promise.all(jobs.map(measure))
      const high = rows[0] as Measurement
      for (const [i, row] of rows.entries())
        results.push({
          name: `${PRECISIONS[i]}, ${store}, ${guarantee}`,
          ...row,
          cpuOfHigh: row.cpuUsPerTask / high.cpuUsPerTask,
          commitsOfHigh: row.commitsPerTask / high.commitsPerTask,
        })
    })
  }
  return results
}

async function withStore(
  name: StoreName,
  use: (newPlace: () => Promise<Place>) => Promise<void>,
): Promise<void> {
  if (name === 'memory') return use(async () => ({ store: 'memory' }))
  if (name === 'directory') {
    const parent = freshDir()
    let count = 0
    return use(async () => ({ dataDir: `${parent}/${count++}` })).finally(() => removeDir(parent))
  }
  const server = await (DATABASES[name] as Database).one('measured')
  return use(async () => ({ store: await server.database() })).finally(() => server.stop())
}

/** Runs the job in a new process, so that the CPU time and the memory belong to that job alone. */
async function measure(job: Job): Promise<Measurement> {
  const child = fork(await builtProgram(CHILD), [JSON.stringify(job), packageEntry()])
  let measurement: Measurement | undefined
  child.once('message', message => {
    measurement = message as Measurement
  })
  const [code] = await once(child, 'close')
  if (code !== 0 || measurement === undefined)
    throw new Error(`The process for the ${job.kind} workload exited with code ${code}.`)
  return measurement
}
