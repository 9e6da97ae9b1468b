/** Writes the tables behind the SQL views. Each call is one statement (docs/internals/sql-mirror.md#fencing). */

import { fromLatin1, toLatin1 } from '../../../../../lib/bytes.ts'
import type {
  ClearedBatch,
  SqlRow,
  SqlRowKey,
  SqlTableName,
  SqlTables,
} from '../../../../../ports/sql-tables.ts'
import type { Lease } from '../../lease.ts'
import { byteaArray, type Database, type QueryParameters, type Row } from '../database.ts'
import { withoutRejectedEscapes } from './jsonb.ts'
import { COLUMNS, columnNamesOf } from './schema.ts'

const NO_DOCUMENT = new Uint8Array(0)
const CLEAR_ROWS_MAX = 5000

/**
 * Builds the CTEs that guard every change. $1 is the slot, $2 the lease token, $3 the number of the last acknowledged
 * statement (or 0), and $4 the number of this statement. `turn` has a row only if the statement may apply.
 */
const guardSql = (syncedAt: string): string => `with turn as (
    insert into carillon.sql_writers as w (place, writer, seq)
    select place, token, $4::bigint from carillon.places, set_config('synchronous_commit', 'off', true)
    where place = $1 and token = $2 and ($3::bigint = 0 or exists (select from carillon.sql_writers where writer = $2))
    on conflict (place) do update set writer = $2, seq = $4, synced_at = ${syncedAt}
    where case when w.writer = $2 then w.seq >= $3 and w.seq < $4 else $3 = 0 end returning 1)`
const HELD_SQL = `held as materialized (
    select range from carillon.sql_ranges where writer = $2 and exists (select from turn) order by range for share)`
const RESULT_SQL = 'select array(select range from held) from turn'

/** Adds a row for every range, so that `sql_status` notices a range without a writer. */
const CLAIM_SQL = `${guardSql('null')},
  claimed as (insert into carillon.sql_ranges (range, writer)
    select range, case when range = any($5::integer[]) then $2 end from turn, generate_series(0, $6::integer - 1) range
    on conflict (range) do update set writer = $2 where excluded.writer = $2 returning range, writer),
  held as (select range from claimed where writer = $2 union select range from carillon.sql_ranges where writer = $2)
  ${RESULT_SQL}`

const CONFIRM_SQL = `${guardSql(`now() - $6::float8 * interval '1 ms'`)},
  released as (update carillon.sql_ranges set writer = null
    where writer = $2 and range <> all($5::integer[]) and exists (select from turn)),
  held as (select range from carillon.sql_ranges where writer = $2 and range = any($5))
  ${RESULT_SQL}`

const WRITE_SQL = { tasks: writeSql('tasks'), runs: writeSql('runs') }

export class PostgresSqlTables implements SqlTables {
  readonly #database: Database
  readonly #lease: Pick<Lease, 'slot' | 'token'>
  #sentSeq = 0
  #acknowledgedSeq = 0

  constructor(database: Database, lease: Pick<Lease, 'slot' | 'token'>) {
    this.#database = database
    this.#lease = lease
  }

  claim(ranges: readonly number[], count: number): Promise<readonly number[]> {
    return this.#change(CLAIM_SQL, [`{${ranges}}`, count])
  }

  confirm(ranges: readonly number[], lagMs: number): Promise<readonly number[]> {
    return this.#change(CONFIRM_SQL, [`{${ranges}}`, lagMs])
  }

