/**
 * Connection sharing, stall detection and error classes for all database backends.
 *
 * A statement is never abandoned just because the server is busy. If it gets no response for a while, a probe is sent
 * on another connection. If the probe also gets no response, the server is down and all statements are abandoned.
 * Otherwise, only statements that the server is not working on are abandoned, because a router may have dropped their
 * connections. Repeated timeouts grow longer, so a very slow server or link can still make progress.
 *
 * A running node stops only on corrupt data or the loss of its slot. Every other error from a server, pooler or proxy
 * is retried, because no list of transient errors is complete. During startup, errors that suggest a wrong password,
 * database or permission are reported immediately.
 */

import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { CarillonError, isCarillonError } from '../../../errors.ts'
import { redact } from '../../../lib/redact.ts'
import { isNamespace } from './namespace.ts'

/** Formats a URL for messages, without its password or any parameter but `namespace`. */
export function databaseName(url: string): string {
  // The URL parser does not accept a list of hosts, so substitute a placeholder.
  const [, before, hosts, after] =
    /^([^/]+\/\/(?:[^/?#]*@)?)((?:[\w.:[\]-]+,)+[\w.:[\]-]+)((?:[/?][^@]*)?)$/.exec(url) ?? []
  const parsed = URL.parse(hosts === undefined ? url : `${before}host${after}`)
  // A password with an unescaped slash would be parsed as a host, port or path, and would leak.
  if (parsed === null || `${parsed.pathname}${parsed.hash}`.includes('@')) return 'the database'
  // A password with a question mark leaves its @ in the name of a parameter.
  if (/[?&][^=&]*@/.test(parsed.search)) return 'the database'
  // A valid Sentinel URL has no @ in its parameters, so the host may be part of a password.
  if (parsed.protocol.endsWith('+sentinel:') && parsed.search.includes('@')) return 'the database'
  const { protocol, username, pathname } = parsed
  const host = hosts ?? parsed.host
  const scheme = protocol === 'postgresql:' ? 'postgres:' : protocol
  const namespace = parsed.searchParams.get('namespace') ?? ''
  const query = isNamespace(namespace) ? `?namespace=${namespace}` : ''
  return `${scheme}//${username === '' ? '' : `${username}@`}${host}${redact(pathname)}${query}`
}

/** Returns a handler for the failed import of a driver. `user` names what needs the driver, such as 'MongoDB storage'. */
export function missingDriver(name: string, user: string): (cause: unknown) => never {
  return cause => {
    const message = `${user} needs the package ${name}. Install it with: ${installCommand(name)}`
    throw new CarillonError('UNSUPPORTED', message, { cause })
  }
}

/**
 * Returns the npm command that installs a missing driver where the file at `path` can import it. Carillon counts as
 * globally installed if it is in PREFIX/lib/node_modules (PREFIX/node_modules on Windows) with no package.json above.
 */
export function installCommand(name: string, path = fileURLToPath(import.meta.url)): string {
  const [, above] = /^(.*)[\\/]node_modules[\\/]carillon[\\/]/.exec(path) ?? []
  const isGlobal =
    above !== undefined &&
    (process.platform === 'win32' || basename(above) === 'lib') &&
    !existsSync(join(above, 'package.json'))
  return isGlobal ? `npm install --global ${name}` : `npm install ${name}`
}

/**
 * An error that an operator must fix, such as a wrong password. It is thrown only before the first successful write.
 */
export class DatabaseConfigError extends CarillonError {}

/** The server did not respond in time, so an immediate retry would probably time out too. */
export class DatabaseTimeoutError extends CarillonError {}

/** Retries a read once after a connection error. The connection may have died while idle, so a new one may work. */
export async function retryOnLostConnection<T>(read: () => Promise<T>): Promise<T> {
  try {
    return await read()
  } catch (error) {
    if (!isCarillonError(error, 'STORE_UNREACHABLE') || error instanceof DatabaseTimeoutError) throw error
    return read()
  }
}

/** Shares reference-counted database connections among the stores of one process. */
export class SharedServer<Server extends { close(): Promise<void> | void }> {
  readonly #connect: () => Promise<Server>
  #server: Promise<Server> | undefined
  #referenceCount = 0

  constructor(connect: () => Promise<Server>) {
    this.#connect = connect
  }

  /** Acquires the connections. After a successful call, call `release` exactly once. */
  async use(): Promise<Server> {
    this.#referenceCount++
    this.#server ??= this.#connect()
    try {
      return await this.#server
    } catch (error) {
      if (--this.#referenceCount === 0) this.#server = undefined
      throw error
    }
  }

  async release(): Promise<void> {
    if (--this.#referenceCount > 0) return
    const server = this.#server
    this.#server = undefined
    await (await server)?.close()
  }
}

/** Interval between checks of in-flight statements. */
const CHECK_INTERVAL_MS = 500
/** A longer time between two checks means that this thread was blocked, for example while it loaded the engine. */
const BLOCKED_MS = 1500
/** How long a statement may go unanswered before a test query (a probe) checks whether the server is alive. */
const PROBE_AFTER_MS = 1000
/** Minimum interval between probes. */
const PROBE_INTERVAL_MS = 1000
/**
 * How long to wait for a liveness probe. A shorter timeout would mistake slow servers for dead ones, and a longer one
 * would delay errors.
 */
const PROBE_TIMEOUT_MS = 3000
/** How long a statement may go unanswered on a responsive server before its connection counts as lost. */
const CONNECTION_LOST_MS = 2000
/** Assumed minimum throughput, which extends the timeout of large statements. */
const MIN_THROUGHPUT_BYTES_PER_MS = 1000
const TIMEOUT_MS_MAX = 20_000
/**
 * Determines when timeouts count as repeated. If the last timeout expired within this time plus twice its length, the
 * next timeout is doubled.
 */
const REPEATED_TIMEOUT_WINDOW_MS = 5000

interface Statement<Connection> {
  /** Returns the statement's connection, or undefined while it is waiting for one. */
  readonly connection: () => Connection | undefined
  /** The size of the statement's parameters. */
  readonly bytes: number
}

interface PendingStatement<Connection> extends Statement<Connection> {
  readonly since: number
  readonly giveUp: (error: CarillonError) => void
}

interface StallDetectorParts<Connection> {
  /** The database name for error messages. */
  readonly name: string
  /**
   * Probes the server on another connection. Resolves to the `late` connections whose statements the server is still
   * executing. Rejects if the server is unreachable or the probe times out.
   */
  readonly probe: (timeoutMs: number, late: readonly Connection[]) => Promise<ReadonlySet<Connection>>
  /**
   * Called when statements are abandoned. Any connection without a response since the monotonic time `since` may be
   * dead too.
   */
  readonly onAbandoned: (since: number) => void
  /**
   * Extra time before an unanswered statement is abandoned. Backends set this if their liveness probe cannot see all
   * work in progress.
   */
  readonly patienceMs?: number
}

/** Detects statements that will never get a response. */
export class StallDetector<Connection> {
  readonly #parts: StallDetectorParts<Connection>
  /** In-flight statements, oldest first. */
  readonly #pendingStatements = new Set<PendingStatement<Connection>>()
  #lastResponseAt = Number.NEGATIVE_INFINITY
  #probedAt = Number.NEGATIVE_INFINITY
  readonly #probeTimeout = new GrowingTimeout(PROBE_TIMEOUT_MS)
  readonly #lostConnectionTimeout = new GrowingTimeout(CONNECTION_LOST_MS)
  #timer: NodeJS.Timeout | undefined
  #isProbing = false
  #checkedAt = 0
  /** The longest time between two checks during the current probe. */
  #longestGapMs = 0

  constructor(parts: StallDetectorParts<Connection>) {
    this.#parts = parts
  }

  /** Settles like `response`, or rejects with STORE_UNREACHABLE if the statement is abandoned. */
  track<T>(response: Promise<T>, statement: Statement<Connection>): Promise<T> {
    return new Promise((resolve, reject) => {
      const waiting = { ...statement, since: performance.now(), giveUp: reject }
      this.#pendingStatements.add(waiting)
      this.#timer ??= setTimeout(() => this.#check(), CHECK_INTERVAL_MS)
      response.then(
        value => {
          this.#pendingStatements.delete(waiting)
          this.#lastResponseAt = performance.now()
          resolve(value)
        },
        error => {
          this.#pendingStatements.delete(waiting)
          reject(error)
        },
      )
    })
  }

  /** Safe to call twice. */
  stop(): void {
    clearTimeout(this.#timer)
  }

  #check(): void {
    this.#timer = undefined
    const [oldest] = this.#pendingStatements
    if (oldest === undefined) return
    this.#timer = setTimeout(() => this.#check(), CHECK_INTERVAL_MS)
    const now = performance.now()
    this.#longestGapMs = Math.max(this.#longestGapMs, now - this.#checkedAt)
    this.#checkedAt = now
    if (!this.#isProbing && now - oldest.since >= PROBE_AFTER_MS && now - this.#probedAt >= PROBE_INTERVAL_MS)
      void this.#probe()
  }

  async #probe(): Promise<void> {
    this.#isProbing = true
    const probedAt = performance.now()
    this.#probedAt = probedAt
    this.#longestGapMs = 0
    const late = [...this.#pendingStatements].filter(each => this.#isLate(each, probedAt))
    const connections = late.flatMap(each => each.connection() ?? [])
    try {
      const working = await this.#parts.probe(this.#probeTimeout.next(probedAt), connections)
      this.#lastResponseAt = performance.now()
      this.#abandonLostStatements(late.filter(each => !working.has(each.connection() as Connection)))
    } catch (cause) {
      // A blocked thread could not read the response, so the next check probes again.
      const wasBlocked = Math.max(this.#longestGapMs, performance.now() - this.#checkedAt) >= BLOCKED_MS
      // The server is alive if any other statement got a response during the probe.
      if (this.#lastResponseAt < probedAt && !wasBlocked) this.#abandonAllStatements(cause)
    } finally {
      this.#isProbing = false
    }
  }

  #isLate({ since, bytes, connection }: PendingStatement<Connection>, now: number): boolean {
    if (connection() === undefined) return false
    return (
      now - since >=
      this.#lostConnectionTimeout.next(now) +
        bytes / MIN_THROUGHPUT_BYTES_PER_MS +
        (this.#parts.patienceMs ?? 0)
    )
  }

  #abandonLostStatements(late: readonly PendingStatement<Connection>[]): void {
    const lost = late.filter(each => this.#pendingStatements.has(each))
    if (lost.length === 0) return
    this.#lostConnectionTimeout.recordTimeout()
    const line = `Storage error at ${this.#parts.name}: a connection was dropped silently`
    this.#abandonStatements(lost, new CarillonError('STORE_UNREACHABLE', line))
  }

  #abandonAllStatements(cause: unknown): void {
    this.#probeTimeout.recordTimeout()
    const line = `Storage error at ${this.#parts.name}: the server is not responding`
    this.#abandonStatements(
      [...this.#pendingStatements],
      new DatabaseTimeoutError('STORE_UNREACHABLE', line, { cause }),
    )
  }

  #abandonStatements(all: readonly PendingStatement<Connection>[], error: CarillonError): void {
    let since = Number.POSITIVE_INFINITY
    for (const each of all) {
      this.#pendingStatements.delete(each)
      since = Math.min(since, each.since)
    }
    this.#parts.onAbandoned(since)
    for (const { giveUp } of all) giveUp(error)
  }
}

/** A timeout that doubles when it expires repeatedly, and resets after a period without timeouts. */
export class GrowingTimeout {
  readonly #minMs: number
  #ms: number
  #lastTimeoutAt = Number.NEGATIVE_INFINITY

  constructor(minMs: number) {
    this.#minMs = minMs
    this.#ms = minMs
  }

  next(now: number): number {
    const isSoon = now - this.#lastTimeoutAt < 2 * this.#ms + REPEATED_TIMEOUT_WINDOW_MS
    return isSoon ? Math.min(2 * this.#ms, TIMEOUT_MS_MAX) : this.#minMs
  }

  recordTimeout(): void {
    const now = performance.now()
    this.#ms = this.next(now)
    this.#lastTimeoutAt = now
  }
}
