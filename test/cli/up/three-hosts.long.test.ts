/** Three real daemons follow docs/operations/replace-cron.md. Each step waits for its evidence. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, type TestContext, test, vi } from 'vitest'
import { freePort } from '../../support/free-port.ts'

const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')
const until = (check: () => void): Promise<void> => vi.waitFor(check, { timeout: 60_000, interval: 50 })

class Host {
  /** The output of all starts. */
  output = ''
  readonly name: string
  readonly #folder: string
  readonly #flags: readonly string[]
  #child: ChildProcess | undefined
  #exited: Promise<unknown> | undefined

  /** The host's command `mark` records its argument and the time. */
  constructor(root: string, name: string, flags: readonly string[]) {
    this.name = name
    this.#folder = join(root, name)
    this.#flags = flags
    mkdirSync(this.#folder)
    this.write('marks', [])
    this.write('mark', ['#!/bin/sh', `echo "$1 $(date +%s)" >> '${this.#folder}/marks'`])
  }

  write(file: string, lines: readonly string[]): void {
    writeFileSync(join(this.#folder, file), `${lines.join('\n')}\n`, { mode: 0o755 })
  }

  /** Returns the times at which the job has run on this host, in epoch seconds. */
  marks(job: string): number[] {
    const lines = readFileSync(join(this.#folder, 'marks'), 'utf8').split('\n')
    return lines.filter(line => line.startsWith(`${job} `)).map(line => Number(line.split(' ')[1]))
  }

  start(awaited = 'fired'): Promise<void> {
    const env = {
      ...process.env,
      NO_COLOR: '1',
      NODE_COMPILE_CACHE: join(this.#folder, '../compile-cache'),
      CARILLON_SECRET: 'the-secret-of-three-hosts',
      PATH: `${this.#folder}:${process.env.PATH}`,
    }
    const http = this.#flags.includes('--worker') ? [] : ['--http', 'off']
    const args = [MAIN, 'up', ...http, '--node-name', this.name, ...this.#flags]
    this.#child = spawn(process.execPath, args, { cwd: this.#folder, env })
    this.#exited = once(this.#child, 'exit')
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream?.on('data', chunk => {
        this.output += chunk
      })
    return this.prints(awaited)
  }

  signal(signal: NodeJS.Signals): void {
    this.#child?.kill(signal)
  }

  reload(): Promise<void> {
    this.signal('SIGHUP')
    return this.prints('crontabs reloaded')
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    this.#child?.kill(signal)
    await this.#exited
  }

  prints(text: string): Promise<void> {
    const from = this.output.length
    return until(() => expect(this.output.slice(from)).toContain(text))
  }

  /** Waits for three more runs of each job. */
  keepsRunning(jobs: readonly string[]): Promise<void> {
    const wanted = jobs.map(job => this.marks(job).length + 3)
    return until(() =>
      expect(
        jobs.filter((job, i) => this.marks(job).length < wanted[i]),
        this.name,
      ).toEqual([]),
    )
  }
}

async function createHosts(
  { onTestFailed, onTestFinished }: TestContext,
  flagsOf: (name: string) => string[],
): Promise<Host[]> {
  const root = mkdtempSync(join(tmpdir(), 'carillon-hosts-'))
  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`)
  const mesh = ['--expect', '3', ...addresses.flatMap(address => ['--join', address])]
  const hosts = ['web', 'db', 'mail'].map(
    (name, i) => new Host(root, name, ['--listen', addresses[i], ...mesh, ...flagsOf(name)]),
  )
  onTestFailed(() => {
    for (const { name, output } of hosts)
      console.log(name, output.replace(/^.* completed\n/gm, '').slice(-3000))
  })
  onTestFinished(async () => {
    await Promise.all(hosts.map(host => host.stop('SIGKILL')))
    rmSync(root, { recursive: true, force: true, maxRetries: 10 })
  })
  return hosts
}

const everySecond = (job: string): string => `@every_second mark ${job}`
/** Several jobs, so that different nodes own them. */
const jobsOf = ({ name }: Host): string[] => [1, 2, 3].map(i => `${name}-${i}`)

test.concurrent('shared and own crontabs survive an edit, a rolling restart and a reboot', async context => {
  const hosts = await createHosts(context, name => ['--crontab', 'shared.cron', '--crontab', `${name}.cron`])
  const [web, db, mail] = hosts
  const marks = (job: string): number[] => hosts.flatMap(host => host.marks(job))
  const boots = (counts: number[]) =>
    until(() => expect(hosts.map(host => host.marks('boot').length)).toEqual(counts))
  const allKeepRunning = () => Promise.all(hosts.map(host => host.keepsRunning(jobsOf(host))))
  const shared = ['CRON_TZ=UTC', '@reboot mark boot', '0 3 29 2 * mark leap-day', everySecond('shared')]
  for (const host of hosts) {
    host.write('shared.cron', shared)
    host.write(`${host.name}.cron`, jobsOf(host).map(everySecond))
  }
  const startedAt = Date.now()
  await Promise.all(hosts.map(host => host.start()))
  await allKeepRunning()
  await boots([1, 1, 1])

  // An edit reaches only one host. Another host restarts with the older copy.
  shared.push(everySecond('added'))
  web.write('shared.cron', shared)
  await web.reload()
  await db.stop('SIGTERM')
  await db.start()
  expect(db.output).toMatch(/shared.cron has no line for \S+, which continues on web/)
  await web.keepsRunning(['added'])
  expect([db.marks('added'), mail.marks('added')]).toEqual([[], []])
  await boots([1, 2, 1])

  // A rolling restart installs another edit everywhere. The first restart has at least a minute to add the timed line.
  const due = new Date(Math.ceil((Date.now() + 60_000) / 60_000) * 60_000)
  shared.push(`${due.getUTCMinutes()} ${due.getUTCHours()} * * * mark timed`)
  for (const host of hosts) {
    host.write('shared.cron', shared)
    await host.stop('SIGTERM')
    await host.start()
    await allKeepRunning()
  }
  await boots([2, 3, 2])
  expect(marks('shared').length).toBeGreaterThan(0)
  expect(marks('shared').length).toBeLessThanOrEqual((Date.now() - startedAt) / 1000)

  await vi.waitFor(() => expect(marks('timed')).not.toEqual([]), { timeout: 180_000 })
  await allKeepRunning()

  // One host reboots.
  await mail.stop('SIGKILL')
  await web.keepsRunning(jobsOf(web))
  await mail.start()
  await allKeepRunning()
  await boots([2, 3, 3])

  expect(marks('timed')).toHaveLength(1)
  const delayMs = marks('timed')[0] * 1000 - due.getTime()
  expect(delayMs).toBeGreaterThanOrEqual(0)
  expect(delayMs).toBeLessThan(60_000)
  expect(marks('leap-day')).toEqual([])
  for (const host of hosts) {
    expect(host.output).not.toContain('is not allowed')
    for (const job of jobsOf(host))
      expect(hosts.filter(each => each.marks(job).length > 0).map(({ name }) => name)).toEqual([host.name])
  }
}, 300_000)

test.concurrent('a crontab with the same name cancels no job of a host that is down', async context => {
  const hosts = await createHosts(context, () => ['--crontab', 'crontab'])
  const [web, db] = hosts
  for (const host of hosts) host.write('crontab', [everySecond('shared'), everySecond(host.name)])
  await Promise.all(hosts.map(host => host.start()))
  await db.keepsRunning(['db'])
  await Promise.all([web.prints('is away'), db.stop('SIGTERM')])
  await web.reload()
  expect(web.output).toMatch(/crontab has no line for \S+, which continues on a host that is down/)
  expect(web.output).not.toContain('Cancelled')

  db.write('crontab', [everySecond('shared'), everySecond('edited')])
  await db.start()
  expect(db.output).toMatch(/Cancelled \S+ for all hosts, because crontab has no line for `mark db`/)
  expect(web.marks('db')).toEqual([])
}, 300_000)

test.concurrent("a worker's job survives the restart of its node", async ({ onTestFinished }) => {
  const root = mkdtempSync(join(tmpdir(), 'carillon-hosts-'))
  const address = `127.0.0.1:${await freePort()}`
  const web = new Host(root, 'web', ['--crontab', 'crontab', '--listen', address])
  const db = new Host(root, 'db', ['--crontab', 'crontab', '--worker', '--join', address])
  onTestFinished(async () => {
    await Promise.all([web.stop('SIGKILL'), db.stop('SIGKILL')])
    rmSync(root, { recursive: true, force: true, maxRetries: 10 })
  })
  for (const host of [web, db]) host.write('crontab', [everySecond('shared'), everySecond(host.name)])
  await web.start()
  await db.start()
  await db.keepsRunning(['db'])
  // The node applies its crontab before the worker has reconnected.
  db.signal('SIGSTOP')
  await web.stop('SIGKILL')
  await web.start()
  db.signal('SIGCONT')
  await db.keepsRunning(['db'])
  expect(db.output).toMatch(/Restored \S+ from crontab:2/)
}, 300_000)

test.concurrent("a host's own jobs run while the other hosts are down, even after a reboot", async context => {
  const hosts = await createHosts(context, name => ['--crontab', 'crontab', '--crontab-here', name])
  const [web, ...others] = hosts
  const jobs = [...jobsOf(web), 'failing']
  for (const host of others) host.write('crontab', [everySecond('other')])
  web.write('crontab', [
    '@reboot mark boot',
    '@reboot mark service; while echo; do sleep 1; done',
    ...jobsOf(web).map(everySecond),
    everySecond('failing; false'),
  ])
  await Promise.all(hosts.map(host => host.start()))
  await until(() => expect([web.marks('boot').length, web.marks('service').length]).toEqual([1, 1]))
  await web.keepsRunning(jobs)

  await Promise.all([web.prints('is away'), ...others.map(host => host.stop('SIGKILL'))])
  await web.keepsRunning(jobs)
  await web.keepsRunning(jobs)
  await web.stop('SIGKILL')
  await web.start('waiting for the mesh')
  await until(() => expect(web.marks('boot')).toHaveLength(2))
  await web.keepsRunning(jobs)

  await Promise.all([web.prints('fired'), ...others.map(host => host.start())])
  await Promise.all([web.keepsRunning(jobs), ...others.map(host => host.keepsRunning(['other']))])
  expect(web.marks('boot')).toHaveLength(2)
  expect(web.marks('service')).toHaveLength(2)
  expect([web.marks('other'), ...others.flatMap(host => jobs.map(job => host.marks(job)))].flat()).toEqual([])
}, 300_000)
