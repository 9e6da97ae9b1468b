/**
 * Connects to a PostgreSQL database through the optional `pg` package.
 *
 * No statement depends on session state or BEGIN, so all of them work through PgBouncer in any mode. LISTEN, the session
 * lock (session-lock.ts) and prepared statements (prepared-statements.ts) are only optimizations.
 *
 * A process uses three connections for all of its slots: one for writes, one for reads and one for control. The control
 * connection carries short, repeatable statements that never wait for the disk: leases, messages and liveness probes.
 * Heavy storage work therefore cannot make the node look dead. The `sql` option adds a background connection, so that
 * a lock on its tables cannot delay the engine. A full disk adds a maintenance connection (space.ts).
 *
 * A statement without a response may or may not have been applied. It is abandoned if the server is unresponsive or the
 * connection was dropped (adapters/stores/databases/database-server.ts), or after a timeout that grows with its size.
 */

import type pg from 'pg'
import { CarillonError, type ErrorCode, isCarillonError } from '../../../../errors.ts'
import { redact } from '../../../../lib/redact.ts'
import {
  DatabaseConfigError,
  databaseName,
  GrowingTimeout,
  missingDriver,
  StallDetector,
} from '../database-server.ts'
import { type NamespacedUrl, splitNamespace, storageName } from '../namespace.ts'
import type { PasswordSource } from '../password.ts'
import { Connection } from './connection.ts'
import { enablePreparedStatements, isDirectSession, type Sql, statementFor } from './prepared-statements.ts'
import { SessionLock } from './session-lock.ts'
import { configureTransactions, queryWithSettings } from './transaction-settings.ts'

export type QueryParameters = ReadonlyArray<Uint8Array | string | number | readonly string[]>
export type Row = readonly unknown[]
type ChannelListener = (payload?: string) => void

/** The control connection is replaced if a probe gets no response within this time. */
const CONTROL_TIMEOUT_MS = 1000
/** A generous connection timeout for busy servers. The probe detects a dead server sooner. */
const CONNECT_MS = 10_000
const KEEP_ALIVE_MS = 10_000
/** The base query timeout, which exceeds the duration of any small statement on a healthy server. */
const QUERY_TIMEOUT_MS = 20_000
/** The server ends a wait for a lock before this process would abandon the statement (transaction-settings.ts). */
const LOCK_TIMEOUT_MS = QUERY_TIMEOUT_MS / 2
const CONTROL_LOCK_TIMEOUT_MS = CONTROL_TIMEOUT_MS / 2
/** Assumed minimum throughput, which extends the timeout of large statements. */
const MIN_THROUGHPUT_BYTES_PER_MS = 50
/** Length of the query prefix to compare. pg_stat_activity truncates queries at 1,024 bytes. */
const QUERY_PREFIX_LENGTH = 900

/** Lists this role's sessions: the PID, whether a statement is running, its text and its duration in milliseconds. */
const LIST_SESSIONS_SQL = `select pid, state = 'active' and wait_event_type is distinct from 'Client', left(query, ${QUERY_PREFIX_LENGTH}),
    extract(epoch from clock_timestamp() - query_start) * 1000
  from pg_stat_activity where usename = session_user`
/**
 * Used to find a statement in pg_stat_activity by its text. A row that started more than this long after the statement
 * was sent belongs to another statement.
 */
const START_TOLERANCE_MS = 500

/** The `synchronous_commit` value for a durable write. It keeps a stricter setting of the server. */
export const SYNCHRONOUS_COMMIT_SQL = `case current_setting('synchronous_commit') when 'off' then 'on' else current_setting('synchronous_commit') end`

/** An in-flight statement. */
interface RunningStatement {
  readonly client: pg.Client
  readonly text: string
  readonly since: number
}

/** A `write` settles only after these calls have ended. They never reject. */
interface SpaceGuard {
  afterWrite(): Promise<void> | undefined
  /** Called when the server rejects the write for lack of disk space. */
  onFull(): Promise<void>
}

