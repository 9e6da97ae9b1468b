/** What a user of the SQL views has: queries, and a view, a grant and an index of their own. */

import { require } from './kit.mjs'

export const OWN_OBJECTS = `
  create view public.dead_letters as select id, payload, error ->> 'message' as message from carillon.tasks where state = 'dead';
  create index own_index on carillon.sql_tasks using hash ((payload -> 'n'));
  grant select on carillon.tasks, carillon.runs to pg_monitor`

export async function query(url, text) {
  const client = new (require('pg').Client)(url)
  await client.connect()
  try {
    return JSON.parse(JSON.stringify((await client.query(text)).rows ?? []))
  } finally {
    await client.end()
  }
}

/** Omits stack traces. The view derives `queued` from the server's clock, so that state counts as `scheduled`. */
export async function readViews(url) {
  const rowsOf = async (view, where) =>
    (await query(url, `select * from carillon.${view} where ${where} order by id collate "C"`)).map(row => {
      delete row.error?.stack
      return { ...row, state: row.state.replace('queued', 'scheduled') }
    })
  const columns = `select table_name || '.' || column_name || ' ' || data_type as name from information_schema.columns
    where table_schema = 'carillon' and table_name in ('tasks', 'runs', 'sql_status') order by table_name, ordinal_position`
  return {
    columns: (await query(url, columns)).map(({ name }) => name),
    tasks: await rowsOf(
      'tasks',
      `id in ('rrule', 'ambient', 'meta', 'hosts', 'strict:paused', 'remind:64') or (key is not null and name <> 'deferred')`,
    ),
    dead: await rowsOf('tasks', `name = 'letter'`),
    runs: await rowsOf('runs', `task_id in ('searched', 'strict:done', 'letter:3', 'hosts')`),
    backlog: await query(
      url,
      `select priority, tenant, count(*) from carillon.tasks where name = 'backlog' group by 1, 2 order by 1, 2`,
    ),
  }
}
