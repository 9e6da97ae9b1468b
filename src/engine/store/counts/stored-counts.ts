/**
 * The number of records in the index by handler, partition and state, and the stored form of those numbers.
 *
 * Each handler has one numbered row, so a flush rewrites only the handlers that it changes. A header has the number of
 * rows, and shows whether the rows are valid. A store that has never indexed a task has neither.
 */

import { InvariantError } from '../../../errors.ts'
import { toChecksummedJson, tryParseChecksummedJson } from '../../../lib/checksum.ts'
import { QUEUE_STATES, type QueueState } from '../../../model/task/controls/queues.ts'
import { NO_BYTES } from '../../../model/task/record.ts'
import type { CountGroup } from '../../../model/task/states.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { COUNTS_HEADER_KEY, countsRowKey } from '../keys.ts'
import type { RetryingStore } from '../retrying-store.ts'

/** The counts are valid only while the store has the same values. */
interface Validity {
  /** From the store's metadata. It changes after a version before 0.5.0 has opened the store. */
  readonly summariesFrom: number | undefined
  /** From the store's metadata. It changes after a version up to 0.6.0 has opened the store. */
  readonly lanesFrom: number | undefined
  /** Joining a mesh changes the partitions. */
  readonly replicated: boolean
}

interface Header extends Validity {
  readonly rows: number
  /** The number of counted states, on which the cell numbers depend. */
  readonly states: number
}

interface Row {
  readonly number: number
  readonly name: string
  /** The counts other than zero, by `cellOf`. */
  readonly cells: Map<number, number>
}

type StoredRow = readonly [name: string, cells: ReadonlyArray<readonly [cell: number, count: number]>]

/** These rows are requested together with the header, so most stores need a single read. */
const PREFETCHED_ROWS = 32

/** After this write, `load` fails until the next counts are written. */
export const INVALIDATE_COUNTS: StoreOp = { type: 'put', key: COUNTS_HEADER_KEY, value: NO_BYTES }

export class StoredCounts {
  readonly #validity: Validity
  readonly #rows = new Map<string, Row>()
  readonly #changedRows = new Set<Row>()
  readonly #freeNumbers: number[] = []

  constructor(validity: Validity) {
    this.#validity = validity
  }

  /** Returns false and loads nothing if the stored counts are missing, outdated or corrupt. */
  async load(store: Pick<RetryingStore, 'getMany'>): Promise<boolean> {
    const { summariesFrom, lanesFrom, replicated } = this.#validity
    const [value, ...prefetched] = await store.getMany([COUNTS_HEADER_KEY, ...rowKeys(PREFETCHED_ROWS)])
    if (value === undefined) return summariesFrom === 1 && lanesFrom === 1
    const header = tryParseChecksummedJson<Header>(value)
    if (header?.replicated !== replicated || header.summariesFrom !== summariesFrom) return false
    if (header.lanesFrom !== lanesFrom || header.states !== QUEUE_STATES.length) return false
    const values =
      header.rows > PREFETCHED_ROWS
        ? await store.getMany(rowKeys(header.rows))
        : prefetched.slice(0, header.rows)
    const rows = values.map(each => tryParseChecksummedJson<StoredRow>(each))
    if (rows.some((row, number) => row === undefined && values[number] !== undefined)) return false
    for (const [number, row] of rows.entries()) {
      if (row === undefined) this.#freeNumbers.push(number)
      else this.#rows.set(row[0], { number, name: row[0], cells: new Map(row[1]) })
    }
    return true
  }

  *entries(): Generator<readonly [partition: number, group: CountGroup, count: number]> {
    for (const { name, cells } of this.#rows.values())
      for (const [cell, count] of cells) yield [partitionOf(cell), { name, state: stateOf(cell) }, count]
  }

  has(partition: number, { name, state }: CountGroup): boolean {
    return this.#rows.get(name)?.cells.has(cellOf(partition, state)) === true
  }

  /** Returns the sum over all handlers. */
  total(partition: number, state: QueueState): number {
    const cell = cellOf(partition, state)
    let total = 0
    for (const { cells } of this.#rows.values()) total += cells.get(cell) ?? 0
    return total
  }

  /** A count may be negative during replay, until replay reaches the deletion of a partly cleared range. */
  add(partition: number, { name, state }: CountGroup, amount: number): void {
    let row = this.#rows.get(name)
    if (row === undefined) {
      row = { number: this.#freeNumbers.pop() ?? this.#rows.size, name, cells: new Map() }
      this.#rows.set(name, row)
    }
    const cell = cellOf(partition, state)
    const count = (row.cells.get(cell) ?? 0) + amount
    if (count === 0) row.cells.delete(cell)
    else row.cells.set(cell, count)
    this.#changedRows.add(row)
  }

  clear(partition: number): void {
    for (const row of this.#rows.values())
      for (const state of QUEUE_STATES)
        if (row.cells.delete(cellOf(partition, state))) this.#changedRows.add(row)
  }

  get hasChanges(): boolean {
    return this.#changedRows.size > 0
  }

  /** Appends the writes for the header and for the rows that have changed since the last call. */
  takeOps(ops: StoreOp[]): void {
    const rows = this.#rows.size + this.#freeNumbers.length
    for (const { number, name, cells } of this.#changedRows) {
      if (number >= rows)
        throw new InvariantError(
          `the counts of "${name}" are in row ${number}, but startup would read ${rows} rows`,
        )
      const key = countsRowKey(number)
      if (cells.size > 0) {
        ops.push({ type: 'put', key, value: toChecksummedJson([name, [...cells]] satisfies StoredRow) })
        continue
      }
      ops.push({ type: 'del', key })
      this.#rows.delete(name)
      this.#freeNumbers.push(number)
    }
    this.#changedRows.clear()
    const header: Header = { ...this.#validity, states: QUEUE_STATES.length, rows }
    ops.push({ type: 'put', key: COUNTS_HEADER_KEY, value: toChecksummedJson(header) })
  }
}

function cellOf(partition: number, state: QueueState): number {
  return partition * QUEUE_STATES.length + QUEUE_STATES.indexOf(state)
}

function partitionOf(cell: number): number {
  return Math.floor(cell / QUEUE_STATES.length)
}

function stateOf(cell: number): QueueState {
  return QUEUE_STATES[cell % QUEUE_STATES.length] as QueueState
}

function rowKeys(count: number): Uint8Array[] {
  return Array.from({ length: count }, (_, number) => countsRowKey(number))
}
