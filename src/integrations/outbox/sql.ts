/**
 * Runs SQL statements through the user's database driver. Drivers are detected by shape, so none is imported.
 *
 * | Driver | Detected by |
 * |---|---|
 * | `node:sqlite`, `better-sqlite3`, `bun:sqlite` | `prepare` (synchronous) |
 * | `mysql2`, `mariadb` | `query` and `execute` |
 * | `pg` | `query` |
 * | Prisma, Drizzle, postgres.js, Kysely | a tagged template function |
 */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { tryAgain } from '../../lib/time/try-again.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'

/**
 * A tagged template function that executes SQL with the values as parameters. Use it to connect an ORM or a
 * query builder. The function must return the query or its result. For `once()` and `latest()` from
 * `carillon/guard`, that result must contain the rows.
 * @example
 * ```ts
 * const sql: SqlTag = (parts, ...values) => prismaTransaction.$queryRaw(parts, ...values)
 * ```
 */
export type SqlTag = (strings: TemplateStringsArray, ...values: string[]) => unknown

/** A synchronous SQLite connection from `node:sqlite`, `better-sqlite3` or `bun:sqlite`. */
export interface SyncDatabase {
  /** Prepares a SQL statement. */
  prepare(text: string): { run(...values: string[]): unknown; all(...values: string[]): unknown }
}

/** A `pg`, `mysql2` or `mariadb` connection. */
interface Connection {
  /** Executes a SQL statement with parameters. */
  query(text: string, values?: unknown[]): unknown
}

/**
 * A database connection with an open transaction, or a {@link SqlTag} that executes SQL in that transaction.
 * A pool is rejected, because a pool executes statements outside your transaction.
 */
export type Transaction = SqlTag | SyncDatabase | Connection

/** A connection pool from `pg`, `mysql2` or `mariadb`. */
export type Pool =
  | { connect(): Promise<unknown>; readonly totalCount: number }
  | { getConnection(...args: never[]): unknown }

export function isPool(db: unknown): db is Pool {
  const { getConnection, totalCount } = (db ?? {}) as { getConnection?: unknown; totalCount?: unknown }
  return typeof getConnection === 'function' || typeof totalCount === 'number'
}

export type Row = Readonly<Record<string, unknown>>

/** Runs a parameterized statement. Errors from a synchronous driver are thrown synchronously. */
export function run(db: Transaction, strings: TemplateStringsArray, ...values: string[]): unknown {
  if (typeof db === 'function') return db(strings, ...values)
  if (isSyncDatabase(db)) return db.prepare(strings.join('?')).run(...values)
  if (typeof (db as Connection | null)?.query !== 'function')
    throw invalid(
      'transaction',
      db,
      'a connection of pg, mysql2 or SQLite, or a function that runs a statement',
    )
  return rowsOf((db as Connection).query(withPlaceholders(db, strings), values))
}

/** Joins the statement's parts with placeholders: `?` for MySQL, and `$1`, `$2` and so on for PostgreSQL. */
export function withPlaceholders(db: object, strings: readonly string[]): string {
  if (isMySql(db)) return strings.join('?')
  return strings.reduce((text, part, i) => (i === 0 ? part : `${text}$${i}${part}`), '')
}

/** A template tag that captures a statement as the arguments for `run`. */
export function statement(
  strings: TemplateStringsArray,
  ...values: string[]
): [strings: TemplateStringsArray, ...values: string[]] {
  return [strings, ...values]
}

export function isSyncDatabase(db: unknown): db is SyncDatabase {
  return typeof (db as SyncDatabase | null | undefined)?.prepare === 'function' && !isMySql(db)
}

export function isMySql(db: unknown): boolean {
  return typeof (db as { execute?: unknown } | null | undefined)?.execute === 'function'
}

/** Returns the promise API of a `mysql2` connection or pool, which uses callbacks by default. */
export function toPromiseApi<T>(db: T): T {
  const promise = (db as { promise?: unknown } | null | undefined)?.promise
  return typeof promise === 'function' ? (promise.call(db) as T) : db
}

/** Returns true if the SQLite driver reports an open transaction. */
export function isWithinTransaction(db: SyncDatabase): boolean {
  const { isTransaction, inTransaction } = db as { isTransaction?: unknown; inTransaction?: unknown }
  return isTransaction === true || inTransaction === true
}

/** SQLSTATE classes that a retry cannot fix: a bad login, database, schema, permission or statement. */
const CONFIG_ERROR_STATES = /^(?:28|3D|3F|42|0A)/
/** MySQL reports these per-user connection limits as permission errors, but they are transient. */
const CONNECTION_LIMIT_ERRNOS = new Set([1203, 1226])
const STARTUP_RETRY_WINDOW_MS = 5000
const STARTUP_RETRY_DELAY_MS = 100

/**
 * Retries `work` briefly, because the database may still be starting or be at its connection limit. `onWait` receives
 * the reason once.
 */
export function retryAtStart<T>(work: () => Promise<T>, onWait: (why: string) => void): Promise<T> {
  return tryAgain(REAL_TIME, work, {
    pauseMs: STARTUP_RETRY_DELAY_MS,
    forMs: STARTUP_RETRY_WINDOW_MS,
    isTransient: error => !isConfigError(error),
    onFirstRetry: ({ message }) => onWait(message),
  })
}

function isConfigError(error: unknown): boolean {
  const { sqlState, code, errno } = (error ?? {}) as { sqlState?: unknown; code?: unknown; errno?: unknown }
  return CONFIG_ERROR_STATES.test(String(sqlState ?? code)) && !CONNECTION_LIMIT_ERRNOS.has(Number(errno))
}

/** A `pg` pool emits 'error' when an idle connection drops, which crashes the process if there is no listener. */
export function ignorePoolErrors(db: unknown): void {
  const { on, listenerCount } = db as { on?: unknown; listenerCount?: unknown }
  if (typeof on !== 'function' || typeof listenerCount !== 'function') return
  if (listenerCount.call(db, 'error') === 0) on.call(db, 'error', () => undefined)
}

/** Escapes non-ASCII characters as in JSON, so that a table with any character set can store the text. */
export function escapeNonAscii(text: string): string {
  return text.replace(/[^\0-\x7f]/g, unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

export async function rowsOf(result: unknown): Promise<readonly Row[]> {
  return extractRows(await result) ?? []
}

/**
 * Extracts the rows from `{ rows }` (pg), `[rows, fields]` (mysql2) or `rows` (mariadb). Returns undefined if there is
 * no result set.
 */
export function extractRows(result: unknown): readonly Row[] | undefined {
  const rows = (result as { rows?: unknown } | null | undefined)?.rows ?? result
  const list = Array.isArray(rows) && Array.isArray(rows[0]) ? rows[0] : rows
  return Array.isArray(list) ? (list as Row[]) : undefined
}
