/**
 * Borrows connections from the application's pool, and limits every wait. After a failover, old connections may stay
 * open without ever responding. A connection that times out is therefore removed from the pool.
 */

import { monotonicNow, setTimer } from '../../adapters/system/native-time.ts'
import { isCarillonError } from '../../errors.ts'
import { isMySql, type Pool, toPromiseApi } from './sql.ts'

interface PooledConnection {
  readonly processID?: number | null
  query(text: string, values?: unknown[]): unknown
  release(error?: unknown): unknown
  destroy?(): unknown
  on?(event: 'error', listener: () => void): unknown
  off?(event: 'error', listener: () => void): unknown
}

export interface TimedConnection {
  /** With `pg`, the backend's process ID according to the server that accepted the connection. */
  readonly processID: number | null | undefined
  query(text: string, values?: readonly string[]): Promise<unknown>
}

export const TIMEOUT_MS = 5000
/** PostgreSQL must end a wait for a lock itself, because a waiting session does not notice a closed connection. */
export const LOCK_TIMEOUT_MS = 3000
/** The timeout doubles up to this value while it keeps expiring, so that a large batch can pass a slow link. */
const TIMEOUT_MS_MAX = 80_000
/** The timeout is reset when it has not expired for this long. */
const TIMEOUT_RESET_MS = 60_000
const CONNECT_TIMEOUT_MS = 15_000
const PING_TIMEOUT_MS = 1000
/** The default size of a `mysql2` or `mariadb` pool. */
const IDLE_COUNT_DEFAULT = 10
/** Lets responses arrive that were received while the event loop was blocked. */
const IO_GRACE_MS = 50

class NoResponseError extends Error {
  override readonly message = 'The database did not respond.'
}

export class TimedPool {
  readonly #pool: Pool
  #timeoutMs = TIMEOUT_MS
  #timedOutAt = 0
  #mayHaveSilentConnections = false

  constructor(pool: Pool) {
    this.#pool = toPromiseApi(pool)
  }

  async use<T>(work: (connection: TimedConnection) => Promise<T>): Promise<T> {
    if (monotonicNow() - this.#timedOutAt > TIMEOUT_RESET_MS) this.#timeoutMs = TIMEOUT_MS
    if (this.#mayHaveSilentConnections) await this.#discardSilentConnections()
    this.#mayHaveSilentConnections = false
    const connection = await this.#borrow()
    try {
      return await runAndRelease(connection, this.#timeoutMs, work)
    } catch (error) {
      if (error instanceof NoResponseError) {
        this.#timeoutMs = Math.min(2 * this.#timeoutMs, TIMEOUT_MS_MAX)
        this.#timedOutAt = monotonicNow()
        this.#mayHaveSilentConnections = true
      }
      throw error
    }
  }

  /** Pings idle connections until one responds. Otherwise, each silent connection would cost a whole timeout. */
  async #discardSilentConnections(): Promise<void> {
    const { idleCount = IDLE_COUNT_DEFAULT } = this.#pool as { readonly idleCount?: number }
    for (let i = 0; i < idleCount; i++) {
      const ping = runAndRelease(await this.#borrow(), PING_TIMEOUT_MS, ({ query }) => query('select 1'))
      if (await ping.then(Boolean, () => false)) return
    }
  }

  async #borrow(): Promise<PooledConnection> {
    const pool = this.#pool
    const borrowed = (
      'getConnection' in pool ? pool.getConnection() : pool.connect()
    ) as Promise<PooledConnection>
    try {
      return await withTimeout(borrowed, CONNECT_TIMEOUT_MS)
    } catch (error) {
      borrowed.then(late => late.release()).catch(ignore)
      throw error
    }
  }
}

async function runAndRelease<T>(
  connection: PooledConnection,
  timeoutMs: number,
  work: (connection: TimedConnection) => Promise<T>,
): Promise<T> {
  let silence: NoResponseError | undefined
  let failure: unknown
  const query = async (text: string, values?: readonly string[]): Promise<unknown> => {
    if (silence !== undefined) throw silence
    try {
      return await withTimeout(Promise.resolve(connection.query(text, values && [...values])), timeoutMs)
    } catch (error) {
      if (error instanceof NoResponseError) silence = error
      throw error
    }
  }
  // pg also emits an 'error' event for a lost connection, which would crash the process if unhandled.
  connection.on?.('error', ignore)
  try {
    return await work({ processID: connection.processID, query })
  } catch (error) {
    // A Carillon error does not mean that the connection is broken.
    if (!isCarillonError(error)) failure = error
    throw error
  } finally {
    connection.off?.('error', ignore)
    // Passing an error makes pg discard the connection.
    if (!isMySql(connection)) connection.release(silence ?? failure)
    else if (silence !== undefined) connection.destroy?.()
    else await withTimeout(Promise.resolve(connection.release())).catch(() => connection.destroy?.())
  }
}

export function withTimeout<T>(work: Promise<T>, ms = TIMEOUT_MS): Promise<T> {
  return new Promise((resolve, reject) => {
    let timer = setTimer(ms, () => {
      timer = setTimer(IO_GRACE_MS, () => reject(new NoResponseError()))
    })
    work.then(resolve, reject).finally(() => timer.cancel())
  })
}

function ignore(): void {}
