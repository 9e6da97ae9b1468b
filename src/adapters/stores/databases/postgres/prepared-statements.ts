/**
 * Prepares frequent statements once per session. Parsing and planning a small write takes the server longer than
 * executing it.
 *
 * Behind a pooler, consecutive statements may run in different server sessions. All statements stay unnamed there.
 */

import { LEASE_MS } from '../slots.ts'
import type { Session } from './session-lock.ts'

/** A statement that is worth preparing. Its plan must not depend on parameter values or table sizes. */
export interface PreparedStatement {
  readonly name: string
  readonly text: string
}

export type Sql = string | PreparedStatement

let statementCount = 0

export function prepared(text: string): PreparedStatement {
  return { name: `carillon_${++statementCount}`, text }
}

/**
 * Returns a row only in a direct session, because a pooler reports a made-up backend PID at startup.
 *
 * A plan that was cached while a table was small would keep scanning the whole table as it grows, so sequential scans
 * are disabled. Bitmap scans are disabled because they revisit deleted messages until the next vacuum, whereas an index
 * scan marks them as dead. These settings inflate the estimated cost of unavoidable scans, so JIT compilation is off.
 *
 * Notifications carry messages, so they can fill the socket of a suspended process or a failed machine. The blocked
 * session then holds a snapshot, which stops vacuum in the whole database. The TCP timeout ends that session.
 */
const CONFIGURE_SESSION_SQL = `select set_config('enable_seqscan', 'off', false), set_config('enable_bitmapscan', 'off', false),
    set_config('jit', 'off', false), set_config('tcp_user_timeout', '${4 * LEASE_MS}', false)
  where pg_backend_pid() = $1`

const directSessions = new WeakSet<Session>()

/** Enables prepared statements in a new session, unless it runs through a pooler. */
export async function enablePreparedStatements(client: Session): Promise<void> {
  // If the connection was lost, the session's next statement reports the error.
  const result = await client.query(CONFIGURE_SESSION_SQL, [client.processID]).catch(() => undefined)
  if (result?.rowCount === 1) directSessions.add(client)
}

/** Returns whether the client has a server session of its own. Call this after `enablePreparedStatements`. */
export function isDirectSession(client: Session): boolean {
  return directSessions.has(client)
}

/** Returns the statement's text, and its name if the session can prepare it. */
export function statementFor(client: Session, sql: Sql): { readonly name?: string; readonly text: string } {
  if (typeof sql === 'string') return { text: sql }
  return directSessions.has(client) ? sql : { text: sql.text }
}
