/**
 * The task inbox on Cassandra: one partition of the message table, without a TTL. That table purges tombstones after a
 * minute, so deleted rows do not slow down later reads.
 *
 * A replica that has missed a deletion for longer restores the row. Each deletion therefore leaves a receipt in a
 * partition of its own, and a row with a receipt is deleted again instead of being listed.
 */

import { plainBytes } from '../../../../lib/bytes.ts'
import { DEFERRED_ROW_PREFIX } from '../../../../model/wire/inbox-row.ts'
import type { InboxRow, InboxTable } from '../../../../ports/inbox.ts'
import type { Cluster } from './cluster.ts'

const PARTITION = "box = 'inbox' and page = ''"
const INSERT_CQL = `update carillon_messages using ttl 0 set body = ? where ${PARTITION} and key = ?`
const PAGE_CQL = `select key, body from carillon_messages where ${PARTITION} and key > ? limit ?`
const DELETE_CQL = `delete from carillon_messages where ${PARTITION} and key = ?`
/** Cassandra's default `gc_grace_seconds`. A replica that is down for longer must be rebuilt. */
const RECEIPT_TTL_SECONDS = 864_000
const INSERT_RECEIPT_CQL = `insert into carillon_messages (box, page, key) values ('inbox-deleted', ?, '') using ttl ${RECEIPT_TTL_SECONDS}`
const RECEIPTS_CQL = "select page from carillon_messages where box = 'inbox-deleted' and page in ?"
/** Fixed timestamps let a deletion win, even if the inserting process's clock is ahead. */
const [INSERTED_AT, DELETED_AT] = [1n, 2n]

export function cassandraInbox(cluster: Cluster): InboxTable {
  const write = (query: string, ids: readonly string[]): Promise<void> =>
    cluster.write(
      ids.map(id => ({ query, params: [id] })),
      DELETED_AT,
    )
  const page = async (after: string, max: number): Promise<InboxRow[]> => {
    const rows = await cluster.rows<{ key: string; body: Buffer }>({ query: PAGE_CQL, params: [after, max] })
    const listed = rows.map(({ key, body }) => ({ id: key, bytes: plainBytes(body) }))
    const restored = await deletedAmong(cluster, listed.map(({ id }) => id).filter(needsReceipt))
    if (restored.length === 0) return listed
    await write(DELETE_CQL, restored)
    const kept = listed.filter(({ id }) => !restored.includes(id))
    return [...kept, ...(await page((listed.at(-1) as InboxRow).id, max - kept.length))]
  }
  return {
    insert: ({ id, bytes }) => cluster.write([{ query: INSERT_CQL, params: [bytes, id] }], INSERTED_AT),
    page,
    delete: async ids => {
      // A batch may write to only one partition.
      await Promise.all(ids.filter(needsReceipt).map(id => write(INSERT_RECEIPT_CQL, [id])))
      await write(DELETE_CQL, ids)
    },
  }
}

/** The record of a plain task outlasts its row, so the task is not created again. */
function needsReceipt(id: string): boolean {
  return id.startsWith(DEFERRED_ROW_PREFIX)
}

async function deletedAmong(cluster: Cluster, ids: readonly string[]): Promise<string[]> {
  if (ids.length === 0) return []
  const receipts = await cluster.rows<{ page: string }>({ query: RECEIPTS_CQL, params: [ids] })
  return receipts.map(({ page }) => page)
}
