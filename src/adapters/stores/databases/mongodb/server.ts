/**
 * Connects to a MongoDB replica set. This is the only file that imports the optional `mongodb` package.
 *
 * The client follows the primary across elections. A command without a response may or may not have been applied. If
 * the primary is unresponsive or the connection was dropped (../database-server.ts), the command is abandoned and the
 * client is replaced.
 */

import type { ClientSession, Collection, Db, MongoClient, MongoClientOptions } from 'mongodb'
import { CarillonError, isCarillonError } from '../../../../errors.ts'
import {
  DatabaseConfigError,
  DatabaseTimeoutError,
  databaseName,
  missingDriver,
  StallDetector,
} from '../database-server.ts'
import { splitNamespace, storageName } from '../namespace.ts'
import { missingUserError, type PasswordSource } from '../password.ts'

export type { ClientSession }

/** The database to use if the URL does not name one. */
const DATABASE = 'carillon'
/**
 * Client options that the URL can override. Server selection times out before the liveness probe, so that the error
 * explains why there is no primary.
 */
const DEFAULTS = {
  appName: 'carillon',
  serverSelectionTimeoutMS: 2500,
  connectTimeoutMS: 5000,
  maxPoolSize: 16,
  maxIdleTimeMS: 60_000,
}
/**
 * Client options that override the URL. The URL is often shared with the application and tuned for its own pool and
 * documents.
 */
const FORCED_CLIENT_OPTIONS = {
  minPoolSize: 0,
  raw: false,
  promoteBuffers: true,
  promoteValues: true,
  promoteLongs: true,
  useBigInt64: false,
} satisfies MongoClientOptions
/**
 * The minimum connection pool size. While a write waits for a lock, other connections are needed to renew the lease and
 * to kill the session that holds the lock.
 */
const POOL_SIZE_MIN = 4
/** Timeout for closing, so that an unresponsive server cannot block shutdown. */
const CLOSE_MS = 1000
/** The threshold for a slow command. A probe that takes this long on the pool is repeated on a new connection. */
const SLOW_COMMAND_MS = 300

export interface StoredDocument {
  readonly _id: string
  readonly value: Uint8Array
  /** Set only on records. */
  readonly version?: string
  /** Set only on head records: the session that runs the holder's transactions. */
  readonly session?: unknown
}

export interface MongoHandles {
  readonly client: MongoClient
  readonly db: Db
  readonly collection: Collection<StoredDocument>
}

type Driver = typeof import('mongodb')

/** Every command must reach the primary. The driver rejects the related parameters beside that preference. */
function withoutReadPreference(url: string): string {
  const at = url.indexOf('?')
  if (at < 0) return url
  const kept = url
    .slice(at + 1)
    .split('&')
    .filter(each => !/^(?:readPreference(?:Tags)?|maxStalenessSeconds)=/i.test(each))
  return kept.length === 0 ? url.slice(0, at) : `${url.slice(0, at)}?${kept.join('&')}`
}

export class Server {
  /** The database name for error messages, without secrets. */
  readonly name: string
  readonly #url: string
  readonly #password: PasswordSource | undefined
  readonly #collectionName: string
  readonly #driver: Driver
  readonly #stallDetector: StallDetector<Server>
  #connection: Promise<MongoHandles> | undefined
  #hasWritten = false
  #isClosed = false

