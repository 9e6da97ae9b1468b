/**
 * The outbox relay schedules the tasks in committed outbox rows, and then deletes the rows.
 *
 * On a database server, the rows stay locked until their tasks are acknowledged. Relays skip locked rows, so any number
 * of them can run. If a relay crashes, its locks are released and another relay takes the rows. Each task's key
 * prevents duplicates. A row whose order matters waits while another relay has locked an earlier row.
 */

import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { monotonicNow, NATIVE_TIME, setTimer } from '../../adapters/system/native-time.ts'
import type { Node } from '../../api/types.ts'
import { isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { backoffMs, sleep } from '../../lib/try-again.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import type { Timer } from '../../ports/clock.ts'
import { isPgPool, OutboxListener } from './listener.ts'
import {
  escapeNonAscii,
  ignorePoolErrors,
  isMySql,
  isPool,
  isSyncDatabase,
  isWithinTransaction,
  type Pool,
  type Row,
  retryAtStart,
  rowsOf,
  type SyncDatabase,
  toPromiseApi,
  withPlaceholders,
} from './sql.ts'

/** Options for {@link relayOutbox}. */
export interface RelayOptions {
  /**
   * How often to poll the outbox table, in milliseconds. A longer interval sends fewer queries but delays
   * tasks.
   * @default 50
   */
  readonly pollMs?: number | undefined
  /**
   * Whether an idle relay waits for a PostgreSQL notification instead of polling. The relay then opens one
   * connection outside the pool, and adds a trigger to the outbox table. Other databases ignore this option.
   * @default true
   */
  readonly listen?: boolean | undefined
  /**
   * Receives warnings, for example when the database is unreachable. An ongoing problem is logged once.
   * @default Writes to stderr.
   */
  readonly log?: ((line: string) => void) | undefined
}

/** A running outbox relay, returned by {@link relayOutbox}. */
export interface OutboxRelay {
  /**
   * Stops the relay after the current batch of rows. The relay also stops when its node closes. If you
   * started the relay with the result of `createHttpClient()` instead of a node, you must call this method
   * yourself.
   * @example
   * ```ts
   * const relay = await relayOutbox(node, pool)
   * await relay.close()
   * ```
   */
  close(): Promise<void>
}

interface Connection {
  query(text: string, values?: unknown[]): unknown
  release(error?: unknown): unknown
  on?(event: 'error', listener: () => void): unknown
  off?(event: 'error', listener: () => void): unknown
}

/** Errors that a retry cannot fix. */
const PERMANENT_ERROR_CODES = new Set(['INVALID', 'CONFLICT', 'UNSUPPORTED'])
const ROWS_PER_BATCH_MAX = 200
const BACKOFF_MS_MAX = 5000
/** The relay polls for this long after the last row, so that a busy application sends no notifications. */
const IDLE_AFTER_MS = 500
/** Checks that the table exists, without needing more permissions than the relay already has. */
const TABLE_EXISTS_SQL = 'select id, tasks, refused from carillon_outbox where 1 = 0'
const HAS_PENDING_ROWS_SQL = 'exists (select 1 from carillon_outbox where refused is null)'
const OLDEST_ROWS_SQL = `from carillon_outbox where refused is null order by id limit ${ROWS_PER_BATCH_MAX}`

/**
 * The object through which the outbox relay schedules tasks: the result of `createNode()`, `createClient()`
 * or `createHttpClient()`.
 */
interface Scheduling extends Partial<Pick<Node, 'closed'>> {
  /** `relayOutbox()` calls this method with the tasks that it has read from the outbox table. */
  schedule(tasks: readonly TaskOptions[]): Promise<unknown>
}

/**
 * Starts a relay, which schedules the tasks that `enqueue()` wrote and then deletes their rows. Creates the
 * `carillon_outbox` table if it does not exist. Several processes can relay from the same table.
 *
 * A row that can never be scheduled stays in the table, with the reason in the `refused` column. Set that
 * column to null to retry the row.
 * @param db - A `pg`, `mysql2` or `mariadb` pool, or a dedicated SQLite connection.
 * @example
 * ```ts
 * await relayOutbox(node, pool, { pollMs: 200 })
 * ```
 */
export async function relayOutbox(
  node: Scheduling,
  db: Pool | SyncDatabase,
  options: RelayOptions = {},
): Promise<OutboxRelay> {
  if (typeof (node as Scheduling | undefined)?.schedule !== 'function')
    throw invalid('node', node, 'the result of createNode(), createClient() or createHttpClient()')
  const { pollMs = 50, listen = true, log = line => process.stderr.write(`carillon: ${line}\n`) } = options
  if (!Number.isFinite(pollMs) || pollMs < 1) throw invalid('pollMs', pollMs, 'at least 1 millisecond')
  if (typeof listen !== 'boolean') throw invalid('listen', listen, 'true or false')
  const rows = isSyncDatabase(db) ? new SqliteOutboxTable(db) : new ServerOutboxTable(db)
  ignorePoolErrors(db)
  await retryAtStart(
    () => rows.prepare(),
    why => log(`The outbox relay failed and will retry: ${printable(why)}`),
  )
  const createListener = (wake: () => void): OutboxListener | undefined =>
    listen && isPgPool(db) ? new OutboxListener({ pool: db, pollMs, wake, log }) : undefined
  // The node's `meta` function must not see the request that happened to start the relay.
  const relay = inEmptyContext(
    () => new Relay(rows, tasks => node.schedule(tasks), { pollMs, log, createListener }),
  )
  node.closed?.then(
    () => relay.close(),
    () => relay.close(),
  )
  return relay
}

interface RelaySettings {
  readonly pollMs: number
  readonly log: (line: string) => void
  readonly createListener: (wake: () => void) => OutboxListener | undefined
}

interface OutboxTable {
  /** Creates the table if it does not exist. */
  prepare(): Promise<void>
  /** Returns false only if the table has no pending rows. This is cheaper than an empty batch. */
  mayHaveRows(): Promise<boolean>
  /**
   * Passes the oldest rows to `relay` and returns their count. Relayed rows are deleted. Rejected rows are marked and
   * skipped from then on.
   */
  processBatch(relay: (rows: readonly Row[]) => Promise<BatchOutcome>): Promise<number>
}

interface BatchOutcome {
  readonly done: readonly string[]
  readonly rejected: ReadonlyMap<string, string>
}

class Relay implements OutboxRelay {
  readonly #outboxTable: OutboxTable
  readonly #schedule: (tasks: readonly TaskOptions[]) => Promise<unknown>
  readonly #options: RelaySettings
  readonly #listener: OutboxListener | undefined
  #isClosed = false
  /** True while the relay has no timer, and relies on the listener. */
  #isAsleep = false
  #activeAt = monotonicNow()
  #consecutiveFailures = 0
  /** The error messages logged during the current outage, so that each is logged once. */
  readonly #loggedErrors = new Set<string>()
  #timer: Timer | undefined
  #currentPoll: Promise<void>

  constructor(
    rows: OutboxTable,
    schedule: (tasks: readonly TaskOptions[]) => Promise<unknown>,
    options: RelaySettings,
  ) {
    this.#outboxTable = rows
    this.#schedule = schedule
    this.#options = options
    this.#listener = options.createListener(() => this.#wake())
    this.#currentPoll = this.#poll(true)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    await this.#currentPoll
    await this.#listener?.close()
  }

  #wake(): void {
    this.#activeAt = monotonicNow()
    if (!this.#isAsleep || this.#isClosed) return
    this.#isAsleep = false
    this.#currentPoll = this.#poll(true)
  }

  async #poll(expectsRows: boolean): Promise<void> {
    const { pollMs } = this.#options
    let count = 0
    try {
      const mayHaveRows = expectsRows || (await this.#outboxTable.mayHaveRows())
      do {
        if (mayHaveRows) count = await this.#outboxTable.processBatch(rows => this.#scheduleRows(rows))
        // Rows that another relay has locked count as activity too.
        if (count > 0 || (mayHaveRows && !expectsRows)) this.#activeAt = monotonicNow()
        this.#consecutiveFailures = 0
        if (this.#loggedErrors.size > 0) this.#options.log('The outbox relay has recovered.')
        this.#loggedErrors.clear()
      } while (count >= ROWS_PER_BATCH_MAX && !this.#isClosed)
    } catch (error) {
      this.#consecutiveFailures++
      this.#listener?.closeIfPoolEnded()
      const why = error instanceof Error ? error.message : String(error)
      if (!this.#isClosed && !this.#loggedErrors.has(why))
        this.#options.log(`The outbox relay failed and will retry: ${printable(why)}`)
      this.#loggedErrors.add(why)
    }
    if (this.#isClosed) return
    if (this.#consecutiveFailures === 0 && monotonicNow() - this.#activeAt >= IDLE_AFTER_MS)
      this.#listener?.startWaiting()
    const pauseMs =
      this.#consecutiveFailures === 0
        ? pollMs
        : backoffMs({ firstMs: pollMs, maxMs: BACKOFF_MS_MAX }, this.#consecutiveFailures)
    const poll = (): void => {
      this.#isAsleep = this.#listener?.isWaiting === true
      if (!this.#isAsleep) this.#currentPoll = this.#poll(count > 0 || this.#consecutiveFailures > 0)
    }
    this.#timer = setTimer(pauseMs, poll, { ref: false })
  }

  async #scheduleRows(rows: readonly Row[]): Promise<BatchOutcome> {
    const rejected = new Map<string, string>()
    const tasks: TaskOptions[] = []
    const rowIds: string[] = []
    for (const row of rows) {
      const id = String(row.id)
      for (const task of tasksOf(row, why => rejected.set(id, why))) {
        tasks.push(task)
        rowIds.push(id)
      }
    }
    for (const { i, error } of await this.#trySchedule(tasks)) {
      if (!isPermanent(error)) throw error
      rejected.set(rowIds[i] as string, (error as Error).message)
    }
    for (const [id, why] of rejected)
      this.#options.log(`Outbox row ${id} cannot be scheduled: ${printable(why)}`)
    return { done: rows.map(row => String(row.id)).filter(id => !rejected.has(id)), rejected }
  }

  /**
   * Schedules the tasks and returns the failures. If one invalid task rejects the whole list, each task is retried
   * separately.
   */
  async #trySchedule(
    tasks: readonly TaskOptions[],
  ): Promise<Array<{ readonly i: number; readonly error: unknown }>> {
    if (tasks.length === 0) return []
    try {
      await this.#schedule(tasks)
      return []
    } catch (error) {
      const results = (error as { results?: readonly unknown[] }).results
      if (results !== undefined)
        return results.flatMap((result, i) => (isCarillonError(result) ? [{ i, error: result }] : []))
      if (!isPermanent(error)) throw error
      if (tasks.length === 1) return [{ i: 0, error }]
      const failures: Array<{ i: number; error: unknown }> = []
      // Concurrent HTTP requests could arrive out of order.
      for (const [i, task] of tasks.entries())
        for (const failure of await this.#trySchedule([task])) {
          if (!isPermanent(failure.error)) throw failure.error
          failures.push({ ...failure, i })
        }
      return failures
    }
  }
}

function isPermanent(error: unknown): boolean {
  return PERMANENT_ERROR_CODES.has((error as { code?: string }).code ?? '')
}

/** With `debounce` and `throttle`, the order decides which call's payload is used. */
function isOrderSensitive(row: Row): boolean {
  if (typeof row.tasks === 'string' && !/"(?:inOrder|debounce|throttle)"/.test(row.tasks)) return false
  return tasksOf(row, ignore).some(
    task => task?.inOrder === true || (task?.debounce ?? task?.throttle) !== undefined,
  )
}

function tasksOf({ tasks }: Row, reject: (why: string) => void): TaskOptions[] {
  try {
    const list: unknown = typeof tasks === 'string' ? JSON.parse(tasks) : tasks
    if (Array.isArray(list)) return list as TaskOptions[]
    reject('The tasks column is not a JSON array.')
  } catch (error) {
    reject(error instanceof Error ? error.message : String(error))
  }
  return []
}

/** The outbox table in PostgreSQL, MySQL or MariaDB. */
class ServerOutboxTable implements OutboxTable {
  readonly #pool: Pool

  constructor(pool: Pool) {
    if (!isPool(pool))
      throw invalid(
        'db',
        pool,
        'a pool of pg, mysql2 or mariadb, or a SQLite database. The relay opens its own transactions, so it cannot share a single connection',
      )
    this.#pool = pool
  }

  prepare(): Promise<void> {
    return this.#withConnection(async connection => {
      const probe = async (): Promise<void> => void (await connection.query(TABLE_EXISTS_SQL))
      try {
        await probe()
      } catch (missing) {
        if (!isMissingTable(missing)) throw missing
        const [text, charset] = isMySql(connection) ? ['longtext', ' character set utf8mb4'] : ['text', '']
        try {
          await connection.query(
            `create table carillon_outbox (id varchar(64) primary key, tasks ${text} not null, refused ${text})${charset}`,
          )
        } catch (error) {
          // Another relay may have created the table first.
          await probe().catch(() => {
            throw error
          })
        }
      }
    })
  }

  mayHaveRows(): Promise<boolean> {
    return this.#withConnection(async connection => {
      const autocommit = isMySql(connection) ? '@@autocommit' : '1'
      const [row] = await rowsOf(
        connection.query(`select ${HAS_PENDING_ROWS_SQL} as pending, ${autocommit} as autocommit`),
      )
      // Without autocommit, the query has opened a transaction, whose snapshot would hide all later rows.
      if (Number(row?.autocommit) !== 1) await connection.query('commit')
      return Number(row?.pending) !== 0
    })
  }

  processBatch(relay: (rows: readonly Row[]) => Promise<BatchOutcome>): Promise<number> {
    return this.#withConnection(async connection => {
      // MySQL's default isolation level takes gap locks, which would block inserts.
      if (isMySql(connection)) await connection.query('set transaction isolation level read committed')
      await connection.query('begin')
      try {
        const rows = await this.#lockRows(connection)
        if (rows.length > 0) await this.#deleteOrMarkRows(connection, await relay(rows))
        await connection.query('commit')
        return rows.length
      } catch (error) {
        await Promise.resolve(connection.query('rollback')).catch(() => undefined)
        throw error
      }
    })
  }

  /** Locks a batch, and returns the rows that can be relayed without overtaking a row that they must follow. */
  async #lockRows(connection: Connection): Promise<readonly Row[]> {
    const rows = await rowsOf(connection.query(`select id, tasks ${OLDEST_ROWS_SQL} for update skip locked`))
    if (!rows.some(isOrderSensitive)) return rows
    const oldest = await rowsOf(connection.query(`select id ${OLDEST_ROWS_SQL}`))
    return rows.filter((row, i) => String(row.id) === String(oldest[i]?.id) || !isOrderSensitive(row))
  }

  async #deleteOrMarkRows(connection: Connection, { done, rejected }: BatchOutcome): Promise<void> {
    const run = (parts: readonly string[], values: readonly string[]): unknown =>
      connection.query(withPlaceholders(connection, parts), [...values])
    if (done.length > 0)
      await run(['delete from carillon_outbox where id in (', ...done.slice(1).map(() => ', '), ')'], done)
    for (const [id, why] of rejected)
      await run(['update carillon_outbox set refused = ', ' where id = ', ''], [escapeNonAscii(why), id])
  }

  async #withConnection<T>(use: (connection: Connection) => Promise<T>): Promise<T> {
    const pool = toPromiseApi(this.#pool)
    const connection = (await ('getConnection' in pool ? pool.getConnection() : pool.connect())) as Connection
    let failure: unknown
    // pg also emits an 'error' event for a lost connection, which would crash the process if unhandled.
    connection.on?.('error', ignore)
    try {
      return await use(connection)
    } catch (error) {
      failure = error
      throw error
    } finally {
      connection.off?.('error', ignore)
      // Passing an error makes pg discard the connection. A Carillon error does not mean that the connection is broken.
      await connection.release(isCarillonError(failure) || isMySql(connection) ? undefined : failure)
    }
  }
}

