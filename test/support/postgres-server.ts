/**
 * A temporary PostgreSQL server on a free loopback port. It needs Debian's `postgresql`, or `initdb` and `postgres` on
 * the PATH. Otherwise the tests are skipped locally and fail in CI.
 */

import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { freePort } from './free-port.ts'

const DEBIAN = '/usr/lib/postgresql'
const MS_PER_TICK = 10

/** Returns the folder that contains `initdb`, or undefined if PostgreSQL is not installed. */
function binaries(): string | undefined {
  const versions = existsSync(DEBIAN) ? readdirSync(DEBIAN).sort((a, b) => Number(b) - Number(a)) : []
  const folders = [
    ...versions.map(version => join(DEBIAN, version, 'bin')),
    ...(process.env.PATH ?? '').split(delimiter),
  ]
  return folders.find(folder => existsSync(join(folder, 'initdb')))
}

/** Whether the PostgreSQL tests run. */
export const hasPostgres = binaries() !== undefined || process.env.CI === 'true'

export interface ServerOptions {
  /**
   * Defaults to false, because the operating system keeps the writes of a killed server. Only a power failure loses
   * them.
   */
  readonly fsync?: boolean
  /** Keeps asynchronous commits in memory for seconds, so that a crash loses them. Defaults to false. */
  readonly syncsLate?: boolean
  /** The folder in which the server's directory is created. Defaults to the system's temporary folder. */
  readonly parent?: string
  /** Further settings of the server. */
  readonly settings?: Readonly<Record<string, string | number>>
}

export class PostgresServer {
  readonly port: number
  readonly #directory: string
  readonly #bin: string
  readonly #options: ServerOptions
  readonly #user: { readonly uid: number; readonly gid: number } | Record<string, never>
  #process: ChildProcess | undefined
  readonly #kill = (): void => void this.#process?.kill('SIGQUIT')
  #databases = 0
  #statements = 0

  private constructor(bin: string, directory: string, port: number, options: ServerOptions) {
    this.#bin = bin
    this.#options = options
    this.#directory = directory
    this.port = port
    this.#user = serverUser()
  }

  static async start(options: ServerOptions = {}): Promise<PostgresServer> {
    return PostgresServer.#made(options, 'initdb', ['--username=test', '--auth=trust'])
  }

  /** A standby that streams from the server at that port, until it is promoted. */
  static standbyOf(port: number): Promise<PostgresServer> {
    const from = `--dbname=postgres://test@127.0.0.1:${port}/postgres`
    return PostgresServer.#made({}, 'pg_basebackup', [from, '--write-recovery-conf', '--checkpoint=fast'])
  }