export class Database {
  /** The database name for error messages, without secrets. */
  readonly name: string
  /** The schema of the URL's namespace. It replaces `carillon` wherever a statement says `carillon.<table>`. */
  readonly schema: string
  readonly sessionLock = new SessionLock()
  readonly #writer: Connection<pg.Client>
  readonly #reader: Connection<pg.Client>
  readonly #controlConnection: Connection<pg.Client>
  readonly #backgroundConnection: Connection<pg.Client>
  readonly #maintenanceConnection: Connection<pg.Client>
  readonly #stallDetector: StallDetector<RunningStatement>
  readonly #controlTimeout = new GrowingTimeout(CONTROL_TIMEOUT_MS)
  readonly #channels = new Map<string, ChannelListener>()
  /** Whether LISTEN notifications are known to arrive. A listener resets this when it misses one. */
  isNotifying = false
  /** The total size of the parameters of all successful calls to `write`. */
  writtenBytes = 0
  spaceGuard: SpaceGuard | undefined
  /** Connections with no response since this time may have been dropped. */
  #suspectedDropAt = Number.NEGATIVE_INFINITY
  #hasWritten = false
  #closed: Promise<void> | undefined

  private constructor(
    name: string,
    { url, namespace }: NamespacedUrl,
    { Client }: Pick<typeof pg, 'Client'>,
    password: PasswordSource | undefined,
  ) {
    this.name = name
    this.schema = storageName(namespace)
    const newClient = (): pg.Client => {
      const client = new Client({
        connectionString: url,
        fallback_application_name: 'carillon',
        connectionTimeoutMillis: CONNECT_MS,
        // Routers drop idle connections.
        keepAlive: true,
        keepAliveInitialDelayMillis: KEEP_ALIVE_MS,
      })
      // The constructor ignores its `password` option if it also gets a connection string.
      return password === undefined ? client : Object.assign(client, { password })
    }
    const prepare = async (client: pg.Client): Promise<void> => {
      await this.sessionLock.acquire(client)
      await enablePreparedStatements(client)
      await configureTransactions(client, LOCK_TIMEOUT_MS)
    }
    this.#writer = new Connection({ newClient, prepare })
    this.#reader = new Connection({ newClient, prepare })
    this.#backgroundConnection = new Connection({
      newClient,
      prepare: async client => {
        await enablePreparedStatements(client)
        // Behind a pooler, a waiting statement occupies a server connection that the engine may need.
        await configureTransactions(client, CONTROL_LOCK_TIMEOUT_MS)
      },
    })
    this.#maintenanceConnection = new Connection({ newClient, prepare: async () => undefined })
    this.#controlConnection = new Connection({
      newClient,
      prepare: async client => {
        await this.sessionLock.controlSessionBegan(client)
        await enablePreparedStatements(client)
        await configureTransactions(client, CONTROL_LOCK_TIMEOUT_MS)
        await this.#subscribeToChannels(client)
      },
      ended: () => {
        this.sessionLock.controlSessionEnded()
        this.isNotifying = false
        for (const onNotify of this.#channels.values()) onNotify()
      },
    })
    this.#stallDetector = new StallDetector({
      name: this.name,
      probe: async (timeoutMs, late) => {
        try {
          const probedAt = performance.now()
          const rows = await this.#probeSessions(timeoutMs)
          // Treat a statement as running if the server lists it, or if it was sent too recently to be listed.
          return new Set(
            late.filter(each => probedAt - each.since < CONTROL_TIMEOUT_MS || isStatementRunning(each, rows)),
          )
        } catch (error) {
          if (!isServerError(error)) throw error
          // The server is alive but denied the query, so assume that all statements are still running.
          return new Set(late)
        }
      },
      onAbandoned: since => {
        this.#suspectedDropAt = Math.max(this.#suspectedDropAt, since)
      },
    })
  }

  /**
   * Creates the database without connecting. Rejects with UNSUPPORTED if `pg` is missing, or INVALID if the URL is
   * malformed.
   */
  static async of(url: string, password?: PasswordSource): Promise<Database> {
    const target = splitNamespace(driverUrlOf(url))
    const driver = await postgresDriver('the store')
    try {
      // The constructor validates the URL and reads the certificate files that it names.
      new driver.Client(target.url)
      return new Database(databaseName(url), target, driver, password)
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause)
      throw new CarillonError('INVALID', `store: cannot use ${databaseName(url)}: ${redact(why)}`, {
        field: 'store',
      })
    }
  }

  /** Records that a write has succeeded, which proves that the URL is valid. Later errors are treated as transient. */
  noteWriteSucceeded(): void {
    this.#hasWritten = true
  }

  /**
   * Calls `onNotify` for each notification, and whenever one may have been missed. No notifications arrive
   * through a pooler in transaction mode. The payload is passed only in a direct session, where every missed
   * notification is reported by a call without a payload.
   */
  async listen(channel: string, onNotify: ChannelListener): Promise<void> {
    // The subscription would stay on a server connection that the pooler lends to other clients.
    if (this.sessionLock.key === undefined && (await this.#sharesSessions().catch(() => false))) return
    this.#channels.set(channel, onNotify)
    // If this fails, the next session subscribes when it connects.
    await this.control(`listen "${channel}"`, []).catch(() => undefined)
  }

  /**
   * Detects a pooler in transaction mode. An idle pooler gives two clients the same server connection, and a busy one gives
   * one client different server connections.
   */
  async #sharesSessions(): Promise<boolean> {
    const pids: unknown[] = []
    for (const method of ['query', 'control', 'query', 'control', 'control'] as const)
      pids.push((await this[method]('select pg_backend_pid()', []))[0]?.[0])
    const [other, own, otherAgain, ...ownAgain] = pids
    return own === other || own === otherAgain || ownAgain.some(pid => pid !== own)
  }

  async unlisten(channel: string): Promise<void> {
    if (this.#channels.delete(channel)) await this.control(`unlisten "${channel}"`, []).catch(() => undefined)
  }

  /** Runs a statement on the write connection. */
  async write(sql: Sql, values: QueryParameters): Promise<Row[]> {
    try {
      const rows = await this.#execute(this.#writer, sql, values)
      this.writtenBytes += bytesOf(values)
      await this.spaceGuard?.afterWrite()
      return rows
    } catch (error) {
      if (isCarillonError(error, 'STORE_FULL')) await this.spaceGuard?.onFull()
      throw error
    }
  }

  /** Runs a statement on the read connection, concurrently with writes. */
  query(sql: Sql, values: QueryParameters): Promise<Row[]> {
    return this.#execute(this.#reader, sql, values)
  }

  /**
   * Runs a statement on the control connection. It must be short and must not wait for a sync, because a probe may
   * abort it. An urgent statement overtakes the queued ones.
   */
  async control(sql: Sql, values: QueryParameters, { isUrgent = false } = {}): Promise<Row[]> {
    try {
      return await this.#execute(this.#controlConnection, sql, values, isUrgent)
    } catch (error) {
      // Reconnecting can hit the server's connection limit. Fall back to the read connection, so that the lease
      // survives.
      if (!isConnectionLimit(error)) throw error
      return this.query(sql, values)
    }
  }

  /** Runs a statement on the background connection, which opens at its first use. */
  background(sql: Sql, values: QueryParameters): Promise<Row[]> {
    return this.#execute(this.#backgroundConnection, sql, values)
  }

  closeIdleBackground(): void {
    if (!this.#backgroundConnection.isBusy) this.#backgroundConnection.drop()
  }

  /** Runs a script of parameterless statements in one transaction. */
  async runScript(text: string): Promise<void> {
    const settings = `set transaction isolation level read committed; set local lock_timeout = ${LOCK_TIMEOUT_MS};`
    try {
      await this.#writer.use(client => client.query(`${settings} ${this.#inSchema(text)}`)).answer
    } catch (error) {
      throw this.#errorOf(error)
    }
  }

  /** Runs a short script between the writes. Unlike `runScript`, it is abandoned if the server does not respond. */
  betweenWrites(text: string): Promise<Row[]> {
    return this.#executeScript(this.#writer, text)
  }

  /** Runs a script that may take long, on a connection that closes afterwards. Returns the rows of a single statement. */
  async maintain(text: string): Promise<Row[]> {
    const connection = this.#maintenanceConnection
    try {
      return await this.#executeScript(connection, text)
    } catch (error) {
      if (!isConnectionLimit(error)) throw error
      return await this.#executeScript(this.#reader, text)
    } finally {
      if (!connection.isBusy) connection.drop()
    }
  }

  /** Waits for in-flight statements, except on the background and maintenance connections, and disconnects. Safe to call twice. */
  close(): Promise<void> {
    const abandoned = [this.#backgroundConnection, this.#maintenanceConnection]
    for (const each of abandoned) each.abandon()
    const all = [this.#writer, this.#reader, this.#controlConnection, ...abandoned]
    this.#closed ??= Promise.all(all.map(each => each.close())).then(() => this.#stallDetector.stop())
    return this.#closed
  }

  #execute(
    connection: Connection<pg.Client>,
    sql: Sql,
    values: QueryParameters,
    isUrgent = false,
  ): Promise<Row[]> {
    const bytes = bytesOf(values)
    const query_timeout = QUERY_TIMEOUT_MS + Math.ceil(bytes / MIN_THROUGHPUT_BYTES_PER_MS)
    return this.#send(connection, { bytes, isUrgent }, client => {
      const { name, text: template } = statementFor(client, sql)
      const text = this.#inSchema(template)
      const config = { name, text, values: [...values], rowMode: 'array', query_timeout }
      return { text, rows: queryWithSettings(client, config) }
    })
  }

  #executeScript(connection: Connection<pg.Client>, script: string): Promise<Row[]> {
    const text = this.#inSchema(script)
    return this.#send(connection, { bytes: 0, isUrgent: false }, client => ({
      text,
      rows: client.query<unknown[]>({ text, rowMode: 'array' }).then(({ rows }) => rows),
    }))
  }

  async #send(
    connection: Connection<pg.Client>,
    { bytes, isUrgent }: { readonly bytes: number; readonly isUrgent: boolean },
    start: (client: pg.Client) => { readonly text: string; readonly rows: Promise<Row[]> },
  ): Promise<Row[]> {
    if (this.#closed !== undefined)
      throw new CarillonError('CLOSED', `The connection to ${this.name} is closed.`)
    // Replace an idle connection that may have been dropped together with another one.
    if (!connection.isBusy && connection.lastResponseAt < this.#suspectedDropAt) connection.drop()
    let session: RunningStatement | undefined
    const { answer, giveUp } = connection.use(client => {
      const since = performance.now()
      const { text, rows } = start(client)
      session = { client, text, since }
      return rows
    }, isUrgent)
    try {
      return await this.#stallDetector.track(answer, { connection: () => session, bytes })
    } catch (error) {
      giveUp()
      throw this.#errorOf(error)
    }
  }

  /**
   * Lists the sessions as a liveness probe. Rejects if neither the control connection nor its replacement responds in
   * time.
   */
  async #probeSessions(timeoutMs: number): Promise<readonly Row[]> {
    const control = this.#controlConnection
    const probedAt = performance.now()
    const patienceMs = this.#controlTimeout.next(probedAt)
    const ask = () =>
      control.use(client => client.query<unknown[]>({ text: LIST_SESSIONS_SQL, rowMode: 'array' }))
    let probe = ask()
    let isReplaced = false
    const { promise: timedOut, reject } = Promise.withResolvers<never>()
    const timers = [
      setTimeoutAfterIo(patienceMs, () => {
        isReplaced = control.lastResponseAt < probedAt
        if (isReplaced) control.drop()
      }),
      setTimeoutAfterIo(patienceMs + timeoutMs - CONTROL_TIMEOUT_MS, () =>
        reject(new Error(`no answer within ${timeoutMs} ms`)),
      ),
    ]
    try {
      const { rows } = await Promise.race([probe.answer, timedOut]).catch((error: unknown) => {
        if (isServerError(error)) throw error
        probe.giveUp()
        probe = ask()
        return Promise.race([probe.answer, timedOut])
      })
      if (isReplaced) {
        // The server is alive, so the old connection was slow or dropped. Other connections may have been dropped too.
        this.#controlTimeout.recordTimeout()
        this.#suspectedDropAt = Math.max(this.#suspectedDropAt, probedAt)
      }
      return rows
    } finally {
      for (const cancel of timers) cancel()
      probe.giveUp()
    }
  }

  async #subscribeToChannels(client: pg.Client): Promise<void> {
    client.on('notification', ({ channel, payload }) => {
      // Trust LISTEN only if a notification arrives while the connection is idle. A transaction pooler drops those, but
      // may by chance deliver one during a statement.
      this.isNotifying ||= !this.#controlConnection.isBusy
      this.#channels.get(channel)?.(isDirectSession(client) ? payload : undefined)
    })
    for (const [channel, onNotify] of this.#channels) {
      await client.query(`listen "${channel}"`).catch((error: unknown) => {
        if (!isServerError(error)) throw error
      })
      onNotify()
    }
  }

  #inSchema(text: string): string {
    return this.schema === 'carillon' ? text : text.replace(/\bcarillon\./g, `${this.schema}.`)
  }

  #errorOf(error: unknown): CarillonError {
    return databaseError(error, this.name, this.#hasWritten)
  }
}

