/**
 * Uses all worker types concurrently while handlers crash or hang and processes are killed. Each task must end once,
 * and no resources may leak.
 */

import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import type { EndResponse, FetchedRun } from '../../../src/api/contracts/workers.ts'
import { createNode, type Node } from '../../../src/index.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import type { Order } from '../../support/obedient.ts'
import { canRunContainers, makeRoot } from '../../support/root-file-system.ts'

const FILE = new URL('../../support/obedient.ts', import.meta.url)
const COUNT = 10_000
/** One in this many runs crashes or hangs. */
const RARE = 500
/** A process is killed each time this many more runs have ended. */
const KILL_AFTER = 700
const PLACES = ['inline', 'thread', 'process', 'http', 'fetched'] as const
/** One in this many runs uses a container, which is hundreds of times slower. */
const CONTAINER = 100
const HAS_CONTAINERS = canRunContainers()
const SEED = 7

let service: Server
let node: Node
let root: string

beforeEach(async () => {
  service = createServer((request, response) => {
    request.resume()
    request.once('end', () => response.end('done'))
  }).listen(0, '127.0.0.1')
  await once(service, 'listening')
  node = await createNode({ store: 'memory', http: '127.0.0.1:0', log: false })
  root = mkdtempSync(join(tmpdir(), 'carillon-root-'))
})

afterEach(async () => {
  await node.close({ graceMs: 0 })
  service.close()
  rmSync(root, { recursive: true })
})

/** Lists all descendant processes according to /proc. */
function descendants(of = process.pid): number[] {
  const parents = readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .flatMap(name => {
      try {
        const stat = readFileSync(`/proc/${name}/stat`, 'latin1')
        return [{ pid: Number(name), parent: Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]) }]
      } catch {
        return []
      }
    })
  const found = [of]
  for (const pid of found) found.push(...parents.filter(each => each.parent === pid).map(each => each.pid))
  return found.slice(1)
}

const threadCount = (): number => readdirSync('/proc/self/task').length
const fileCount = (): number => readdirSync('/proc/self/fd').length

interface Forgotten {
  readonly run: FetchedRun
  readonly at: number
}

/**
 * A pull worker that stalls on some first attempts and reports them after their lease expires. Resolves with the error
 * codes of the rejected reports when the node has no more runs.
 */
async function fetchAll(worker: string, random: SeededRandom, forgotten: Forgotten[]): Promise<string[]> {
  const { url, token } = node.http ?? {}
  const call = async (what: string, body: object): Promise<unknown> => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const options = { method: 'POST', headers, body: JSON.stringify(body) }
    // The node closes idle connections, and resending an outcome is safe.
    const again = (): Promise<Response> => fetch(`${url}/v1/worker/${what}`, options)
    return (await again().catch(again)).json()
  }
  const refused: string[] = []
  for (;;) {
    const asked = { worker, handlers: ['fetched'], limit: 50, lease: '3s', wait: '1s' }
    const { runs } = (await call('fetch', asked).catch(() => ({}))) as { runs?: readonly FetchedRun[] }
    if (runs === undefined) return refused
    const kept: FetchedRun[] = []
    const now = performance.now()
    for (const run of runs) {
      if (run.attempt === 1 && random.float() * RARE < 2) forgotten.push({ run, at: now })
      else kept.push(run)
    }
    const isOver = ({ at }: Forgotten): boolean => now - at > 4000
    const late = forgotten.filter(isOver).map(({ run }) => run)
    const ends = [...kept, ...late].map(({ lease }) => ({ lease, result: 'fetched' }))
    if (ends.length === 0) continue
    const answer = (await call('end', { runs: ends })) as EndResponse
    refused.push(...answer.refused.map(({ code }) => code))
    forgotten.splice(0, late.length)
  }
}

