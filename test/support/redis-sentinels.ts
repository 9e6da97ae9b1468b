/** A Redis primary, its replicas and three sentinels on free loopback ports. It needs `redis-sentinel` on the PATH. */

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { freePort } from './free-port.ts'
import { eventually } from './loopback-nodes.ts'
import { killAtExit, RedisServer } from './redis-server.ts'

/** Whether the Sentinel tests run. */
export const hasSentinel =
  (process.env.PATH ?? '').split(delimiter).some(folder => existsSync(join(folder, 'redis-sentinel'))) ||
  process.env.CI === 'true'

export const MASTER_NAME = 'tasks'

export class Sentinel {
  readonly port: number
  readonly #directory = mkdtempSync(join(tmpdir(), 'carillon-sentinel-'))
  readonly #process: ChildProcess

  private constructor(port: number, lines: readonly string[]) {
    this.port = port
    const file = join(this.#directory, 'sentinel.conf')
    writeFileSync(file, [`port ${port}`, 'bind 127.0.0.1', `dir ${this.#directory}`, ...lines, ''].join('\n'))
    const child = spawn('redis-sentinel', [file], { stdio: ['ignore', 'pipe', 'inherit'] })
    this.#process = child
    killAtExit(child)
  }

  /** `lines` are added to the configuration file. */
  static async start(primaryPort: number, lines: readonly string[] = []): Promise<Sentinel> {
    const sentinel = new Sentinel(await freePort(), [
      `sentinel monitor ${MASTER_NAME} 127.0.0.1 ${primaryPort} 2`,
      ...lines,
    ])
    const child = sentinel.#process
    await new Promise<void>((resolve, reject) => {
      createInterface(child.stdout as NodeJS.ReadableStream).on('line', line => {
        if (line.includes('+monitor')) resolve()
      })
      child.once('error', reject).once('exit', () => reject(new Error('redis-sentinel did not start')))
    })
    // By default, a sentinel asks the servers about their replication only every 10 seconds.
    sentinel.cli('sentinel', 'debug', 'info-period', '200')
    return sentinel
  }

  cli(...args: readonly string[]): string {
    return execFileSync('redis-cli', ['-p', String(this.port), ...args], { encoding: 'utf8' }).trim()
  }

  /** The number of replicas whose replication link this sentinel has last seen working. */
  get linkedReplicas(): number {
    return this.cli('sentinel', 'replicas', MASTER_NAME).match(/master-link-status\nok/g)?.length ?? 0
  }

  /** Suspends the sentinel. Its connections stay open. */
  pause(): void {
    this.#process.kill('SIGSTOP')
  }

  async stop(): Promise<void> {
    if (this.#process.exitCode === null && this.#process.signalCode === null) {
      const exited = once(this.#process, 'exit')
      this.#process.kill('SIGKILL')
      await exited
    }
    rmSync(this.#directory, { recursive: true, force: true })
  }
}

export class SentinelSet {
  /** The first primary. */
  readonly primary: RedisServer
  /** A failover promotes the first replica, because the others have priority 0. */
  readonly replicas: readonly [RedisServer, ...RedisServer[]]
  readonly sentinels: readonly [Sentinel, Sentinel, Sentinel]

  private constructor(primary: RedisServer, replicas: RedisServer[], sentinels: Sentinel[]) {
    this.primary = primary
    this.replicas = replicas as [RedisServer]
    this.sentinels = sentinels as [Sentinel, Sentinel, Sentinel]
  }

  /** The sentinels start no failover until `allowFailover` or `failOverManually` is called. */
  static async start(replicaCount = 1, otherReplicasPriority = 0): Promise<SentinelSet> {
    const primary = await RedisServer.start()
    const replicas = await Promise.all(
      Array.from({ length: replicaCount }, () => RedisServer.standbyOf(primary.port)),
    )
    for (const replica of replicas.slice(1))
      replica.cli('config', 'set', 'replica-priority', String(otherReplicasPriority))
    const lines = [
      `sentinel down-after-milliseconds ${MASTER_NAME} 600000`,
      `sentinel failover-timeout ${MASTER_NAME} 10000`,
    ]
    const sentinels = await Promise.all([1, 2, 3].map(() => Sentinel.start(primary.port, lines)))
    const isReady = (sentinel: Sentinel): boolean =>
      sentinel.cli('info', 'sentinel').includes(`slaves=${replicaCount},sentinels=3`) &&
      sentinel.linkedReplicas === replicaCount
    await eventually(() => sentinels.every(isReady), 'the sentinels know all servers')
    return new SentinelSet(primary, replicas, sentinels)
  }

  get url(): string {
    return sentinelUrl(this.sentinels)
  }

  stopReplication(): Promise<void> {
    return stopReplication(this.primary, this.replicas, this.sentinels)
  }

  /** Stops the replica from applying writes until `CLIENT UNPAUSE`. The sentinels keep counting it as healthy. */
  pauseReplica(replica: RedisServer): void {
    // The pause would block a sentinel's next PUBLISH, and the pings behind it. After 5 seconds, the replica would be down.
    for (const sentinel of this.sentinels) sentinel.cli('sentinel', 'debug', 'publish-period', '600000')
    replica.cli('client', 'pause', '60000', 'write')
  }

  /** Lets the sentinels replace a primary that has been silent for two seconds. */
  allowFailover(sentinels: readonly Sentinel[] = this.sentinels): void {
    for (const sentinel of sentinels)
      sentinel.cli('sentinel', 'set', MASTER_NAME, 'down-after-milliseconds', '2000')
  }

  /** Starts a failover, during which the old primary keeps accepting writes. */
  async failOverManually(sentinel = this.sentinels[0]): Promise<void> {
    // A sentinel aborts the failover if the replica's last report is three periods old. With a broken replication link,
    // reports arrive once a second, whatever the period is.
    sentinel.cli('sentinel', 'debug', 'info-period', '2000')
    await eventually(() => sentinel.cli('sentinel', 'failover', MASTER_NAME) === 'OK', 'the failover starts')
  }

  /** Resolves to the first replica when it has become the primary. */
  async promoted(): Promise<RedisServer> {
    const [replica] = this.replicas
    // A sentinel closes all connections of the replica that it promotes.
    await eventually(() => replica.tryCli('role').startsWith('master'), 'the replica is promoted')
    return replica
  }

  async stop(): Promise<void> {
    await Promise.all([...this.sentinels, this.primary, ...this.replicas].map(each => each.stop()))
  }
}

/** Waits until the replicas have all writes, keeps all further writes from them, and waits until the sentinels notice. */
export async function stopReplication(
  primary: RedisServer,
  replicas: readonly RedisServer[],
  sentinels: readonly Sentinel[],
): Promise<void> {
  primary.cli('set', 'replicated', 'yes')
  for (const replica of replicas) {
    await eventually(() => replica.cli('get', 'replicated') === 'yes', 'the replica has caught up')
    // The replica cannot log in again with this user.
    replica.cli('config', 'set', 'masteruser', 'nobody', 'masterauth', 'wrong')
  }
  primary.cli('client', 'kill', 'type', 'replica')
  await eventually(
    () => sentinels.every(each => each.linkedReplicas === 0),
    'the sentinels see the broken links',
  )
}

export function sentinelUrl(sentinels: ReadonlyArray<{ readonly port: number }>): string {
  return `redis+sentinel://${sentinels.map(({ port }) => `127.0.0.1:${port}`).join(',')}/${MASTER_NAME}`
}
