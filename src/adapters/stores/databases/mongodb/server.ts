/**
 * A MongoDB replica set by its URL: the only file that imports `mongodb`, which its user installs.
 *
 * The client finds the primary, and the next one after an election. A command without an answer may or may not have been carried out. It is given up
 * when the primary is silent, or has forgotten the connection (../database-server.ts), and a new client takes the place of the one that waits for it.
 */

import type { ClientSession, Collection, Db, MongoClient, MongoClientOptions } from 'mongodb'
import { CarillonError, isCarillonError } from '../../../../errors.ts'
import { databaseName, installCommand, SilenceWatch, SilentServer, StartRefusal } from '../database-server.ts'

export type { ClientSession }

const COLLECTION = 'carillon'
/** Where the URL names none. */
const DATABASE = 'carillon'
/** Unless the URL says otherwise. A primary is waited for less long than a silent one, so that the error says why there is none. */
const DEFAULTS = {
  appName: 'carillon',
  serverSelectionTimeoutMS: 2500,
  connectTimeoutMS: 5000,
  maxPoolSize: 16,
  maxIdleTimeMS: 60_000,
}
/** These override the URL, which is often the application's own and tuned for the application's pool and documents. */
const FIXED = {
  minPoolSize: 0,
  raw: false,
  promoteBuffers: true,
  promoteValues: true,
  promoteLongs: true,
  useBigInt64: false,
} satisfies MongoClientOptions
/** A write that waits for a lock must leave connections free to renew the lease and to end the session that holds the lock. */
const POOL_SIZE_MIN = 4
/** A server that is silent does not hold up the end. */
const CLOSE_MS = 1000
/** After so long a command is slow, and a question on the connections of the pool is put on a new one too. */
const SLOW_MS = 300

export interface Stored {
  readonly _id: string
  readonly value: Uint8Array
  /** Of a record. */
  readonly version?: string
  /** Of a head: the session in which its holder's transactions run. */
  readonly session?: unknown
}

export interface Connected {
  readonly client: MongoClient
  readonly db: Db
  readonly collection: Collection<Stored>
}

type Driver = typeof import('mongodb')

export class Server {
  /** As errors name it: without what is secret. */
  readonly name: string
  readonly #url: string
  readonly #driver: Driver
  readonly #silence: SilenceWatch<Server>
  #connected: Promise<Connected> | undefined
  #isServing = false
  #isClosed = false