  private constructor(storeUrl: string, driver: Driver, password: PasswordSource | undefined) {
    const { url, namespace } = splitNamespace(storeUrl)
    this.name = databaseName(storeUrl)
    this.#collectionName = storageName(namespace)
    this.#url = withoutReadPreference(url)
    this.#password = password
    this.#driver = driver
    this.#stallDetector = new StallDetector<Server>({
      name: this.name,
      probe: async timeoutMs => {
        const isBusy = this.#isBusy()
        if (!(await resolvesWithin(timeoutMs, isBusy))) throw new Error(`no answer within ${timeoutMs} ms`)
        return new Set((await isBusy) ? [this] : [])
      },
      onAbandoned: () => void this.#disconnect(),
      // A transaction spans several commands, so it can be slow on a busy machine although no single command is.
      patienceMs: 15_000,
    })
  }

  /** Rejects with UNSUPPORTED if `mongodb` is not installed. */
  static async of(url: string, password?: PasswordSource): Promise<Server> {
    const driver = await import('mongodb').catch(missingDriver('mongodb', 'MongoDB storage'))
    return new Server(url, driver, password)
  }

  /** Records that a write has succeeded, which proves that the URL is valid. Later errors are treated as transient. */
  noteWriteSucceeded(): void {
    this.#hasWritten = true
  }

  /** Runs `work` with stall detection. `bytes` is the request size. Rejects with INVALID if the URL is malformed. */
  async run<T>(work: (connected: MongoHandles) => Promise<T>, bytes = 0): Promise<T> {
    let isConnected = false
    const connection = this.#connect()
    const response = connection.then(connected => {
      isConnected = true
      return work(connected)
    })
    try {
      return await this.#stallDetector.track(response, {
        connection: () => (isConnected ? this : undefined),
        bytes,
      })
    } catch (error) {
      // A client keeps its password, so only a new client can log in after a rotation.
      if (this.#password !== undefined && connection === this.#connection && AUTH_ERROR.test(String(error)))
        void this.#disconnect()
      throw isCarillonError(error) ? error : serverError(error as Error, this.name, this.#hasWritten)
    }
  }

  /** Safe to call twice. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#stallDetector.stop()
    await resolvesWithin(CLOSE_MS, this.#disconnect())
  }

  /**
   * Probes whether the server is still working. A router may have dropped all pooled connections, so a slow probe is
   * repeated on a new client, which is expensive.
   */
  async #isBusy(): Promise<boolean> {
    const pooled = this.#connect().then(({ client }) => hasSlowCommand(client))
    if (await resolvesWithin(SLOW_COMMAND_MS, pooled)) return pooled
    const viaNewClient = this.#newClient().then(({ client }) =>
      hasSlowCommand(client).finally(() => void client.close().catch(() => undefined)),
    )
    // A late response still proves that the pool is connected.
    return Promise.race([pooled.then(() => true), viaNewClient])
  }

  #connect(): Promise<MongoHandles> {
    if (this.#isClosed)
      return Promise.reject(new CarillonError('CLOSED', `The connection to ${this.name} is closed.`))
    if (this.#connection !== undefined) return this.#connection
    const connected = this.#newClient()
    this.#connection = connected
    // A client whose first connection failed never retries, so discard it.
    connected.catch(() => {
      if (this.#connection === connected) this.#connection = undefined
    })
    return connected
  }

  async #newClient(): Promise<MongoHandles> {
    const [, path, query] = /^[^/]+\/\/[^/?]*\/?([^?]*)\??(.*)$/.exec(this.#url) ?? []
    const given = new URLSearchParams(query?.toLowerCase())
    const options: MongoClientOptions = Object.fromEntries(
      Object.entries(DEFAULTS).filter(([name]) => !given.has(name.toLowerCase())),
    )
    const poolSize = Number(given.get('maxpoolsize'))
    if (poolSize > 0 && poolSize < POOL_SIZE_MIN) options.maxPoolSize = POOL_SIZE_MIN
    const url = this.#password === undefined ? this.#url : withPassword(this.#url, await this.#password())
    let client: MongoClient
    try {
      client = new this.#driver.MongoClient(url, { ...options, ...FORCED_CLIENT_OPTIONS })
    } catch (error) {
      // Show only known messages, because other driver messages can quote the URL or part of the password.
      const { message } = error as Error
      const isShown =
        /^(?:options? |connection string contains )[\w,: ]+$|^\w+ contains unescaped characters$/.test(
          message,
        )
      const why = isShown ? message : 'the MongoDB connection string is invalid or has conflicting options'
      throw new CarillonError('INVALID', `store: cannot use ${this.name}: ${why}`, { field: 'store' })
    }
    try {
      await client.connect()
    } catch (error) {
      client.close().catch(() => undefined)
      throw error
    }
    // Override the URL's read preference, because secondaries may lack the latest writes.
    const db = client.db(path ? undefined : DATABASE, {
      readPreference: 'primary',
      readConcern: new this.#driver.ReadConcern('local'),
    })
    return { client, db, collection: db.collection<StoredDocument>(this.#collectionName) }
  }

  async #disconnect(): Promise<void> {
    const connected = this.#connection
    this.#connection = undefined
    await connected?.then(({ client }) => client.close()).catch(() => undefined)
  }
}

function withPassword(url: string, password: string): string {
  const [, before, after] = /^([^/]+\/\/[^:/?@]+)(?::[^/?@]*)?(@.*)$/.exec(url) ?? []
  if (before === undefined) throw missingUserError()
  return `${before}:${encodeURIComponent(password)}${after}`
}

/**
 * Returns whether the primary is running a slow command from any node. Returns false if the server denies the query.
 */
async function hasSlowCommand(client: MongoClient): Promise<boolean> {
  const slow = {
    currentOp: 1,
    $ownOps: true,
    appName: client.options.appName,
    microsecs_running: { $gt: SLOW_COMMAND_MS * 1000 },
    // Exclude the long polls that clients use to monitor the topology.
    'command.topologyVersion': { $exists: false },
  }
  try {
    const { inprog } = await client.db('admin').command(slow, { timeoutMS: DEFAULTS.connectTimeoutMS })
    return inprog.length > 0
  } catch (error) {
    if ((error as Error).name === 'MongoServerError') return false
    throw error
  }
}

/** Returns whether `work` resolves within `ms`. Rejects if `work` rejects. */
async function resolvesWithin(ms: number, work: Promise<unknown>): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const timer = setTimeout(resolve, ms, false)
  try {
    return await Promise.race([work.then(() => true), promise])
  } finally {
    clearTimeout(timer)
  }
}

const DISK_FULL_PATTERN = /no space left|out of disk space|OutOfDiskSpace|space quota|quota exceeded/i
/** Configuration errors that fail startup: a wrong password, a missing permission or an invalid name. */
const AUTH_ERROR = /authentication failed|bad auth|requires authentication/i
const CONFIG_ERROR =
  /not authorized|not allowed to do action|invalid (?:database name|namespace)|database names cannot|wire version/i

/**
 * Converts a MongoDB error to a CarillonError (see ../database-server.ts). `hasWritten` is true after the first
 * successful write.
 */
export function serverError(cause: Error, name: string, hasWritten: boolean): CarillonError {
  const { message } = cause
  const text = `Storage error at ${name}: ${message}`
  if (DISK_FULL_PATTERN.test(message)) return new CarillonError('STORE_FULL', text, { cause })
  if (!hasWritten && AUTH_ERROR.test(message))
    return new DatabaseConfigError('STORE_UNREACHABLE', text, { cause })
  if (!hasWritten && CONFIG_ERROR.test(message))
    return new DatabaseConfigError('STORE_FAILED', text, { cause })
  if (cause.name !== 'MongoServerSelectionError')
    return new CarillonError('STORE_UNREACHABLE', text, { cause })
  return new DatabaseTimeoutError(
    'STORE_UNREACHABLE',
    `Storage error at ${name}: no primary was found (${message})`,
    {
      cause,
    },
  )
}
