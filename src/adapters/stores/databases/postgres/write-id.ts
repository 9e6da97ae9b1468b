/**
 * SQL for the row that stores the ID (mark) of a slot's last write (../recent-writes.ts).
 *
 * Every write updates this row. While any transaction in the database stays open, the server retains all versions of a
 * row, and a lookup by key visits them all. The row therefore moves to a greater key every few writes, and is found as
 * the last row of `place = -slot` in `carillon.entries`.
 *
 * Versions up to 0.6.1 leave the ID under the slot's empty key, which real entries never use. A holder takes the ID from
 * there when it acquires the slot.
 */

/** A move adds an index entry, whereas an update in place does not. A lookup visits at most this many versions. */
const WRITES_PER_KEY = 16

/** Returns the row's key for a write. Keys ascend, because each holder and each replay has a greater epoch. */
export function writeIdKey(epoch: string, writeNumber: number): Buffer {
  const key = Buffer.allocUnsafe(16)
  key.writeBigUInt64BE(BigInt(epoch))
  key.writeBigUInt64BE(BigInt(Math.floor(writeNumber / WRITES_PER_KEY)), 8)
  return key
}

/** Returns a subquery for a column of the row. `slot` is an SQL expression. */
export function writeIdRowSql(column: 'ctid' | 'value', slot: string): string {
  return `(select ${column} from carillon.entries where place = -${slot}::integer order by key desc limit 1)`
}

/** Returns an expression for the ID of the slot's last write, by a holder of any release. */
export function lastWriteIdSql(slot: string): string {
  return `coalesce((select nullif(value, '') from carillon.entries where place = ${slot} and key = ''), ${writeIdRowSql('value', slot)})`
}

/**
 * Creates the row for slot $1 under the key $3, and returns the ID in its second column. Does nothing unless the slot's
 * epoch is $2.
 */
export const ADOPT_WRITE_ID_SQL = `with mine as materialized (select from carillon.places where place = $1 and epoch = $2 for key share),
    handed as (delete from carillon.entries where place = $1 and key = '' and exists (select from mine) returning value),
    moved as (delete from carillon.entries where ctid = ${writeIdRowSql('ctid', '$1')} and exists (select from mine) returning value)
  insert into carillon.entries (place, key, value) select -$1, $3, coalesce(nullif(handed.value, ''), moved.value, '')
  from mine left join handed on true left join moved on true returning null, value`
