/**
 * The tables of Carillon, in a schema of their own, made at the first start. Each step of STEPS makes the next version; none is
 * changed once it was released.
 *
 * A role that may make no schema is enough where somebody else has made it; one that only reads and writes rows, where the
 * tables are there.
 *
 * - `places`: what a data directory is on a disk. One node at a time holds a slot (slots.ts). `epoch` says since when: each
 *   write names it, and that of an earlier holder changes nothing.
 *   `addresses`: where others can dial the node that holds it; null for one that is in no mesh by this database.
 * - `mesh`: one row, the secret of the mesh whose nodes find each other here. `awaited_until`: nodes wait until it is founded.
 * - `messages`: between nodes that can't dial each other (messages.ts), until they are read.
 * - `entries`: the keys and values of each slot, in the order of their bytes.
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
  // Unlogged: what a crash of the server takes is sent again by its nodes, and nobody waits for a sync.
  `create unlogged table carillon.messages (
     id bigint generated always as identity,
     receiver text not null,
     sender text not null,
     body bytea not null,
     primary key (receiver, id)
   );
   alter table carillon.messages alter column body set storage external;`,
]

/** Of two nodes that start at once, one makes the tables: the other waits for this number. Any will do. */
const LOCK = 7_235_416_902

/** Rejects with STORE_FORMAT if a later version made it, with STORE_FAILED if the role may not. */
export async function prepareSchema(database: Database): Promise<void> {
  const version = await versionOf(database)
  if (version === STEPS.length) return
  if (version > STEPS.length)
    throw new CarillonError(
      'STORE_FORMAT',
      `The schema carillon in ${database.name} has version ${version}, but this Carillon version supports only up to ${STEPS.length}. Upgrade Carillon.`,
    )
  try {
    // One message is one transaction.
    await database.define(`select pg_advisory_xact_lock(${LOCK}); ${MIGRATION}`)
  } catch (error) {
    const cause = (error as Error).cause as { code?: string } | undefined
    if (cause?.code !== '42501') throw error
    throw new CarillonError(
      'STORE_FAILED',
      `${(error as Error).message}. Carillon creates its schema at the first start. Grant the role CREATE on the database, or run \`create schema carillon authorization ROLE\`.`,
      { cause: error },
    )
  }
}

async function versionOf(database: Database): Promise<number> {
  const [[isThere] = []] = await database.query(`select to_regclass('carillon.version') is not null`, [])
  if (isThere !== true) return 0
  const [[version] = []] = await database.query('select version from carillon.version', [])
  return Number(version)
}

/** From whatever version is there by the time the lock is had. */
const MIGRATION = `do $migration$
  declare
    reached integer;
  begin
    if to_regnamespace('carillon') is null then create schema carillon; end if;
    create table if not exists carillon.version (version integer not null);
    select coalesce(max(version), 0) into reached from carillon.version;
    ${STEPS.map((step, at) => `if reached <= ${at} then ${step} end if;`).join('\n')}
    delete from carillon.version;
    insert into carillon.version values (${STEPS.length});
  end
$migration$`
