/**
 * A temporary Cassandra cluster with one or more members, on free ports of 127.0.0.1, 127.0.0.2 and so on. It needs
 * Java 17 and the server libraries in the folder that CASSANDRA_JARS names:
 *
 *   mvn -f test/support/cassandra-pom.xml dependency:copy-dependencies -DoutputDirectory="$CASSANDRA_JARS"
 *
 * Without that variable, the tests are skipped locally and fail in CI.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import cassandra from 'cassandra-driver'
import { freePort } from './free-port.ts'

const jars = process.env.CASSANDRA_JARS

/** Whether the Cassandra tests run. */
export const hasCassandra = jars !== undefined || process.env.CI === 'true'

interface Options {
  readonly members?: number
  /** Additional cassandra.yaml settings. */
  readonly settings?: Readonly<Record<string, unknown>>
  /** Enables more JIT compilation, which slows startup but is faster under load. */
  readonly isMeasured?: boolean
  /** The folder in which the cluster's directory is created. Defaults to the system's temporary folder. */
  readonly parent?: string
}

const OPENED = ['java.io', 'java.lang', 'java.lang.reflect', 'java.nio', 'java.util', 'java.util.concurrent']
  .concat('java.util.concurrent.atomic', 'jdk.internal.misc', 'jdk.internal.ref', 'sun.nio.ch')
  .map(name => `--add-opens=java.base/${name}=ALL-UNNAMED`)

/** JVM properties that stop a member from waiting for absent peers. */
const PROPERTIES = {
  'cassandra-foreground': 'yes',
  'cassandra.skip_wait_for_gossip_to_settle': 0,
  'cassandra.ring_delay_ms': 100,
  'cassandra.superuser_setup_delay_ms': 0,
  'cassandra.consistent.rangemovement': false,
  'jdk.attach.allowAttachSelf': true,
}

/** A cluster keeps the default timeouts, because it needs them to give up on a crashed member. */
const SINGLE_MEMBER_TIMEOUTS = {
  write_request_timeout: '50s',
  read_request_timeout: '50s',
  range_request_timeout: '50s',
  request_timeout: '50s',
}

const LOGGING = `<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%level %msg%n</pattern></encoder></appender>
  <root level="INFO"><appender-ref ref="out"/></root>
</configuration>`

export class CassandraServer {
  readonly port: number
  /** The warnings and errors that the members have logged. */
  readonly warnings: string[] = []
  readonly #gossipPort: number
  readonly #options: Options
  readonly #members: readonly number[]
  readonly #directory: string
  readonly #processes = new Map<number, ChildProcess>()
  #keyspaces = 0

  private constructor(port: number, gossipPort: number, options: Options) {
    this.port = port
    this.#gossipPort = gossipPort
    this.#options = options
    this.#directory = mkdtempSync(join(options.parent ?? tmpdir(), 'carillon-cassandra-'))
    this.#members = Array.from({ length: options.members ?? 1 }, (_, member) => member)
  }

  static async start(options: Options = {}): Promise<CassandraServer> {
    if (jars === undefined)
      throw new Error('Cassandra is not installed: see test/support/cassandra-server.ts')
    const server = new CassandraServer(await freePort(), await freePort(), options)
    try {
      await server.up()
    } catch (error) {
      await server.stop()
      throw error
    }
    return server
  }

