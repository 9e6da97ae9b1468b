/**
 * The outbox relay schedules the tasks in committed outbox rows, and then deletes the rows.
 *
 * On a database server, the rows stay locked or claimed until their tasks are acknowledged. Relays skip those rows, so
 * any number of them can run. If a relay crashes, another relay takes its rows. Each task's key prevents duplicates. A
 * row whose order matters waits while another relay holds an earlier row.
 */

import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { monotonicNow, NATIVE_TIME, setTimer } from '../../adapters/system/native-time.ts'
import { outboxesOf } from '../../api/scheduling/outboxes.ts'
import type { Node } from '../../api/types.ts'
import { whenClosed } from '../../api/when-closed.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { backoffMs, waitUntil } from '../../lib/time/try-again.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { OUTBOX_CALL_META_KEY } from '../../model/task/policy/meta.ts'
import type { Timer } from '../../ports/clock.ts'
import { isPgPool, OutboxListener } from './listener.ts'
import { keyedTasksOf } from './missing-keys.ts'
import { MySqlOutboxTable } from './mysql-table.ts'
import { PostgresOutboxTable } from './postgres-table.ts'
import {
  ignorePoolErrors,
  isPool,
  isSyncDatabase,
  type Pool,
  type Row,
  retryAtStart,
  type SyncDatabase,
} from './sql.ts'
import { SqliteOutboxTable } from './sqlite-table.ts'
import { type BatchOutcome, type OutboxTable, ROWS_PER_BATCH_MAX, tasksOf } from './table.ts'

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

/** Errors that a retry cannot fix. */
const PERMANENT_ERROR_CODES = new Set(['INVALID', 'CONFLICT', 'UNSUPPORTED'])
/** Errors of a node that may recover while a cancellation waits. */
const OUTAGE_ERROR_CODES = new Set(['STORE_UNREACHABLE', 'NOT_CONNECTED', 'NOT_DURABLE', 'NOT_OWNER'])
/** Only the row IDs of `enqueue()` identify a call, because plain SQL may reuse the ID of a deleted row. */
const ENQUEUED_ROW_ID = /^[0-9a-z]{9}-[0-9a-f]{24}$/
const BACKOFF_MS_MAX = 5000
/** An application may close its node before its relay. That is logged only if the relay keeps running. */
const FAILURES_IN_SHUTDOWN_MAX = 6
/** The relay polls for this long after the last row, so that a busy application sends no notifications. */
const IDLE_AFTER_MS = 500
/** How long a cancellation waits for the committed rows. A deferred `schedule()` call takes a second. */
const CATCH_UP_MS = 3000
const CATCH_UP_PAUSE_MS = 10
/** The shortest pause after a failed poll while a cancellation waits. */
const CATCH_UP_RETRY_MS = 100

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
  const rows = outboxTableOf(db)
  ignorePoolErrors(db)
  await retryAtStart(
    () => rows.prepare(),
    why => log(`The outbox relay failed and will retry: ${printable(why)}`),
  )
  await claimTable(rows, outboxesOf(node)?.namespace, log)
  const createListener = (wake: () => void): OutboxListener | undefined =>
    listen && isPgPool(db) ? new OutboxListener({ pool: db, pollMs, wake, log }) : undefined
  // The node's `meta` function must not see the request that happened to start the relay.
  const relay = inEmptyContext(() => new Relay(rows, node, { pollMs, log, createListener }))
  whenClosed(node)?.then(
    () => relay.close(),
    () => relay.close(),
  )
  return relay
}

/** A row does not name its namespace, so a table can serve only one. */
async function claimTable(
  table: OutboxTable,
  namespace: string | undefined,
  log: (line: string) => void,
): Promise<void> {
  if (namespace === undefined) return
  const owner = await table.claimFor(namespace)
  const markSql = table.markSql(namespace)
  if (owner === undefined && namespace !== '')
    log(
      `Cannot mark the outbox table, so the relay of another namespace could take its rows. As the table's owner, run: ${markSql}`,
    )
  if (owner === undefined || owner === namespace) return
  throw new CarillonError(
    'CONFLICT',
    `Cannot start the outbox relay: the table carillon_outbox belongs to ${owner === '' ? 'the default namespace' : `the namespace "${owner}"`}. Give this application its own database, or on PostgreSQL its own search_path. To move the table to this namespace instead, run: ${markSql}`,
  )
}

function outboxTableOf(db: Pool | SyncDatabase): OutboxTable {
  if (isSyncDatabase(db)) return new SqliteOutboxTable(db)
  if (isPool(db)) return 'getConnection' in db ? new MySqlOutboxTable(db) : new PostgresOutboxTable(db)
  throw invalid(
    'db',
    db,
    'a pool of pg, mysql2 or mariadb, or a SQLite database. The relay opens its own transactions, so it cannot share a single connection',
  )
}

interface RelaySettings {
  readonly pollMs: number
  readonly log: (line: string) => void
  readonly createListener: (wake: () => void) => OutboxListener | undefined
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
  /** Polls are numbered from 1. */
  #lastPollNumber = 0
  /** The latest poll that failed for another reason than the node's outage. */
  #lastFailedPollNumber = 0
  #failedAt = Number.NEGATIVE_INFINITY
  /** The error messages logged during the current outage, so that each is logged once. */
  readonly #loggedErrors = new Set<string>()
  #timer: Timer | undefined
  #currentPoll: Promise<void>
  /** Resolves when the queries of the latest catch-up have ended. */
  #lastCatchUp: Promise<void> = Promise.resolve()
  /** The catch-up that waits for the current one. */
  #nextCatchUp: Promise<void> | undefined
  readonly #disconnect: (() => void) | undefined

