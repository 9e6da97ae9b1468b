/**
 * Shows other nodes whether this process is connected to the server. Each of the process's sessions holds the same
 * shared advisory lock, and the server releases a session's locks when its connection closes. The lock is therefore
 * free only if all sessions are gone (see adapters/failover/disconnected-holders.ts).
 *
 * Behind a pooler, a lock would belong to a pooled session that outlives the process, so no lock is taken.
 */

import { randomInt } from 'node:crypto'

/** The part of a `pg` client that is needed to prepare a session. */
export interface Session {
  /** The backend PID that the server or pooler reported at startup. */
  readonly processID?: number | null
  query(text: string, values: unknown[]): Promise<{ readonly rowCount: number | null }>
}

/**
 * A pooler reports a made-up backend PID at startup. The statement also calls `pg_try_advisory_xact_lock`, to check
 * that the role may test the locks of other nodes.
 */
const ACQUIRE_SQL =
  'select pg_advisory_lock_shared($1), pg_try_advisory_xact_lock($1) where pg_backend_pid() = $2'

/** Returns an expression that is true if no session holds the lock, and null if the key is null. */
export function isLockFreeSql(key: string): string {
  return `pg_try_advisory_xact_lock(${key})`
}

export class SessionLock {
  /** A random key above the 32-bit range, from which applications usually choose their keys. */
  readonly #key = randomInt(2 ** 32, 2 ** 48)
  #isHeld = false
  #hasControlSession = false
  /** Called when the control session ends, because the process may no longer hold the lock. */
  readonly lossWatchers = new Set<() => void>()

  /** The lock's key, or undefined if the latest control session could not take the lock. */
  get key(): number | undefined {
    return this.#isHeld ? this.#key : undefined
  }

  /** Takes the lock in a new session. Resolves to false behind a pooler, or if the statement fails. */
  async acquire(client: Session): Promise<boolean> {
    // If the connection was lost, the session's next statement reports the error.
    const result = await client.query(ACQUIRE_SQL, [this.#key, client.processID]).catch(() => undefined)
    return result?.rowCount === 1
  }

  async controlSessionBegan(client: Session): Promise<void> {
    this.#hasControlSession = true
    this.#isHeld = await this.acquire(client)
  }

  /** Ignores failed connection attempts, so that a watcher that reconnects cannot cause a busy loop. */
  controlSessionEnded(): void {
    if (!this.#hasControlSession) return
    this.#hasControlSession = false
    for (const watcher of this.lossWatchers) watcher()
  }
}
