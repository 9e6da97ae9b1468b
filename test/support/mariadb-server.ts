/**
 * A temporary MariaDB server on a free loopback port. It needs Debian's `mariadb-server`. Otherwise the tests are
 * skipped locally and fail in CI.
 */

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { freePort } from './free-port.ts'

const INSTALL = 'mariadb-install-db'
const isInstalled = ['/usr/sbin', '/usr/bin', ...(process.env.PATH ?? '').split(delimiter)].some(folder =>
  existsSync(join(folder, INSTALL)),
)

/** Whether the MariaDB tests run. */
export const hasMariaDb = isInstalled || process.env.CI === 'true'

export class MariaDbServer {
  readonly port: number
  readonly #directory: string
  #process: ChildProcess | undefined

  private constructor(directory: string, port: number) {
    this.#directory = directory
    this.port = port
  }

  static async start(): Promise<MariaDbServer> {
    if (!isInstalled) throw new Error('MariaDB is not installed: apt-get install mariadb-server')
    const directory = mkdtempSync(join(tmpdir(), 'carillon-mariadb-'))
    if (process.getuid?.() === 0) execFileSync('chown', ['mysql', directory])
    const server = new MariaDbServer(directory, await freePort())
    execFileSync(
      INSTALL,
      [...server.#options, '--auth-root-authentication-method=normal', '--skip-test-db'],
      {
        env: { ...process.env, PATH: `${process.env.PATH}${delimiter}/usr/sbin` },
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    )
    await server.#up()
    return server
  }

  /** The URL of the initially empty database `test`, as `root` without a password. */
  get url(): string {
    return `mysql://root@127.0.0.1:${this.port}/test`
  }

  get #options(): string[] {
    const options = ['--no-defaults', `--datadir=${join(this.#directory, 'data')}`]
    // MariaDB does not run as root.
    return process.getuid?.() === 0 ? [...options, '--user=mysql'] : options
  }

  async #up(): Promise<void> {
    const start = join(this.#directory, 'start.sql')
    execFileSync('sh', ['-c', 'echo "create database if not exists test;" > "$0"', start])
    const child = spawn(
      'mariadbd',
      [
        ...this.#options,
        ...[`--port=${this.port}`, '--bind-address=127.0.0.1', `--socket=${join(this.#directory, 'socket')}`],
        ...[`--init-file=${start}`, '--innodb-flush-log-at-trx-commit=0'],
      ],
      {
        env: { ...process.env, PATH: `${process.env.PATH}${delimiter}/usr/sbin` },
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    )
    this.#process = child
    process.once('exit', () => child.kill('SIGKILL'))
    const said: string[] = []
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    createInterface(child.stderr as NodeJS.ReadableStream).on('line', line => {
      said.push(line)
      if (line.includes('ready for connections')) resolve()
    })
    child.once('exit', () => reject(new Error(`MariaDB did not start:\n${said.join('\n')}`)))
    await promise
  }

  async stop(): Promise<void> {
    const child = this.#process
    if (child !== undefined && child.exitCode === null) {
      const exited = once(child, 'exit')
      child.kill('SIGKILL')
      await exited
    }
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
