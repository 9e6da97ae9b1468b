/**
 * Connects to a Cassandra cluster. This is the only file that imports the optional `cassandra-driver` package.
 *
 * Statements use quorum consistency and are idempotent, so the driver may resend them to another server if the first is
 * down or slow. A statement without a response may have been applied, or may still be applied later.
 */

import type { auth, Client, ClientOptions, QueryOptions } from 'cassandra-driver'
import { CarillonError } from '../../../../errors.ts'
import { Deque } from '../../../../lib/collections/deque.ts'
import { DatabaseConfigError, DatabaseTimeoutError, missingDriver } from '../database-server.ts'
import { storageName } from '../namespace.ts'
import { missingUserError, type PasswordSource } from '../password.ts'
import type { CassandraUrl } from './url.ts'

type Driver = typeof import('cassandra-driver')
export type CqlValue = Uint8Array | string | number | null | readonly CqlValue[]
export interface Statement {
  readonly query: string
  readonly params: readonly CqlValue[]
}

/**
 * How long to wait for a statement's response. It is shorter than a slot's lease, but longer than Cassandra's own 2 s
 * write timeout, which gives a more specific error.
 */
const RESPONSE_TIMEOUT_MS = 4500
/** Assumed minimum throughput. It extends the timeout, so that large writes can finish on a slow link. */
const MIN_THROUGHPUT_BYTES_PER_MS = 500
/** Timeout for schema changes, which wait for all servers. */
const SCHEMA_TIMEOUT_MS = 20_000
/** Delay before the driver also sends a statement to another server. */
const SPECULATIVE_DELAY_MS = 700
const RECONNECT_MS = 500
/** Maximum concurrent data statements. A higher limit would delay lease statements on the server. */
const IN_FLIGHT_MAX = 48
const PROTOCOL_VERSION = 4
const BAD_CREDENTIALS = 0x100
/** Error codes from this value up indicate an invalid statement, a missing permission or a missing table. */
const FIRST_REQUEST_ERROR_CODE = 0x2000

export class Cluster {
  readonly name: string
  /** The number of times that a server has gone down. */
  hostDownCount = 0
  readonly #tablePrefix: string
  readonly #driver: Driver
  readonly #client: Client
  readonly #options: QueryOptions
  readonly #waiting = new Deque<{ resolve(): void; reject(error: unknown): void }>()
  #inFlight = 0
  #hasWritten = false
  #isClosed = false

