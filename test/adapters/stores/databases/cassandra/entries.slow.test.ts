/**
 * Tests buckets and fencing on in-memory partitions that model Cassandra's timestamps and tombstones. Statements can
 * fail or arrive late.
 */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import type { BucketSizes } from '../../../../../src/adapters/stores/databases/cassandra/buckets.ts'
import { FencedEntries } from '../../../../../src/adapters/stores/databases/cassandra/entries.ts'
import type { Partitions, Slice } from '../../../../../src/adapters/stores/databases/cassandra/partitions.ts'
import type { Entry } from '../../../../../src/adapters/stores/databases/database-store.ts'
import { fromLatin1, toLatin1 } from '../../../../../src/lib/bytes.ts'
import type { KeyRange, StoreOp } from '../../../../../src/ports/store.ts'

const TINY: BucketSizes = { weight: 16, deletions: 5, intentBytes: 400 }
const ALL = { gte: Uint8Array.of(0), lt: Uint8Array.of(255, 255) }

interface Partition {
  droppedAt: bigint
  readonly rows: Map<string, { readonly stamp: bigint; readonly value: Uint8Array | undefined }>
}

class Table {
  readonly partitions = new Map<number, Partition>()
  /** The most tombstones that a single read has scanned. */
  tombstonesMax = 0
  rowsMax = 0
  reads = 0
  rowsWritten = 0

  /** `send` decides when each statement executes. */
  through(send: <T>(statement: () => T) => Promise<T> = async statement => statement()): Partitions {
    const change = (id: number, ops: readonly StoreOp[], stamp: bigint) =>
      send(() => this.#change(id, ops, stamp))
    return {
      name: 'memory',
      losses: 0,
      change,
      fill: (id, entries, stamp) =>
        change(
          id,
          entries.map(([key, value]) => ({ type: 'put', key, value })),
          stamp,
        ),
      drop: (id, stamp) =>
        send(() => {
          const partition = this.#of(id)
          if (stamp > partition.droppedAt) partition.droppedAt = stamp
          for (const [key, row] of partition.rows) if (row.stamp <= stamp) partition.rows.delete(key)
        }),
      get: (id, keys) =>
        send(() =>
          keys.flatMap((key): Entry[] => {
            const value = this.#of(id).rows.get(toLatin1(key))?.value
            return value ? [[key, value]] : []
          }),
        ),
      page: (id, slice, max) => send(() => this.#page(id, slice, max)),
    }
  }

  #of(id: number): Partition {
    if (!this.partitions.has(id)) this.partitions.set(id, { droppedAt: -1n, rows: new Map() })
    return this.partitions.get(id) as Partition
  }

  #change(id: number, ops: readonly StoreOp[], stamp: bigint): void {
    const { rows, droppedAt } = this.#of(id)
    for (const op of ops) {
      const key = toLatin1(op.key)
      if (stamp > (rows.get(key)?.stamp ?? droppedAt))
        rows.set(key, { stamp, value: op.type === 'put' ? op.value : undefined })
    }
    this.rowsWritten += ops.length
    if (id > 0) this.rowsMax = Math.max(this.rowsMax, rows.size)
  }

  #page(id: number, { gte, lt, reverse }: Slice, max = Number.POSITIVE_INFINITY): Entry[] {
    const { rows } = this.#of(id)
    const [from, to] = [gte ? toLatin1(gte) : '', lt ? toLatin1(lt) : '\u0100']
    const keys = [...rows.keys()].filter(key => key >= from && key < to).sort()
    const entries: Entry[] = []
    let tombstones = 0
    for (const key of reverse ? keys.reverse() : keys) {
      if (entries.length === max) break
      const value = rows.get(key)?.value
      if (value) entries.push([fromLatin1(key), value])
      else tombstones++
    }
    this.reads++
    this.tombstonesMax = Math.max(this.tombstonesMax, tombstones)
    return entries
  }
}

type Change = { readonly ops: readonly StoreOp[] } | { readonly range: KeyRange }

const keys = fc
  .tuple(fc.constantFrom('a', 'a', 'a', 'b', 'c'), fc.nat(120))
  .map(([letter, n]) => (n === 0 ? letter : letter + String(n).padStart(3, '0')))
