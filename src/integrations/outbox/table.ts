/** The relay's view of the `carillon_outbox` table, which each kind of database implements. */

import type { TaskOptions } from '../../model/task/options/options.ts'
import type { Row } from './sql.ts'

export const ROWS_PER_BATCH_MAX = 200
/** Begins the `refused` column of a row that a relay behind a pooler is scheduling (postgres-table.ts). */
export const CLAIM_PREFIX = 'claimed until '
export const IS_PENDING_SQL = `(refused is null or refused like '${CLAIM_PREFIX}%')`
export const HAS_PENDING_ROWS_SQL = `exists (select 1 from carillon_outbox where ${IS_PENDING_SQL})`
export const oldestRowsSql = (order: string): string =>
  `from carillon_outbox where ${IS_PENDING_SQL} order by ${order} limit ${ROWS_PER_BATCH_MAX}`
export const OLDEST_ROWS_SQL = oldestRowsSql('id')
export const PENDING_IDS_SQL = `select id ${OLDEST_ROWS_SQL}`
/** Checks that the table exists, without needing more permissions than the relay already has. */
const TABLE_EXISTS_SQL = 'select id, tasks, refused from carillon_outbox where 1 = 0'

export type RelayRows = (rows: readonly Row[]) => Promise<BatchOutcome>
export type Query = (text: string, values?: readonly string[]) => Promise<readonly Row[]>

export interface OutboxTable {
  /** Creates the table if it does not exist. */
  prepare(): Promise<void>
  /** Marks the table as this namespace's, unless it has a mark. Returns the marked namespace, or undefined if the role may not mark the table. */
  claimFor(namespace: string): Promise<string | undefined>
  /** Returns the SQL with which an operator gives the table to this namespace. */
  markSql(namespace: string): string
  /** Returns false only if the table has no pending rows. This is cheaper than an empty batch. */
  mayHaveRows(): Promise<boolean>
  /** Returns the IDs of the oldest batch of pending rows, including the rows that another relay holds. */
  pendingIds(): Promise<readonly string[]>
  /**
   * Passes the oldest rows to `relay` and returns their count. Relayed rows are deleted. Rejected rows are marked and
   * skipped from then on.
   */
  processBatch(relay: RelayRows): Promise<number>
}

export interface BatchOutcome {
  readonly done: readonly string[]
  readonly rejected: ReadonlyMap<string, string>
  /** New values for the `tasks` column, by row ID. These rows stay pending. */
  readonly rewritten?: ReadonlyMap<string, string>
}

export function markOf(namespace: string): string {
  return `carillon namespace=${namespace}`
}

/** Returns the namespace of the mark in this text, if it has one. */
export function markedNamespace(text: unknown): string | undefined {
  return /carillon namespace=(\w*)/.exec(String(text))?.[1]
}

/** Creates the table on a database server if it does not exist. */
export async function ensureTable(
  query: Query,
  textType: string,
  { idOptions = '', tableOptions = '' } = {},
): Promise<void> {
  try {
    await query(TABLE_EXISTS_SQL)
  } catch (missing) {
    if (!isMissingTable(missing)) throw missing
    try {
      await query(
        `create table carillon_outbox (id varchar(64) ${idOptions} primary key, tasks ${textType} not null, refused ${textType}) ${tableOptions}`,
      )
    } catch (error) {
      // Another relay may have created the table first.
      await query(TABLE_EXISTS_SQL).catch(() => {
        throw error
      })
    }
  }
}

/** Recognizes the "table does not exist" errors of PostgreSQL and MySQL. */
function isMissingTable(error: unknown): boolean {
  const { code, sqlState } = error as { code?: unknown; sqlState?: unknown }
  return code === '42P01' || String(sqlState).endsWith('42S02')
}

export function idsOf(rows: readonly Row[]): string[] {
  return rows.map(({ id }) => String(id))
}

/** Returns the rows of a batch that can be relayed without overtaking a row that they must follow. */
export async function withoutOvertaking(
  rows: readonly Row[],
  pending: () => Promise<readonly Row[]>,
): Promise<readonly Row[]> {
  if (!rows.some(isOrderSensitive)) return rows
  const oldest = await pending()
  return rows.filter((row, i) => String(row.id) === String(oldest[i]?.id) || !isOrderSensitive(row))
}

/** With `debounce` and `throttle`, the order decides which call's payload is used. */
function isOrderSensitive(row: Row): boolean {
  if (typeof row.tasks === 'string' && !/"(?:inOrder|debounce|throttle)"/.test(row.tasks)) return false
  return tasksOf(row, () => undefined).some(
    task => task?.inOrder === true || (task?.debounce ?? task?.throttle) !== undefined,
  )
}

export function tasksOf({ tasks }: Row, reject: (why: string) => void): TaskOptions[] {
  try {
    const list: unknown = typeof tasks === 'string' ? JSON.parse(tasks) : tasks
    if (Array.isArray(list)) return list as TaskOptions[]
    reject('The tasks column is not a JSON array.')
  } catch (error) {
    reject(error instanceof Error ? error.message : String(error))
  }
  return []
}
