/**
 * Empties the SQL views after the `sql` option was turned off.
 * The views remain, because the application's own views and grants may depend on them.
 */

import type { Database } from '../database.ts'

const BATCH_ROWS_MAX = 5000
const UNDEFINED_TABLE = '42P01'

/** Skips the ranges of schedulers that still run with the option, unless the caller now owns those ranges ($1). */
const UNMAINTAINED_SQL = `from carillon.sql_ranges
  where range = any($1::integer[]) or not exists (select from carillon.places where token = writer)`
const IS_UNMAINTAINED_SQL = 'range = any(array(select range from unmaintained))'
const deleteSql = (table: string): string => `delete from ${table} where ctid = any(array(
  select ctid from ${table} where exists (select from unmaintained) and ${IS_UNMAINTAINED_SQL}
  limit ${BATCH_ROWS_MAX})) returning 1`

/**
 * The lock makes a concurrent claim wait, so the scan after that claim sees the deletions. A statement that removes a
 * writer is repeated, because its snapshot may lack that writer's last rows.
 */
const ERASE_SQL = `with unmaintained as materialized (select range ${UNMAINTAINED_SQL} order by range for update),
  tasks as (${deleteSql('carillon.sql_tasks')}),
  runs as (${deleteSql('carillon.sql_runs')}),
  released as (update carillon.sql_ranges set writer = null where writer is not null and ${IS_UNMAINTAINED_SQL} returning 1)
  select exists (select from released) or ${BATCH_ROWS_MAX} in ((select count(*) from tasks), (select count(*) from runs))`

/** Deletes one batch. Returns true if rows may remain. */
export async function eraseSqlRows(database: Database, ownedRanges: readonly number[]): Promise<boolean> {
  try {
    const [[hasMore] = []] = await database.background(ERASE_SQL, [`{${ownedRanges}}`])
    if (hasMore !== true) database.closeIdleBackground()
    return hasMore === true
  } catch (error) {
    // An operator may drop the tables while the node runs.
    if (((error as Error).cause as { code?: string } | undefined)?.code === UNDEFINED_TABLE) return false
    throw error
  }
}