  private constructor(driver: Driver, url: CassandraUrl, options: ClientOptions) {
    const { consistencies } = driver.types
    this.name = url.name
    this.#tablePrefix = `${storageName(url.namespace)}_`
    this.#driver = driver
    this.#client = new driver.Client(options)
    this.#client.on('hostDown', () => this.hostDownCount++)
    this.#options = {
      isIdempotent: true,
      consistency: url.isLocal ? consistencies.localQuorum : consistencies.quorum,
      serialConsistency: url.isLocal ? consistencies.localSerial : consistencies.serial,
    }
  }

  /**
   * Connects to the servers in `datacenter`. Without a datacenter, waits for just one server, which is enough to
   * inspect the cluster. Rejects with UNSUPPORTED if the driver is not installed.
   */
  static async connect(url: CassandraUrl, datacenter?: string, password?: PasswordSource): Promise<Cluster> {
    const driver = await cassandraDriver()
    const cluster = new Cluster(driver, url, {
      ...buildClientOptions(driver, url, datacenter),
      ...(password && { authProvider: authProvider(driver, url, password) }),
    })
    try {
      await cluster.#execute(() => cluster.#client.connect())
    } catch (error) {
      await cluster.close()
      throw error
    }
    return cluster
  }

  get datacenters(): readonly string[] {
    return [...new Set(this.#client.hosts.values().map(host => host.datacenter))].sort()
  }

  /** Renames the `carillon_` tables in the text for the URL's namespace. `rows` and `write` do this themselves. */
  inNamespace(text: string): string {
    return text.replaceAll('carillon_', this.#tablePrefix)
  }

  /** Records that a write has succeeded, which proves that the URL is valid. Later errors are treated as transient. */
  noteWriteSucceeded(): void {
    this.#hasWritten = true
  }

  /**
   * Runs a statement and returns all rows. `serial` makes a read complete any in-progress conditional write first.
   * `everywhere` makes a conditional write use a quorum across all datacenters.
   */
  async rows<Row>({ query, params }: Statement, how?: 'serial' | 'everywhere'): Promise<Row[]> {
    // Partitions are small, so one page is enough unless the server ends it early.
    const options = { ...this.#options, prepare: true, fetchSize: 2 ** 31 - 1 }
    if (how === 'serial') options.consistency = options.serialConsistency as number
    if (how === 'everywhere') options.serialConsistency = this.#driver.types.consistencies.serial
    return this.#allRows(this.inNamespace(query), params.map(parameterOf), options)
  }

  /** Runs a conditional statement and returns whether its condition held. */
  async isApplied(statement: Statement): Promise<boolean> {
    const [row] = await this.rows<{ '[applied]': boolean }>(statement)
    return row?.['[applied]'] === true
  }

  /**
   * Applies statements to one partition atomically. `stamp` is the write timestamp and defaults to the current time.
   * The highest timestamp wins for each cell.
   */
  async write(statements: readonly Statement[], stamp?: bigint): Promise<void> {
    let bytes = 0
    for (const { params } of statements)
      for (const each of params) if (each instanceof Uint8Array) bytes += each.length
    const readTimeout = RESPONSE_TIMEOUT_MS + Math.round(bytes / MIN_THROUGHPUT_BYTES_PER_MS)
    const options: QueryOptions = { ...this.#options, prepare: true, logged: false, readTimeout }
    if (stamp !== undefined) options.timestamp = this.#driver.types.Long.fromString(String(stamp))
    const batch = statements.map(({ query, params }) => ({
      query: this.inNamespace(query),
      params: params.map(parameterOf),
    }))
    await this.#execute(() => this.#client.batch(batch, options))
  }

  /**
   * Runs `work` within the concurrency limit. A failure also rejects all queued work, which would otherwise hit the
   * same timeout.
   */
  async withConcurrencyLimit<T>(work: () => Promise<T>): Promise<T> {
    if (this.#inFlight < IN_FLIGHT_MAX) this.#inFlight++
    else await new Promise<void>((resolve, reject) => this.#waiting.push({ resolve, reject }))
    try {
      return await work()
    } catch (error) {
      while (this.#waiting.length > 0) this.#waiting.shift()?.reject(error)
      throw error
    } finally {
      const next = this.#waiting.shift()
      if (next === undefined) this.#inFlight--
      else next.resolve()
    }
  }

  /** Runs a one-off startup statement that concerns the schema or a server-local table. */
  async setUp<Row>(query: string, params: readonly string[] = []): Promise<Row[]> {
    const options = { consistency: this.#driver.types.consistencies.one, readTimeout: SCHEMA_TIMEOUT_MS }
    return this.#allRows(query, [...params], options)
  }

  /**
   * Queries every server in the datacenter and returns the rows by server address. Servers that fail or deny the query
   * are omitted. Rejects only if no server responds.
   */
  async queryEachHost<Row>(datacenter: string, query: string): Promise<Map<string, Row[]>> {
    const responses = new Map<string, Row[]>()
    const consistency = this.#driver.types.consistencies.one
    const hosts = this.#client.hosts.values().filter(host => host.datacenter === datacenter)
    const ends = await Promise.allSettled(
      hosts.map(async host => {
        responses.set(host.address, await this.#allRows<Row>(query, [], { host, consistency }))
      }),
    )
    const errors = ends.flatMap(end => (end.status === 'rejected' ? [end.reason] : []))
    if (responses.size === 0 && !errors.some(error => error instanceof DatabaseConfigError)) throw errors[0]
    return responses
  }

  /** Safe to call twice. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#client.shutdown()
  }

  /** A server may end a page at any size, even with no rows. Only a reply without a paging state is the last one. */
  async #allRows<Row>(query: string, params: unknown[], options: QueryOptions): Promise<Row[]> {
    const all: Row[] = []
    for (let next = options; ; ) {
      const { rows, pageState } = await this.#execute(() => this.#client.execute(query, params, next))
      for (const row of rows ?? []) all.push(row as Row)
      if (!pageState) return all
      next = { ...options, pageState }
    }
  }

  async #execute<T>(work: () => Promise<T>): Promise<T> {
    if (this.#isClosed) throw new CarillonError('CLOSED', `The connection to ${this.name} is closed.`)
    try {
      return await work()
    } catch (error) {
      throw this.#translateError(error)
    }
  }

  /**
   * Converts a driver error. `cause` is omitted, because driver errors include statement values, which contain task
   * data.
   */
  #translateError(failure: unknown): CarillonError {
    const { errors } = this.#driver
    const inner: unknown[] =
      failure instanceof errors.NoHostAvailableError ? Object.values(failure.innerErrors ?? {}) : []
    const error =
      inner.find(each => each instanceof errors.AuthenticationError) ??
      inner.find(each => each instanceof Error) ??
      failure
    const { message, code } = error as Error & { readonly code?: unknown }
    const isNone = failure instanceof errors.NoHostAvailableError && error === failure
    const text = `Storage error at ${this.name}: ${isNone ? 'no Cassandra node is responding' : message}`
    if (error instanceof errors.OperationTimedOutError)
      return new DatabaseTimeoutError('STORE_UNREACHABLE', text)
    // A table that another node has just created may not have reached every server yet.
    if (this.#hasWritten || /table (?:\S+\.)?carillon_\w+ does not exist/i.test(message))
      return new CarillonError('STORE_UNREACHABLE', text)
    if (typeof code === 'number' && code >= FIRST_REQUEST_ERROR_CODE)
      return new DatabaseConfigError('STORE_FAILED', text)
    // A server that temporarily cannot read its roles also fails authentication, but with a different message.
    const isPassword =
      (error instanceof errors.AuthenticationError || code === BAD_CREDENTIALS) &&
      !/unable to perform|consistency/i.test(message)
    const isCertificate = typeof code === 'string' && /CERT|SIGNATURE|^ERR_(?:OSSL|SSL)/.test(code)
    return new (isPassword || isCertificate ? DatabaseConfigError : CarillonError)('STORE_UNREACHABLE', text)
  }
}

/** The options that the driver's type definitions omit. */
interface UntypedOptions {
  readonly applicationName: string
  readonly monitorReporting: { readonly enabled: boolean }
}

function buildClientOptions(
  { policies, errors }: Driver,
  url: CassandraUrl,
  datacenter: string | undefined,
): ClientOptions & UntypedOptions {
  const { DCAwareRoundRobinPolicy, RoundRobinPolicy, TokenAwarePolicy } = policies.loadBalancing
  const retry = new policies.retry.RetryPolicy()
  retry.onRequestError = (_info, _consistency, error) =>
    error instanceof errors.OperationTimedOutError
      ? retry.rethrowResult()
      : retry.retryResult(undefined as never, false)
  const isDiscovery = datacenter === undefined
  return {
    contactPoints: [...url.hosts],
    protocolOptions: { port: url.port, maxVersion: PROTOCOL_VERSION },
    applicationName: 'carillon',
    monitorReporting: { enabled: false },
    ...(url.credentials && { credentials: url.credentials }),
    ...(url.tls && { sslOptions: url.tls }),
    ...(!isDiscovery && { keyspace: url.keyspace }),
    policies: {
      loadBalancing: isDiscovery
        ? new RoundRobinPolicy()
        : new TokenAwarePolicy(new DCAwareRoundRobinPolicy(datacenter)),
      reconnection: new policies.reconnection.ConstantReconnectionPolicy(RECONNECT_MS),
      speculativeExecution: new policies.speculativeExecution.ConstantSpeculativeExecutionPolicy(
        SPECULATIVE_DELAY_MS,
        2,
      ),
      retry,
    },
    isMetadataSyncEnabled: !isDiscovery,
    prepareOnAllHosts: false,
    // Replace a connection after one timeout, because a router may have dropped it silently.
    socketOptions: {
      readTimeout: RESPONSE_TIMEOUT_MS,
      connectTimeout: RESPONSE_TIMEOUT_MS,
      defunctReadTimeoutThreshold: 1,
    },
    pooling: { warmup: !isDiscovery, heartBeatInterval: 5000 },
  }
}

/** Logs in with SASL PLAIN, and asks for the password on each connection. */
function authProvider(
  driver: Driver,
  { credentials }: CassandraUrl,
  password: PasswordSource,
): auth.AuthProvider {
  if (credentials === undefined) throw missingUserError()
  const { username } = credentials
  // The driver accepts only instances of its own provider classes.
  const provider = new driver.auth.PlainTextAuthProvider(username, '')
  provider.newAuthenticator = () => ({
    initialResponse: done =>
      void password().then(
        text => done(null, Buffer.from(`\0${username}\0${text}`)),
        error => done(error),
      ),
    evaluateChallenge: (_challenge, done) => done(),
    onAuthenticationSuccess: () => undefined,
  })
  return provider
}

function parameterOf(value: CqlValue): unknown {
  if (Array.isArray(value)) return value.map(parameterOf)
  return value instanceof Uint8Array ? Buffer.from(value.buffer, value.byteOffset, value.length) : value
}

async function cassandraDriver(): Promise<Driver> {
  return (await import('cassandra-driver').catch(missingDriver('cassandra-driver', 'Cassandra storage')))
    .default
}
