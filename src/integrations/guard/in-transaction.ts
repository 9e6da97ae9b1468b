/**
 * Implements `once()` and `latest()`. Each upserts a guard row in the user's transaction, so the row and the work
 * commit atomically. The row lock makes concurrent attempts wait for each other.
 *
 * Each check returns exactly one row. If a driver returns none, that is an error, because treating it as "already done"
 * would silently skip the work.
 */

import type { CarillonError } from '../../errors.ts'
import { EFFECT_CALLERS, type EffectScopes, reusedKeyError, scopedKeyOf } from '../../lib/effect-scope.ts'
import { invalid, unknownOptionsError } from '../../model/task/options/invalid-input.ts'
import {
  extractRows,
  isMySql,
  isSyncDatabase,
  run,
  type SyncDatabase,
  statement,
  type Transaction,
  toPromiseApi,
} from '../outbox/sql.ts'
import { effectKey, encodeFence, type FencedRun, type KeyedRun } from './fence.ts'

/** Options for {@link once}. */
export interface OnceOptions {
  /** Distinguishes several transactions within one run. */
  readonly name?: string | undefined
  /**
   * Allows several calls of a run to use this name. Only the first call returns `true`.
   * @default false
   */
  readonly shared?: boolean | undefined
}

const ONCE_OPTIONS = ['name', 'shared']
/** A loop uses a key for each item, so only an attempt's latest keys are remembered. */
const REMEMBERED_KEYS_MAX = 10_000

/** For each run or step, the execution that has used each key. */
const usedKeys = new WeakMap<KeyedRun, Map<string, object>>()

type Statement = ReturnType<typeof statement>

interface GuardQuery {
  /** The statement for PostgreSQL and SQLite. */
  readonly upsert: Statement
  /** MySQL needs two statements, because it has no RETURNING clause. */
  readonly mySql: readonly [upsert: Statement, read: Statement]
  /** Reverts the upsert if it was autocommitted outside a transaction. */
  readonly undo?: Statement
  readonly mayProceed: (result: unknown) => boolean
}

/**
 * Records the run in your open SQLite transaction, so that the run's changes are committed only once. Call
 * `guardTables()` at startup to create the required table.
 * @param name - Distinguishes several transactions within one run. Pass `{ name, shared: true }` to use a name repeatedly.
 * @throws `INVALID` if another call of the run has used the same name, or if both calls have no name.
 * @returns `true` if you should do the work, or `false` if an attempt of this run has already committed it.
 * @example
 * ```ts
 * sqlite.exec('begin immediate')
 * if (once(sqlite, run)) sqlite.exec('update stock set count = count - 1')
 * sqlite.exec('commit')
 * ```
 */
export function once(transaction: SyncDatabase, run: KeyedRun, name?: string | OnceOptions): boolean
/**
 * Records the run in your open transaction, so that the run's changes are committed only once. A concurrent
 * attempt waits until your transaction ends. Call `guardTables()` at startup to create the required table.
 * @param name - Distinguishes several transactions within one run. Pass `{ name, shared: true }` to use a name repeatedly.
 * @throws `INVALID` if another call of the run has used the same name, or if both calls have no name.
 * @returns `true` if you should do the work, or `false` if an attempt of this run has already committed it.
 * @example
 * ```ts
 * if (await once(tx, run)) await tx.query('update stock set count = count - 1')
 * ```
 */
export function once(transaction: Transaction, run: KeyedRun, name?: string | OnceOptions): Promise<boolean>
export function once(
  transaction: Transaction,
  run: KeyedRun,
  options?: string | OnceOptions,
): boolean | Promise<boolean> {
  const { name, shared = false } = parseOnceOptions(options)
  const id = effectKey(scopedKeyOf(run, name, shared), name)
  const callers = shared ? undefined : (run as EffectScopes)[EFFECT_CALLERS]?.()
  const now = new Date().toISOString()
  return runGuardQuery(transaction, {
    upsert: statement`insert into carillon_once (id, seen_at) values (${id}, ${now}) on conflict (id) do update set tries = carillon_once.tries + 1, seen_at = excluded.seen_at returning tries`,
    mySql: [
      statement`insert into carillon_once (id, seen_at) values (${id}, ${now}) on duplicate key update tries = tries + 1, seen_at = ${now}`,
      statement`select tries from carillon_once where id = ${id} for update`,
    ],
    undo: statement`update carillon_once set tries = tries - 1 where id = ${id}`,
    mayProceed(tries) {
      const isNew = Number(tries) === 1
      // After a rollback, the same call finds no row. Otherwise the earlier call of this attempt has committed the key.
      if (callers !== undefined && recordUse(run, id, callers) && !isNew)
        throw reusedKeyError(name, 'an earlier call of once()')
      return isNew
    },
  })
}

function parseOnceOptions(options: string | OnceOptions | undefined): OnceOptions {
  if (typeof options !== 'object' || options === null) return { name: options }
  const unknown = Object.keys(options).filter(name => !ONCE_OPTIONS.includes(name))
  if (unknown.length > 0)
    throw unknownOptionsError(
      unknown.map(name => ({ name, field: name, hint: undefined })),
      ONCE_OPTIONS,
    )
  if (options.shared !== undefined && typeof options.shared !== 'boolean')
    throw invalid('shared', options.shared, 'true or false')
  return options
}

