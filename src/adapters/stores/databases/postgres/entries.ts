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
import type { Lease } from '../lease.ts'
import type { PasswordSource } from '../password.ts'
import { ReadBatcher } from '../read-batcher.ts'
import type { SequencedWrite, Statement } from '../recent-writes.ts'
import { byteaArray, Database, type QueryParameters, type Row, SYNCHRONOUS_COMMIT_SQL } from './database.ts'
import { postgresInbox } from './inbox.ts'
import { prepared, type Sql } from './prepared-statements.ts'
import { prepareSchema } from './schema.ts'
import { PostgresSlots } from './slots.ts'
import { PostgresSpace } from './space.ts'
import { ADOPT_WRITE_ID_SQL, lastWriteIdSql, writeIdKey, writeIdRowSql } from './write-id.ts'

/** Maximum values, or keys without values, per batched read. Larger batches would delay other reads. */
const BATCH_VALUES_MAX = 2000
const BATCH_KEYS_MAX = 20_000
/** Maximum keys deleted per statement. */
const KEYS_PER_CLEAR_MAX = 10_000

const LAST_WRITE_ID_SQL = lastWriteIdSql('$1')

/**
 * Builds the CTEs that guard every write. `next` has a row only if the slot's lease epoch is $2 and the ID of its last
 * write is $3. The ID of the new write is $4, and is stored under the key $5 (write-id.ts).
 *
 * While any transaction stays open, the server retains one version of the slot's row per lease renewal, and an index
 * lookup visits them all. A write therefore first tries the physical location $6, at which the previous write found the
 * row. Adding 0 keeps the planner from using an index for that try.
 */
const updateWriteIdCte = (sync: boolean): string =>
  `with unmoved as materialized (
     select ctid as location from carillon.places where ctid = $6::tid and place + 0 = $1 and epoch + 0 = $2 for key share),
   moved as materialized (
     select ctid from carillon.places where place = $1 and epoch = $2 and not exists (select from unmoved) for key share),
   mine as materialized (
     select location, set_config('synchronous_commit', ${sync ? SYNCHRONOUS_COMMIT_SQL : `'off'`}, true)
     from (table unmoved union all table moved) found),
   next as (update carillon.entries set value = $4, key = $5
     where ctid = ${writeIdRowSql('ctid', '$1')} and value = $3 and exists (select from mine) returning 1)`
const SLOT_ROW_SQL = '(select location::text from mine)'
const INSERT_ENTRIES_SQL = `insert into carillon.entries (place, key, value)`
const UPSERT_CLAUSE = 'on conflict (place, key) do update set value = excluded.value'

/** The write statements, by operation and sync mode. Each returns a row only if it was applied. */
const STATEMENTS = {
  nothing: bySyncMode(sync => prepared(`${updateWriteIdCte(sync)} select 1, ${SLOT_ROW_SQL} from next`)),
  put: bySyncMode(sync =>
    prepared(
      `${updateWriteIdCte(sync)} ${INSERT_ENTRIES_SQL} select $1, $7, $8 from next ${UPSERT_CLAUSE} returning 1, ${SLOT_ROW_SQL}`,
    ),
  ),
  // The subquery forces one index lookup per deleted key. A plan for `key = any(...)` that was cached while the table
  // was small would scan the whole slot.
  all: bySyncMode(sync =>
    prepared(`${updateWriteIdCte(sync)},
      gone as (delete from carillon.entries where exists (select from next) and ctid = any(array(
        select (select ctid from carillon.entries e where e.place = $1 and e.key = deleted.key)
        from unnest($7::bytea[]) as deleted (key)))),
      here as (${INSERT_ENTRIES_SQL} select $1, key, value from unnest($8::bytea[], $9::bytea[]) as given (key, value)
        where exists (select from next) ${UPSERT_CLAUSE})
      select 1, ${SLOT_ROW_SQL} from next`),
  ),
  clear: bySyncMode(
    sync => `${updateWriteIdCte(sync)},
      gone as (delete from carillon.entries where place = $1 and exists (select from next) and key in
        (select key from carillon.entries where place = $1 and key >= $7 and key < $8 order by key limit ${KEYS_PER_CLEAR_MAX})
        returning 1)
      select (select count(*) from gone), ${SLOT_ROW_SQL} from next`,
  ),
}

/** The subquery forces one index lookup per key. A join could be planned as a scan of the whole slot. */
const READ_VALUES_SQL = prepared(
  `select 0 as nr, ${LAST_WRITE_ID_SQL}
   union all select nr, (select value from carillon.entries e where e.place = $1 and e.key = wanted.key)
   from unnest($2::bytea[]) with ordinality as wanted (key, nr) order by nr`,
)

const PAGES_SQL = {
  keys: { asc: pagesStatement(false, 'asc'), desc: pagesStatement(false, 'desc') },
  entries: { asc: pagesStatement(true, 'asc'), desc: pagesStatement(true, 'desc') },
}

interface WriteStatement extends Statement {
  readonly kind: keyof typeof STATEMENTS
  /** The statement's parameters, copied from the caller's buffers. */
  readonly values: readonly Uint8Array[]
}

interface PageQuery extends KeyRange {
  readonly max: number
}