const ranges = fc.tuple(keys, keys).map(([gte, lt]) => ({ gte: fromLatin1(gte), lt: fromLatin1(lt) }))
const changes: fc.Arbitrary<Change> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      ops: fc.array(
        fc
          .tuple(keys, fc.option(fc.nat(9999), { freq: 3 }))
          .map(([key, n]) =>
            n === null ? del(key) : put(key, n % 50 === 1 ? 'x'.repeat(20_000) : String(n)),
          ),
        { maxLength: 60, size: 'max' },
      ),
    }),
  },
  { weight: 1, arbitrary: fc.record({ range: ranges }) },
)

describe('the entries of a slot on Cassandra', () => {
  test('behave as an ordered map across bucket splits and holder changes', async () => {
    const steps = fc.array(fc.tuple(changes, ranges, fc.nat(5)), { maxLength: 30, size: 'max' })
    await fc.assert(
      fc.asyncProperty(steps, async all => {
        const table = new Table()
        let entries = await begun(table.through(), 1)
        let model = new Map<string, string>()
        for (const [at, [change, range, chance]] of all.entries()) {
          expect(await make(entries, change, `m${at}`)).toBe(true)
          model = changed(model, change)
          if (chance === 0) entries = await begun(table.through(), at + 2)
          const within = sorted(model).filter(([key]) => isIn(key, range))
          expect(await listed(entries, range)).toEqual(within)
          expect(await listed(entries, range, true)).toEqual(within.toReversed())
          const got = await entries.getMany([range.gte, range.lt])
          expect(got?.found.map(value => value && toLatin1(value))).toEqual(
            [range.gte, range.lt].map(key => model.get(toLatin1(key))),
          )
        }
        expect(await listed(entries, ALL)).toEqual(sorted(model))
        expect(table.tombstonesMax).toBeLessThanOrEqual(TINY.deletions)
      }),
      { numRuns: 60 },
    )
  })

  test('keep acknowledged writes despite late statements from previous holders', async () => {
    const terms = fc.array(fc.array(changes, { maxLength: 4 }), { minLength: 2, maxLength: 6 })
    const chances = fc.infiniteStream(fc.noBias(fc.nat(99)))
    await fc.assert(
      fc.asyncProperty(terms, chances, async (all, chance) => {
        const table = new Table()
        /** Statements in flight. Their senders are waiting or have timed out. */
        const late: Array<() => void> = []
        const arrive = (): void => late.splice(chance.next().value % late.length, 1)[0]?.()
        const send = <T>(statement: () => T): Promise<T> =>
          new Promise((resolve, reject) => {
            const fate = chance.next().value
            if (fate < 25) arrive()
            if (fate < 93) return resolve(statement())
            late.push(() => resolve(statement()))
            if (fate >= 98) reject(new Error('no answer'))
          })
        // Each state has the mark of the write that has led to it.
        const states = new Map([['', new Map<string, string>()]])
        const parents = new Map<string, string>()
        const acknowledged: string[] = []
        const hold = async (epoch: number, own: readonly Change[]): Promise<void> => {
          const entries = new FencedEntries(table.through(send), TINY)
          if ((await entries.begin(String(epoch))) === undefined) return
          let before = (await entries.getMany([]))?.mark
          for (const [at, change] of own.entries()) {
            if (before === undefined) return
            const mark = `${epoch} ${at}`
            states.set(mark, changed(states.get(before) as Map<string, string>, change))
            parents.set(mark, before)
            if (!(await make(entries, change, mark))) return
            acknowledged.push(mark)
            before = mark
          }
        }
        const holders: Array<Promise<void>> = []
        for (const [at, own] of all.entries()) {
          holders.push(hold(at + 1, own).catch((error: Error) => expect(error.message).toBe('no answer')))
          await new Promise(setImmediate)
        }
        const last = await begun(table.through(), 100)
        const mark = (await last.getMany([]))?.mark as string
        const expected = sorted(states.get(mark) as Map<string, string>)
        while (late.length > 0) {
          arrive()
          await new Promise(setImmediate)
        }
        await Promise.all(holders)
        const history = [mark]
        while (history[0] !== '') history.unshift(parents.get(history[0] as string) as string)
        expect(history).toEqual(expect.arrayContaining(acknowledged))
        expect(await listed(last, ALL)).toEqual(expected)
        expect(await listed(await begun(table.through(), 101), ALL)).toEqual(expected)
      }),
      { numRuns: 400 },
    )
  })

  test('cannot be read by a replaced holder', async () => {
    const table = new Table()
    const first = await begun(table.through(), 1)
    await first.write([put('a', '1')], 'first')
    await begun(table.through(), 2)
    expect(await first.getMany([fromLatin1('a')])).toBeUndefined()
    expect(await first.page(ALL, 10)).toBeUndefined()
    for (const epoch of ['1', '2'])
      expect(await new FencedEntries(table.through()).begin(epoch)).toBeUndefined()
  })

  test('reject writes after the server may have lost data', async () => {
    const partitions = { ...new Table().through() }
    const entries = await begun(partitions, 1)
    partitions.losses++
    expect(await entries.getMany([])).toBeUndefined()
    expect(await entries.write([put('a', '1')], 'lost')).toBe(false)
    await entries.begin('2')
    expect(await entries.getMany([fromLatin1('a')])).toEqual({ mark: '', found: [undefined] })
  })

  test('leave few tombstones and rows after 100,000 have passed through a queue', async () => {
    const table = new Table()
    const entries = new FencedEntries(table.through())
    await entries.begin('1')
    const key = (n: number): string => `d${String(n).padStart(9, '0')}`
    const [step, backlog] = [500, 10_000]
    for (let n = 0; n < 100_000 + backlog; n += step) {
      const numbers = Array.from({ length: step }, (_, at) => n + at)
      const gone = n < backlog ? [] : numbers.map(each => del(key(each - backlog)))
      await entries.write([...numbers.map(each => put(key(each), '')), ...gone], String(n))
    }
    await entries.settled()
    table.reads = 0
    expect((await entries.page(ALL, 1))?.found.map(([first]) => toLatin1(first))).toEqual([key(100_000)])
    expect(table.reads).toBe(1)
    expect(table.tombstonesMax).toBeLessThanOrEqual(900)
    expect(table.rowsMax).toBeLessThanOrEqual(4096)
    expect([...table.partitions.values()].reduce((sum, { rows }) => sum + rows.size, 0)).toBeLessThan(
      backlog + 2000,
    )
    expect(table.rowsWritten).toBeLessThan(2 * 210_000)
  })

  test('of a journal are dropped by buckets, whose numbers are used again', async () => {
    const table = new Table()
    const entries = await begun(table.through(), 1)
    const key = (n: number): string => `j${String(n).padStart(9, '0')}`
    for (let n = 1; n <= 3000; n++) {
      await entries.write([put(key(n), 'x'.repeat(10_000))], String(n))
      if (n % 100 === 0)
        await entries.clear({ gte: fromLatin1(key(n - 150)), lt: fromLatin1(key(n - 50)) }, `c${n}`)
    }
    expect((await listed(entries, ALL)).length).toBe(51)
    expect(table.tombstonesMax).toBe(0)
    // At most 150 blobs are live, and 256 bucket numbers await reuse.
    expect(table.partitions.size).toBeLessThan(420)
  })
})

