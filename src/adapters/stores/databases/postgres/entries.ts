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
  type Connect,
  type Entry,
  type Outcome,
  PAGE_BYTES,
  type SlotContext,
  type SlotEntries,
} from '../database-store.ts'
import { ReadBatcher } from '../read-batcher.ts'
import type { SequencedWrite, Statement } from '../recent-writes.ts'
import { byteaArray, Database, type Row, type Values } from './database.ts'
import { prepareSchema } from './schema.ts'
import { PostgresSlots } from './slots.ts'

/** Maximum values, or keys without values, per batched read. Larger batches would delay other reads. */
const BATCH_VALUES_MAX = 2000
const BATCH_KEYS_MAX = 20_000
/** Maximum keys deleted per statement. */
const CLEARED_MAX = 10_000

/** The row with the empty key stores the ID (mark) of the slot's last write. Real keys are never empty. */
const NO_KEY = new Uint8Array(0)
const MARK_KEY = `''::bytea`

const SYNC = `case current_setting('synchronous_commit') when 'off' then 'on' else current_setting('synchronous_commit') end`
/**
 * Builds the CTE that guards every write. It returns a row only if the slot's lease epoch is $2 and the ID of its last
 * write is $3. The ID of the new write is $4 (see adapters/stores/databases/recent-writes.ts).
 */
const fenceCte = (sync: boolean): string =>
  `with mine as materialized (
     select set_config('synchronous_commit', ${sync ? SYNC : `'off'`}, true)
     from carillon.places where place = $1 and epoch = $2
     and (select value from carillon.entries where place = $1 and key = ${MARK_KEY}) = $3 for key share)`
const advanceMarkCte = (sync: boolean): string =>
  `${fenceCte(sync)},
   next as (update carillon.entries set value = $4
     where place = $1 and key = ${MARK_KEY} and exists (select from mine) returning 1)`
const PUT = `insert into carillon.entries (place, key, value)`
const REPLACE = 'on conflict (place, key) do update set value = excluded.value'

/** The write statements, by operation and sync mode. Each returns a row only if it was applied. */
const STATEMENTS = {
  nothing: bySyncMode(sync => `${advanceMarkCte(sync)} select 1 from next`),
  // A single put is the most common write, so one INSERT stores both the entry and the ID of the write.
  put: bySyncMode(
    sync => `${fenceCte(sync)} ${PUT} select $1, key, value
      from mine, (values (${MARK_KEY}, $4::bytea), ($5, $6)) as given (key, value) ${REPLACE} returning 1`,
  ),
  all: bySyncMode(
    sync => `${advanceMarkCte(sync)},
      gone as (delete from carillon.entries
        where place = $1 and key = any($5::bytea[]) and exists (select from next)),
      here as (${PUT} select $1, key, value from unnest($6::bytea[], $7::bytea[]) as given (key, value)
        where exists (select from next) ${REPLACE})
      select 1 from next`,
  ),
  clear: bySyncMode(
    sync => `${advanceMarkCte(sync)},
      gone as (delete from carillon.entries where place = $1 and exists (select from next) and key in
        (select key from carillon.entries where place = $1 and key >= $5 and key < $6 order by key limit ${CLEARED_MAX})
        returning 1)
      select (select count(*) from gone) from next`,
  ),
}

