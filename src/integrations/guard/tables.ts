/**
 * Creates, upgrades and prunes the tables of `once()` and `latest()`.
 *
 * The schema is inspected first, so a database role without CREATE permission can use tables from a migration. Expired
 * rows are deleted by ID in small batches. Otherwise, MySQL would lock every scanned row and wait for open
 * transactions.
 */

import type { Client, Node } from '../../api/types.ts'
import { whenClosed } from '../../api/when-closed.ts'
import { printable } from '../../lib/text.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import type { Duration } from '../../model/task/options/options.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import {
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
} from '../outbox/sql.ts'
import { KEY_LENGTH_MAX } from './fence.ts'

/** Options for {@link guardTables}. */
export interface GuardTablesOptions {
  /**
   * How long to retain the database rows that `once()` and `latest()` use to detect duplicate and stale
   * writes, measured from a row's last use. A run that is retried after its row was deleted repeats its work.
   * @default '30 days'
   */
  readonly keep?: Duration | undefined
  /**
   * Receives warnings, for example when expired rows cannot be deleted. An ongoing problem is logged once.
   * @default Writes to stderr.
   */
  readonly log?: ((line: string) => void) | undefined
}

/** A handle to the hourly deletion of expired idempotency keys, which {@link guardTables} starts. */
export interface GuardTables {
  /**
   * Stops the hourly deletion of expired rows from the tables that `guardTables()` created. A deletion in
   * progress finishes its current batch. The clean-up also stops when the node closes.
   * @example
   * ```ts
   * const tables = await guardTables(node, pool)
   * await tables.close()
   * ```
   */
  close(): Promise<void>
}

const SWEEP_INTERVAL_MS = 3_600_000
const ROWS_PER_DELETE_MAX = 1000

/** Any new column needs a default, because older versions keep inserting rows without it. */
const COLUMNS_BY_TABLE = {
  carillon_once: ['id', 'seen_at', 'tries'],
  carillon_fences: ['id', 'seen_at', 'fence'],
} as const satisfies Record<string, readonly Column[]>
type Column = 'id' | 'seen_at' | 'tries' | 'fence'
type Table = keyof typeof COLUMNS_BY_TABLE
const TABLES = Object.keys(COLUMNS_BY_TABLE) as Table[]

/**
 * Creates the tables `carillon_once` and `carillon_fences`, if they do not exist. `once()` and `latest()` use
 * these tables to prevent duplicate and stale database writes. This function also deletes expired rows every
 * hour until the node closes.
 * @param db - A `pg`, `mysql2` or `mariadb` pool, or a SQLite database.
 * @example
 * ```ts
 * await guardTables(node, pool, { keep: '90d' })
 * ```
 */
export async function guardTables(
  node: Pick<Node | Client, 'closed'>,
  db: Pool | SyncDatabase,
  options: GuardTablesOptions = {},
): Promise<GuardTables> {
  const { keep = '30 days', log = line => process.stderr.write(`carillon: ${line}\n`) } = options
  const keepMs = parseDuration(keep, 'keep')
  if (keepMs < 1) throw invalid('keep', keep, 'a duration above 0')
  const database = new Database(db)
  ignorePoolErrors(db)
  await retryAtStart(
    async () => {
      for (const table of TABLES) await ensureTable(database, table)
    },
    why => log(`guardTables() is waiting for the database: ${printable(why)}`),
  )
  const sweeper = new Sweeper(database, keepMs, log)
  whenClosed(node).then(
    () => sweeper.close(),
    () => sweeper.close(),
  )
  return sweeper
}

/**
 * Creates the table or its missing columns. Processes may race, so an error counts only if a column is still missing.
 */
async function ensureTable(db: Database, table: Table): Promise<void> {
  const missingColumns = await db.missingColumns(table)
  if (missingColumns.length === 0) return
  try {
    if (missingColumns.length === COLUMNS_BY_TABLE[table].length) {
      await db.write([
        `create table ${table} (${missingColumns.map(name => db.columnDefinition(name)).join(', ')})`,
      ])
      await db.write([`create index ${table}_seen_at on ${table} (seen_at)`])
    } else {
      // Existing rows get the current time, so that they do not expire immediately.
      const now = (name: string): string =>
        name === 'seen_at' ? ` default '${new Date().toISOString()}'` : ''
      for (const name of missingColumns)
        await db.write([`alter table ${table} add column ${db.columnDefinition(name)}${now(name)}`])
    }
  } catch (error) {
    if ((await db.missingColumns(table)).length > 0) throw error
  }
}

