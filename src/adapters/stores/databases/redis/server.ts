/**
 * Connects to a Redis server. This is the only file that imports the optional `redis` package.
 *
 * A command without a response may or may not have been applied. It is abandoned if the server is unresponsive or the
 * connection was dropped (adapters/stores/databases/database-server.ts). The client reconnects automatically, and
 * commands wait briefly for that.
 *
 * A process uses one connection for commands, one for blocking message reads and a temporary one for liveness probes.
 * With Sentinel, these connections move to each new primary (sentinel.ts).
 */

import type { RedisClientOptions, RedisClientType } from 'redis'
import { CarillonError } from '../../../../errors.ts'
import { backoffMs, tryAgain, waitUntil } from '../../../../lib/time/try-again.ts'
import { type Endpoint, endpointText } from '../../../network/addresses.ts'
import { REAL_TIME } from '../../../system/real-time.ts'
import { databaseName, missingDriver, StallDetector } from '../database-server.ts'
import { splitNamespace } from '../namespace.ts'
import type { PasswordSource } from '../password.ts'
import { isDemoted, isErrorReply, isIsolated, serverError } from './errors.ts'
import type { Replicas } from './replicas.ts'
import type { PrimaryWatch } from './sentinel.ts'
import { type Login, parseSentinelUrl } from './url.ts'

export type Argument = Uint8Array | string | number

