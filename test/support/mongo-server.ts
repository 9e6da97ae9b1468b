/**
 * A temporary MongoDB replica set with one or three members on free loopback ports. It needs `mongod` on the PATH.
 * Otherwise the tests are skipped locally and fail in CI.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Document } from 'mongodb'
import { freePort } from './free-port.ts'

const isInstalled = (process.env.PATH ?? '')
  .split(delimiter)
  .some(folder => existsSync(join(folder, 'mongod')))

/** Whether the MongoDB tests run. */
export const hasMongo = isInstalled || process.env.CI === 'true'

const SET = 'tests'
const WAIT_MS = 120_000
/** The defaults are journal files of 100 MB, a checkpoint every minute, and five minutes each for old versions and cleanup. */
const SMALL_DISK_FLAGS = [
  ...['--wiredTigerEngineConfigString', 'log=(file_max=2MB)', '--syncdelay', '1'],
  ...['--setParameter', 'minSnapshotHistoryWindowInSeconds=1'],
  ...['--setParameter', 'wiredTigerCheckpointCleanupPeriodSeconds=1'],
]

interface MongoOptions {
  /** Default: 1. */
  readonly members?: 1 | 3
  /** Starts a standalone server instead of a replica set. */
  readonly standsAlone?: boolean
  /** Requires authentication. Create the first user with `command`. */
  readonly hasUsers?: boolean
  /** A small file system for the data. The server's own files and delays are then scaled down as well. */
  readonly smallDisk?: string
}

export class MongoServer {
  readonly ports: readonly number[]
  readonly #options: MongoOptions
  readonly #directory: string
  readonly #processes = new Map<number, ChildProcess>()
  readonly #kill = (): void => {
    for (const child of this.#processes.values()) child.kill('SIGKILL')
  }
  #isInitiated = false
  #databases = 0

  private constructor(ports: readonly number[], options: MongoOptions) {
    this.ports = ports
    this.#options = options
    this.#directory = mkdtempSync(join(options.smallDisk ?? tmpdir(), 'carillon-mongo-'))
    writeFileSync(join(this.#directory, 'key'), 'ofthemembers', { mode: 0o600 })
    process.once('exit', this.#kill)
  }

  static async start(options: MongoOptions = {}): Promise<MongoServer> {
    if (!isInstalled) throw new Error('MongoDB is not installed: micromamba install -c conda-forge mongodb')
    const ports: number[] = []
    while (ports.length < (options.members ?? 1)) ports.push(await freePort())
    const server = new MongoServer(ports, options)
    await Promise.all(ports.map((_, member) => server.up(member)))
    if (options.standsAlone === true) return server
    const members = ports.map((port, _id) => ({ _id, host: `127.0.0.1:${port}` }))
    const settings = { electionTimeoutMillis: 3000, heartbeatIntervalMillis: 500 }
    await server.command({ replSetInitiate: { _id: SET, members, settings } })
    server.#isInitiated = true
    await server.primary()
    // A member whose source dies during its first sync waits a day for it, and the set has no majority meanwhile.
    for (const member of ports.keys()) await server.#synced(member)
    return server
  }

  get port(): number {
    return this.ports[0] as number
  }

  get url(): string {
    return this.urlOf('carillon')
  }

  /** With one member, the URL requests a direct connection, so tests can insert a proxy. */
  urlOf(database: string): string {
    const hosts = this.ports.map(port => `127.0.0.1:${port}`).join()
    return `mongodb://${hosts}/${database}?${this.ports.length === 1 ? 'directConnection=true' : `replicaSet=${SET}`}`
  }

  /** Returns the URL of a new, empty database. */
  database(): string {
    return this.urlOf(`test${++this.#databases}`)
  }

  /** Starts or restarts a member. */
  async up(member = 0): Promise<void> {
    const { standsAlone = false, hasUsers = false, smallDisk } = this.#options
    const path = join(this.#directory, String(member))
    mkdirSync(path, { recursive: true })
    const child = spawn(
      'mongod',
      [
        ...[
          '--port',
          String(this.ports[member]),
          '--bind_ip',
          '127.0.0.1',
          '--nounixsocket',
          '--dbpath',
          path,
          '--quiet',
        ],
        ...['--wiredTigerCacheSizeGB', '0.5', '--setParameter', 'diagnosticDataCollectionEnabled=false'],
        ...(standsAlone ? [] : ['--replSet', SET, '--oplogSize', smallDisk ? '8' : '1000']),
        ...(smallDisk ? SMALL_DISK_FLAGS : []),
        ...(hasUsers ? ['--keyFile', join(this.#directory, 'key')] : []),
      ],
      { stdio: ['ignore', 'pipe', 'inherit'] },
    )
    this.#processes.set(member, child)
    const said: string[] = []
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    createInterface(child.stdout).on('line', line => {
      if (said.push(line) > 20) said.shift()
      if (line.includes('Waiting for connections')) resolve()
    })
    child.once('exit', () => reject(new Error(`MongoDB did not start:\n${said.join('\n')}`)))
    await promise
    if (this.#isInitiated && this.ports.length === 1) await this.primary()
  }

  /** Kills a member with SIGKILL. */
  async crash(member = 0): Promise<void> {
    const child = this.#processes.get(member)
    this.#processes.delete(member)
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const exited = once(child, 'exit')
    child.kill('SIGKILL')
    await exited
  }

  /** Waits for a primary and returns its index. */
  async primary(): Promise<number> {
    for (const until = performance.now() + WAIT_MS; performance.now() < until; await sleep(100))
      for (const member of this.#processes.keys()) {
        const hello = await this.command({ hello: 1 }, { member }).catch(() => undefined)
        if (hello?.isWritablePrimary === true) return member
      }
    throw new Error('MongoDB has elected no primary')
  }

  async #synced(member: number): Promise<void> {
    for (const until = performance.now() + WAIT_MS; performance.now() < until; await sleep(100)) {
      const { isWritablePrimary, secondary } = await this.command({ hello: 1 }, { member })
      if (isWritablePrimary === true || secondary === true) return
    }
    throw new Error('a member of MongoDB has not ended its first sync')
  }

  /** Runs a database command. `user` has the form 'name:password@'. */
  async command(command: Document, { member = 0, database = 'admin', user = '' } = {}): Promise<Document> {
    const { MongoClient } = await import('mongodb')
    const client = new MongoClient(`mongodb://${user}127.0.0.1:${this.ports[member]}/?directConnection=true`)
    try {
      return await client.db(database).command(command)
    } finally {
      await client.close()
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.ports.map((_, member) => this.crash(member)))
    process.off('exit', this.#kill)
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