async function begun(partitions: Partitions, epoch: number): Promise<FencedEntries> {
  const entries = new FencedEntries(partitions, TINY)
  expect(await entries.begin(String(epoch))).toBeDefined()
  return entries
}

async function make(entries: FencedEntries, change: Change, mark: string): Promise<boolean> {
  return 'ops' in change
    ? entries.write(change.ops, mark)
    : (await entries.clear(change.range, mark)) === true
}

function changed(before: ReadonlyMap<string, string>, change: Change): Map<string, string> {
  if ('range' in change) return new Map([...before].filter(([key]) => !isIn(key, change.range)))
  const model = new Map(before)
  for (const op of change.ops) {
    if (op.type === 'put') model.set(toLatin1(op.key), toLatin1(op.value))
    else model.delete(toLatin1(op.key))
  }
  return model
}

async function listed(entries: FencedEntries, whole: KeyRange, reverse = false): Promise<string[][]> {
  const all: string[][] = []
  for (let range = whole; ; ) {
    const page = (await entries.page({ ...range, reverse }, 25))?.found as Entry[]
    const last = page.at(-1)?.[0]
    if (last === undefined) return all
    all.push(...page.map(entry => entry.map(toLatin1)))
    range = reverse ? { ...range, lt: last } : { ...range, gte: Uint8Array.of(...last, 0) }
  }
}

function sorted(model: ReadonlyMap<string, string>): Array<[string, string]> {
  return [...model].sort(([one], [other]) => (one < other ? -1 : 1))
}

function isIn(key: string, { gte, lt }: KeyRange): boolean {
  return key >= toLatin1(gte) && key < toLatin1(lt)
}

function put(key: string, value: string): StoreOp {
  return { type: 'put', key: fromLatin1(key), value: fromLatin1(value) }
}

function del(key: string): StoreOp {
  return { type: 'del', key: fromLatin1(key) }
}