/** Sets a timeout that first processes responses that arrived while the thread was busy. Returns a cancel function. */
function setTimeoutAfterIo(ms: number, act: () => void): () => void {
  let next: NodeJS.Immediate | undefined
  const timer = setTimeout(() => {
    next = setImmediate(act)
  }, ms)
  return () => {
    clearTimeout(timer)
    clearImmediate(next)
  }
}

/**
 * Returns whether the server is running the statement. Matches by backend PID, or by query text if a pooler hides the
 * PID.
 */
function isStatementRunning({ client, text, since }: RunningStatement, rows: readonly Row[]): boolean {
  const { processID } = client as unknown as { readonly processID?: number | null }
  const own = rows.find(([pid]) => pid === processID)
  if (own !== undefined) return own[1] === true
  const ms = performance.now() - since
  return rows.some(
    ([, isActive, query, workedMs]) =>
      isActive === true &&
      query === text.slice(0, QUERY_PREFIX_LENGTH) &&
      Number(workedMs) > ms - START_TOLERANCE_MS,
  )
}

function isConnectionLimit(error: unknown): boolean {
  return reasonOf((error as Error).cause ?? error).code === TOO_MANY_CONNECTIONS
}

function bytesOf(values: QueryParameters): number {
  let bytes = 0
  for (const value of values) if (typeof value === 'object') bytes += value.length
  return bytes
}

