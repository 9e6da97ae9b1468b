/** The outbox table in MySQL or MariaDB. A transaction locks the rows of a batch until their tasks are acknowledged. */

import { escapeNonAscii, type Pool, rowsOf } from './sql.ts'
import {
  type BatchOutcome,
  ensureTable,
  HAS_PENDING_ROWS_SQL,
  idsOf,
  markedNamespace,
  markOf,
  OLDEST_ROWS_SQL,
  type OutboxTable,
  PENDING_IDS_SQL,
  type Query,
  type RelayRows,
  withoutOvertaking,
} from './table.ts'
import { TimedPool } from './timed-pool.ts'

const COMMENT_SQL = `select table_comment as text from information_schema.tables
  where table_schema = database() and table_name = 'carillon_outbox'`

export class MySqlOutboxTable implements OutboxTable {
  readonly #pool: TimedPool

  constructor(pool: Pool) {
    this.#pool = new TimedPool(pool)
  }

  prepare(): Promise<void> {
    return this.#withConnection(query =>
      ensureTable(query, 'longtext', { tableOptions: 'character set utf8mb4' }),
    )
  }

  /** The mark is in the table's comment, where the application's queries do not see it. */
  claimFor(namespace: string): Promise<string | undefined> {
    return this.#withConnection(async query => {
      const [before] = await query(COMMENT_SQL)
      if (markedNamespace(before?.text) === undefined) {
        const comment = `${before?.text ?? ''} ${markOf(namespace)}`.trim()
        // The change waits for open transactions, and blocks new ones meanwhile.
        await query('set @carillon_wait = @@session.lock_wait_timeout, session lock_wait_timeout = 1')
        await query('alter table carillon_outbox comment = ?', [comment]).catch(() => undefined)
        await query('set session lock_wait_timeout = @carillon_wait')
      }
      const [after] = await query(COMMENT_SQL)
      // Without autocommit, the query has opened a transaction.
      await query('commit')
      return markedNamespace(after?.text)
    })
  }

  markSql(namespace: string): string {
    return `alter table carillon_outbox comment = '${markOf(namespace)}'`
  }

  mayHaveRows(): Promise<boolean> {
    return this.#withConnection(async query => {
      const [row] = await query(`select ${HAS_PENDING_ROWS_SQL} as pending, @@autocommit as autocommit`)
      // Without autocommit, the query has opened a transaction, whose snapshot would hide all later rows.
      if (Number(row?.autocommit) !== 1) await query('commit')
      return Number(row?.pending) !== 0
    })
  }

  pendingIds(): Promise<readonly string[]> {
    return this.#withConnection(async query => {
      const rows = await query(PENDING_IDS_SQL)
      // Without autocommit, the query has opened a transaction.
      await query('commit')
      return idsOf(rows)
    })
  }

  processBatch(relay: RelayRows): Promise<number> {
    return this.#withConnection(async query => {
      // The default isolation level takes gap locks, which would block inserts.
      await query('set transaction isolation level read committed')
      await query('begin')
      try {
        const locked = await query(`select id, tasks ${OLDEST_ROWS_SQL} for update skip locked`)
        const rows = await withoutOvertaking(locked, () => query(PENDING_IDS_SQL))
        if (rows.length > 0) await deleteOrMarkRows(query, await relay(rows))
        await query('commit')
        return rows.length
      } catch (error) {
        await query('rollback').catch(() => undefined)
        throw error
      }
    })
  }

  #withConnection<T>(work: (query: Query) => Promise<T>): Promise<T> {
    return this.#pool.use(({ query }) => work((text, values) => rowsOf(query(text, values))))
  }
}

async function deleteOrMarkRows(query: Query, { done, rejected, rewritten }: BatchOutcome): Promise<void> {
  for (const [id, tasks] of rewritten ?? [])
    await query('update carillon_outbox set tasks = ? where id = ?', [tasks, id])
  if (done.length > 0)
    await query(`delete from carillon_outbox where id in (${done.map(() => '?').join(', ')})`, done)
  for (const [id, why] of rejected)
    await query('update carillon_outbox set refused = ? where id = ?', [escapeNonAscii(why), id])
}
