/**
 * Runs calls on a session with one ZooKeeper server, and fails over to the next server. A call is repeated even if its
 * write may have been applied, so each call must read before it writes.
 */

import { CarillonError } from '../../../../errors.ts'
import { sleep } from '../../../../lib/time/try-again.ts'
import type { Endpoint } from '../../../network/addresses.ts'
import { REAL_TIME } from '../../../system/real-time.ts'
import { DatabaseConfigError, DatabaseTimeoutError, GrowingTimeout } from '../database-server.ts'
import { missingUserError, type PasswordSource } from '../password.ts'
import type { Address } from './address.ts'
import { FOLDERS, rootOf } from './layout.ts'
import {
  AUTH_FAILED,
  AUTH_REQUIRED,
  type ClientPackage,
  NO_AUTH,
  type Operation,
  QUOTA_EXCEEDED,
  ResponseTimeout,
  ServerError,
  Session,
  SessionRefused,
} from './session.ts'

/**
 * Timeout for one server. A call is retried for twice as long. A shorter timeout would abandon slow servers, and a
 * longer one would let a lease expire when a server hangs.
 */
const RESPONSE_TIMEOUT_MS = 2000
/** Retry delay during a leader election, in which the servers close all connections. */
const ELECTION_RETRY_MS = 100
const REFUSED_HINT =
  'Check that a majority of the ensemble is running, that this host has fewer connections than maxClientCnxns (60 by default), and that the port is a client port without TLS'

export class Ensemble {
  /** The znode that contains all data. */
  readonly root: string
  readonly #zookeeper: ClientPackage
  readonly #address: Address
  readonly #password: PasswordSource | undefined
  readonly #timeout = new GrowingTimeout(RESPONSE_TIMEOUT_MS)
  #connectionCount = 0
  #session: Session | undefined
  #connecting: Promise<Session> | undefined
  /** The latest barrier of each session, and whether it has been sent. */
  readonly #barriers = new WeakMap<Session, { isSent: boolean; readonly done: Promise<void> }>()
  #hasWritten = false
  #isClosed = false

  constructor(zookeeper: ClientPackage, address: Address, password?: PasswordSource) {
    if (password !== undefined && address.user === undefined) throw missingUserError()
    if (password === undefined && address.user?.password === '') {
      const message =
        'store: the ZooKeeper user has no password. Add the password to the URL, or set storePassword.'
      throw new CarillonError('INVALID', message, { field: 'store' })
    }
    this.root = rootOf(address.path)
    this.#zookeeper = zookeeper
    this.#address = address
    this.#password = password
  }

  /** Records that a write has succeeded, which proves that the URL is valid. Later errors are treated as transient. */
  noteWriteSucceeded(): void {
    this.#hasWritten = true
  }

