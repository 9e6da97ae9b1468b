/**
 * Creates and migrates the `carillon` schema at startup. Each entry in STEPS produces the next version and must never
 * change after release.
 *
 * The role needs permission to create the schema or its tables only if they do not exist yet.
 *
 * - `places` has one row per slot (slots.ts). `epoch` fences out writes from earlier holders. `addresses` lists the
 *   holder's addresses, or is null if the holder does not use the database for discovery.
 * - `mesh` has a single row with the mesh secret. `awaited_until` signals that nodes are waiting for bootstrap.
 * - `messages` holds unread messages between nodes that cannot dial each other (messages.ts).
 * - `entries` holds each slot's keys and values in byte order, and the ID of its last write (write-id.ts).
 */

import { CarillonError } from '../../../../errors.ts'
import type { Database } from './database.ts'

const STEPS: readonly string[] = [
  `create table carillon.places (
     place integer primary key,
     epoch bigint not null,
     token text,
     holder jsonb,
     held_until timestamptz,
     -- Makes the epoch a part of a key: so renewing a lease waits for no write, and taking a place for all of them.
     unique (place, epoch)
   );
   create table carillon.entries (
     place integer not null,
     key bytea not null,
     value bytea not null,
     primary key (place, key)
   );
   -- Journal blobs live for seconds: to compress them costs more than it saves.
   alter table carillon.entries alter column value set storage external;`,
  `alter table carillon.places add column addresses jsonb;
   create table carillon.mesh (
     is_one boolean primary key default true check (is_one),
     access jsonb not null
   );`,
  `alter table carillon.mesh alter column access drop not null, add column awaited_until timestamptz;`,
  // The table is unlogged to avoid syncs. Nodes resend messages that a server crash loses.
  `create unlogged table carillon.messages (
     id bigint generated always as identity,
     receiver text not null,
     sender text not null,
     body bytea not null,
     primary key (receiver, id)
   );
   alter table carillon.messages alter column body set storage external;`,
]

/** For each step, a table and column that the step adds. */
const STEP_COLUMNS = [
  ['places', 'place'],
  ['mesh', 'access'],
  ['mesh', 'awaited_until'],
  ['messages', 'id'],
] as const

/** The version table is empty after a schema-only dump or a TRUNCATE. The existing columns then show the version. */
const VERSION_SQL = `select coalesce(max(version), (select count(*) from pg_attribute where (attrelid, attname) in
    (${STEP_COLUMNS.map(([table, column]) => `(to_regclass('carillon.${table}'), '${column}')`).join(', ')})))
  from carillon.version`

/** An arbitrary advisory lock ID that serializes migrations when nodes start concurrently. */
export const MIGRATION_LOCK_ID = 7_235_416_902

/** Rejects with STORE_FORMAT if the schema is from a newer release, or STORE_FAILED if the role lacks permission. */
export async function prepareSchema(database: Database): Promise<{ readonly hasSqlViews: boolean }> {
  const [[hasVersion, hasSqlViews] = []] = await database.query(
    `select to_regclass('carillon.version') is not null, to_regclass('carillon.sql_ranges') is not null`,
    [],
  )
  const version = hasVersion === true ? await versionOf(database) : 0
  if (version !== STEPS.length) await migrate(database, version)
  return { hasSqlViews: hasSqlViews === true }
}

async function migrate(database: Database, version: number): Promise<void> {
  if (version > STEPS.length)
    throw new CarillonError(
      'STORE_FORMAT',
      `The schema ${database.schema} in ${database.name} has version ${version}, but this Carillon version supports only up to ${STEPS.length}. Upgrade Carillon.`,
    )
  try {
    // Statements sent in one query run in one transaction.
    await database.runScript(
      `select pg_advisory_xact_lock(${MIGRATION_LOCK_ID}); ${migrationSql(database.schema)}`,
    )
  } catch (error) {
    const cause = (error as Error).cause as { code?: string } | undefined
    if (cause?.code !== '42501') throw error
    throw new CarillonError(
      'STORE_FAILED',
      `${(error as Error).message}. Carillon creates its schema at the first start. Grant the role CREATE on the database, or run \`create schema ${database.schema} authorization ROLE\`.`,
      { cause: error },
    )
  }
}

async function versionOf(database: Database): Promise<number> {
  const [[version] = []] = await database.query(VERSION_SQL, [])
  return Number(version)
}

/** Applies the missing steps. It rereads the version under the lock, because another node may have migrated first. */
const migrationSql = (schema: string): string => `do $migration$
  declare
    reached integer;
  begin
    if to_regnamespace('${schema}') is null then create schema ${schema}; end if;
    create table if not exists carillon.version (version integer not null);
    reached := (${VERSION_SQL});
    if reached >= ${STEPS.length} then return; end if;
    ${STEPS.map((step, at) => `if reached <= ${at} then ${step} end if;`).join('\n')}
    -- A publication forbids deletes from a table without a replica identity.
    alter table carillon.version replica identity full;
    delete from carillon.version;
    insert into carillon.version values (${STEPS.length});
  end
$migration$`
