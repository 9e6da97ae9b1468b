/**
 * One ZooKeeper session on one connection. This is the only file that imports the optional `node-zookeeper-client`.
 *
 * A session ends with its connection and is never resumed. Carillon has no ephemeral znodes and no watches, so a new
 * session is as good as the old one, and an expired session is just a lost connection.
 *
 * ZooKeeper executes the requests of a session in order. A server answers reads from its own copy, which may be stale.
 */

import type { Socket } from 'node:net'
import type { ACL, Client, Stat } from 'node-zookeeper-client'
import type { Endpoint } from '../../../network/addresses.ts'
import { missingDriver } from '../database-server.ts'

export type ClientPackage = typeof import('node-zookeeper-client')

/** One operation of a transaction. */
export type Operation =
  /** With `isShared`, every user may also read the znode and create children. */
  | {
      readonly type: 'create'
      readonly path: string
      readonly data?: Uint8Array
      readonly isShared?: boolean
    }
  /** With `version`, the znode must have that version. */
  | { readonly type: 'set'; readonly path: string; readonly data: Uint8Array; readonly version?: number }
  | { readonly type: 'delete' | 'check'; readonly path: string }

export interface Znode {
  readonly data: Buffer
  readonly version: number
}

/** ZooKeeper's error codes. */
export const NO_NODE = -101
export const NO_AUTH = -102
const BAD_VERSION = -103
const NODE_EXISTS = -110
export const AUTH_FAILED = -115
export const AUTH_REQUIRED = -124
export const QUOTA_EXCEEDED = -125

/** The server removes an abandoned session after this time. */
const SESSION_TIMEOUT_MS = 10_000
/** The client throws when its 32-bit request counter overflows, so a session ends well before that. */
const REQUESTS_MAX = 2 ** 30
const NO_DATA = new Uint8Array(0)

/** The server rejected a request. */
export class ServerError extends Error {
  readonly code: number

  constructor(code: number, name = 'error') {
    super(`ZooKeeper responded with ${name} (${code})`)
    this.code = code
  }
}

/** The server sent nothing for too long. */
export class ResponseTimeout extends Error {}

/** The server closed the connection before it had created the session. */
export class SessionRefused extends Error {}

/** The private parts of the client that a session needs, because the public API cannot stop or guard a connection. */
interface ConnectionManager {
  readonly socket: Socket
  /** The requests that have been sent and await a response, oldest first. */
  readonly pendingQueue: ReadonlyArray<{ callback?(error: unknown): void }>
  /** The received bytes that have not been parsed. */
  readonly pendingBuffer: Buffer | null
  findNextServer(use: (server: Endpoint) => void): void
  onSocketData(bytes: Buffer): void
}

type Callback<T> = (error: unknown, result: T) => void

/** Rejects with UNSUPPORTED if the package is not installed. */
export async function loadClientPackage(): Promise<ClientPackage> {
  return import('node-zookeeper-client').catch(missingDriver('node-zookeeper-client', 'ZooKeeper storage'))
}

export class Session {
  /** Resolves when requests may be sent. An earlier request would overtake the credentials. */
  readonly opened: Promise<void>
  readonly #client: Client
  readonly #socket: Socket
  readonly #acl: ACL[]
  readonly #sharedAcl: ACL[]
  readonly #timeoutMs: () => number
  /** The functions that reject the unanswered requests. The client never fails a request that it has not sent. */
  readonly #pending = new Set<(error: Error) => void>()
  #requestCount = 0
  #silentSince = 0
  #timer: NodeJS.Timeout | undefined
  #isConnected = false
  #failure: Error | undefined

