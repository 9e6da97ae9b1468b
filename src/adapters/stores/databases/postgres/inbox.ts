/** The task inbox on PostgreSQL. Its rows are the entries of slot 0, which no node holds, so it needs no schema change. */

import { fromLatin1, plainBytes, toLatin1 } from '../../../../lib/bytes.ts'
import type { InboxTable } from '../../../../ports/inbox.ts'
import { byteaArray, type Database, SYNCHRONOUS_COMMIT_SQL } from './database.ts'

/** A repeated insert writes again, so that its commit waits for the disk and for synchronous standbys. */
const INSERT_SQL = `insert into carillon.entries (place, key, value)
  select 0, $1, $2 from set_config('synchronous_commit', ${SYNCHRONOUS_COMMIT_SQL}, true)
  on conflict (place, key) do update set value = excluded.value`
const PAGE_SQL = 'select key, value from carillon.entries where place = 0 and key > $1 order by key limit $2'
const DELETE_SQL = 'delete from carillon.entries where place = 0 and key = any($1::bytea[])'

export function postgresInbox(database: Database): InboxTable {
  return {
    insert: async ({ id, bytes }) => void (await database.write(INSERT_SQL, [fromLatin1(id), bytes])),
    page: async (after, max) =>
      (await database.query(PAGE_SQL, [fromLatin1(after), max])).map(([key, value]) => ({
        id: toLatin1(key as Buffer),
        bytes: plainBytes(value as Buffer),
      })),
    delete: async ids => void (await database.write(DELETE_SQL, [byteaArray(ids.map(id => fromLatin1(id)))])),
  }
}
