/**
 * Reads and writes a slot's entries on PostgreSQL (see slots.ts and schema.ts).
 *
 * - A write is one atomic statement, which also checks the epoch and the previous write's mark
 *   (adapters/stores/databases/lease.ts). It includes only the last operation per key, because a statement can change a
 *   row only once.
 * - An unsynced write sets `synchronous_commit = off` for its transaction. The WAL is sequential, so a later synced
 *   write also makes it durable.
 * - After a lost response, the epoch is raised, so the write has either been applied or never will be. It is then
 *   replayed if necessary.
 */

import { plainBytes, toLatin1 } from '../../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, StoreOp } from '../../../../ports/store.ts'
import {
  type ConnectDatabase,
  type Entry,
  PAGE_BYTES,
  type SlotContext,
  type SlotEntries,
  type StatementOutcome,
} from '../database-store.ts'
import type { PasswordSource } from '../password.ts'
import { ReadBatcher } from '../read-batcher.ts'
import type { SequencedWrite, Statement } from '../recent-writes.ts'
import { byteaArray, Database, type QueryParameters, type Row } from './database.ts'
import { prepared, type Sql } from './prepared-statements.ts'
import { prepareSchema } from './schema.ts'
import { PostgresSlots } from './slots.ts'

/** Maximum values, or keys without values, per batched read. Larger batches would delay other reads. */
const BATCH_VALUES_MAX = 2000
const BATCH_KEYS_MAX = 20_000
/** Maximum keys deleted per statement. */
const KEYS_PER_CLEAR_MAX = 10_000

/** The row with the empty key stores the ID (mark) of the slot's last write. Real keys are never empty. */
const EMPTY_KEY = new Uint8Array(0)
const LAST_WRITE_ID_KEY_SQL = `''::bytea`

const SYNCHRONOUS_COMMIT_SQL = `case current_setting('synchronous_commit') when 'off' then 'on' else current_setting('synchronous_commit') end`
/**
 * Builds the CTE that guards every write. It returns a row only if the slot's lease epoch is $2 and the ID of its last
 * write is $3. The ID of the new write is $4 (see adapters/stores/databases/recent-writes.ts).
 */
const fenceCte = (sync: boolean): string =>
  `with mine as materialized (
     select set_config('synchronous_commit', ${sync ? SYNCHRONOUS_COMMIT_SQL : `'off'`}, true)
     from carillon.places where place = $1 and epoch = $2
     and (select value from carillon.entries where place = $1 and key = ${LAST_WRITE_ID_KEY_SQL}) = $3 for key share)`
const updateWriteIdCte = (sync: boolean): string =>
  `${fenceCte(sync)},
   next as (update carillon.entries set value = $4
     where place = $1 and key = ${LAST_WRITE_ID_KEY_SQL} and exists (select from mine) returning 1)`
const INSERT_ENTRIES_SQL = `insert into carillon.entries (place, key, value)`
const UPSERT_CLAUSE = 'on conflict (place, key) do update set value = excluded.value'

/** The write statements, by operation and sync mode. Each returns a row only if it was applied. */
const STATEMENTS = {
  nothing: bySyncMode(sync => prepared(`${updateWriteIdCte(sync)} select 1 from next`)),
  // A single put is the most common write, so one INSERT stores both the entry and the ID of the write.
  put: bySyncMode(sync =>
    prepared(`${fenceCte(sync)} ${INSERT_ENTRIES_SQL} select $1, key, value
      from mine, (values (${LAST_WRITE_ID_KEY_SQL}, $4::bytea), ($5, $6)) as given (key, value) ${UPSERT_CLAUSE} returning 1`),
  ),
  // The subquery forces one index lookup per deleted key. A plan for `key = any(...)` that was cached while the table
  // was small would scan the whole slot.
  all: bySyncMode(sync =>
    prepared(`${updateWriteIdCte(sync)},
      gone as (delete from carillon.entries where exists (select from next) and ctid = any(array(
        select (select ctid from carillon.entries e where e.place = $1 and e.key = deleted.key)
        from unnest($5::bytea[]) as deleted (key)))),
      here as (${INSERT_ENTRIES_SQL} select $1, key, value from unnest($6::bytea[], $7::bytea[]) as given (key, value)
        where exists (select from next) ${UPSERT_CLAUSE})
      select 1 from next`),
  ),
  clear: bySyncMode(
    sync => `${updateWriteIdCte(sync)},
      gone as (delete from carillon.entries where place = $1 and exists (select from next) and key in
        (select key from carillon.entries where place = $1 and key >= $5 and key < $6 order by key limit ${KEYS_PER_CLEAR_MAX})
        returning 1)
      select (select count(*) from gone) from next`,
  ),
}

