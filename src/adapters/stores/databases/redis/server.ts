/**
 * Connects to a Redis server. This is the only file that imports the optional `redis` package.
 *
 * A command without a response may or may not have been applied. It is abandoned if the server is unresponsive or the
 * connection was dropped (adapters/stores/databases/database-server.ts). The client reconnects automatically, and
 * commands wait briefly for that.
 *
 * A process uses one connection for commands, one for blocking message reads and a temporary one for liveness probes.
 */

import type { RedisClientOptions, RedisClientType } from 'redis'
import { CarillonError, type ErrorCode } from '../../../../errors.ts'
import { backoffMs, waitUntil } from '../../../../lib/try-again.ts'
import { REAL_TIME } from '../../../system/real-time.ts'
import { DatabaseConfigError, databaseName, installCommand, StallDetector } from '../database-server.ts'
import { splitNamespace } from '../namespace.ts'
import type { PasswordSource } from '../password.ts'

export type Argument = Uint8Array | string | number

const CONNECT_MS = 5000
/** How long a command waits for the client to reconnect. */
const READY_MS = 1000
/** Timeout for the handshake on a new connection. The client itself has none. */
const HANDSHAKE_TIMEOUT_MS = 10_000
const READY_POLL_MS = 20
const RECONNECT = { firstMs: 50, maxMs: 1000 }
const RESP_BLOB_STRING_TYPE = 36

export class Server {
  /** The database name for error messages, without secrets. */
  readonly name: string
  readonly #keyPrefix: string
  /** Set only on the blocking connection, where it refers to the main connection. */
  readonly #mainConnection: Server | undefined
  #blockingConnection: Server | undefined
  #pendingProbe: Promise<void> | undefined
  #client: RedisClientType
  readonly #stallDetector: StallDetector<RedisClientType>
  #handshakeTimer: NodeJS.Timeout | undefined
  /** The last connection error. Commands report only that the client is offline. */
  #connectionError: unknown
  #hasWritten = false
  #isClosed = false