/** With 'replicated', a Sentinel connection also waits for the healthy replicas (replicas.ts). */
export type Confirmation = 'replicated' | undefined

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
  /** The address of the primary that the sentinels have named, or '' without Sentinel. */
  primary = ''
  warn: (line: string) => void = () => undefined
  readonly #failoverListeners = new Set<() => void>()
  #watch: PrimaryWatch | undefined
  /** The replicas of the current primary. Undefined without Sentinel. */
  #replicas: Replicas | undefined
  /** True from a failover until the connection to the new primary is ready. */
  #isPrimaryNew = false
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
      onAbandoned: () => this.reconnect(),
    })
  }

  /**
   * Rejects with UNSUPPORTED if `redis` is missing, INVALID if the URL is malformed, or STORE_UNREACHABLE if connecting
   * fails.
   */
  static async connect(storeUrl: string, password?: PasswordSource): Promise<Server> {
    const name = databaseName(storeUrl)
    const { url, namespace } = splitNamespace(storeUrl)
    const sentinelUrl = parseSentinelUrl(url)
    const { createClient, createSentinel } = await redisDriver('the store')
    let watch: PrimaryWatch | undefined
    let replicasOf: ((primary: string) => Replicas) | undefined
    let options = (): RedisClientOptions => (password === undefined ? { url } : loginOptions(url, password))
    if (sentinelUrl !== undefined) {
      const [{ PrimaryWatch }, { Replicas }, { ReplicaCounter }] = await Promise.all([
        import('./sentinel.ts'),
        import('./replicas.ts'),
        import('./replica-count.ts'),
      ])
      const counter = new ReplicaCounter(sentinelUrl, createClient)
      replicasOf = primary =>
        new Replicas({ primary, askSentinels: () => counter.count(primary), warn: line => server.warn(line) })
      const login = primaryLoginOptions(sentinelUrl.login, password)
      watch = await PrimaryWatch.start({ name, url: sentinelUrl, login, createSentinel })
      options = () => ({ ...login, database: sentinelUrl.database })
    }
    let client: RedisClientType
    try {
      client = createClient({
        ...options(),
        name: 'carillon',
        disableOfflineQueue: true,
        socket: {
          ...watch?.primary,
          ...(sentinelUrl?.usesTls === true && { tls: true }),
          connectTimeout: CONNECT_MS,
          reconnectStrategy: (tries: number) => backoffMs(RECONNECT, tries),
        },
      } as RedisClientOptions) as unknown as RedisClientType
    } catch (cause) {
      watch?.close()
      const why = cause instanceof Error ? cause.message : String(cause)
      throw new CarillonError('INVALID', `store: cannot use ${name}: ${why}`, { field: 'store' })
    }
    const server = new Server(name, namespace === undefined ? 'carillon' : `carillon:${namespace}`, client)
    if (watch !== undefined && replicasOf !== undefined) server.#follow(watch, replicasOf)
    const { promise, reject } = Promise.withResolvers<never>()
    client.once('error', reject)
    try {
      await Promise.race([client.connect(), promise])
    } catch (error) {
      server.close()
      throw server.#translateError(error)
    }
    return server
  }

  /** Returns a key of a slot or of the mesh, in the URL's namespace. Keys with the same owner share a hash tag. */
  key(owner: number | 'mesh', name: string): string {
    return `{${this.#keyPrefix}:${owner}}:${name}`
  }

  /** Runs `work` on each new primary that the sentinels name, and repeats it until it succeeds. */
  afterFailover(work: () => Promise<unknown>): void {
    const isTransient = (): boolean => !this.#isClosed
    let isRunning = false
    let isDue = false
    this.#failoverListeners.add(async () => {
      isDue = true
      if (isRunning) return
      isRunning = true
      while (isDue) {
        isDue = false
        await tryAgain(REAL_TIME, work, { pauseMs: RECONNECT.maxMs, isTransient }).catch(() => undefined)
      }
      isRunning = false
    })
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
    return this.#execute([args], client => send<T>(client, name, args))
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
  run<T>(
    script: string,
    keys: readonly string[],
    args: readonly Argument[],
    confirmation?: Confirmation,
  ): Promise<T> {
    return this.#execute(
      [args],
      client => send<T>(client, 'EVAL', [script, keys.length, ...keys, ...args]),
      confirmation,
    )
  }

  /** Like `run`, but appends `primary` to the arguments. The primary can change while the call waits for a connection. */
  runWithPrimary<T>(
    script: string,
    keys: readonly string[],
    args: readonly Argument[],
    confirmation?: Confirmation,
  ): Promise<T> {
    return this.#execute(
      [args],
      client => send<T>(client, 'EVAL', [script, keys.length, ...keys, ...args, this.primary]),
      confirmation,
    )
  }

  /** Runs scripts sequentially in one MULTI transaction. A failing script does not stop later ones. */
  runAll<T>(
    calls: ReadonlyArray<readonly [script: string, keys: readonly string[], args: readonly Argument[]]>,
    confirmation?: Confirmation,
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
      confirmation,
    )
  }

  /** Replaces a connection that has stalled or leads to a replica. In-flight commands fail. */
  reconnect(): void {
    void this.#watch?.search()
    this.#replaceClient()
  }

  /** Safe to call twice. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#watch?.close()
    this.#stallDetector.stop()
    clearTimeout(this.#handshakeTimer)
    this.#client.destroy()
    this.#blockingConnection?.close()
  }

  async #execute<T>(
    sent: ReadonlyArray<readonly Argument[]>,
    work: (client: RedisClientType) => Promise<T>,
    confirmation?: Confirmation,
  ): Promise<T> {
    if (this.#isClosed) throw new CarillonError('CLOSED', `The connection to ${this.name} is closed.`)
    let bytes = 0
    for (const args of sent) for (const value of args) if (typeof value === 'object') bytes += value.length
    if (!this.#client.isReady) await this.#ready()
    const [client, replicas] = [this.#client, this.#replicas]
    try {
      const statement = { connection: () => client, bytes }
      const reply = await this.#stallDetector.track(work(client), statement)
      if (confirmation === 'replicated')
        await replicas?.confirm(client, args =>
          this.#stallDetector.track(client.sendCommand(args), statement),
        )
      return reply
    } catch (error) {
      if (isDemoted(error) && client === this.#client) this.reconnect()
      if (isIsolated(error)) void this.#watch?.search()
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
      if (client !== this.#client || !this.#isPrimaryNew) return
      this.#isPrimaryNew = false
      for (const listener of this.#failoverListeners) listener()
    })
    client.on('connect', () => {
      clearTimeout(this.#handshakeTimer)
      this.#handshakeTimer = setTimeout(() => {
        if (this.#client === client && !client.isReady) this.reconnect()
      }, HANDSHAKE_TIMEOUT_MS)
      this.#handshakeTimer.unref()
    })
  }

  #follow(watch: PrimaryWatch, replicasOf: (primary: string) => Replicas): void {
    this.#watch = watch
    this.primary = endpointText(watch.primary)
    this.#replicas = replicasOf(this.primary)
    watch.onPrimary = address => {
      if (endpointText(address) === this.primary) return
      this.primary = endpointText(address)
      this.#replicas = replicasOf(this.primary)
      this.#isPrimaryNew = true
      this.#replaceClient(address)
      if (this.#blockingConnection !== undefined) this.#blockingConnection.#replaceClient(address)
    }
  }

  #replaceClient(address?: Endpoint): void {
    if (this.#isClosed) return
    const old = this.#client
    this.#client = old.duplicate(address && { socket: { ...old.options?.socket, ...address } })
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
  return { url: target.href, ...providerOptions(username, password) }
}

function primaryLoginOptions({ username, password }: Login, source?: PasswordSource): RedisClientOptions {
  if (source !== undefined) return providerOptions(username, source)
  if (password !== '') return providerOptions(username, async () => password)
  if (username === '') return {}
  // Other libraries read a single word before the @ sign as the password, and messages would show it as the user name.
  const message =
    'store: the Sentinel URL has a user name but no password. Write user:password@ or :password@, or set storePassword.'
  throw new CarillonError('INVALID', message, { field: 'store' })
}

function providerOptions(
  username: string,
  password: PasswordSource,
): Pick<RedisClientOptions, 'credentialsProvider'> {
  return {
    credentialsProvider: {
      type: 'async-credentials-provider',
      credentials: async () => ({ ...(username !== '' && { username }), password: await password() }),
    },
  }
}

function send<T>(client: RedisClientType, name: string, args: readonly Argument[]): Promise<T> {
  return client.sendCommand<T>([name, ...args.map(argumentOf)], {
    typeMapping: { [RESP_BLOB_STRING_TYPE]: Buffer },
  })
}

function argumentOf(value: Argument): string | Buffer {
  if (typeof value !== 'object') return String(value)
  return Buffer.isBuffer(value) ? value : Buffer.from(value.buffer, value.byteOffset, value.length)
}

/** Imports `redis`, or rejects with UNSUPPORTED. `what` names the purpose in the error, such as 'the store'. */
export function redisDriver(what: string): Promise<typeof import('redis')> {
  return import('redis').catch(missingDriver('redis', `Using Redis as ${what}`))
}
