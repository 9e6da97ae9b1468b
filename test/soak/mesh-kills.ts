/**
 * Repeatedly kills and restarts one of three real processes under load. Every third kill also deletes the node's data,
 * so that it returns as a new member. Alternatively, the nodes share a database with one replica per task. The nodes
 * log acknowledgements and runs to a file, and the checker reads only that log.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { DATABASES } from '../support/databases.ts'
import { freePort } from '../support/free-port.ts'

export interface MeshKillsOptions {
  readonly kills: number
  readonly seed: number
  /** A key of DATABASES, or `level`. */
  readonly store: string
}

interface Kill {
  readonly pid: number
  readonly at: number
}

interface Started {
  readonly process: ChildProcess
  readonly settled: Promise<void>
}

const CHILD = fileURLToPath(new URL('./mesh-kills-child.ts', import.meta.url))
const NODES = 3
/** Every nth kill also deletes the node's data. */
const WIPED_EVERY = 3
const SETTLED_MS = 240_000
/** Includes the minute for which a run waits in quarantine after two kills. */
const DRAIN_MS = 120_000
/** An interrupted run that restarts later than this is reported as slow. */
const SLOW_MS = 2000

/** Prints statistics and returns the failures. */
export async function meshKills({ kills, seed, store }: MeshKillsOptions): Promise<string[]> {
  console.log(`mesh-kills: ${kills} kills, seed ${seed}, ${store}`)
  const server = await DATABASES[store]?.one('crashed')
  const database = await server?.database()
  const random = new SeededRandom(seed)
  const dir = mkdtempSync(join(tmpdir(), 'carillon-mesh-'))
  const story = join(dir, 'story')
  const addresses: string[] = []
  for (let i = 0; i < NODES; i++) addresses.push(`127.0.0.1:${await freePort()}`)
  const start = (i: number, life: number): Started => {
    const others = addresses.filter((_, other) => other !== i)
    const kept =
      database === undefined ? [join(dir, `${i}`), addresses[i], ...others] : [database, '127.0.0.1:0']
    const [data, ...listen] = kept as [string, ...string[]]
    const args = [data, story, `${seed}-${i}-${life}`, ...listen]
    const child = spawn(process.execPath, [CHILD, ...args], { stdio: ['pipe', 'pipe', 'inherit'] })
    return { process: child, settled: said(child, 'settled') }
  }
  const killed: Kill[] = []
  const from = performance.now()
  const nodes = addresses.map((_, i) => start(i, 0))
  try {
    await Promise.all(nodes.map(({ settled }) => settled))
    for (let kill = 0; kill < kills; kill++) {
      await sleep(500 + random.float() * 1500)
      const at = Math.floor(random.float() * NODES)
      const { process: child } = nodes[at] as Started
      const gone = new Promise(resolve => child.once('exit', resolve))
      killed.push({ pid: child.pid as number, at: Date.now() })
      child.kill('SIGKILL')
      await gone
      // Vary the downtime, so that the node returns sometimes before and sometimes after the failover.
      await sleep(random.float() * 3000)
      if (server === undefined && kill % WIPED_EVERY === WIPED_EVERY - 1)
        rmSync(join(dir, `${at}`, 'db'), { recursive: true })
      nodes[at] = start(at, kill + 1)
      await (nodes[at] as Started).settled
      if ((kill + 1) % 10 === 0) console.log(`  ${kill + 1} kills`)
    }
    for (const { process: child } of nodes) child.stdin?.write('drain\n')
    await drained(story)
    const found = judge(readFileSync(story, 'utf8'), killed)
    const seconds = Math.round((performance.now() - from) / 1000)
    const { againMs } = found
    const [p50, p99, most] = [0.5, 0.99, 1].map(share => atShare(againMs, share))
    const slow = againMs.filter(ms => ms > SLOW_MS)
    console.log(
      `mesh-kills: seed ${seed}, ${kills} kills (${server === undefined ? Math.floor(kills / WIPED_EVERY) : 0} with the disk) in ${seconds} s: ${found.acknowledged} acknowledged, ${found.completed} completed, ` +
        `${found.failures.length} lost; of the dead ${againMs.length} runs were started again, p50 ${p50}, p99 ${p99}, at most ${most} ms after the kill, ${slow.length} after more than ${SLOW_MS} ms; ` +
        `${found.again} completed runs ran again; late p50 ${found.late50} ms, p99 ${found.late99} ms`,
    )
    return found.failures
  } finally {
    for (const { process: child } of nodes) child.kill('SIGKILL')
    await server?.stop()
    rmSync(dir, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 })
  }
}

/** Returns a quantile of `times`, which must be sorted. */
function atShare(times: readonly number[], share: number): number {
  return times[Math.min(times.length - 1, Math.floor(times.length * share))] ?? 0
}

interface Found {
  readonly failures: string[]
  readonly acknowledged: number
  readonly completed: number
  /** Number of runs that started again after completing. */
  readonly again: number
  /** Sorted delays from a kill to the restart of each interrupted run. */
  readonly againMs: readonly number[]
  readonly late50: number
  readonly late99: number
}

interface Start {
  readonly pid: number
  readonly at: number
}

export function judge(story: string, kills: readonly Kill[]): Found {
  const acknowledged = new Set<string>()
  const completed = new Set<string>()
  const endedRuns = new Set<string>()
  /** The latest start of each run that has not ended. */
  const open = new Map<string, Start>()
  const repeated = new Set<string>()
  const againMs: number[] = []
  const late: number[] = []
  for (const line of story.split('\n')) {
    const [kind, key = '', task = '', pid, at, due] = line.split(' ')
    if (kind === 'A') acknowledged.add(key)
    if (kind === 'E') {
      completed.add(task)
      endedRuns.add(key)
      open.delete(key)
    }
    if (kind !== 'S') continue
    const before = open.get(key)
    if (endedRuns.has(key)) repeated.add(key)
    else if (before === undefined) late.push(Number(at) - Number(due))
    else {
      const kill = kills.find(each => each.pid === before.pid)
      if (kill !== undefined) againMs.push(Number(at) - kill.at)
    }
    open.set(key, { pid: Number(pid), at: Number(at) })
  }
  const failures = [...acknowledged]
    .filter(id => !completed.has(id))
    .map(id => `${id} was acknowledged and never completed`)
  if (acknowledged.size === 0) failures.push('nothing was acknowledged')
  againMs.sort((a, b) => a - b)
  late.sort((a, b) => a - b)
  return {
    failures,
    acknowledged: acknowledged.size,
    completed: completed.size,
    again: repeated.size,
    againMs,
    late50: atShare(late, 0.5),
    late99: atShare(late, 0.99),
  }
}

/** Waits until all acknowledged tasks have completed or the timeout expires. */
async function drained(story: string): Promise<void> {
  for (const until = performance.now() + DRAIN_MS; performance.now() < until; await sleep(1000))
    if (judge(readFileSync(story, 'utf8'), []).failures.length === 0) return
}

function said(child: ChildProcess, word: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const tooLate = setTimeout(() => reject(new Error(`not ${word} within ${SETTLED_MS} ms`)), SETTLED_MS)
    createInterface({ input: child.stdout as NodeJS.ReadableStream }).on('line', line => {
      if (line !== word) return
      clearTimeout(tooLate)
      resolve()
    })
    child.once('exit', code => {
      clearTimeout(tooLate)
      reject(new Error(`a node ended with exit code ${code} before it was ${word}`))
    })
  })
}

function sleep(ms: number): Promise<void> {
  return new Promise(resolve => setTimeout(resolve, ms))
}