  private constructor(name: string, keyPrefix: string, client: RedisClientType, main?: Server) {
    this.#keyPrefix = keyPrefix
    this.name = name
    this.#mainConnection = main
    this.#client = client
    this.#listen(client)
    this.#stallDetector = new StallDetector({
      name: this.name,
      probe: async timeoutMs => {
        await (this.#mainConnection ?? this).#sharedProbe(timeoutMs)
        // Redis runs commands sequentially, so a successful probe means that no earlier command is still running.
        return new Set()
      },
      onAbandoned: () => this.#reconnect(),
    })
  }

  /**
   * Rejects with UNSUPPORTED if `redis` is missing, INVALID if the URL is malformed, or STORE_UNREACHABLE if connecting
   * fails.
   */
  static async connect(storeUrl: string, password?: PasswordSource): Promise<Server> {
    const name = databaseName(storeUrl)
    const { url, namespace } = splitNamespace(storeUrl)
    const { createClient } = await redisDriver('the store')
    let client: RedisClientType
    try {
      client = createClient({
        ...(password === undefined ? { url } : loginOptions(url, password)),
        name: 'carillon',
        disableOfflineQueue: true,
        socket: { connectTimeout: CONNECT_MS, reconnectStrategy: tries => backoffMs(RECONNECT, tries) },
      }) as unknown as RedisClientType
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause)
      throw new CarillonError('INVALID', `store: cannot use ${name}: ${why}`, { field: 'store' })
    }
    const server = new Server(name, namespace === undefined ? 'carillon' : `carillon:${namespace}`, client)
    const { promise, reject } = Promise.withResolvers<never>()
    client.once('error', reject)
    try {
      await Promise.race([client.connect(), promise])
    } catch (error) {
      client.destroy()
      throw server.#translateError(error)
    }
    return server
  }

  /** Returns a key of a slot or of the mesh, in the URL's namespace. Keys with the same owner share a hash tag. */
  key(owner: number | 'mesh', name: string): string {
    return `{${this.#keyPrefix}:${owner}}:${name}`
  }

  /** Records that a write has succeeded, which proves that the URL is valid. Later errors are treated as transient. */
  noteWriteSucceeded(): void {
    this.#hasWritten = true
  }

  /** The connection for blocking commands, created on first use. */
  get blockingConnection(): Server {
    if (this.#isClosed) return this
    if (this.#blockingConnection !== undefined) return this.#blockingConnection
    const client = this.#client.duplicate()
    this.#blockingConnection = new Server(this.name, this.#keyPrefix, client, this)
    client.connect().catch(() => undefined)
    return this.#blockingConnection
  }

  /** Sends a command. Strings in the response are returned as Buffers. */
  command<T>(name: string, args: readonly Argument[]): Promise<T> {
    return this.#execute([args], client =>
      client.sendCommand<T>([name, ...args.map(argumentOf)], {
        typeMapping: { [RESP_BLOB_STRING_TYPE]: Buffer },
      }),
    )
  }

  /** Like `command`, but returns undefined on an error reply. Hosted servers often forbid administrative commands. */
  async tryCommand<T>(name: string, args: readonly Argument[]): Promise<T | undefined> {
    try {
      return await this.command<T>(name, args)
    } catch (error) {
      if (isErrorReply((error as Error).cause)) return undefined
      throw error
    }
  }

  /** Runs a Lua script (see scripts.ts). */
  run<T>(script: string, keys: readonly string[], args: readonly Argument[]): Promise<T> {
    return this.command<T>('EVAL', [script, keys.length, ...keys, ...args])
  }

  /** Runs scripts sequentially in one MULTI transaction. A failing script does not stop later ones. */
  runAll<T>(
    calls: ReadonlyArray<readonly [script: string, keys: readonly string[], args: readonly Argument[]]>,
  ): Promise<T[]> {
    return this.#execute(
      calls.map(([, , args]) => args),
      client => {
        const all = client.multi()
        for (const [script, keys, args] of calls)
          all.addCommand(['EVAL', script, String(keys.length), ...keys, ...args.map(argumentOf)])
        return all.exec().catch((error: { readonly replies?: readonly unknown[] }) => {
          throw error.replies?.find(reply => reply instanceof Error) ?? error
        }) as Promise<T[]>
      },
    )
  }

  /** Safe to call twice. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#stallDetector.stop()
    clearTimeout(this.#handshakeTimer)
    this.#client.destroy()
    this.#blockingConnection?.close()
  }

  async #execute<T>(
    sent: ReadonlyArray<readonly Argument[]>,
    work: (client: RedisClientType) => Promise<T>,
  ): Promise<T> {
    if (this.#isClosed) throw new CarillonError('CLOSED', `The connection to ${this.name} is closed.`)
    let bytes = 0
    for (const args of sent) for (const value of args) if (typeof value === 'object') bytes += value.length
    if (!this.#client.isReady) await this.#ready()
    const client = this.#client
    try {
      return await this.#stallDetector.track(work(client), { connection: () => client, bytes })
    } catch (error) {
      if (isDemoted(error) && client === this.#client) this.#reconnect()
      throw this.#translateError(error)
    }
  }

  /** Waits until the client is connected, or for READY_MS at most. */
  async #ready(): Promise<void> {
    const isReady = (): boolean => this.#client.isReady || this.#isClosed
    await waitUntil(REAL_TIME, isReady, { pauseMs: READY_POLL_MS, forMs: READY_MS })
  }

  #listen(client: RedisClientType): void {
    client.on('error', error => {
      if (client === this.#client) this.#connectionError = error
    })
    client.on('ready', () => {
      this.#connectionError = undefined
    })
    client.on('connect', () => {
      clearTimeout(this.#handshakeTimer)
      this.#handshakeTimer = setTimeout(() => {
        if (this.#client === client && !client.isReady) this.#reconnect()
      }, HANDSHAKE_TIMEOUT_MS)
      this.#handshakeTimer.unref()
    })
  }

  /** Replaces the connection. In-flight commands fail. */
  #reconnect(): void {
    if (this.#isClosed) return
    const old = this.#client
    this.#client = old.duplicate()
    this.#listen(this.#client)
    old.destroy()
    this.#client.connect().catch(() => undefined)
  }

  #sharedProbe(timeoutMs: number): Promise<void> {
    this.#pendingProbe ??= this.#probe(timeoutMs).finally(() => {
      this.#pendingProbe = undefined
    })
    return this.#pendingProbe
  }

  async #probe(timeoutMs: number): Promise<void> {
    const client = this.#client.duplicate({ disableOfflineQueue: false })
    const { promise, reject } = Promise.withResolvers<never>()
    client.on('error', reject)
    const timer = setTimeout(() => reject(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs)
    try {
      await Promise.race([client.connect().then(() => client.ping()), promise])
    } catch (error) {
      if (!isErrorReply(error)) throw error
    } finally {
      clearTimeout(timer)
      client.destroy()
    }
  }

  #translateError(failure: unknown): CarillonError {
    if (failure instanceof CarillonError) return failure
    const error = isErrorReply(failure) ? failure : (this.#connectionError ?? failure)
    if (isErrorReply(error)) return serverError(error, this.name, this.#hasWritten)
    // Any other error comes from the client and means a lost connection or a timeout.
    const message = error instanceof Error ? error.message : String(error)
    return new CarillonError('STORE_UNREACHABLE', `Storage error at ${this.name}: ${message}`, {
      cause: error,
    })
  }
}

