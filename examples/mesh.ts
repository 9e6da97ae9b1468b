/**
 * `npm start` runs a three-node mesh on this machine, one process per node, and shows which node runs each task.
 * Kill a node to watch the failover. The node restarts after 10 seconds.
 */

import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { pluralize } from '../src/cli/arguments.ts'
import { CommandContext } from '../src/cli/context.ts'
import { machine } from '../src/cli/machine.ts'
import { UpReport } from '../src/cli/up/up-report.ts'
import { CarillonError } from '../src/errors.ts'
import { parseDuration } from '../src/model/task/schedule/duration.ts'
import type { EngineEvent } from '../src/model/wire/engine-event.ts'
import { ExampleNode, type LogEntry } from './example-node.ts'

const SIZE = 3
const FIRST_PORT = 7401
const FIRST_HTTP_PORT = 7410
const RESTART_MS = 10_000
const PARENT_CHECK_MS = 250
const PARENT_PID = process.ppid
const IS_WINDOWS = process.platform === 'win32'
const KILL_COMMAND = IS_WINDOWS ? 'taskkill /f /pid' : 'kill -9'
/** A crontab needs a POSIX shell. */
const EXAMPLE_CRONTABS = IS_WINDOWS ? [] : [relative('.', fileURLToPath(new URL('crontab', import.meta.url)))]

const { data, crontab, until, http } = settings()
const world = machine()
const say = (line: string): void => void world.stdout.write(`${line}\n`)
const context = new CommandContext({ ...world, stdout: { ...world.stdout, write: withNode } }, false)
const report = new UpReport(context, { quiet: false, own: new Set(), showsResults: true })
const nodes: ExampleNode[] = []
/** The node that last ran each task. */
const firedBy = new Map<string, ExampleNode>()
const started = new Set<ExampleNode>()
const timers = new Set<NodeJS.Timeout>()
let speaking: ExampleNode | undefined
let isHeaded = false
const taken: string[] = ['']
let tookCount = 0
let keptCount = 0
let hasApi = false
let isStopping = false
let whyNot: string | undefined

function settings(): { data: string; crontab: string[]; until: number | undefined; http: boolean } {
  try {
    const { values } = parseArgs({
      options: {
        data: { type: 'string' },
        crontab: { type: 'string', multiple: true, default: [] },
        for: { type: 'string' },
        http: { type: 'string', default: 'on' },
      },
    })
    if (values.http !== 'on' && values.http !== 'off')
      throw new Error(`--http is '${values.http}'. Expected on or off.`)
    return {
      data: values.data ?? relative('.', fileURLToPath(new URL('data', import.meta.url))),
      crontab: [...EXAMPLE_CRONTABS, ...values.crontab],
      until: values.for === undefined ? undefined : parseDuration(values.for, '--for'),
      http: values.http === 'on',
    }
  } catch (error) {
    process.stderr.write(
      `carillon: ${(error as Error).message}\nUsage: npm start -- [--data DIR] [--crontab FILE]... [--for 20s] [--http on|off]\n`,
    )
    process.exit(2)
  }
}

/** Returns the mesh secret, which is generated on the first start. */
async function secretOf(directory: string): Promise<string> {
  await mkdir(directory, { recursive: true })
  const file = join(directory, 'SECRET')
  await writeFile(file, randomBytes(24).toString('base64url'), { mode: 0o600, flag: 'wx' }).catch(
    (error: NodeJS.ErrnoException) => {
      if (error.code !== 'EEXIST') throw error
    },
  )
  return (await readFile(file, 'utf8')).trim()
}

/** Returns consecutive ports starting at `first`. A port in use is replaced by a random free port. */
async function freePorts(first: number): Promise<number[]> {
  const ports: number[] = []
  for (let i = 0; i < SIZE; i++) ports.push((await isFree(first + i)) ?? (await isFree(0)) ?? 0)
  return ports
}

function isFree(port: number): Promise<number | undefined> {
  return new Promise(resolve => {
    const server = createServer()
    server.once('error', () => resolve(undefined))
    server.listen(port, '127.0.0.1', () => {
      const address = server.address()
      server.close(() => resolve(typeof address === 'object' ? address?.port : undefined))
    })
  })
}

// --- Output

/** Prints a report line with an extra column for the node that executed the run. */
function withNode(text: string): boolean {
  const [, time = '', late = '', what = ''] =
    /^( {2}[\d-]{10} \d\d:\d\d:\d\d) {2}(.{7,}?) {2}(.*)\n$/s.exec(text) ?? []
  if (time === '') return world.stdout.write(`  node ${speaking?.number}: ${text.trim()}\n`)
  return world.stdout.write(`${time}  ${late}  node ${speaking?.number}  ${what}\n`)
}

function logged(node: ExampleNode, { type, ...fields }: LogEntry): void {
  speaking = node
  if (type === 'started') return nodeStarted(node, String(fields.url ?? ''), Number(fields.kept))
  if (type === 'crontab') return tookCrontab(node, fields)
  if (type === 'member' || type === 'stopping' || type === 'stopped' || isStopping) return
  if (type === 'run') tookOver(node, (fields.run as { task: string }).task)
  // Nodes briefly report missing handlers while they start.
  if (type === 'no-worker') return
  report.event({ type, ...fields } as EngineEvent)
}