  write(
    table: SqlTableName,
    rows: readonly SqlRow[],
    deleted: readonly SqlRowKey[],
  ): Promise<readonly number[]> {
    const documentsOf = (name: string): Uint8Array[] =>
      rows.map(({ documents: { [name]: json } }) =>
        json === undefined ? NO_DOCUMENT : withoutRejectedEscapes(json),
      )
    return this.#change(WRITE_SQL[table], [
      byteaArray(deleted.map(({ key }) => fromLatin1(key))),
      byteaArray(rows.map(({ key }) => fromLatin1(key))),
      JSON.stringify(rows.map(({ range, digest, fields }) => ({ range, digest, ...fields }))),
      ...Object.keys(COLUMNS[table].documents).map(name => byteaArray(documentsOf(name))),
    ])
  }

  async clearDocuments(table: SqlTableName, from: string): Promise<ClearedBatch> {
    const [held = [], last] = await this.#guarded(clearSql(table), [fromLatin1(from)])
    return { held: held as number[], last: last instanceof Uint8Array ? toLatin1(last) : undefined }
  }

  async digests(
    table: SqlTableName,
    from: string,
    to: string,
    max: number,
  ): Promise<Array<[string, string]>> {
    const rows = await this.#database.background(
      `select entry, digest from carillon.sql_${table} where entry >= $1 and entry < $2 order by entry limit $3`,
      [fromLatin1(from), fromLatin1(to), max],
    )
    return rows.map(([entry, digest]) => [toLatin1(entry as Buffer), digest as string])
  }

  async #change(sql: string, values: QueryParameters): Promise<readonly number[]> {
    const [held = []] = await this.#guarded(sql, values)
    return held as number[]
  }

  /** Returns the statement's row, which is empty if the guard rejected the statement. */
  async #guarded(sql: string, values: QueryParameters): Promise<Row> {
    const { slot, token } = this.#lease
    const seq = ++this.#sentSeq
    const [row] = await this.#database.background(sql, [slot, token, this.#acknowledgedSeq, seq, ...values])
    this.#acknowledgedSeq = row === undefined ? 0 : seq
    return row ?? []
  }
}

/** $5 is the first key. The digest is cleared too, because it is derived from the documents. */
function clearSql(table: SqlTableName): string {
  const documents = Object.keys(COLUMNS[table].documents)
  return `${guardSql('w.synced_at')}, ${HELD_SQL},
    batch as materialized (select ctid as address, entry, num_nonnulls(${documents}) > 0 as has_documents
      from carillon.sql_${table} where entry >= $5 order by entry limit ${CLEAR_ROWS_MAX}),
    cleared as (update carillon.sql_${table} set digest = '', ${documents.map(name => `${name} = null`)}
      where ctid = any(array(select address from batch where has_documents)) and range = any(array(select range from held)))
    select array(select range from held), (select entry from batch order by entry offset ${CLEAR_ROWS_MAX - 1}) from turn`
}

/** $5 has the deleted keys, $6 the keys of the rows and $7 their fields. Each further parameter is a document column. */
function writeSql(table: SqlTableName): string {
  const fields = Object.entries(COLUMNS[table].fields)
  const documents = Object.entries(COLUMNS[table].documents)
  const names = ['range', 'digest', ...columnNamesOf(table)]
  const fieldTypes = fields.map(([name, type]) => `${name} ${type === 'timestamptz' ? 'float8' : type}`)
  const values = [
    ...fields.map(([name, type]) => (type === 'timestamptz' ? `to_timestamp(${name} / 1000)` : name)),
    ...documents.map(
      ([name, type]) => `carillon.sql_json(nullif(${name}, ''))${type === 'text' ? ` #>> '{}'` : ''}`,
    ),
  ]
  return `${guardSql('w.synced_at')}, ${HELD_SQL},
    gone as (delete from carillon.sql_${table} where range = any(array(select range from held)) and ctid = any(array(
      select (select ctid from carillon.sql_${table} t where t.entry = deleted.entry) from unnest($5::bytea[]) deleted (entry)))),
    here as (insert into carillon.sql_${table} as t (entry, ${names})
      select entry, range, digest, ${values}
      from rows from (unnest($6::bytea[]), json_to_recordset($7::json) as (range integer, digest text, ${fieldTypes}),
        ${documents.map((_, i) => `unnest($${8 + i}::bytea[])`)}) as given (entry, ${names})
      where range = any(array(select range from held))
      on conflict (entry) do update set ${names.map(name => `${name} = excluded.${name}`)} where t.digest <> excluded.digest)
    ${RESULT_SQL}`
}