class Sweeper implements GuardTables {
  readonly #db: Database
  readonly #retentionMs: number
  readonly #log: (line: string) => void
  #isClosed = false
  #lastError = ''
  #timer: NodeJS.Timeout | undefined
  #currentSweep: Promise<void>

  constructor(db: Database, keepMs: number, log: (line: string) => void) {
    this.#db = db
    this.#retentionMs = keepMs
    this.#log = log
    this.#currentSweep = this.#sweep()
  }

  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#timer)
    await this.#currentSweep
  }

  async #sweep(): Promise<void> {
    try {
      for (const table of TABLES) await this.#sweepTable(table)
      this.#lastError = ''
    } catch (error) {
      const why = error instanceof Error ? error.message : String(error)
      if (!this.#isClosed && why !== this.#lastError)
        this.#log(`guardTables() could not delete expired rows: ${printable(why)}`)
      this.#lastError = why
    }
    if (this.#isClosed) return
    this.#timer = setTimeout(() => {
      this.#currentSweep = this.#sweep()
    }, SWEEP_INTERVAL_MS)
    this.#timer.unref()
  }

  async #sweepTable(table: Table): Promise<void> {
    const before = new Date(Date.now() - this.#retentionMs).toISOString()
    while (!this.#isClosed && !this.#db.isBusy) {
      const old = await this.#db.select(
        [`select id from ${table} where seen_at < `, ` limit ${ROWS_PER_DELETE_MAX}`],
        [before],
      )
      if (old.length === 0) return
      const ids = old.map(({ id }) => String(id))
      await this.#db.write(
        [`delete from ${table} where seen_at < `, ' and id in (', ...ids.slice(1).map(() => ', '), ')'],
        [before, ...ids],
      )
      if (old.length < ROWS_PER_DELETE_MAX) return
    }
  }
}

/** Runs statements outside of transactions, and hides the differences between SQL dialects. */
class Database {
  readonly #db: Pool | SyncDatabase
  readonly #dialect: 'sqlite' | 'mysql' | 'postgres'

  constructor(given: Pool | SyncDatabase) {
    const db = toPromiseApi(given)
    if (!isSyncDatabase(db) && !isPool(db))
      throw invalid('db', typeof db, 'a pool of pg, mysql2 or mariadb, or a SQLite database')
    this.#db = db
    this.#dialect = isSyncDatabase(db) ? 'sqlite' : isMySql(db) ? 'mysql' : 'postgres'
  }

  /**
   * True while the application has a transaction open on this SQLite connection, which could roll back the deletions.
   */
  get isBusy(): boolean {
    return isSyncDatabase(this.#db) && isWithinTransaction(this.#db)
  }

  async select(strings: readonly string[], values: readonly string[] = []): Promise<readonly Row[]> {
    if (isSyncDatabase(this.#db)) return this.#db.prepare(strings.join('?')).all(...values) as Row[]
    return await rowsOf(this.#query(strings, values))
  }

  async write(strings: readonly string[], values: readonly string[] = []): Promise<void> {
    if (isSyncDatabase(this.#db)) this.#db.prepare(strings.join('?')).run(...values)
    else await this.#query(strings, values)
  }

  #query(strings: readonly string[], values: readonly string[]): unknown {
    const pool = this.#db as unknown as { query(text: string, values: unknown[]): unknown }
    return pool.query(withPlaceholders(pool, strings), [...values])
  }

  /**
   * Returns a column's definition. IDs and fencing tokens use a binary collation, regardless of the database's default.
   */
  columnDefinition(name: (typeof COLUMNS_BY_TABLE)[Table][number]): string {
    const text = {
      postgres: `varchar(${KEY_LENGTH_MAX}) collate "C"`,
      mysql: `varchar(${KEY_LENGTH_MAX}) character set ascii collate ascii_bin`,
      sqlite: 'text',
    }[this.#dialect]
    if (name === 'id') return `id ${text} not null primary key`
    if (name === 'fence') return `fence ${text} not null`
    if (name === 'tries') return 'tries integer not null default 1'
    return 'seen_at varchar(24) not null'
  }

  async missingColumns(table: Table): Promise<Column[]> {
    const columns = {
      postgres: `select column_name as name from information_schema.columns where table_name = '${table}' and table_schema = any(current_schemas(false))`,
      mysql: `select column_name as name from information_schema.columns where table_name = '${table}' and table_schema = database()`,
      sqlite: `select name from pragma_table_info('${table}')`,
    }[this.#dialect]
    const existing = new Set((await this.select([columns])).map(({ name }) => name))
    return COLUMNS_BY_TABLE[table].filter(name => !existing.has(name))
  }
}