  constructor(rows: OutboxTable, node: Scheduling, options: RelaySettings) {
    this.#outboxTable = rows
    const connection = outboxesOf(node)?.connect(() => inEmptyContext(() => this.#catchUp()))
    this.#disconnect = connection?.disconnect
    this.#schedule =
      connection === undefined
        ? tasks => node.schedule(tasks)
        : tasks => (node as Node).schedule(tasks, connection.scheduleOptions)
    this.#options = options
    this.#listener = options.createListener(() => this.#wake())
    this.#currentPoll = this.#poll(true)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#disconnect?.()
    this.#timer?.cancel()
    await Promise.all([this.#currentPoll, this.#lastCatchUp])
    await this.#listener?.close()
  }

  /**
   * Resolves when the rows that are committed now have been relayed, or after a time limit. Never rejects. Concurrent
   * cancellations share their queries.
   */
  #catchUp(): Promise<void> {
    if (this.#isClosed) return Promise.resolve()
    if (this.#nextCatchUp !== undefined) return this.#nextCatchUp
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = setTimer(CATCH_UP_MS, resolve)
    const until = monotonicNow() + CATCH_UP_MS
    this.#nextCatchUp = promise.finally(() => timer.cancel())
    this.#lastCatchUp = this.#lastCatchUp
      .then(() => {
        this.#nextCatchUp = undefined
        return this.#awaitPendingRows(until)
      })
      // The relay's own polls report a failure of the database.
      .then(resolve, () => resolve())
    return this.#nextCatchUp
  }

  /**
   * Ends when a new poll fails, unless the node is only unavailable. An earlier failure does not count, because the pause
   * after it can outlast its cause.
   */
  async #awaitPendingRows(until: number): Promise<void> {
    const earlierPoll = this.#lastPollNumber
    const isWorking = (): boolean => !this.#isClosed && this.#lastFailedPollNumber <= earlierPoll
    for (let isFull = true; isFull && isWorking() && monotonicNow() < until; ) {
      const awaited = new Set(await this.#outboxTable.pendingIds())
      if (awaited.size === 0) return
      const areRelayed = async (): Promise<boolean> => {
        if (!isWorking()) return true
        if (monotonicNow() - this.#failedAt >= CATCH_UP_RETRY_MS) this.#pollNow()
        return !(await this.#outboxTable.pendingIds()).some(id => awaited.has(id))
      }
      await waitUntil(NATIVE_TIME, areRelayed, { pauseMs: CATCH_UP_PAUSE_MS, forMs: until - monotonicNow() })
      isFull = awaited.size >= ROWS_PER_BATCH_MAX
    }
  }

  /** Skips the pause before the next poll. */
  #pollNow(): void {
    if (this.#timer === undefined) return this.#wake()
    this.#timer.cancel()
    this.#timer = undefined
    this.#currentPoll = this.#poll(true)
  }

  #wake(): void {
    this.#activeAt = monotonicNow()
    if (!this.#isAsleep || this.#isClosed) return
    this.#isAsleep = false
    this.#currentPoll = this.#poll(true)
  }

  async #poll(expectsRows: boolean): Promise<void> {
    const { pollMs } = this.#options
    const pollNumber = ++this.#lastPollNumber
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
      this.#failedAt = monotonicNow()
      const code = (error as { code?: string } | undefined)?.code ?? ''
      if (!OUTAGE_ERROR_CODES.has(code)) this.#lastFailedPollNumber = pollNumber
      this.#listener?.closeIfPoolEnded()
      const why = error instanceof Error ? error.message : String(error)
      const mayBeShutdown = code === 'CLOSED' && this.#consecutiveFailures <= FAILURES_IN_SHUTDOWN_MAX
      if (!this.#isClosed && !mayBeShutdown && !this.#loggedErrors.has(why)) {
        this.#options.log(`The outbox relay failed and will retry: ${printable(why)}`)
        this.#loggedErrors.add(why)
      }
    }
    if (this.#isClosed) return
    if (this.#consecutiveFailures === 0 && monotonicNow() - this.#activeAt >= IDLE_AFTER_MS)
      this.#listener?.startWaiting()
    const pauseMs =
      this.#consecutiveFailures === 0
        ? pollMs
        : backoffMs({ firstMs: pollMs, maxMs: BACKOFF_MS_MAX }, this.#consecutiveFailures)
    const poll = (): void => {
      this.#timer = undefined
      this.#isAsleep = this.#listener?.isWaiting === true
      if (!this.#isAsleep) this.#currentPoll = this.#poll(count > 0 || this.#consecutiveFailures > 0)
    }
    this.#timer = setTimer(pauseMs, poll, { ref: false })
  }

  async #scheduleRows(rows: readonly Row[]): Promise<BatchOutcome> {
    const rejected = new Map<string, string>()
    // The keys must be committed before any task is scheduled. The other rows wait too, so that they keep their order.
    const rewritten = keyedTasksOf(rows)
    if (rewritten.size > 0) return { done: [], rejected, rewritten }
    const tasks: TaskOptions[] = []
    const rowIds: string[] = []
    for (const row of rows) {
      const id = String(row.id)
      for (const [i, task] of tasksOf(row, why => rejected.set(id, why)).entries()) {
        tasks.push(ENQUEUED_ROW_ID.test(id) ? withCallId(task, `${id} ${i}`) : task)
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

/** The key of a debounced or throttled task does not prevent duplicates, so the call needs an ID of its own. */
function withCallId(task: TaskOptions, id: string): TaskOptions {
  if ((task?.debounce ?? task?.throttle) === undefined) return task
  return { ...task, meta: { ...task.meta, [OUTBOX_CALL_META_KEY]: id } }
}

function isPermanent(error: unknown): boolean {
  return PERMANENT_ERROR_CODES.has((error as { code?: string }).code ?? '')
}