  /** Runs `work`, and runs it again on a new session if the session ends. */
  async call<T>(work: (session: Session) => Promise<T>): Promise<T> {
    const from = performance.now()
    const timeoutMs = this.#timeout.next(from)
    for (let unreachable = 0; ; ) {
      let session: Session | undefined
      try {
        session = await this.#ensureSession()
        return await work(session)
      } catch (error) {
        if (error instanceof CarillonError) throw error
        if (error instanceof ServerError || session?.hasEnded === false)
          throw this.#translateError(error as Error)
        // An error of the operating system, such as ECONNREFUSED, has a code.
        unreachable = session === undefined && 'code' in (error as Error) ? unreachable + 1 : 0
        if (unreachable >= this.#address.servers.length) throw this.#translateError(error as Error)
        const now = performance.now()
        // Each startup begins with the first server, so giving up earlier would never reach the last servers.
        const hasTriedAll = this.#connectionCount >= this.#address.servers.length
        if (hasTriedAll && now - from >= 2 * timeoutMs) {
          if (error instanceof ResponseTimeout && this.#timeout.next(now) === timeoutMs)
            this.#timeout.recordTimeout()
          const hint = error instanceof SessionRefused ? `. ${REFUSED_HINT}` : ''
          throw new DatabaseTimeoutError('STORE_UNREACHABLE', this.#summary(error as Error) + hint, {
            cause: error,
          })
        }
        if (error instanceof SessionRefused) await sleep(REAL_TIME, ELECTION_RETRY_MS)
      }
    }
  }

  /** Like `call`, but the reads of `work` see every write that any process completed before this call. */
  read<T>(work: (session: Session) => Promise<T>): Promise<T> {
    return this.call(async session => {
      await this.catchUp(session)
      return work(session)
    })
  }

  /**
   * Waits until the session's server has applied all completed writes. The barrier is a transaction that changes
   * nothing. ZooKeeper's `sync` would not do, because a deposed leader can answer it without a quorum.
   */
  catchUp(session: Session): Promise<void> {
    const last = this.#barriers.get(session)
    // Callers share a barrier only until it is sent, because it does not cover writes that complete later.
    if (last?.isSent === false) return last.done
    const send = async (): Promise<void> => {
      barrier.isSent = true
      if (await session.commit([{ type: 'check', path: this.root }])) return
      // The next session creates the root again.
      const error = new Error(`the znode ${this.root} was deleted`)
      session.end(error)
      throw error
    }
    const barrier = { isSent: false, done: Promise.resolve(last?.done).then(send, send) }
    this.#barriers.set(session, barrier)
    return barrier.done
  }

  close(): void {
    this.#isClosed = true
    this.#session?.end(this.#closedError())
  }

  async #ensureSession(): Promise<Session> {
    if (this.#connecting === undefined && this.#session?.hasEnded === false) return this.#session
    this.#connecting ??= this.#connect().finally(() => {
      this.#connecting = undefined
    })
    return this.#connecting
  }

  async #connect(): Promise<Session> {
    const { servers, user } = this.#address
    const login = user && `${user.name}:${(await this.#password?.()) ?? user.password}`
    if (this.#isClosed) throw this.#closedError()
    const server = servers[this.#connectionCount++ % servers.length] as Endpoint
    const session = new Session(this.#zookeeper, server, login, () => this.#timeout.next(performance.now()))
    this.#session = session
    try {
      await session.opened
      // The check is also a barrier, so a new session never sees older data than the previous session did.
      while (!(await session.commit([{ type: 'check', path: this.root }])))
        await createRoot(session, this.root)
      return session
    } catch (error) {
      session.end(error as Error)
      throw error
    }
  }

  #closedError(): CarillonError {
    return new CarillonError('STORE_UNREACHABLE', `The connection to ${this.#address.name} is closed.`)
  }

  #summary({ message, code }: NodeJS.ErrnoException): string {
    return `Storage error at ${this.#address.name}: ${message || code}`
  }

  #translateError(cause: Error): CarillonError {
    const summary = this.#summary(cause)
    const code = cause instanceof ServerError ? cause.code : undefined
    if (code === QUOTA_EXCEEDED)
      return new CarillonError('STORE_FULL', `${summary}. Raise the ZooKeeper quota of the path`, { cause })
    const hint = this.#loginHint(code)
    if (hint === undefined) return new CarillonError('STORE_UNREACHABLE', summary, { cause })
    // The next session asks storePassword again.
    this.#session?.end(cause)
    const Failure = this.#hasWritten ? CarillonError : DatabaseConfigError
    return new Failure('STORE_UNREACHABLE', `${summary}. ${hint}`, { cause })
  }

  #loginHint(code: number | undefined): string | undefined {
    const { user, path } = this.#address
    if (code === AUTH_FAILED || code === AUTH_REQUIRED)
      return 'The server requires a login. Carillon supports only the digest scheme, with user:password@ in the URL'
    if (code !== NO_AUTH) return undefined
    // ZooKeeper accepts any password, so a wrong password looks like a missing permission.
    return user === undefined
      ? `An ACL protects ${path}. Add a user and a password to the URL`
      : `Check the user and the password, and that the ACL of ${this.root} or of its nearest existing ancestor admits this user`
  }
}

/** Creates the root and its folders, unless the root exists. */
async function createRoot(session: Session, root: string): Promise<void> {
  await createAncestors(session, root)
  const paths = [root, ...FOLDERS.map(name => `${root}/${name}`)]
  await session.commit(paths.map((path): Operation => ({ type: 'create', path })))
}

/** Checks the deepest ancestor first, because the user may lack permissions on the others. */
async function createAncestors(session: Session, path: string): Promise<void> {
  const parent = path.slice(0, path.lastIndexOf('/'))
  if (parent === '' || (await session.stat(parent)) !== undefined) return
  await createAncestors(session, parent)
  // Other users may keep their own paths and namespaces below the same ancestor.
  await session.commit([{ type: 'create', path: parent, isShared: true }])
}
