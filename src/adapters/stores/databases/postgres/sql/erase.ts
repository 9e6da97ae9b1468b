/**
 * Empties the SQL views after the `sql` option was turned off. Their rows would otherwise look current, and would outlive
 * retention and encryption. The views remain, because the application's own views and grants may depend on them.
 */

import { isCarillonError } from '../../../../../errors.ts'
import type { Database } from '../database.ts'

const BATCH_ROWS_MAX = 5000
const RETRY_MS = 10_000

/** Skips the ranges of schedulers that still run with the option. */
const UNMAINTAINED_SQL = `from carillon.sql_ranges where not exists (select from carillon.places where token = writer)`
const IS_UNMAINTAINED_SQL = 'range = any(array(select range from unmaintained))'
const deleteSql = (table: string): string => `delete from ${table} where ctid = any(array(
  select ctid from ${table} where ${IS_UNMAINTAINED_SQL} limit ${BATCH_ROWS_MAX})) returning 1`

/** The lock makes a concurrent claim wait, so the scan after that claim sees the deletions. */
const ERASE_SQL = `with unmaintained as materialized (select range ${UNMAINTAINED_SQL} order by range for update),
  tasks as (${deleteSql('carillon.sql_tasks')}),
  runs as (${deleteSql('carillon.sql_runs')}),
  released as (update carillon.sql_ranges set writer = null where writer is not null and ${IS_UNMAINTAINED_SQL})
  select ${BATCH_ROWS_MAX} in ((select count(*) from tasks), (select count(*) from runs))`

/** Resolves after the first batch, and continues in the background until the database is closed. Never rejects. */
export async function eraseSqlRows(database: Database, log: (line: string) => void): Promise<void> {
  try {
    const [[hasMore] = []] = await database.background(ERASE_SQL, [])
    if (hasMore === true) void eraseSqlRows(database, log)
    else database.closeIdleBackground()
  } catch (error) {
    if (isCarillonError(error, 'CLOSED')) return
    log(
      `The sql option is off, but the SQL views cannot be emptied. Carillon keeps trying. ${(error as Error).message}`,
    )
    setTimeout(() => void eraseSqlRows(database, () => undefined), RETRY_MS).unref()
  }
}