  /** `login` is `user:password`. The session ends if the server leaves requests unanswered for `timeoutMs()`. */
  constructor(
    zookeeper: ClientPackage,
    server: Endpoint,
    login: string | undefined,
    timeoutMs: () => number,
  ) {
    const { ACL, Id, Permission } = zookeeper
    const anyone = new Id('world', 'anyone')
    // The server replaces the scheme `auth` with the user of the session.
    this.#acl = [new ACL(Permission.ALL, login === undefined ? anyone : new Id('auth', ''))]
    this.#sharedAcl = [...this.#acl, new ACL(Permission.READ | Permission.CREATE, anyone)]
    this.#timeoutMs = timeoutMs
    const client = zookeeper.createClient('unused', { sessionTimeout: SESSION_TIMEOUT_MS, retries: 0 })
    this.#client = client
    if (login !== undefined) client.addAuthInfo('digest', Buffer.from(login))
    const manager = (client as unknown as { connectionManager: ConnectionManager }).connectionManager
    this.#guardResponses(manager)
    // The client would reconnect forever, even after close(). It also cannot parse an IPv6 address.
    manager.findNextServer = use => {
      manager.findNextServer = () => undefined
      use(server)
    }
    client.connect()
    this.#socket = manager.socket
    this.#socket.prependListener('error', error =>
      this.end(this.#isReset(error) ? this.#closedError() : error),
    )
    this.#socket.prependListener('close', () => this.end(this.#closedError()))
    client.once('authenticationFailed', () => this.end(new ServerError(AUTH_FAILED, 'AUTH_FAILED')))
    this.opened = this.#request(done =>
      client.once('connected', () => {
        this.#isConnected = true
        done(undefined, undefined)
      }),
    )
  }

  get hasEnded(): boolean {
    return this.#failure !== undefined
  }

  read(path: string): Promise<Znode | undefined> {
    return this.#requestIfExists(done =>
      this.#client.getData(path, (error, data, stat) =>
        done(error, { data: data ?? Buffer.alloc(0), version: stat?.version }),
      ),
    )
  }

  stat(path: string): Promise<Stat | undefined> {
    return this.#request(done => this.#client.exists(path, (error, stat) => done(error, stat ?? undefined)))
  }

  /** Returns the names of the children in any order, or no names if the znode does not exist. */
  async children(path: string): Promise<string[]> {
    return (await this.#requestIfExists<string[]>(done => this.#client.getChildren(path, done))) ?? []
  }

  /** Applies all operations or none. Returns false if a znode is missing, already exists or has another version. */
  async commit(operations: readonly Operation[]): Promise<boolean> {
    const transaction = this.#client.transaction()
    const { ops } = transaction as unknown as { ops: unknown[] }
    for (const operation of operations) {
      const { type, path } = operation
      if (type === 'create')
        transaction.create(
          path,
          bufferOf(operation.data ?? NO_DATA),
          operation.isShared ? this.#sharedAcl : this.#acl,
        )
      else if (type === 'set') transaction.setData(path, bufferOf(operation.data))
      else if (type === 'delete') transaction.remove(path)
      else transaction.check(path)
      // The client's methods would turn the version 0 into -1, which matches any version.
      if (type === 'set') (ops.at(-1) as { version: number }).version = operation.version ?? -1
    }
    try {
      await this.#request(done => transaction.commit(done))
      return true
    } catch (error) {
      if (error instanceof ServerError && [NO_NODE, NODE_EXISTS, BAD_VERSION].includes(error.code))
        return false
      throw error
    }
  }

  /** Closes the connection, and rejects all pending and later requests with `failure`. Safe to call twice. */
  end(failure: Error): void {
    if (this.#failure !== undefined) return
    this.#failure = failure
    clearTimeout(this.#timer)
    for (const reject of this.#pending) reject(failure)
    this.#pending.clear()
    if (this.#isConnected && this.#socket.writable) this.#client.close()
    this.#socket.uncork()
    // Only an error makes the client clear its connect timer.
    this.#socket.destroy(failure)
  }

  /**
   * The client throws from its socket listener on a malformed response or an error code that it does not know. It also
   * recurses once for each response in a chunk, which can overflow the stack.
   */
  #guardResponses(manager: ConnectionManager): void {
    const parse = manager.onSocketData.bind(manager)
    const chunks: Buffer[] = []
    const parseOneResponse = (chunk: Buffer): void => {
      const [request] = manager.pendingQueue
      try {
        parse(chunk)
      } catch (cause) {
        const code = /^Unknown code: (-\d+)$/.exec((cause as Error).message)?.[1]
        if (code === undefined || request?.callback === undefined) throw cause
        // The error concerns only this request, and the client has already consumed the response.
        request.callback({ code: Number(code) })
        if (manager.pendingBuffer) chunks.push(Buffer.alloc(0))
      }
    }
    manager.onSocketData = chunk => {
      if (chunks.push(chunk) > 1) return
      this.#silentSince = performance.now()
      try {
        for (; chunks[0] !== undefined; chunks.shift()) parseOneResponse(chunks[0])
      } catch (cause) {
        this.end(new Error('the server sent an invalid response', { cause }))
      }
    }
  }

  #isReset({ code }: NodeJS.ErrnoException): boolean {
    return code === 'ECONNRESET' || code === 'EPIPE'
  }

  #closedError(): Error {
    return new (this.#isConnected ? Error : SessionRefused)('the server closed the connection')
  }

  #requestIfExists<T>(send: (done: Callback<T>) => void): Promise<T | undefined> {
    return this.#request<T | undefined>(done =>
      send((error, result) =>
        (error as { code?: number } | null)?.code === NO_NODE
          ? done(undefined, undefined)
          : done(error, result),
      ),
    )
  }

  #request<T>(send: (done: Callback<T>) => void): Promise<T> {
    if (++this.#requestCount > REQUESTS_MAX) this.end(new Error('the session has used all its request IDs'))
    if (this.#failure !== undefined) return Promise.reject(this.#failure)
    return new Promise((resolve, reject) => {
      if (this.#pending.size === 0) this.#silentSince = performance.now()
      this.#pending.add(reject)
      this.#timer ??= this.#watchSilence(this.#timeoutMs())
      // The client would make one system call for each request.
      if (this.#socket.writableCorked === 0) {
        this.#socket.cork()
        process.nextTick(() => this.#socket.uncork())
      }
      send((error, result) => {
        this.#pending.delete(reject)
        if (!error) return resolve(result)
        const { code, name } = error as { code: number; name: string }
        reject(new ServerError(code, name))
      })
    })
  }

  #watchSilence(ms: number): NodeJS.Timeout {
    const check = (firedAt: number): void => {
      this.#timer = undefined
      if (this.#pending.size === 0) return
      const leftMs = this.#silentSince + this.#timeoutMs() - firedAt
      if (leftMs > 0) this.#timer = this.#watchSilence(leftMs)
      else this.end(new ResponseTimeout('the server is not responding'))
    }
    // If this thread was blocked, responses may be waiting. The event loop reads them before it runs an immediate.
    return setTimeout(() => setImmediate(check, performance.now()), ms)
  }
}

function bufferOf({ buffer, byteOffset, length }: Uint8Array): Buffer {
  return Buffer.from(buffer, byteOffset, length)
}