function nodeStarted(node: ExampleNode, url: string, kept: number): void {
  started.add(node)
  // Use the count from before node 1 imports the crontabs. Other nodes may start after the import.
  if (node.number === 1) keptCount = kept
  hasApi ||= url !== ''
  if (isHeaded) say(`  node ${node.number} is back: process ${node.pid}`)
  else head()
}

/** Prints the header once all nodes are up and node 1 has imported the crontabs. */
function head(): void {
  if (started.size < SIZE || tookCount < crontab.length) return
  isHeaded = true
  say(`carillon: started a three-node mesh, data in ${data}. Press Ctrl-C to stop.\n`)
  for (const { number, pid, options } of nodes)
    say(
      `  node ${number}  process ${String(pid).padEnd(7)}  at ${options.address}${options.http === 'off' ? '' : `  HTTP API at http://${options.http}`}`,
    )
  for (const line of taken) say(line)
  if (keptCount > 0) say(`\n  loaded from disk: ${pluralize(keptCount, 'task')}`)
  say(
    `\n  Each task is replicated to all three nodes and runs on one. To see a failover:  ${KILL_COMMAND} ${nodes[1]?.pid}`,
  )
  if (hasApi) {
    const { http, dataDir } = nodes[0]?.options ?? {}
    say(`  Dashboard:            http://${http}  with the token in ${dataDir}/TOKEN`)
    say(`  In another terminal:  npm run carillon -- peers --data ${dataDir}`)
  }
  say('\n  fired                late     by      what')
  report.flush()
  if (until !== undefined) setTimeout(() => void stop(), until)
}

function tookCrontab(node: ExampleNode, fields: Record<string, unknown>): void {
  if (node.number !== 1 || isHeaded) return
  const lines = fields.lines as readonly unknown[]
  const refused = fields.notTaken as ReadonlyArray<{ readonly line: number; readonly reason: string }>
  taken.push(`  ${fields.file}: ${lines.length} lines imported, ${refused.length} rejected`)
  for (const { line, reason } of refused) taken.push(`  ${fields.file}:${line} was rejected: ${reason}`)
  tookCount++
  if (!isHeaded) head()
}

function tookOver(node: ExampleNode, task: string): void {
  const before = firedBy.get(task)
  firedBy.set(task, node)
  if (before !== undefined && before !== node && before.pid === undefined)
    say(`  failover: ${task} moved from node ${before.number} to node ${node.number}`)
}

function died(node: ExampleNode, pid: number, how: string): void {
  started.delete(node)
  if (!isHeaded) return void failed(node)
  const others = nodes.filter(each => each !== node && each.pid !== undefined)
  say(
    `  node ${node.number} (process ${pid}) died: ${how}. Restarting it in ${RESTART_MS / 1000} s. Still running: ${others.map(({ number }) => `node ${number}`).join(', ') || 'none'}`,
  )
  const timer = setTimeout(() => {
    timers.delete(timer)
    node.start()
  }, RESTART_MS)
  timers.add(timer)
}

// --- Startup and shutdown

/** Handles a node's stderr. A fatal error arrives as JSON, and warnings arrive as plain text. */
function warned(node: ExampleNode, line: string): void {
  const message = /^\{"error":/.test(line) ? (JSON.parse(line).error.message as string) : undefined
  if (message !== undefined && !isHeaded) whyNot ??= message
  else process.stderr.write(`node ${node.number}: ${message ?? line}\n`)
}

/** Stops the whole mesh after a node has failed to start. */
async function failed(node: ExampleNode): Promise<void> {
  if (isStopping) return
  process.exitCode = 1
  process.stderr.write(`carillon: node ${node.number} failed to start: ${whyNot ?? 'see above'}\n`)
  await stop()
}

async function stop(): Promise<void> {
  const isFirst = !isStopping
  isStopping = true
  for (const timer of timers) clearTimeout(timer)
  await Promise.all(nodes.map(node => node.stop()))
  if (isFirst && process.exitCode === undefined)
    say('carillon: closed; scheduled tasks are saved and resume at the next start')
  process.exit()
}

const secret = await secretOf(data).catch((error: unknown) => {
  throw new CarillonError('INVALID', `Cannot use ${data} as the data directory: ${(error as Error).message}`)
})
const addresses = (await freePorts(FIRST_PORT)).map(port => `127.0.0.1:${port}`)
const httpPorts = await freePorts(FIRST_HTTP_PORT)
for (const [i, address] of addresses.entries()) {
  const options = {
    number: i + 1,
    address,
    peers: addresses.filter(each => each !== address),
    dataDir: join(data, `node-${i + 1}`),
    secret,
    http: http ? `127.0.0.1:${httpPorts[i]}` : 'off',
    crontabs: crontab,
  }
  nodes.push(
    new ExampleNode(options, {
      logged,
      died,
      warned,
    }),
  )
}
for (const node of nodes) node.start()
// A fresh clone has no dashboard build. The nodes serve it as soon as it exists.
if (http && !existsSync(new URL('../dist/page/index.html', import.meta.url))) {
  const { buildPage } = await import('../scripts/dashboard.ts')
  await buildPage()
}
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => void stop())
// npm passes a signal only to the script's shell, which may exit without passing it on.
setInterval(() => {
  if (process.ppid !== PARENT_PID && !isStopping) void stop()
}, PARENT_CHECK_MS)
