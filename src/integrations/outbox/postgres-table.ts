/**
 * The outbox table in PostgreSQL.
 *
 * On a direct connection, a transaction locks the rows of a batch until their tasks are acknowledged. Behind a pooler,
 * that transaction could occupy the server connection that the node needs to store the tasks. The relay then claims the
 * rows for a limited time instead. The claim is stored in the `refused` column, because applications create the table
 * in their own migrations.
 */

import { escapeNonAscii, type Pool, type Row, rowsOf } from './sql.ts'
import {
  type BatchOutcome,
  CLAIM_PREFIX,
  ensureTable,
  HAS_PENDING_ROWS_SQL,
  idsOf,
  markedNamespace,
  markOf,
  type OutboxTable,
  oldestRowsSql,
  type Query,
  type RelayRows,
  ROWS_PER_BATCH_MAX,
  withoutOvertaking,
} from './table.ts'
import { LOCK_TIMEOUT_MS, type TimedConnection, TimedPool } from './timed-pool.ts'

/**
 * How long a dead or disconnected relay can keep its rows from the other relays. It exceeds the deadline of a
 * `schedule()` call.
 */
const HOLD_MS = 20_000
/** At a stricter isolation level, the relay would abort other relays' and the application's transactions. */
const SETTINGS_SQL = `set transaction isolation level read committed; set local lock_timeout = ${LOCK_TIMEOUT_MS}`
const lockBatchSql = (order: string): string => `from carillon_outbox
  where refused is null or (refused like '${CLAIM_PREFIX}%' and refused < ${claimSql(0)} collate "C")
  order by ${order} limit ${ROWS_PER_BATCH_MAX} for update skip locked`
const claimBatchSql = (
  order: string,
): string => `with claimed as (update carillon_outbox set refused = ${claimSql(HOLD_MS)}
    where id = any(array(select id ${lockBatchSql(order)})) returning id, tasks, refused)
  select * from claimed order by ${order}`
/** Is true if the collation of the IDs sorts every pair of their characters like ASCII. The first query only supplies that collation. */
const SORTS_LIKE_ASCII_SQL = `with digits as (select regexp_split_to_table('0123456789abcdefghijklmnopqrstuvwxyz', '') as digit),
    ids as (select id::text from carillon_outbox where false union all select a.digit || b.digit from digits a, digits b)
  select (array_agg(id order by id) = array_agg(id order by id collate "C"))::int as same from ids`
const COMMENT_SQL = `obj_description('carillon_outbox'::regclass, 'pg_class')`
/** PostgreSQL 9.6 added the setting. */
const IDLE_TIMEOUT_SQL = `select set_config('idle_in_transaction_session_timeout', '${HOLD_MS}', true)
  where current_setting('server_version_num')::int >= 90600`

export class PostgresOutboxTable implements OutboxTable {
  readonly #pool: TimedPool
  #isBehindPooler = false
  /** Sorts the IDs by time. Only the column's own collation can use the index. */
  #order = 'id'
  /** Runs statements in one transaction and one round trip, which works in every mode of a pooler. */
  readonly #query: Query = text =>
    this.#pool.use(connection => lastRows(connection, `${SETTINGS_SQL}; ${text}`))

  constructor(pool: Pool) {
    this.#pool = new TimedPool(pool)
  }

