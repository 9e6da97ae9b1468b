/**
 * A temporary Redis server on a free loopback port. It needs `redis-server` on the PATH. Otherwise the tests are
 * skipped locally and fail in CI.
 */

import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from './free-port.ts'

const isInstalled = (process.env.PATH ?? '')
  .split(delimiter)
  .some(folder => existsSync(join(folder, 'redis-server')))

/** Whether the Redis tests run. */
export const hasRedis = isInstalled || process.env.CI === 'true'

const children = new Set<ChildProcess>()
process.once('exit', () => {
  for (const child of children) child.kill('SIGKILL')
})

export function killAtExit(child: ChildProcess): void {
  children.add(child)
  child.once('exit', () => children.delete(child))
}

export class RedisServer {
  readonly port: number
  readonly #directory: string
  readonly #settings: Readonly<Record<string, string>>
  #process: ChildProcess | undefined
  #databases = 0

  private constructor(port: number, settings: Readonly<Record<string, string>>) {
    this.port = port
    this.#settings = settings
    this.#directory = mkdtempSync(join(tmpdir(), 'carillon-redis-'))
  }

  static async start(settings: Readonly<Record<string, string>> = {}): Promise<RedisServer> {
    if (!isInstalled) throw new Error('Redis is not installed: apt-get install redis-server')
    const server = new RedisServer(await freePort(), settings)
    await server.up()
    return server
  }

  get url(): string {
    return `redis://127.0.0.1:${this.port}`
  }

  /** Starts or restarts the server. `extra` adds settings for this start. */
  async up(extra: Readonly<Record<string, string>> = {}): Promise<void> {
    const settings = {
      ...{ port: String(this.port), bind: '127.0.0.1', dir: this.#directory, save: '' },
      ...{ databases: '64', appendonly: 'yes', appendfsync: 'always' },
      ...{ 'repl-diskless-sync-delay': '0', ...this.#settings, ...extra },
    }
    const child = spawn(
      'redis-server',
      Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]),
      { stdio: ['ignore', 'pipe', 'inherit'] },
    )
    this.#process = child
    killAtExit(child)
    const said: string[] = []
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    createInterface(child.stdout).on('line', line => {
      said.push(line)
      if (line.includes('Ready to accept connections')) resolve()
    })
    child.once('exit', () => reject(new Error(`Redis did not start:\n${said.join('\n')}`)))
    await promise
  }

  /** Kills the server with SIGKILL. */
  async crash(): Promise<void> {
    const child = this.#process
    this.#process = undefined
    if (child === undefined || child.exitCode !== null) return
    const exited = once(child, 'exit')
    child.kill('SIGKILL')
    await exited
  }

  /** Suspends the server. Its connections stay open. */
  pause(): void {
    this.#process?.kill('SIGSTOP')
  }

  resume(): void {
    this.#process?.kill('SIGCONT')
  }

  /** A replica of the server at that port, until it is promoted. */
  static async standbyOf(port: number): Promise<RedisServer> {
    const server = await RedisServer.start()
    server.cli('replicaof', '127.0.0.1', String(port))
    while (!server.cli('info', 'replication').includes('master_link_status:up')) await sleep(50)
    return server
  }

  promote(): void {
    this.cli('replicaof', 'no', 'one')
  }

  /** Counts the commands that the server receives while `meanwhile` runs. A script counts as one command. */
  async statementsDuring(meanwhile: () => Promise<unknown>): Promise<number> {
    const monitor = spawn('redis-cli', ['-p', String(this.port), 'monitor'])
    const lines = createInterface(monitor.stdout)
    await once(lines, 'line')
    let count = 0
    lines.on('line', line => {
      if (!line.includes(' lua] ')) count++
    })
    await meanwhile().finally(() => monitor.kill())
    return count
  }

  /** Deletes all data and returns the server URL. */
  empty(): string {
    this.cli('flushall')
    return this.url
  }

  /** Returns the URL of an unused database. */
  database(): string {
    return `${this.url}/${++this.#databases}`
  }

  cli(...args: readonly string[]): string {
    const { requirepass } = this.#settings
    const login = requirepass === undefined ? [] : ['--no-auth-warning', '-a', requirepass]
    return execFileSync('redis-cli', ['-p', String(this.port), ...login, ...args], {
      encoding: 'utf8',
    }).trim()
  }

  /** Like `cli`, but returns '' if the server is not listening or closes the connection. */
  tryCli(...args: readonly string[]): string {
    return spawnSync('redis-cli', ['-p', String(this.port), ...args], { encoding: 'utf8' }).stdout.trim()
  }

  async stop(): Promise<void> {
    await this.crash()
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
