/**
 * Follows the address of the primary with the driver's Sentinel client (docs/internals/redis-failover.md).
 *
 * The store sends no command through that client. The client holds commands back during an outage and resends them
 * afterwards, but the store must decide itself when a command may still apply (../lease.ts).
 *
 * The client keeps asking the first sentinel that answers, even if that sentinel names no usable primary. After a
 * failure, this class therefore tries a new client on each listed sentinel in turn. The old client stays until a new one
 * has connected, because it also knows the sentinels that the URL does not list.
 */

import type { EventEmitter } from 'node:events'
import { CarillonError } from '../../../../errors.ts'
import { backoffMs, sleep } from '../../../../lib/time/try-again.ts'
import { type Endpoint, endpointText } from '../../../network/addresses.ts'
import { REAL_TIME } from '../../../system/real-time.ts'
import { DatabaseConfigError } from '../database-server.ts'
import { serverError } from './errors.ts'
import type { SentinelUrl } from './url.ts'

/** How often the client asks its sentinel, in addition to the sentinel's notifications. */
const SCAN_MS = 2000
/** A sentinel or primary that is silent for this long counts as failed. */
const SILENCE_MS = 2000
/** Limits a whole connection attempt, because version 5.0 of the driver has no socket timeout. */
const CONNECT_MS = 10_000
/** The driver needs about 0.2 s of CPU time for each new client. */
const SEARCH_BACKOFF = { firstMs: 250, maxMs: 2000 }

const SENTINEL_ACL_RULES =
  '&* +@connection +psubscribe +sentinel|master +sentinel|replicas +sentinel|sentinels'

/** The part of the driver's Sentinel client that this file uses. Only server.ts imports the driver. */
interface Client extends Pick<EventEmitter, 'on'> {
  connect(): Promise<unknown>
  destroy(): Promise<void>
}

interface PrimaryWatchParts {
  /** The database name for error messages. */
  readonly name: string
  readonly url: SentinelUrl
  /** The options with which the driver logs in to the primary. */
  readonly login: object
  readonly createSentinel: (options: { name: string; sentinelRootNodes: Endpoint[] }) => Client
}

export class PrimaryWatch {
  /** Called with the primary's address, which may be unchanged. */
  onPrimary: (address: Endpoint) => void = () => undefined
  readonly #parts: PrimaryWatchParts
  #client: Client | undefined
  #primary: Endpoint | undefined
  #attempts = 0
  /** Ends the current search. */
  #search: AbortController | undefined
  #isClosed = false

  private constructor(parts: PrimaryWatchParts) {
    this.#parts = parts
  }

  /** Tries each sentinel once. Rejects with the reasons if none names a reachable primary. */
  static async start(parts: PrimaryWatchParts): Promise<PrimaryWatch> {
    const watch = new PrimaryWatch(parts)
    const errors: CarillonError[] = []
    for (const _ of parts.url.sentinels) {
      const error = await watch.#tryNextSentinel()
      if (error === undefined) return watch
      errors.push(error)
    }
    const reasons = [...new Set(errors.map(({ message }) => message))].join('; ')
    throw (
      errors.find(error => error instanceof DatabaseConfigError) ??
      new CarillonError('STORE_UNREACHABLE', `Cannot find the primary of ${parts.name}: ${reasons}`)
    )
  }

  get primary(): Endpoint {
    return this.#primary as Endpoint
  }