  async prepare(): Promise<void> {
    await ensureTable(this.#query, 'text', { idOptions: 'collate "C"' })
    const [collation] = await this.#query(SORTS_LIKE_ASCII_SQL)
    if (Number(collation?.same) === 0) this.#order = 'id::text collate "C"'
    // A pooler invents a process ID.
    this.#isBehindPooler = await this.#pool.use(async connection => {
      const [row] = await lastRows(connection, 'select pg_backend_pid() as pid')
      return Number(row?.pid) !== connection.processID
    })
  }

  /** The mark is in the table's comment, where the application's queries do not see it. */
  async claimFor(namespace: string): Promise<string | undefined> {
    const read = async (): Promise<string | undefined> => {
      const [row] = await this.#query(`select ${COMMENT_SQL} as comment`)
      return markedNamespace(row?.comment)
    }
    const known = await read()
    if (known !== undefined) return known
    await this.#query(`lock table carillon_outbox in share update exclusive mode; do $$ begin
      if coalesce(${COMMENT_SQL}, '') not like '%carillon namespace=%' then
        execute format('comment on table carillon_outbox is %L', concat_ws(' ', ${COMMENT_SQL}, ${literal(markOf(namespace))}));
      end if; end $$`).catch(() => undefined)
    return read()
  }

  markSql(namespace: string): string {
    return `comment on table carillon_outbox is '${markOf(namespace)}'`
  }

  async mayHaveRows(): Promise<boolean> {
    const [row] = await this.#query(`select ${HAS_PENDING_ROWS_SQL} as pending`)
    return Number(row?.pending) !== 0
  }

  async pendingIds(): Promise<readonly string[]> {
    return idsOf(await this.#pendingRows(this.#query))
  }

  #pendingRows(query: Query): Promise<readonly Row[]> {
    return query(`select id ${oldestRowsSql(this.#order)}`)
  }

  processBatch(relay: RelayRows): Promise<number> {
    return this.#isBehindPooler ? this.#processClaimedBatch(relay) : this.#processLockedBatch(relay)
  }

  async #processLockedBatch(relay: RelayRows): Promise<number> {
    let outcome: BatchOutcome | undefined
    try {
      return await this.#pool.use(async connection => {
        const query: Query = text => lastRows(connection, text)
        try {
          const locked = await query(
            `begin; ${SETTINGS_SQL}; ${IDLE_TIMEOUT_SQL}; select id, tasks ${lockBatchSql(this.#order)}`,
          )
          const rows = await withoutOvertaking(locked, () => this.#pendingRows(query))
          if (rows.length > 0) outcome = await relay(rows)
          await query(outcome === undefined ? 'commit' : `${outcomeSql(outcome)}; commit`)
          return rows.length
        } catch (error) {
          await query('rollback').catch(() => undefined)
          throw error
        }
      })
    } catch (error) {
      // A batch that takes longer than HOLD_MS loses its session, and must not be repeated forever.
      if (outcome !== undefined) await this.#query(outcomeSql(outcome))
      throw error
    }
  }

  async #processClaimedBatch(relay: RelayRows): Promise<number> {
    const claimed = await this.#query(claimBatchSql(this.#order))
    if (claimed.length === 0) return 0
    const releaseSql = `update carillon_outbox set refused = null
      where id in (${claimed.map(({ id }) => literal(id)).join(', ')}) and refused = ${literal(claimed[0]?.refused)}`
    try {
      const rows = await withoutOvertaking(claimed, () => this.#pendingRows(this.#query))
      await this.#query(`${outcomeSql(await relay(rows))}; ${releaseSql}`)
      return rows.length
    } catch (error) {
      // If this fails too, the claim expires.
      await this.#query(releaseSql).catch(() => undefined)
      throw error
    }
  }
}

/** Returns an expression for a claim that expires in `ms`. Claims sort by their expiry, on the server's clock. */
function claimSql(ms: number): string {
  return `('${CLAIM_PREFIX}' || to_char(now() at time zone 'UTC' + interval '${ms} ms', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'))`
}

/** Deletes the relayed rows and marks the rejected rows. */
function outcomeSql({ done, rejected, rewritten }: BatchOutcome): string {
  const statements = [...rejected].map(
    ([id, why]) =>
      `update carillon_outbox set refused = ${literal(escapeNonAscii(why))} where id = ${literal(id)}`,
  )
  for (const [id, tasks] of rewritten ?? [])
    statements.push(`update carillon_outbox set tasks = ${literal(tasks)} where id = ${literal(id)}`)
  if (done.length > 0)
    statements.push(`delete from carillon_outbox where id in (${done.map(literal).join(', ')})`)
  return statements.join('; ')
}

/** A query with several statements cannot have parameters. PostgreSQL cannot store the NUL character. */
function literal(value: unknown): string {
  return `E'${String(value).replaceAll('\0', '').replace(/['\\]/g, '$&$&')}'`
}

/** Returns the rows of the text's last statement. */
async function lastRows(connection: TimedConnection, text: string): Promise<readonly Row[]> {
  return rowsOf([await connection.query(text)].flat().at(-1))
}