/** Returns true if one of the enclosing executions has already used the key. Another try of a step has not. */
function recordUse(run: KeyedRun, key: string, callers: readonly object[]): boolean {
  const uses = usedKeys.get(run) ?? new Map<string, object>()
  usedKeys.set(run, uses)
  if (callers.includes(uses.get(key) as object)) return true
  uses.set(key, callers[0] as object)
  if (uses.size > REMEMBERED_KEYS_MAX) uses.delete(uses.keys().next().value as string)
  return false
}

/**
 * Checks the run's fencing token in your open SQLite transaction, so that an old attempt cannot overwrite a
 * newer attempt's data. Requires an at-most-once or exactly-once task, and the tables of `guardTables()`.
 * @param name - Distinguishes several resources that one task writes.
 * @returns `true` if you may write, or `false` if a newer attempt of the task has already committed.
 * @example
 * ```ts
 * sqlite.exec('begin immediate')
 * if (latest(sqlite, run)) sqlite.exec('update prices set amount = 7')
 * sqlite.exec('commit')
 * ```
 */
export function latest(transaction: SyncDatabase, run: FencedRun, name?: string): boolean
/**
 * Checks the run's fencing token in your open transaction, so that an old attempt cannot overwrite a newer
 * attempt's data. Requires an at-most-once or exactly-once task, and the tables of `guardTables()`.
 * @param name - Distinguishes several resources that one task writes.
 * @returns `true` if you may write, or `false` if a newer attempt of the task has already committed.
 * @example
 * ```ts
 * if (await latest(tx, run)) await tx.query('update prices set amount = $1', [run.payload.amount])
 * ```
 */
export function latest(transaction: Transaction, run: FencedRun, name?: string): Promise<boolean>
export function latest(transaction: Transaction, run: FencedRun, name?: string): boolean | Promise<boolean> {
  const id = effectKey(run.taskId, name)
  const fence = encodeFence(run)
  const now = new Date().toISOString()
  return runGuardQuery(transaction, {
    upsert: statement`insert into carillon_fences (id, fence, seen_at) values (${id}, ${fence}, ${now}) on conflict (id) do update set fence = case when carillon_fences.fence > excluded.fence then carillon_fences.fence else excluded.fence end, seen_at = excluded.seen_at returning fence`,
    mySql: [
      statement`insert into carillon_fences (id, fence, seen_at) values (${id}, ${fence}, ${now}) on duplicate key update fence = case when fence > ${fence} then fence else ${fence} end, seen_at = ${now}`,
      // FOR UPDATE reads the current row instead of the transaction's snapshot.
      statement`select fence from carillon_fences where id = ${id} for update`,
    ],
    mayProceed: greatest => greatest === fence,
  })
}

function runGuardQuery(
  transaction: Transaction,
  { upsert, mySql, undo, mayProceed }: GuardQuery,
): boolean | Promise<boolean> {
  const db = typeof transaction === 'function' ? transaction : toPromiseApi(transaction)
  assertInTransaction(db)
  if (isSyncDatabase(db)) {
    const [strings, ...values] = upsert
    return mayProceed(singleValue(db.prepare(strings.join('?')).all(...values)))
  }
  return (async () => {
    if (!(await speaksMySql(db))) return mayProceed(singleValue(await run(db, ...upsert)))
    const [write, read] = mySql
    if (wasAutocommitted(await run(db, ...write))) {
      if (undo !== undefined) await run(db, ...undo)
      throw noTransactionError(db)
    }
    return mayProceed(singleValue(await run(db, ...read)))
  })()
}

function singleValue(result: unknown): unknown {
  const rows = extractRows(result)
  if (rows?.length === 1) return Object.values(rows[0] as object)[0]
  throw invalid(
    'transaction',
    result,
    "a function that returns the result rows, like Prisma's $queryRaw (not $executeRaw)",
  )
}

/** Detects MySQL behind a SQL tag function with an executable comment, which only MySQL and MariaDB evaluate. */
async function speaksMySql(db: Exclude<Transaction, SyncDatabase>): Promise<boolean> {
  if (typeof db !== 'function') return isMySql(db)
  return Number(singleValue(await run(db, ...statement`select 1 /*! + 1 */ as n`))) === 2
}

/** Reads mysql2's server status flags: 1 means that a transaction is open, and 2 means autocommit. */
function wasAutocommitted(result: unknown): boolean {
  const status = extractRows(result)?.[0]?.serverStatus
  return typeof status === 'number' && (status & 3) === 2
}

/**
 * Throws if the connection has no open transaction, because the run would then be recorded as done even if its work
 * failed. The check is best-effort, because not every driver exposes its transaction state.
 */
function assertInTransaction(db: Transaction): void {
  const { isTransaction, inTransaction, totalCount, getConnection, getTransactionStatus } = (db ?? {}) as {
    readonly isTransaction?: unknown
    readonly inTransaction?: unknown
    readonly totalCount?: unknown
    readonly getConnection?: unknown
    getTransactionStatus?(): unknown
  }
  const isOutside =
    isTransaction === false ||
    inTransaction === false ||
    totalCount !== undefined ||
    getConnection !== undefined ||
    getTransactionStatus?.call(db) === 'I'
  if (isOutside) throw noTransactionError(db)
}

function noTransactionError(db: Transaction): CarillonError {
  // Show only the class name, because the connection's settings may contain a password.
  const kind = db.constructor.name
  return invalid(
    'transaction',
    kind,
    'a connection with an open transaction. Await BEGIN first, and do not pass a pool',
  )
}