  private constructor(url: string, driver: Driver) {
    this.name = databaseName(url)
    this.#url = url
    this.#driver = driver
    this.#silence = new SilenceWatch<Server>({
      name: this.name,
      ask: async timeoutMs => {
        const isBusy = this.#isBusy()
        if (!(await endsWithin(timeoutMs, isBusy))) throw new Error(`no answer within ${timeoutMs} ms`)
        return new Set((await isBusy) ? [this] : [])
      },
      gaveUp: () => void this.#disconnect(),
      // A transaction is several commands: on a busy machine it may be slow though the server shows none that is.
      patienceMs: 15_000,
    })
  }

  /** Rejects with UNSUPPORTED where `mongodb` is not installed. */
  static async of(url: string): Promise<Server> {
    const driver = await import('mongodb').catch((cause: unknown) => {
      const message = `MongoDB storage needs the package mongodb. Install it with: ${installCommand('mongodb')}`
      throw new CarillonError('UNSUPPORTED', message, { cause })
    })
    return new Server(url, driver)
  }

  /** It has carried out a write of this node, so its URL is right: whatever it refuses from now on is waited for. */
  serves(): void {
    this.#isServing = true
  }

  /** `bytes`: of what it brings. Rejects with INVALID if the URL can't be read. */
  async run<T>(work: (connected: Connected) => Promise<T>, bytes = 0): Promise<T> {
    let isConnected = false
    const answer = this.#connect().then(connected => {
      isConnected = true
      return work(connected)
    })
    try {
      return await this.#silence.answered(answer, {
        connection: () => (isConnected ? this : undefined),
        bytes,
      })
    } catch (error) {
      throw isCarillonError(error) ? error : serverError(error as Error, this.name, this.#isServing)
    }
  }

  /** Safe to call twice. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#silence.stop()
    await endsWithin(CLOSE_MS, this.#disconnect())
  }

  /** A new client is dear, and so is asked only if the connections of the pool say nothing: a router may have forgotten all of them. */
  async #isBusy(): Promise<boolean> {
    const pooled = this.#connect().then(({ client }) => hasSlowCommand(client))
    if (await endsWithin(SLOW_MS, pooled)) return pooled
    const anew = this.#newClient().then(({ client }) =>
      hasSlowCommand(client).finally(() => void client.close().catch(() => undefined)),
    )
    // A pool that is slow to answer is not lost.
    return Promise.race([pooled.then(() => true), anew])
  }

  #connect(): Promise<Connected> {
    if (this.#isClosed)
      return Promise.reject(new CarillonError('CLOSED', `The connection to ${this.name} is closed.`))
    if (this.#connected !== undefined) return this.#connected
    const connected = this.#newClient()
    this.#connected = connected
    // A client that has never found its server does not look again.
    connected.catch(() => {
      if (this.#connected === connected) this.#connected = undefined
    })
    return connected
  }

  async #newClient(): Promise<Connected> {
    const [, path, query] = /^[^/]+\/\/[^/?]*\/?([^?]*)\??(.*)$/.exec(this.#url) ?? []
    const given = new URLSearchParams(query?.toLowerCase())
    const options: MongoClientOptions = Object.fromEntries(
      Object.entries(DEFAULTS).filter(([name]) => !given.has(name.toLowerCase())),
    )
    const poolSize = Number(given.get('maxpoolsize'))
    if (poolSize > 0 && poolSize < POOL_SIZE_MIN) options.maxPoolSize = POOL_SIZE_MIN
    let client: MongoClient
    try {
      client = new this.#driver.MongoClient(this.#url, { ...options, ...FIXED })
    } catch (error) {
      // Its other messages repeat the URL, or a part that may be of the password.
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
    // Whatever the URL says: a secondary lacks the latest writes.
    const db = client.db(path ? undefined : DATABASE, {
      readPreference: 'primary',
      readConcern: new this.#driver.ReadConcern('local'),
    })
    return { client, db, collection: db.collection<Stored>(COLLECTION) }
  }

  async #disconnect(): Promise<void> {
    const connected = this.#connected
    this.#connected = undefined
    await connected?.then(({ client }) => client.close()).catch(() => undefined)
  }
}

/** Whether the primary is at work on a command of some node, and has been for a while. False too if it does not tell. */
async function hasSlowCommand(client: MongoClient): Promise<boolean> {
  const slow = {
    ...{
      currentOp: 1,
      $ownOps: true,
      appName: client.options.appName,
      microsecs_running: { $gt: SLOW_MS * 1000 },
    },
    // Not those with which clients wait for news of the replica set.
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

/** Rejects as the work does. */
async function endsWithin(ms: number, work: Promise<unknown>): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const timer = setTimeout(resolve, ms, false)
  try {
    return await Promise.race([work.then(() => true), promise])
  } finally {
    clearTimeout(timer)
  }
}

const FULL = /no space left|out of disk space|OutOfDiskSpace|space quota|quota exceeded/i
/** Refusals that end a start, as they won't pass: a password, a right, a name. */
const PASSWORD = /authentication failed|bad auth|requires authentication/i
const SETTING =
  /not authorized|not allowed to do action|invalid (?:database name|namespace)|database names cannot|wire version/i

/** An error of the server or of its client as one of ours (../database-server.ts). `isServing`: it has carried out a write of this node. */
export function serverError(cause: Error, name: string, isServing: boolean): CarillonError {
  const { message } = cause
  const text = `Storage error at ${name}: ${message}`
  if (FULL.test(message)) return new CarillonError('STORE_FULL', text, { cause })
  if (!isServing && PASSWORD.test(message)) return new StartRefusal('STORE_UNREACHABLE', text, { cause })
  if (!isServing && SETTING.test(message)) return new StartRefusal('STORE_FAILED', text, { cause })
  if (cause.name !== 'MongoServerSelectionError')
    return new CarillonError('STORE_UNREACHABLE', text, { cause })
  return new SilentServer(
    'STORE_UNREACHABLE',
    `Storage error at ${name}: no primary was found (${message})`,
    {
      cause,
    },
  )
}