function ignore(): void {}

/** Recognizes the "table does not exist" errors of PostgreSQL and MySQL. */
function isMissingTable(error: unknown): boolean {
  const { code, sqlState } = error as { code?: unknown; sqlState?: unknown }
  return code === '42P01' || String(sqlState).endsWith('42S02')
}

/** The outbox table in SQLite. No lock is held while scheduling, because it would block all other writers. */
class SqliteOutboxTable implements OutboxTable {
  readonly #db: SyncDatabase
  #selectPending: ReturnType<SyncDatabase['prepare']> | undefined

  constructor(db: SyncDatabase) {
    this.#db = db
  }

  async prepare(): Promise<void> {
    this.#db
      .prepare(
        'create table if not exists carillon_outbox (id text primary key, tasks text not null, refused text)',
      )
      .run()
  }

  async mayHaveRows(): Promise<boolean> {
    return true
  }

  async processBatch(relay: (rows: readonly Row[]) => Promise<BatchOutcome>): Promise<number> {
    // Inside the application's transaction, this connection would see uncommitted rows.
    if (isWithinTransaction(this.#db)) return 0
    this.#selectPending ??= this.#db.prepare(`select id, tasks ${OLDEST_ROWS_SQL}`)
    const rows = this.#selectPending.all() as Row[]
    if (rows.length === 0) return 0
    const { done, rejected } = await relay(rows)
    await this.#waitForTransactionEnd()
    for (const id of done) this.#db.prepare('delete from carillon_outbox where id = ?').run(id)
    for (const [id, why] of rejected)
      this.#db.prepare('update carillon_outbox set refused = ? where id = ?').run(why, id)
    return rows.length
  }

  /** Waits for the application's transaction to end, because a rollback would restore the deleted rows. */
  async #waitForTransactionEnd(): Promise<void> {
    while (isWithinTransaction(this.#db)) await sleep(NATIVE_TIME, 1)
  }
}