  static async #made(options: ServerOptions, by: string, args: readonly string[]): Promise<PostgresServer> {
    const bin = binaries()
    if (bin === undefined) throw new Error('PostgreSQL is not installed: apt-get install postgresql')
    const directory = mkdtempSync(join(options.parent ?? tmpdir(), 'carillon-postgres-'))
    const server = new PostgresServer(bin, directory, await freePort(), options)
    const { uid, gid } = server.#user
    if (uid !== undefined) chownSync(directory, uid, gid)
    // Run asynchronously, because the connection to the primary may pass through a proxy in this process.
    await promisify(execFile)(join(bin, by), ['--pgdata', join(directory, 'data'), '--no-sync', ...args], {
      ...server.#user,
      cwd: directory,
    })
    await server.up()
    return server
  }

  /** Starts or restarts the server. */
  async up(): Promise<void> {
    const { port } = this
    const settings = {
      ...{ listen_addresses: '127.0.0.1', port, unix_socket_directories: '', max_connections: 60 },
      log_parameter_max_length: 0,
      fsync: this.#options.fsync === true ? 'on' : 'off',
      ...(this.#options.syncsLate === true ? { wal_writer_delay: '10s', wal_buffers: '64MB' } : {}),
      ...this.#options.settings,
    }
    const child = spawn(
      join(this.#bin, 'postgres'),
      [
        '-D',
        join(this.#directory, 'data'),
        ...Object.entries(settings).map(([name, value]) => `--${name}=${value}`),
      ],
      {
        ...this.#user,
        cwd: this.#directory,
        env: { ...process.env, LC_ALL: 'C' },
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    )
    this.#process = child
    process.once('exit', this.#kill)
    const said: string[] = []
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    createInterface(child.stderr as NodeJS.ReadableStream).on('line', line => {
      if (/ LOG: {2}(?:statement|execute)\b/.test(line)) this.#statements++
      else if (said.length < 100) said.push(line)
      if (/ready to accept (?:read-only )?connections/.test(line)) resolve()
    })
    child.once('exit', () => reject(new Error(`PostgreSQL did not start:\n${said.join('\n')}`)))
    await promise
  }

  get hasExited(): boolean {
    return this.#process?.exitCode !== null
  }

  /** Stops the server immediately. The next start recovers from the write-ahead log. */
  async crash(): Promise<void> {
    await this.#end('SIGQUIT')
  }

  /** Makes the role log in with its password. All other roles are trusted. */
  requirePassword(role: string): void {
    const file = join(this.#directory, 'data', 'pg_hba.conf')
    writeFileSync(file, `host all ${role} all md5\n${readFileSync(file, 'utf8')}`)
    this.sql('select pg_reload_conf()')
  }

  promote(): void {
    this.sql('select pg_promote()')
  }

  /** Counts the statements that the server receives while `meanwhile` runs. */
  async statementsDuring(meanwhile: () => Promise<unknown>): Promise<number> {
    const log = async (what: string): Promise<number> => {
      const texts = [`alter system set log_statement = '${what}'`, 'select pg_reload_conf()']
      // Run asynchronously, because the server blocks unless this process reads its log.
      await promisify(execFile)(join(this.#bin, 'psql'), [
        '--no-psqlrc',
        ...texts.flatMap(text => ['--command', text]),
        this.url('postgres'),
      ])
      await sleep(100)
      return this.#statements
    }
    const before = await log('all')
    await meanwhile()
    const count = this.#statements - before
    await log('none')
    return count
  }

  /** Returns the CPU time that the server's processes have used. Works only on Linux. */
  cpuMs(): number {
    const postmaster = String(this.#process?.pid)
    let ticks = 0
    for (const pid of readdirSync('/proc').filter(name => /^\d+$/.test(name))) {
      const [, parent, ...fields] = statFieldsOf(pid)
      // The four fields are the user and system time of the process, and of its children that have exited.
      if (pid === postmaster || parent === postmaster)
        for (const field of fields.slice(9, 13)) ticks += Number(field)
    }
    return ticks * MS_PER_TICK
  }

  /** Creates an empty database and returns its URL. */
  database(): string {
    const name = `test_${++this.#databases}`
    this.sql(`create database ${name}`)
    return this.url(name)
  }

  /** Restores a dump of the database into a new database, and returns its URL. */
  copyOf(url: string): string {
    const dump = join(this.#directory, 'dump.sql')
    this.#run('pg_dump', ['--no-sync', `--file=${dump}`, url])
    const copy = this.database()
    this.#run('psql', ['--no-psqlrc', '--quiet', '--set=ON_ERROR_STOP=1', `--file=${dump}`, copy])
    return copy
  }

  url(database: string, user = 'test'): string {
    return `postgres://${user}@127.0.0.1:${this.port}/${database}`
  }

  /** Runs statements as the superuser, and returns what psql prints. */
  sql(text: string, database = 'postgres'): string {
    const args = ['--no-psqlrc', '--quiet', '--tuples-only', '--no-align', '--set=ON_ERROR_STOP=1']
    return this.#run('psql', [...args, '--command', text, this.url(database)])
  }

  async stop(): Promise<void> {
    await this.#end('SIGQUIT')
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    const child = this.#process
    this.#process = undefined
    if (child === undefined || child.exitCode !== null) return
    const exited = once(child, 'exit')
    child.kill(signal)
    await exited
    process.off('exit', this.#kill)
  }

  #run(command: string, args: readonly string[]): string {
    return execFileSync(join(this.#bin, command), args, {
      ...this.#user,
      cwd: this.#directory,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'pipe'],
    }).trim()
  }
}

/** Returns the fields of /proc/PID/stat that follow the command's name, or no fields if the process has exited. */
function statFieldsOf(pid: string): string[] {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  } catch {
    return []
  }
}

/** PostgreSQL refuses to run as root. */
export function serverUser(): { uid: number; gid: number } | Record<string, never> {
  if (process.getuid?.() !== 0) return {}
  const idOf = (flag: string): number => Number(execFileSync('id', [flag, 'nobody'], { encoding: 'utf8' }))
  return { uid: idOf('-u'), gid: idOf('-g') }
}
