/**
 * Sends calls to one etcd member and fails over to the next. Any member will do, because members forward writes to the
 * leader and confirm reads with it.
 *
 * A write that was forwarded to a dying leader gets no response, so calls are retried even if they may have been
 * applied. The driver contract allows this (../records/driver.ts).
 */

import { get as getHttp } from 'node:http'
import { get as getHttps } from 'node:https'
import { text } from 'node:stream/consumers'
import { CarillonError, type ErrorCode } from '../../../../errors.ts'
import { sleep } from '../../../../lib/time/try-again.ts'
import { REAL_TIME } from '../../../system/real-time.ts'
import { DatabaseConfigError, DatabaseTimeoutError, GrowingTimeout } from '../database-server.ts'
import { missingUserError, type PasswordSource } from '../password.ts'
import type { Address } from './address.ts'
import { Connection, GRPC_PREFIX_BYTES, GrpcError, ResponseTimeout } from './connection.ts'
import { encode, type Field, Message } from './protobuf.ts'

/**
 * Timeout for one member. A whole call may take twice as long. A shorter timeout would abandon slow members, and a
 * longer one would let a lease expire when the leader dies.
 */
const RESPONSE_TIMEOUT_MS = 2000
/** Retry delay during a leader election. */
const ELECTION_RETRY_MS = 100
/** The gRPC status for a missing leader, a leader change or a member that is shutting down. */
const GRPC_UNAVAILABLE = 14
/** Rejections that concern only the member that was asked. Since etcd 3.5 their status is FAILED_PRECONDITION. */
const WRONG_MEMBER_ERROR_PATTERN = /not supported for learner|not leader|not capable/
const STALE_TOKEN_ERROR_PATTERN =
  /invalid auth token|revision (?:of auth store|in header) is old|user name is empty/

export class Cluster {
  readonly #address: Address
  readonly #password: PasswordSource | undefined
  /** The index of the member that currently receives calls. */
  #currentMemberIndex = 0
  #connection: Connection | undefined
  #token: Promise<string | undefined> | undefined
  readonly #timeout = new GrowingTimeout(RESPONSE_TIMEOUT_MS)
  #hasWritten = false
  #isClosed = false

  constructor(address: Address, password?: PasswordSource) {
    if (password !== undefined && address.user === undefined) throw missingUserError()
    this.#password = password
    this.#address = address
  }

  /** Records that a write has succeeded, which proves that the URL is valid. Later errors are treated as transient. */
  noteWriteSucceeded(): void {
    this.#hasWritten = true
  }