/** Moves the user name out of the URL, because credentials in the URL would override the provider. */
function loginOptions(
  url: string,
  password: PasswordSource,
): Pick<RedisClientOptions, 'url' | 'credentialsProvider'> {
  const target = new URL(url)
  const username = decodeURIComponent(target.username)
  target.username = ''
  target.password = ''
  return {
    url: target.href,
    credentialsProvider: {
      type: 'async-credentials-provider',
      credentials: async () => ({ ...(username !== '' && { username }), password: await password() }),
    },
  }
}

function argumentOf(value: Argument): string | Buffer {
  if (typeof value !== 'object') return String(value)
  return Buffer.isBuffer(value) ? value : Buffer.from(value.buffer, value.byteOffset, value.length)
}

/**
 * Matches out-of-space errors anywhere in a message, because Redis before version 7 wraps script errors. MISCONF means
 * that the last save failed.
 */
const OUT_OF_SPACE_PATTERN = /\bOOM\b|out of memory|no space left|\bMISCONF\b/i

/** Configuration errors that fail startup: a wrong password, a missing permission or an unsupported server setting. */
const CONFIG_ERRORS: ReadonlyArray<readonly [words: RegExp, code: ErrorCode]> = [
  [/\b(?:NOAUTH|WRONGPASS)\b/, 'STORE_UNREACHABLE'],
  [
    /\b(?:NOPERM|NOPROTO|MOVED|CROSSSLOT|WRONGTYPE|AUTH)\b|invalid password|unknown command|permission|can't run this command|DB index|cluster mode/,
    'STORE_FAILED',
  ],
]

/**
 * Converts an error reply from Redis, a compatible server or a proxy to a CarillonError (see
 * adapters/stores/databases/database-server.ts). `hasWritten` is true after the first successful write.
 */
export function serverError(errorReply: Error, name: string, hasWritten: boolean): CarillonError {
  const { message } = errorReply
  const text = `Storage error at ${name}: ${message}`
  const options = { cause: errorReply }
  if (OUT_OF_SPACE_PATTERN.test(message)) return new CarillonError('STORE_FULL', text, options)
  const setting = hasWritten ? undefined : CONFIG_ERRORS.find(([words]) => words.test(message))
  if (setting !== undefined) return new DatabaseConfigError(setting[1], text + adviceFor(message), options)
  return new CarillonError('STORE_UNREACHABLE', text, options)
}

/** The keys and commands that the store uses, including those in its scripts. */
const ACL_RULES =
  '~{carillon:* +@connection +@transaction +@string +@hash +@sortedset +@stream +eval +del +exists +pexpire +time +info'

function adviceFor(rejection: string): string {
  if (/\bNOPERM\b|permission|can't run this command/.test(rejection))
    return `. Grant the missing rights with: ACL SETUSER <user> ${ACL_RULES}`
  if (/unknown command/.test(rejection))
    return '. Carillon needs this command. Enable it on the server (see rename-command), or connect without the proxy that blocks it'
  if (/\b(?:MOVED|CROSSSLOT)\b|cluster mode/.test(rejection))
    return '. Redis Cluster is not supported. Use a server with cluster mode disabled'
  return ''
}

/** Recognizes a server's error reply by its uppercase code, because not all client versions export the error class. */
function isErrorReply(error: unknown): error is Error {
  return error instanceof Error && /^[A-Z]+ /.test(error.message)
}

/** Returns whether the server has become a replica. Reconnecting to the same name may reach the new primary. */
function isDemoted(error: unknown): boolean {
  return /\bREADONLY\b/.test(String(error))
}

/** Imports `redis`, or rejects with UNSUPPORTED. `what` names the purpose in the error, such as 'the store'. */
export function redisDriver(what: string): Promise<typeof import('redis')> {
  return import('redis').catch((cause: unknown) => {
    const message = `Using Redis as ${what} needs the package redis. Install it with: ${installCommand('redis')}`
    throw new CarillonError('UNSUPPORTED', message, { cause })
  })
}