/** The subquery forces one index lookup per key. A join could be planned as a scan of the whole slot. */
const READ_VALUES_SQL = prepared(
  `select null, (select value from carillon.entries e where e.place = $1 and e.key = wanted.key)
   from unnest($2::bytea[]) with ordinality as wanted (key, nr) order by nr`,
)

interface WriteStatement extends Statement {
  readonly kind: keyof typeof STATEMENTS
  /** The statement's parameters, copied from the caller's buffers. */
  readonly values: readonly Uint8Array[]
}

interface KeysPage extends KeyRange {
  readonly max: number
}

/**
 * Returns the ID of the slot's last write. Creates that row first if it is missing, as in a new slot or after a
 * rollback.
 */
const ENSURE_WRITE_ID_ROW_SQL = `${INSERT_ENTRIES_SQL} values ($1, ${LAST_WRITE_ID_KEY_SQL}, '') on conflict (place, key) do update set value = entries.value returning null, value`

export function postgresDatabase(url: string, password?: PasswordSource): ConnectDatabase {
  return async () => {
    const database = await Database.of(url, password)
    return {
      slots: new PostgresSlots(database),
      prepare: () => prepareSchema(database),
      entries: async context => {
        const [row] = await database.write(ENSURE_WRITE_ID_ROW_SQL, [context.lease.slot])
        return new PostgresEntries(database, context, lastWriteIdOf(row))
      },
      close: () => database.close(),
    }
  }
}