  /** Calls a gRPC method such as 'KV/Range', with retries and failover. */
  async call(method: string, fields: readonly Field[]): Promise<Message> {
    const request = encode(fields, GRPC_PREFIX_BYTES)
    const { name, origins, user } = this.#address
    const from = performance.now()
    const timeoutMs = this.#timeout.next(from)
    for (let failures = 0, mayLogIn = user !== undefined; ; ) {
      const connection = this.#ensureConnection()
      const sentAt = performance.now()
      this.#token ??= this.#logIn(connection, timeoutMs)
      const token = this.#token
      let isLoggedIn = false
      try {
        const value = await token
        isLoggedIn = true
        return new Message(await connection.call(method, request, value, timeoutMs))
      } catch (error) {
        const isStale = mayLogIn && STALE_TOKEN_ERROR_PATTERN.test((error as Error).message)
        if ((isStale || !isLoggedIn) && this.#token === token) this.#token = undefined
        if (isStale) {
          mayLogIn = false
          continue
        }
        if (
          error instanceof GrpcError &&
          error.status !== GRPC_UNAVAILABLE &&
          !WRONG_MEMBER_ERROR_PATTERN.test(error.message)
        )
          throw this.#translateError(error)
        const isTimeout = error instanceof ResponseTimeout
        // After a timeout, stay with the member if it has recently responded to other calls.
        if (!isTimeout || connection.lastResponseAt < sentAt + timeoutMs / 2) this.#switchMember(connection)
        // Allow one more attempt than there are members, because the first connection may have died while idle.
        if (!isTimeout && !(error instanceof GrpcError) && ++failures > origins.length)
          throw this.#translateError(error)
        const now = performance.now()
        if (now - from >= 2 * timeoutMs) {
          if (isTimeout && this.#timeout.next(now) === timeoutMs) this.#timeout.recordTimeout()
          const why = isTimeout ? 'the server is not responding' : (error as Error).message
          throw new DatabaseTimeoutError('STORE_UNREACHABLE', `Storage error at ${name}: ${why}`, {
            cause: error,
          })
        }
        if (error instanceof GrpcError) await sleep(REAL_TIME, ELECTION_RETRY_MS)
      }
    }
  }

  /** Fetches the current member's Prometheus metrics. Returns undefined if they are unavailable. */
  metrics(): Promise<string | undefined> {
    const { origins, tls } = this.#address
    const url = `${origins[this.#currentMemberIndex]}/metrics`
    return new Promise<string | undefined>((resolve, reject) => {
      const options = { ...tls(), agent: false, signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) }
      const get = url.startsWith('https:') ? getHttps : getHttp
      get(url, options, response => resolve(text(response))).on('error', reject)
    }).catch(() => undefined)
  }

  close(): void {
    this.#isClosed = true
    this.#connection?.close()
  }

  #ensureConnection(): Connection {
    const { name, origins, tls } = this.#address
    if (this.#isClosed) throw new CarillonError('STORE_UNREACHABLE', `The connection to ${name} is closed.`)
    if (this.#connection?.isOpen !== true) {
      if (this.#connection !== undefined) this.#switchMember(this.#connection)
      try {
        this.#connection = new Connection(origins[this.#currentMemberIndex] as string, tls())
      } catch (error) {
        throw this.#translateError(error)
      }
    }
    return this.#connection
  }

  #switchMember(connection: Connection): void {
    connection.close()
    if (connection !== this.#connection) return
    this.#connection = undefined
    this.#currentMemberIndex = (this.#currentMemberIndex + 1) % this.#address.origins.length
  }

  /** Obtains an auth token, which is valid on all members until it expires or they restart. */
  async #logIn(connection: Connection, timeoutMs: number): Promise<string | undefined> {
    const { user } = this.#address
    if (user === undefined) return undefined
    const request = encode(
      [
        [1, user.name],
        [2, (await this.#password?.()) ?? user.password],
      ],
      GRPC_PREFIX_BYTES,
    )
    try {
      const response = new Message(await connection.call('Auth/Authenticate', request, undefined, timeoutMs))
      return new TextDecoder().decode(response.bytes(2))
    } catch (error) {
      // If the server has authentication disabled, continue without a token. Operators often deploy credentials before
      // they enable it.
      if (/authentication is not enabled/.test((error as Error).message)) return undefined
      throw error
    }
  }

  #translateError(cause: unknown): CarillonError {
    if (cause instanceof CarillonError && !this.#hasWritten) return cause
    const { name, prefix } = this.#address
    const { message, code = '', reason } = cause as Error & { code?: string; reason?: string }
    const summary = `Storage error at ${name}: ${reason ?? (message || code)}`
    if (/database space exceeded/.test(message))
      return new CarillonError('STORE_FULL', `${summary}. ${FREE_SPACE_HINT}`, { cause })
    const [, errorCode, advice] = CONFIG_ERRORS.find(([words]) => words.test(`${code} ${message}`)) ?? []
    const hint =
      advice?.replace('PREFIX', prefix) ??
      (this.#hasWritten || cause instanceof GrpcError ? undefined : this.#suggestTlsFix(code))
    const line = hint === undefined ? summary : `${summary}. ${hint}`
    return errorCode === undefined || this.#hasWritten
      ? new CarillonError('STORE_UNREACHABLE', line, { cause })
      : new DatabaseConfigError(errorCode, line, { cause })
  }

  /** Suggests a TLS fix. On a protocol mismatch or a missing certificate, the server may just close the connection. */
  #suggestTlsFix(code: string): string | undefined {
    if (!/^(?:|ECONNRESET|EPIPE|ERR_HTTP2_\w+|ERR_SSL_\w+)$/.test(code)) return undefined
    return this.#address.origins[0]?.startsWith('https:')
      ? 'If the server does not use TLS, start the URL with etcd://. If it requires a client certificate, add the cert and key parameters'
      : 'If the server uses TLS, start the URL with etcds://'
  }
}

const FREE_SPACE_HINT = 'To make etcd accept writes again, run etcdctl compact, defrag and alarm disarm'

/** Configuration errors that fail startup, with the remedy for each. */
const CONFIG_ERRORS: ReadonlyArray<readonly [words: RegExp, code: ErrorCode, advice: string]> = [
  [/authentication failed/, 'STORE_UNREACHABLE', 'Check the user and the password'],
  [
    /user name is empty/,
    'STORE_UNREACHABLE',
    'Add a user and a password, or a client certificate, to the URL',
  ],
  [/permission denied/, 'STORE_FAILED', 'Grant the etcd user readwrite on the prefix PREFIX'],
  [/too many operations/, 'STORE_FAILED', 'Set --max-txn-ops to 128 or more'],
  [/request is too large|larger than max/, 'STORE_FAILED', 'Set --max-request-bytes to 1572864 or more'],
  [
    /ALERT_\w*(?:CERTIFICATE|UNKNOWN_CA)/,
    'STORE_UNREACHABLE',
    'Set the cert and key parameters to a client certificate that the server accepts',
  ],
  [/ALTNAME/, 'STORE_UNREACHABLE', 'Use a host name that is listed in the server certificate'],
  [
    /SELF_SIGNED|UNABLE_TO_(?:GET|VERIFY)/,
    'STORE_UNREACHABLE',
    'Set the cacert parameter to the CA certificate of the server',
  ],
  [/ERR_OSSL/, 'STORE_FAILED', 'Check the files in the cert and key parameters'],
]
