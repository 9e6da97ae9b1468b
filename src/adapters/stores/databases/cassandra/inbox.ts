/**
 * The task inbox on Cassandra: one partition of the message table, without a TTL. That table purges tombstones after a
 * minute, so deleted rows do not slow down later reads. A row that a lagging replica restores is only read again.
 */

import { plainBytes } from '../../../../lib/bytes.ts'
import type { InboxTable } from '../../../../ports/inbox.ts'
import type { Cluster } from './cluster.ts'

const PARTITION = "box = 'inbox' and page = ''"
const INSERT_CQL = `update carillon_messages using ttl 0 set body = ? where ${PARTITION} and key = ?`
const PAGE_CQL = `select key, body from carillon_messages where ${PARTITION} and key > ? limit ?`
const DELETE_CQL = `delete from carillon_messages where ${PARTITION} and key = ?`
/** Fixed timestamps let a deletion win, even if the inserting process's clock is ahead. */
const [INSERTED_AT, DELETED_AT] = [1n, 2n]

export function cassandraInbox(cluster: Cluster): InboxTable {
  return {
    insert: ({ id, bytes }) => cluster.write([{ query: INSERT_CQL, params: [bytes, id] }], INSERTED_AT),
    page: async (after, max) => {
      const rows = await cluster.rows<{ key: string; body: Buffer }>({
        query: PAGE_CQL,
        params: [after, max],
      })
      return rows.map(({ key, body }) => ({ id: key, bytes: plainBytes(body) }))
    },
    delete: ids =>
      cluster.write(
        ids.map(id => ({ query: DELETE_CQL, params: [id] })),
        DELETED_AT,
      ),
  }
}