test.runIf(process.platform === 'linux')(
  '10,000 runs on all worker types end once each and leak nothing despite crashes, hangs and kills',
  { timeout: 900_000 },
  async () => {
    const before = { processes: descendants(), threads: threadCount(), files: fileCount() }
    const random = new SeededRandom(SEED)
    const { port } = service.address() as AddressInfo
    const own = { concurrency: 2, grace: 100 }
    await Promise.all([
      node.handle('inline', FILE),
      node.handle('thread', FILE, { run: 'thread', ...own }),
      node.handle('process', FILE, { run: 'process', ...own }),
      node.handle('http', new URL(`http://127.0.0.1:${port}/`), { run: 'http' }),
    ])
    if (HAS_CONTAINERS) {
      makeRoot(root)
      // The payload also controls the container's behaviour.
      const script = 'read -r order; case $order in *exit*) exit 3 ;; *spin*) while :; do :; done ;; esac'
      const command = ['/bin/sh', '-c', script]
      const options = { run: 'container', runtime: 'runc', command, grace: 100, concurrency: 2 } as const
      await node.handle('container', pathToFileURL(`${root}/`), options)
    }
    const forgotten: readonly Forgotten[][] = [[], []]
    const fetching = Promise.all(forgotten.map((each, i) => fetchAll(`w${i + 1}`, random, each)))
    const ends = new Map<string, string[]>()
    node.on('run', ({ run }) => {
      ends.set(run.task, [...(ends.get(run.task) ?? []), run.state])
      if (ends.size % KILL_AFTER === 0) killOne()
    })
    // Also kill workers externally, through no fault of their runs.
    const killOne = (): void => {
      const workers = descendants().filter(pid => !before.processes.includes(pid) && isWorker(pid))
      const victim = workers[Math.floor(random.float() * workers.length)]
      if (victim !== undefined) process.kill(victim, 'SIGKILL')
    }

    const deadly = new Set<string>()
    const tasks = Array.from({ length: COUNT }, (_, i) => {
      const isInContainer = HAS_CONTAINERS && i % CONTAINER === 0
      const name = isInContainer ? 'container' : (PLACES[i % PLACES.length] as (typeof PLACES)[number])
      const id = `${name}-${i}`
      const isRare = isInContainer
        ? random.float() < 0.1
        : (name === 'thread' || name === 'process') && random.float() * RARE < 2
      const ways = isInContainer
        ? (['exit', 'spin'] as const)
        : (['exit', 'throw-later', 'spin', 'ignore'] as const)
      const wrong = ways[Math.floor(random.float() * ways.length)] ?? 'exit'
      if (isRare) deadly.add(id)
      const payload: Order = { do: isRare ? wrong : 'answer' }
      return {
        id,
        name,
        payload,
        timeout: '20s',
        ...(isRare ? { timeout: 200, retry: { max: 2, base: 1 } } : {}),
      }
    })
    for (let at = 0; at < COUNT; at += 1000) await node.schedule(tasks.slice(at, at + 1000))
    await eventually(() => ends.size === COUNT, 'all have ended', 800_000)

    expect(deadly.size).toBeGreaterThan(5)
    expect([...ends.values()].filter(states => states.length !== 1)).toEqual([])
    const failed = [...ends].filter(([, [state]]) => state !== 'completed').map(([id]) => id)
    expect(failed.toSorted()).toEqual([...deadly].toSorted())
    const { runs } = await node.status()
    expect(runs).toMatchObject({ running: 0, queued: 0 })
    await eventually(() => forgotten.flat().length === 0, 'late ends are told as well')

    await node.close({ graceMs: 0 })
    const refused = (await fetching).flat()
    expect(new Set(refused)).toEqual(new Set(['LEASE_LOST']))
    await eventually(() => descendants().every(pid => before.processes.includes(pid)), 'no process is left')
    await eventually(() => threadCount() <= before.threads, 'no thread is left')
    await eventually(() => fileCount() <= before.files, 'no file or socket is left open')
  },
)

function isWorker(pid: number): boolean {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'latin1').includes('worker-host')
  } catch {
    return false
  }
}