export function postgresDatabase(url: string, password?: PasswordSource): ConnectDatabase {
  return async () => {
    const database = await Database.of(url, password)
    let hasSqlViews = false
    return {
      slots: new PostgresSlots(database),
      prepare: async () => {
        ;({ hasSqlViews } = await prepareSchema(database))
      },
      sql: {
        create: async () => {
          if (!hasSqlViews) await (await import('./sql/schema.ts')).createSqlViews(database)
        },
        tables: async lease => new (await import('./sql/tables.ts')).PostgresSqlTables(database, lease),
        eraser: async () => {
          if (!hasSqlViews) return undefined
          const { eraseSqlRows } = await import('./sql/erase.ts')
          return ranges => eraseSqlRows(database, ranges)
        },
      },
      inbox: postgresInbox(database),
      space: new PostgresSpace(database),
      entries: async context => {
        const row = await adoptWriteId(database, context.lease)
        if (row === undefined) throw await context.lease.markLost()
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
  readonly #pageBatchers = new Map<Sql, ReadBatcher<PageQuery, Row[]>>()
  /** The `ctid` of the slot's row at the last write. It may be outdated. */
  #slotRow = '(0,1)'
  readonly fillsPages = true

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
    this.#slotRow = String(row[1])
    this.#database.noteWriteSucceeded()
    return Number(row[0]) < KEYS_PER_CLEAR_MAX ? 'done' : 'more'
  }

  /**
   * Uses no transaction, because a pooler in statement mode forbids BEGIN. An interrupted replay leaves a consistent
   * earlier state, from which the next replay continues.
   */
  async executeAll(steps: readonly SequencedWrite<WriteStatement>[]): Promise<boolean> {
    // A rollback may have undone the adoption.
    await adoptWriteId(this.#database, this.#context.lease)
    for (const [i, step] of steps.entries())
      if ((await this.execute({ ...step, sync: i === steps.length - 1 })) === undefined) return false
    return true
  }

  async mark(): Promise<string> {
    const [row] = await this.#database.query(`select null, ${LAST_WRITE_ID_SQL}`, [this.#context.lease.slot])
    return lastWriteIdOf(row)
  }

  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#valueBatcher.load(keys)
  }

  async page({ gte, lt, reverse, values }: Required<CursorOptions>, max: number): Promise<Entry[]> {
    const sql = PAGES_SQL[values ? 'entries' : 'keys'][reverse ? 'desc' : 'asc']
    const batcher =
      this.#pageBatchers.get(sql) ??
      new ReadBatcher<PageQuery, Row[]>({
        read: pages => this.#readPages(sql, pages),
        sizeOf: page => page.max,
        sizeMax: values ? BATCH_VALUES_MAX : BATCH_KEYS_MAX,
      })
    this.#pageBatchers.set(sql, batcher)
    const rows = await batcher.load({ gte, lt, max })
    return rows.map(([key, value]) => [
      plainBytes(key as Buffer),
      values ? plainBytes(value as Buffer) : new Uint8Array(0),
    ])
  }

  async #valuesOf(
    lists: ReadonlyArray<readonly Uint8Array[]>,
  ): Promise<Array<Array<Uint8Array | undefined>>> {
    const rows = await this.#read(READ_VALUES_SQL, [byteaArray(lists.flat())])
    const values = rows.map(([, value]) => (value === null ? undefined : plainBytes(value as Buffer)))
    return lists.map(keys => values.splice(0, keys.length))
  }

  async #readPages(sql: Sql, pages: readonly PageQuery[]): Promise<Row[][]> {
    const rows = await this.#read(sql, [
      byteaArray(pages.map(({ gte }) => gte)),
      byteaArray(pages.map(({ lt }) => lt)),
      pages.map(({ max }) => String(max)),
    ])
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

  #buildQuery({ statement, number, before, mark, sync }: SequencedWrite<WriteStatement>): {
    sql: Sql
    values: QueryParameters
  } {
    const { slot, epoch } = this.#context.lease
    return {
      sql: STATEMENTS[statement.kind][`${sync}`],
      values: [
        slot,
        epoch,
        Buffer.from(before),
        Buffer.from(mark),
        writeIdKey(epoch, number),
        this.#slotRow,
        ...statement.values,
      ],
    }
  }
}

async function adoptWriteId(database: Database, { slot, epoch }: Lease): Promise<Row | undefined> {
  return (await database.write(ADOPT_WRITE_ID_SQL, [slot, epoch, writeIdKey(epoch, 0)]))[0]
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
 * Builds a query that returns the ID of the last write, followed by several pages. A page with values has about
 * PAGE_BYTES, and always includes its first entry.
 */
function pagesStatement(hasValues: boolean, order: 'asc' | 'desc'): string {
  const page = `select key, ${hasValues ? 'value' : 'null::bytea as value'} from carillon.entries
    where place = $1 and key >= gte and key < lt order by key ${order} limit most`
  const sizedPage = `select key, value from (
      select key, value, sum(octet_length(value)) over (order by key ${order}) - octet_length(value) as before
      from (${page}) unsized) sized
    where before < ${PAGE_BYTES}`
  return `select ''::bytea as key, ${LAST_WRITE_ID_SQL}, 0 as nr
    union all select key, value, nr::integer
    from unnest($2::bytea[], $3::bytea[], $4::integer[]) with ordinality as page (gte, lt, most, nr),
      lateral (${hasValues ? sizedPage : page}) found
    order by nr, key ${order}`
}
