/**
 * Compares the installed size and startup cost of Carillon and job queues, relative to an empty Node.js program. Each
 * package is installed in its own folder, Carillon from the output of `npm pack`. The programs run round-robin, and the
 * lowest CPU time counts, because other load can only increase it.
 */

import { execFile, execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { PostgresServer } from '../test/support/postgres-server.ts'
import { RedisServer } from '../test/support/redis-server.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { freshDir, removeDir } from './measure.ts'

const ROUNDS = 7
/** Delay between startup and the memory measurement. */
const REST_MS = 3000

/** A measured program. Its argument is a server URL or a data directory. */
interface Program {
  readonly name: string
  /** The package that the program imports, if any. */
  readonly from?: string
  readonly server?: 'PostgreSQL' | 'Redis'
  readonly text: string
}

const PROGRAMS: readonly Program[] = [
  { name: 'a bare Node', text: '' },
  { name: 'carillon, imported', from: 'carillon', text: "await import('carillon')" },
  {
    name: 'carillon, a node with a data directory',
    from: 'carillon',
    text: `const { createNode } = await import('carillon')
      await createNode({ dataDir: given, handlers: { work: () => undefined } })`,
  },
  { name: 'bullmq, imported', from: 'bullmq', text: "await import('bullmq')" },
  {
    name: 'bullmq, a queue and its worker',
    from: 'bullmq',
    server: 'Redis',
    text: `const { Queue, Worker } = await import('bullmq')
      const connection = { port: Number(new URL(given).port), maxRetriesPerRequest: null }
      await new Queue('work', { connection }).waitUntilReady()
      await new Worker('work', async () => undefined, { connection }).waitUntilReady()`,
  },
  { name: 'pg-boss, imported', from: 'pg-boss', text: "await import('pg-boss')" },
  {
    name: 'pg-boss, a queue and its worker',
    from: 'pg-boss',
    server: 'PostgreSQL',
    text: `const { PgBoss } = await import('pg-boss')
      const boss = new PgBoss(given)
      await boss.start()
      await boss.createQueue('work')
      await boss.work('work', async () => undefined)`,
  },
  { name: 'graphile-worker, imported', from: 'graphile-worker', text: "await import('graphile-worker')" },
  {
    name: 'graphile-worker, a worker',
    from: 'graphile-worker',
    server: 'PostgreSQL',
    text: `const { run } = await import('graphile-worker')
      await run({ connectionString: given, noHandleSignals: true, taskList: { work: async () => undefined } })`,
  },
]

interface Cost {
  readonly cpuMs: number
  readonly rssBytes: number
}

export const start: Benchmark = {
  name: 'start',
  about: 'what an installation has, CPU until its program is ready, and memory at rest, beside job queues',
  async run({ quick, say }) {
    const dir = freshDir()
    const [postgres, redis] = await Promise.all([PostgresServer.start(), RedisServer.start()])
    try {
      const packages = new Set(PROGRAMS.flatMap(({ from }) => from ?? []))
      const installed = [...packages].map(name => {
        say(`installs ${name}`)
        return install(name, join(dir, name))
      })
      // Reuse each database across rounds, so that tables are created only once.
      const urls = new Map(PROGRAMS.map(({ name, server }) => [name, server && serverOf(server)]))
      const costs = new Map<string, Cost[]>(PROGRAMS.map(({ name }) => [name, []]))
      for (let round = 0; round < (quick ? 2 : ROUNDS); round++) {
        say(`round ${round + 1}`)
        for (const { name, from = '', text } of PROGRAMS)
          costs
            .get(name)
            ?.push(await costOf(join(dir, from), text, urls.get(name) ?? join(dir, `data-${round}`)))
      }
      const [bare, ...others] = [...costs].map(([name, each]) => least(name, each))
      return [...installed, bare as BenchmarkResult, ...others.map(each => above(each, bare as Cost))]
    } finally {
      await Promise.all([postgres.stop(), redis.stop()])
      removeDir(dir)
    }

    function serverOf(server: 'PostgreSQL' | 'Redis'): string {
      return server === 'Redis' ? redis.url : postgres.database()
    }
  },
}

/** Installs the package as a user would, without its development dependencies. */
function install(name: string, folder: string): BenchmarkResult {
  mkdirSync(folder, { recursive: true })
  writeFileSync(join(folder, 'package.json'), '{ "type": "module", "private": true }')
  const npm = (...args: string[]): string =>
    execFileSync('npm', [...args, '--silent'], { cwd: folder, encoding: 'utf8' })
  if (name === 'carillon') npm('pack', join(import.meta.dirname, '..'))
  const archive = readdirSync(folder).find(each => each.endsWith('.tgz'))
  npm(
    'install',
    ...(archive === undefined ? [name, ...(name === 'bullmq' ? ['ioredis'] : [])] : [`./${archive}`]),
  )
  const { packages } = JSON.parse(
    readFileSync(join(folder, 'node_modules', '.package-lock.json'), 'utf8'),
  ) as { packages: Record<string, { version: string }> }
  const kib = Number(
    execFileSync('du', ['-sk', join(folder, 'node_modules')], { encoding: 'utf8' }).split('\t')[0],
  )
  const version = packages[`node_modules/${name}`]?.version
  return { name: `${name} ${version}, installed`, packages: Object.keys(packages).length, mib: kib / 1024 }
}

async function costOf(folder: string, text: string, given: string): Promise<Cost> {
  const file = join(folder, 'program.mjs')
  writeFileSync(
    file,
    `const given = process.argv[2]
    ${text}
    const { user, system } = process.cpuUsage()
    await new Promise(resolve => setTimeout(resolve, ${REST_MS}))
    const cost = { cpuMs: (user + system) / 1000, rssBytes: process.memoryUsage.rss() }
    process.stdout.write(JSON.stringify(cost), () => process.exit())`,
  )
  const { stdout } = await promisify(execFile)(process.execPath, [file, given])
  return JSON.parse(stdout.slice(stdout.lastIndexOf('{'))) as Cost
}

function least(name: string, costs: readonly Cost[]): BenchmarkResult & Cost {
  return {
    name,
    cpuMs: Math.min(...costs.map(each => each.cpuMs)),
    rssBytes: Math.min(...costs.map(each => each.rssBytes)),
  }
}

function above(each: BenchmarkResult & Cost, bare: Cost): BenchmarkResult {
  return { ...each, cpuMsAbove: each.cpuMs - bare.cpuMs, rssBytesAbove: each.rssBytes - bare.rssBytes }
}