const BYTEA_OID = 17
const HEADER_BYTES = 20

/** Encodes a `bytea[]` parameter in binary format. The driver's text format is twice as large and slower to process. */
export function byteaArray(items: readonly Uint8Array[]): Buffer {
  let bytes = HEADER_BYTES
  for (const item of items) bytes += 4 + item.length
  const out = Buffer.allocUnsafe(bytes)
  // The header holds the dimension count, the null flag, the element type, the length and the lower bound.
  const header = [items.length === 0 ? 0 : 1, 0, BYTEA_OID, items.length, 1]
  for (const [i, word] of header.entries()) out.writeInt32BE(word, 4 * i)
  if (items.length === 0) return out.subarray(0, 12)
  let at = HEADER_BYTES
  for (const item of items) {
    out.writeInt32BE(item.length, at)
    out.set(item, at + 4)
    at += 4 + item.length
  }
  return out
}

/** The SQLSTATE codes data_corrupted and index_corrupted. */
const CORRUPTION_CODES = new Set(['XX001', 'XX002'])
const DISK_FULL = '53100'
const TOO_MANY_CONNECTIONS = '53300'
const NO_SPACE = /no space left on device|disk quota exceeded/i

/** Configuration errors that fail startup, by SQLSTATE class. */
const CONFIG_ERRORS: ReadonlyArray<readonly [prefix: string, code: ErrorCode]> = [
  ['28', 'STORE_UNREACHABLE'], // authentication failed
  ['3D', 'STORE_FAILED'], // no such database
  ['3F', 'STORE_FAILED'], // no such schema
  ['42', 'STORE_FAILED'], // missing permission or table
  ['0A', 'STORE_FAILED'], // unsupported feature
]
/** Matches configuration errors by message, because poolers use one code for everything and driver errors have none. */
const CONFIG_ERROR_TEXT =
  /authentication failed|no such (?:database|user)|(?:tenant|user|database)\b.* (?:not found|does not exist)|^SASL|certificate|support SSL/i