  /** Starts one member or all stopped members. Resolves once the running members see each other. */
  async up(member?: number): Promise<void> {
    const members = member === undefined ? this.#members : [member]
    await Promise.all(members.filter(each => !this.#processes.has(each)).map(each => this.#run(each)))
    if (this.#processes.size < this.#members.length) return
    for (const each of this.#members)
      for (let tries = 0; !(await this.#seesAll(each)); tries++) {
        if (tries === 600) throw new Error(`member ${each} of Cassandra does not see the others`)
        await sleep(200)
      }
  }

  /** Kills one member or all members with SIGKILL. */
  async crash(member?: number): Promise<void> {
    const ending = [...this.#processes].filter(([each]) => member === undefined || each === member)
    await Promise.all(
      ending.map(async ([, child]) => {
        const exited = once(child, 'exit')
        child.kill('SIGKILL')
        await exited
      }),
    )
  }

  /** Creates a keyspace that is replicated to every member, and returns its URL. */
  async database(): Promise<string> {
    const keyspace = `test${++this.#keyspaces}`
    await this.#make(keyspace)
    return this.urlOf(keyspace)
  }

  /** Empties a reusable keyspace and returns its URL. This is faster than creating one. */
  async empty(keyspace = 'emptied'): Promise<string> {
    const tables = await this.cql(
      `select table_name from system_schema.tables where keyspace_name = '${keyspace}'`,
    )
    if (tables.length === 0) await this.#make(keyspace)
    await this.cql(...tables.map(({ table_name }) => `truncate ${keyspace}.${table_name}`))
    return this.urlOf(keyspace)
  }

  urlOf(keyspace: string): string {
    const user = this.#hasPasswords ? 'cassandra:cassandra@' : ''
    return `cassandra://${user}${this.#members.map(each => `${hostOf(each)}:${this.port}`).join()}/${keyspace}`
  }

  /** Runs the statements and returns the rows of the last one. */
  async cql(...statements: readonly string[]): Promise<Array<Record<string, unknown>>> {
    const [member = 0] = this.#processes.keys()
    return this.#ask(member, statements)
  }

  async stop(): Promise<void> {
    await this.crash()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #make(keyspace: string): Promise<void> {
    const replication = `{'class': 'NetworkTopologyStrategy', 'datacenter1': ${this.#members.length}}`
    await this.cql(`create keyspace if not exists ${keyspace} with replication = ${replication}`)
  }

  get #hasPasswords(): boolean {
    return this.#options.settings?.authenticator !== undefined
  }

  async #ask(member: number, statements: readonly string[]): Promise<Array<Record<string, unknown>>> {
    const { loadBalancing } = cassandra.policies
    const address = `${hostOf(member)}:${this.port}`
    const client = new cassandra.Client({
      contactPoints: [address],
      policies: {
        loadBalancing: new loadBalancing.AllowListPolicy(new loadBalancing.RoundRobinPolicy(), [address]),
      },
      isMetadataSyncEnabled: false,
      socketOptions: { readTimeout: 60_000 },
      ...(this.#hasPasswords && { credentials: { username: 'cassandra', password: 'cassandra' } }),
    })
    try {
      let rows: Array<Record<string, unknown>> = []
      for (const statement of statements)
        rows = (await client.execute(statement, [], { consistency: cassandra.types.consistencies.quorum }))
          .rows
      return rows ?? []
    } finally {
      await client.shutdown()
    }
  }

  /** Whether the member sees all peers. Returns false until the default role exists. */
  async #seesAll(member: number): Promise<boolean> {
    // Roles are not replicated, so this query needs a response from every member.
    const asked = ['select role from system_auth.roles', 'select tokens from system.peers_v2']
    const peers = await this.#ask(member, asked).catch(() => undefined)
    return peers?.filter(({ tokens }) => tokens !== null).length === this.#members.length - 1
  }

  async #run(member: number): Promise<void> {
    const home = join(this.#directory, String(member))
    mkdirSync(join(home, 'triggers'), { recursive: true })
    // JSON is YAML.
    writeFileSync(join(home, 'cassandra.yaml'), JSON.stringify(this.#settingsOf(member), undefined, 1))
    writeFileSync(join(home, 'logback.xml'), LOGGING)
    const properties = {
      ...PROPERTIES,
      'cassandra.config': `file://${join(home, 'cassandra.yaml')}`,
      'cassandra.storagedir': home,
      'cassandra.triggers_dir': join(home, 'triggers'),
      'logback.configurationFile': join(home, 'logback.xml'),
      'java.io.tmpdir': home,
    }
    const agent = readdirSync(jars as string).find(name => name.startsWith('jamm-')) as string
    const child = spawn(
      'java',
      [
        ...(this.#options.isMeasured ? ['-Xmx2g'] : ['-Xmx768m', '-XX:TieredStopAtLevel=1']),
        ...[
          '-Xmn256m',
          '-XX:+UseSerialGC',
          '-XX:-UsePerfData',
          `-javaagent:${join(jars as string, agent)}`,
          ...OPENED,
        ],
        ...Object.entries(properties).map(([name, value]) => `-D${name}=${value}`),
        ...['-cp', join(jars as string, '*'), 'org.apache.cassandra.service.CassandraDaemon'],
      ],
      { cwd: home, stdio: ['ignore', 'pipe', 'pipe'] },
    )
    this.#processes.set(member, child)
    const kill = (): void => void child.kill('SIGKILL')
    process.once('exit', kill)
    let said: string[] = []
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    for (const output of [child.stdout, child.stderr])
      createInterface(output).on('line', line => {
        said = [...said.slice(-40), line.slice(0, 300)]
        if (/^(?:WARN|ERROR) /.test(line)) this.warnings.push(line)
        if (line.includes('Startup complete')) resolve()
      })
    for (const event of ['exit', 'error'])
      child.once(event, why => {
        this.#processes.delete(member)
        process.off('exit', kill)
        reject(new Error(`Cassandra did not start (${why}):\n${said.join('\n')}`))
      })
    await promise
  }

  #settingsOf(member: number): Record<string, unknown> {
    const seeds = this.#members.map(each => `${hostOf(each)}:${this.#gossipPort}`).join()
    return {
      cluster_name: `carillon ${this.port}`,
      partitioner: 'org.apache.cassandra.dht.Murmur3Partitioner',
      endpoint_snitch: 'SimpleSnitch',
      seed_provider: [
        { class_name: 'org.apache.cassandra.locator.SimpleSeedProvider', parameters: [{ seeds }] },
      ],
      num_tokens: 1,
      initial_token: String((2n ** 64n / BigInt(this.#members.length)) * BigInt(member) - 2n ** 62n),
      auto_bootstrap: false,
      auto_snapshot: false,
      listen_address: hostOf(member),
      rpc_address: hostOf(member),
      storage_port: this.#gossipPort,
      native_transport_port: this.port,
      start_native_transport: true,
      commitlog_sync: 'batch',
      // With the defaults of 2 and 5 seconds, requests time out on a busy machine.
      ...(this.#members.length === 1 && SINGLE_MEMBER_TIMEOUTS),
      key_cache_size: '8MiB',
      counter_cache_size: '0MiB',
      ...this.#options.settings,
    }
  }
}

function hostOf(member: number): string {
  return `127.0.0.${member + 1}`
}