class PostgresEntries implements SlotEntries<WriteStatement> {
  readonly base: string
  readonly #database: Database
  readonly #context: SlotContext
  readonly #valueBatcher = new ReadBatcher<readonly Uint8Array[], Array<Uint8Array | undefined>>({
    read: lists => this.#valuesOf(lists),
    sizeOf: keys => keys.length,
    sizeMax: BATCH_VALUES_MAX,
  })
  readonly #keyBatchers = {
    ascending: this.#createKeyBatcher('asc'),
    descending: this.#createKeyBatcher('desc'),
  }

  constructor(database: Database, context: SlotContext, base: string) {
    this.#database = database
    this.#context = context
    this.base = base
  }

  prepareWrite(ops: readonly StoreOp[], sync: boolean): WriteStatement {
    const [only] = ops
    if (only === undefined) return createWriteStatement('nothing', sync, [])
    if (ops.length === 1 && only.type === 'put')
      return createWriteStatement('put', sync, [only.key.slice(), only.value.slice()])
    const last = new Map(ops.map(op => [toLatin1(op.key), op]))
    const puts = [...last.values()].filter(op => op.type === 'put')
    const deletes = [...last.values()].filter(op => op.type === 'del')
    const values = [deletes.map(({ key }) => key), puts.map(({ key }) => key), puts.map(({ value }) => value)]
    return createWriteStatement('all', sync, values.map(byteaArray))
  }

  prepareClear({ gte, lt }: KeyRange): WriteStatement {
    return createWriteStatement('clear', false, [gte.slice(), lt.slice()])
  }

  async execute(step: SequencedWrite<WriteStatement>): Promise<StatementOutcome | undefined> {
    const { sql, values } = this.#buildQuery(step)
    const [row] = await this.#database.write(sql, values)
    if (row === undefined) return undefined
    this.#database.noteWriteSucceeded()
    return Number(row[0]) < KEYS_PER_CLEAR_MAX ? 'done' : 'more'
  }

  executeAll(steps: readonly SequencedWrite<WriteStatement>[]): Promise<boolean> {
    return this.#database.writeAll([
      { sql: ENSURE_WRITE_ID_ROW_SQL, values: [this.#context.lease.slot] },
      ...steps.map((step, i) => this.#buildQuery({ ...step, sync: i === steps.length - 1 })),
    ])
  }

  async mark(): Promise<string> {
    const [row] = await this.#database.query(
      `select null, value from carillon.entries where place = $1 and key = ${LAST_WRITE_ID_KEY_SQL}`,
      [this.#context.lease.slot],
    )
    return lastWriteIdOf(row)
  }

  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#valueBatcher.load(keys)
  }

  async page({ gte, lt, reverse, values }: Required<CursorOptions>, max: number): Promise<Entry[]> {
    const keys = reverse ? this.#keyBatchers.descending : this.#keyBatchers.ascending
    const rows = await (values
      ? this.#read(pageStatement(reverse), [gte, lt, max])
      : keys.load({ gte, lt, max }))
    return rows.map(([key, value]) => [
      plainBytes(key as Buffer),
      values ? plainBytes(value as Buffer) : new Uint8Array(0),
    ])
  }

  async #valuesOf(
    lists: ReadonlyArray<readonly Uint8Array[]>,
  ): Promise<Array<Array<Uint8Array | undefined>>> {
    const rows = await this.#read(READ_VALUES_SQL, [byteaArray([EMPTY_KEY, ...lists.flat()])])
    const values = rows.map(([, value]) => (value === null ? undefined : plainBytes(value as Buffer)))
    return lists.map(keys => values.splice(0, keys.length))
  }

  #createKeyBatcher(order: 'asc' | 'desc'): ReadBatcher<KeysPage, Row[]> {
    return new ReadBatcher({
      read: pages => this.#keysOf(pages, order),
      sizeOf: ({ max }) => max,
      sizeMax: BATCH_KEYS_MAX,
    })
  }

  async #keysOf(pages: readonly KeysPage[], order: 'asc' | 'desc'): Promise<Row[][]> {
    const rows = await this.#read(
      `select ${LAST_WRITE_ID_KEY_SQL} as key, (select value from carillon.entries where place = $1 and key = ${LAST_WRITE_ID_KEY_SQL}), 0 as nr
       union all select key, null, nr::integer
       from unnest($2::bytea[], $3::bytea[], $4::integer[]) with ordinality as page (gte, lt, most, nr), lateral (
         select key from carillon.entries where place = $1 and key >= gte and key < lt order by key ${order} limit most) found
       order by nr, key ${order}`,
      [
        byteaArray(pages.map(({ gte }) => gte)),
        byteaArray(pages.map(({ lt }) => lt)),
        pages.map(({ max }) => String(max)),
      ],
    )
    const found = pages.map((): Row[] => [])
    for (const row of rows) found[Number(row[2]) - 1]?.push(row)
    return found
  }

  /**
   * Runs a query and returns all rows but the first. The first row holds the ID of the server's last write, which
   * reveals whether the server has lost writes.
   */
  #read(sql: Sql, values: QueryParameters): Promise<readonly Row[]> {
    const { lease, read } = this.#context
    return read(async () => {
      const [first, ...found] = await this.#database.query(sql, [lease.slot, ...values])
      return { mark: lastWriteIdOf(first), found }
    })
  }

  #buildQuery({ statement, before, mark, sync }: SequencedWrite<WriteStatement>): {
    sql: Sql
    values: QueryParameters
  } {
    const { slot, epoch } = this.#context.lease
    return {
      sql: STATEMENTS[statement.kind][`${sync}`],
      values: [slot, epoch, Buffer.from(before), Buffer.from(mark), ...statement.values],
    }
  }
}

function createWriteStatement(
  does: WriteStatement['kind'],
  sync: boolean,
  values: readonly Uint8Array[],
): WriteStatement {
  return { kind: does, sync, values, bytes: values.reduce((sum, { length }) => sum + length, 0) }
}

/** Extracts the ID of the last write from a row. The ID is empty before the slot's first write. */
function lastWriteIdOf(row: Row | undefined): string {
  return row?.[1] == null ? '' : String(row[1])
}

function bySyncMode(sql: (sync: boolean) => Sql): { readonly true: Sql; readonly false: Sql } {
  return { true: sql(true), false: sql(false) }
}

/**
 * Builds a query that returns the ID of the last write, followed by about PAGE_BYTES of entries. The first entry is
 * always included.
 */
function pageStatement(reverse: boolean): string {
  const order = `key ${reverse ? 'desc' : 'asc'}`
  return `select key, value from (
      select 0 as part, ${LAST_WRITE_ID_KEY_SQL} as key, (select value from carillon.entries where place = $1 and key = ${LAST_WRITE_ID_KEY_SQL}) as value
      union all select 1, key, value from (
        select key, value, sum(octet_length(value)) over (order by ${order}) - octet_length(value) as before
        from (select key, value from carillon.entries where place = $1 and key >= $2 and key < $3 order by ${order} limit $4) page) sized
      where before < ${PAGE_BYTES}) found
    order by part, ${order}`
}