/**
 * Converts a PostgreSQL, pooler or connection error to a CarillonError (see
 * adapters/stores/databases/database-server.ts). `hasWritten` is true after the first successful write. The codes are
 * listed at https://www.postgresql.org/docs/current/errcodes-appendix.html.
 */
export function databaseError(error: unknown, name: string, hasWritten: boolean): CarillonError {
  if (error instanceof CarillonError) return error
  const { code, message } = reasonOf(error)
  const text = `Storage error at ${name}: ${message}`
  const options = { cause: error }
  if (CORRUPTION_CODES.has(code)) return new CarillonError('STORE_CORRUPT', text, options)
  if (code === DISK_FULL || NO_SPACE.test(message)) return new CarillonError('STORE_FULL', text, options)
  const setting = isSqlState(code) ? CONFIG_ERRORS.find(([prefix]) => code.startsWith(prefix)) : undefined
  if (!hasWritten && (setting !== undefined || CONFIG_ERROR_TEXT.test(message)))
    return new DatabaseConfigError(setting?.[1] ?? 'STORE_UNREACHABLE', text, options)
  return new CarillonError('STORE_UNREACHABLE', text, options)
}

/** Returns whether the server itself sent the error, which proves that it is alive. */
function isServerError(error: unknown): boolean {
  return isSqlState(reasonOf(error).code)
}

function isSqlState(code: string): boolean {
  return /^[0-9A-Z]{5}$/.test(code) && !/^E[A-Z]+$/.test(code)
}

/** Extracts an error's code and message. If several addresses failed, uses the first error. */
function reasonOf(error: unknown): { readonly code: string; readonly message: string } {
  const first = error instanceof AggregateError && error.message === '' ? error.errors[0] : error
  const { code = '', message = String(first) } = first as { code?: string; message?: string }
  return { code: String(code), message }
}

/** Translates the `sslrootcert=system` of libpq, which implies `verify-full`. The driver would read a file of that name. */
export function driverUrlOf(url: string): string {
  // The driver uses the last value of a repeated parameter.
  return url.replace(/([?&])sslrootcert=system(?=&|$)(.*)/, '$1sslrootcert=$2&sslmode=verify-full')
}

/** Imports `pg`, or rejects with UNSUPPORTED. `what` names the purpose in the error, such as 'the store'. */
export async function postgresDriver(what: string): Promise<typeof pg> {
  return (await import('pg').catch(missingDriver('pg', `Using PostgreSQL as ${what}`))).default
}