interface Change extends Statement {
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
const ENSURE_MARK = `${PUT} values ($1, ${MARK_KEY}, '') on conflict (place, key) do update set value = entries.value returning null, value`

export function postgresDatabase(url: string): Connect {
  return async () => {
    const database = await Database.of(url)
    return {
      slots: new PostgresSlots(database),
      prepare: () => prepareSchema(database),
      entries: async context => {
        const [row] = await database.write(ENSURE_MARK, [context.lease.slot])
        return new PostgresEntries(database, context, markIn(row))
      },
      close: () => database.close(),
    }
  }
}

class PostgresEntries implements SlotEntries<Change> {
  readonly base: string
  readonly #database: Database
  readonly #context: SlotContext
  readonly #values = new ReadBatcher<readonly Uint8Array[], Array<Uint8Array | undefined>>({
    read: lists => this.#valuesOf(lists),
    sizeOf: keys => keys.length,
    sizeMax: BATCH_VALUES_MAX,
  })
  readonly #keys = { ascending: this.#createKeyBatcher('asc'), descending: this.#createKeyBatcher('desc') }

  constructor(database: Database, context: SlotContext, base: string) {
    this.#database = database
    this.#context = context
    this.base = base
  }

  prepareWrite(ops: readonly StoreOp[], sync: boolean): Change {
    const [only] = ops
    if (only === undefined) return changeOf('nothing', sync, [])
    if (ops.length === 1 && only.type === 'put')
      return changeOf('put', sync, [only.key.slice(), only.value.slice()])
    const last = new Map(ops.map(op => [toLatin1(op.key), op]))
    const puts = [...last.values()].filter(op => op.type === 'put')
    const deletes = [...last.values()].filter(op => op.type === 'del')
    const values = [deletes.map(({ key }) => key), puts.map(({ key }) => key), puts.map(({ value }) => value)]
    return changeOf('all', sync, values.map(byteaArray))
  }

  prepareClear({ gte, lt }: KeyRange): Change {
    return changeOf('clear', false, [gte.slice(), lt.slice()])
  }

  async execute(step: SequencedWrite<Change>): Promise<Outcome | undefined> {
    const { text, values } = this.#textOf(step)
    const [row] = await this.#database.write(text, values)
    if (row === undefined) return undefined
    this.#database.noteWriteSucceeded()
    return Number(row[0]) < CLEARED_MAX ? 'done' : 'more'
  }

  executeAll(steps: readonly SequencedWrite<Change>[]): Promise<boolean> {
    return this.#database.writeAll([
      { text: ENSURE_MARK, values: [this.#context.lease.slot] },
      ...steps.map((step, i) => this.#textOf({ ...step, sync: i === steps.length - 1 })),
    ])
  }

  async mark(): Promise<string> {
    const [row] = await this.#database.query(
      `select null, value from carillon.entries where place = $1 and key = ${MARK_KEY}`,
      [this.#context.lease.slot],
    )
    return markIn(row)
  }

  values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#values.load(keys)
  }

  async page({ gte, lt, reverse, values }: Required<CursorOptions>, max: number): Promise<Entry[]> {
    const keys = reverse ? this.#keys.descending : this.#keys.ascending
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
    const rows = await this.#read(
      `select null, value from unnest($2::bytea[]) with ordinality as wanted (key, nr)
       left join carillon.entries e on e.place = $1 and e.key = wanted.key order by nr`,
      [byteaArray([NO_KEY, ...lists.flat()])],
    )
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
      `select ${MARK_KEY} as key, (select value from carillon.entries where place = $1 and key = ${MARK_KEY}), 0 as nr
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
  #read(text: string, values: Values): Promise<readonly Row[]> {
    const { lease, read } = this.#context
    return read(async () => {
      const [first, ...found] = await this.#database.query(text, [lease.slot, ...values])
      return { mark: markIn(first), found }
    })
  }

  #textOf({ statement, before, mark, sync }: SequencedWrite<Change>): { text: string; values: Values } {
    const { slot, epoch } = this.#context.lease
    return {
      text: STATEMENTS[statement.kind][`${sync}`],
      values: [slot, epoch, Buffer.from(before), Buffer.from(mark), ...statement.values],
    }
  }
}

function changeOf(does: Change['kind'], sync: boolean, values: readonly Uint8Array[]): Change {
  return { kind: does, sync, values, bytes: values.reduce((sum, { length }) => sum + length, 0) }
}

/** Extracts the ID of the last write from a row. The ID is empty before the slot's first write. */
function markIn(row: Row | undefined): string {
  return row?.[1] == null ? '' : String(row[1])
}

function bySyncMode(text: (sync: boolean) => string): { readonly true: string; readonly false: string } {
  return { true: text(true), false: text(false) }
}

/**
 * Builds a query that returns the ID of the last write, followed by about PAGE_BYTES of entries. The first entry is
 * always included.
 */
function pageStatement(reverse: boolean): string {
  const order = `key ${reverse ? 'desc' : 'asc'}`
  return `select key, value from (
      select 0 as part, ${MARK_KEY} as key, (select value from carillon.entries where place = $1 and key = ${MARK_KEY}) as value
      union all select 1, key, value from (
        select key, value, sum(octet_length(value)) over (order by ${order}) - octet_length(value) as before
        from (select key, value from carillon.entries where place = $1 and key >= $2 and key < $3 order by ${order} limit $4) page) sized
      where before < ${PAGE_BYTES}) found
    order by part, ${order}`
}