  /** Asks the other sentinels, until one of them names a reachable primary. */
  async search(): Promise<void> {
    if (this.#search !== undefined || this.#isClosed) return
    this.#search = new AbortController()
    const { signal } = this.#search
    let pauses = 0
    do await sleep(REAL_TIME, backoffMs(SEARCH_BACKOFF, pauses++), signal)
    while (!signal.aborted && (await this.#tryNextSentinel(signal)) !== undefined)
    if (!signal.aborted) this.#search = undefined
  }

  close(): void {
    this.#isClosed = true
    this.#endSearch()
    this.#replaceClient(undefined)
  }

  #endSearch(): void {
    this.#search?.abort()
    this.#search = undefined
  }

  /** Resolves to the reason if the attempt fails. */
  async #tryNextSentinel(signal?: AbortSignal): Promise<CarillonError | undefined> {
    const { sentinels } = this.#parts.url
    const sentinel = sentinels[this.#attempts++ % sentinels.length] as Endpoint
    const client = this.#createClient(sentinel)
    let primary: Endpoint | undefined
    let failure: CarillonError | undefined
    client.on('topology-change', ({ type, node }: { type: string; node: Endpoint }) => {
      if (type !== 'MASTER_CHANGE') return
      primary = node
      if (client !== this.#client || endpointText(node) === endpointText(this.primary)) return
      // Another sentinel may not know of the failover yet, and would lead back to the old primary.
      this.#endSearch()
      this.#setPrimary(node)
    })
    const { promise: failed, reject } = Promise.withResolvers<never>()
    client.on('error', (error: unknown) => {
      if (client === this.#client) return void this.search()
      // The driver also emits each error as a string.
      if (!(error instanceof Error)) return
      const cause = error.cause instanceof Error ? error.cause : error
      failure ??= error.message.startsWith('Master Client')
        ? this.#primaryError(primary as Endpoint, cause)
        : this.#sentinelError(sentinel, cause)
      reject(failure)
    })
    const timer = setTimeout(() => reject(new Error(`no answer within ${CONNECT_MS} ms`)), CONNECT_MS)
    try {
      await Promise.race([client.connect(), failed])
      signal?.throwIfAborted()
    } catch (error) {
      destroy(client)
      return failure ?? this.#sentinelError(sentinel, error as Error)
    } finally {
      clearTimeout(timer)
    }
    this.#replaceClient(client)
    this.#setPrimary(primary as Endpoint)
    return undefined
  }

  #createClient(sentinel: Endpoint): Client {
    const { url, login, createSentinel } = this.#parts
    const { username, password } = url.sentinelLogin
    const connection = {
      // The pings keep idle connections from reaching the socket timeout.
      pingInterval: SILENCE_MS / 2,
      socket: {
        ...(url.usesTls && { tls: true as const }),
        connectTimeout: SILENCE_MS,
        socketTimeout: SILENCE_MS,
        reconnectStrategy: false as const,
      },
    }
    const options = {
      name: url.masterName,
      sentinelRootNodes: [sentinel],
      sentinelClientOptions: { ...connection, ...(username && { username }), ...(password && { password }) },
      nodeClientOptions: { ...connection, ...login },
      maxCommandRediscovers: 0,
      passthroughClientErrorEvents: true,
      scanInterval: SCAN_MS,
    }
    return createSentinel(options)
  }

  #replaceClient(client: Client | undefined): void {
    const old = this.#client
    this.#client = client
    if (old !== undefined) destroy(old)
  }

  #setPrimary(address: Endpoint): void {
    this.#primary = address
    this.onPrimary(address)
  }

  #primaryError(primary: Endpoint, error: Error): CarillonError {
    const rejection = serverError(error, this.#parts.name, false)
    if (rejection instanceof DatabaseConfigError) return rejection
    const reason = `the primary ${endpointText(primary)} is unreachable (${error.message})`
    return new CarillonError('STORE_UNREACHABLE', reason)
  }

  #sentinelError(sentinel: Endpoint, { message, code }: NodeJS.ErrnoException): CarillonError {
    const { name, url } = this.#parts
    const address = endpointText(sentinel)
    const wrongSetting = (reason: string): CarillonError =>
      new DatabaseConfigError('STORE_UNREACHABLE', `Cannot find the primary of ${name}: ${reason}`)
    if (/No such master/i.test(message))
      return wrongSetting(
        `the sentinel ${address} monitors no master named "${url.masterName}". Use a name that SENTINEL MASTERS lists as the URL's path.`,
      )
    if (/\b(?:NOAUTH|WRONGPASS|AUTH)\b|invalid password/.test(message))
      return wrongSetting(
        `the sentinel ${address} rejected the login. Check the URL parameters sentinelUsername and sentinelPassword. The credentials before the @ sign apply only to the Redis servers.`,
      )
    if (/\bNOPERM\b/.test(message))
      return wrongSetting(
        `the sentinel ${address} answered "${message}". Grant the missing rights on each sentinel with: ACL SETUSER <user> ${SENTINEL_ACL_RULES}`,
      )
    if (/unknown command .?sentinel/i.test(message))
      return wrongSetting(
        `${address} is not a sentinel. List the sentinels, whose default port is 26379, or use a redis:// URL.`,
      )
    return new CarillonError(
      'STORE_UNREACHABLE',
      message === 'no valid master node'
        ? `the sentinel ${address} reports that the primary is down or that a failover is in progress`
        : `the sentinel ${address} is unreachable (${message || code})`,
    )
  }
}

function destroy(client: Client): void {
  client.destroy().catch(() => undefined)
}
