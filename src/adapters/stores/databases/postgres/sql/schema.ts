/**
 * Creates the views of the `sql` option and the tables behind them (docs/internals/sql-mirror.md). They are not part of
 * the versioned schema, so that releases without the option can still open the database.
 */

import { CarillonError } from '../../../../../errors.ts'
import type { SqlTableName } from '../../../../../ports/sql-tables.ts'
import type { Database } from '../database.ts'
import { MIGRATION_LOCK_ID } from '../schema.ts'

interface Columns {
  readonly fields: Readonly<Record<string, 'text' | 'integer' | 'boolean' | 'timestamptz'>>
  readonly documents: Readonly<Record<string, 'text' | 'jsonb'>>
}

const DOCUMENTS = {
  tenant: 'text',
  key: 'text',
  tags: 'jsonb',
  meta: 'jsonb',
  payload: 'jsonb',
  error: 'jsonb',
} as const

export const COLUMNS: Readonly<Record<SqlTableName, Columns>> = {
  tasks: {
    fields: {
      id: 'text',
      name: 'text',
      state: 'text',
      priority: 'integer',
      recurring: 'boolean',
      attempts: 'integer',
      created_at: 'timestamptz',
      due_at: 'timestamptz',
    },
    documents: DOCUMENTS,
  },
  runs: {
    fields: {
      id: 'text',
      task_id: 'text',
      name: 'text',
      state: 'text',
      attempts: 'integer',
      scheduled_at: 'timestamptz',
      started_at: 'timestamptz',
      ended_at: 'timestamptz',
    },
    documents: { ...DOCUMENTS, result: 'jsonb' },
  },
}

const columnsOf = (table: SqlTableName): Array<[name: string, type: string]> =>
  Object.entries({ ...COLUMNS[table].fields, ...COLUMNS[table].documents })

export const columnNamesOf = (table: SqlTableName): string[] => columnsOf(table).map(([name]) => name)

const tableSql = (table: SqlTableName): string => `create table carillon.sql_${table} (
  entry bytea primary key, range integer not null, digest text not null,
  ${columnsOf(table).map(column => column.join(' '))})`

const STATE_SQL = `case when state in ('scheduled', 'retrying', 'sleeping') and due_at <= now() then 'queued' else state end as state`
/** PostgreSQL rejects writes to a view with two sources. The planner removes this one. */
const READ_ONLY_SQL = '(select) as read_only'

/** Every table has a primary key, because a publication forbids updates of a table without a replica identity. */
const CREATE_SQL = `
  ${tableSql('tasks')};
  ${tableSql('runs')};
  create index on carillon.sql_tasks (id);
  create index on carillon.sql_runs (task_id, ended_at);
  create table carillon.sql_ranges (range integer primary key, writer text);
  create table carillon.sql_writers (place integer primary key, writer text not null, seq bigint not null, synced_at timestamptz);

  create or replace function carillon.sql_json(bytea) returns jsonb language plpgsql stable strict as $json$
  begin
    return convert_from($1, 'UTF8')::jsonb;
  exception when data_exception or program_limit_exceeded or feature_not_supported then
    return null;
  end $json$;

  create view carillon.tasks as
    select ${columnNamesOf('tasks').map(name => (name === 'state' ? STATE_SQL : name))}
    from carillon.sql_tasks, ${READ_ONLY_SQL};
  -- After a change of the keep option, the history can have one run in two retention classes.
  create view carillon.runs as
    select ${columnNamesOf('runs')} from carillon.sql_runs r, ${READ_ONLY_SQL}
    where not exists (select from carillon.sql_runs o
      where o.task_id = r.task_id and o.ended_at = r.ended_at and o.id = r.id and o.entry > r.entry);
  create view carillon.sql_status as
    select case when count(synced_at) = count(*) then min(synced_at) end as synced_at
    from carillon.sql_ranges left join carillon.sql_writers using (writer);`

/** Rejects with STORE_FAILED if the role lacks permission. */
export async function createSqlViews(database: Database): Promise<void> {
  try {
    await database.runScript(`select pg_advisory_xact_lock(${MIGRATION_LOCK_ID});
      do $views$ begin
        if not exists (select from pg_tables where schemaname = '${database.schema}' and tablename = 'sql_ranges') then
          ${CREATE_SQL}
        end if;
      end $views$`)
  } catch (error) {
    if (((error as Error).cause as { code?: string } | undefined)?.code !== '42501') throw error
    throw new CarillonError(
      'STORE_FAILED',
      `${(error as Error).message}. The sql option creates tables and views at its first start. Grant the role CREATE on the schema ${database.schema}, or start once with a role that has this privilege.`,
      { cause: error },
    )
  }
}
