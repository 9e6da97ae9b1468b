/** The SQL mirror in a mesh, on virtual time. The rules are in docs/internals/sql-mirror.md. */

import { expect, test } from 'vitest'
import { SqlEraser } from '../../../src/engine/sql/eraser.ts'
import { SqlMirror } from '../../../src/engine/sql/mirror.ts'
import { queueStateOf } from '../../../src/engine/store/counts/group.ts'
import type { Run } from '../../../src/index.ts'
import { sleep } from '../../../src/lib/time/try-again.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import type { SqlRow, SqlTables } from '../../../src/ports/sql-tables.ts'
import { RANGES } from '../mesh/fixture.ts'
import { EXACTLY_ONCE, StrictFixture } from '../mesh/strict/strict-fixture.ts'

class FakeDatabase {
  readonly tasks = new Map<string, SqlRow>()
  readonly runs = new Map<string, SqlRow>()
  readonly writers = new Map<number, Clock>()
  readonly lines: string[] = []
  isDown = false
  latencyMs = 20
  statements = 0
  digestsRead = 0
  rowsWritten = 0
  batchBytesMax = 0

  /** The engine's clock identifies the writer. */
  connect(clock: Clock): SqlTables {
    const holds = (range: number): boolean => this.writers.get(range) === clock
    const change = async (apply?: () => void): Promise<number[]> => {
      this.statements++
      await sleep(clock, this.latencyMs)
      if (this.isDown) throw new Error('The database is down.')
      apply?.()
      return [...this.writers.keys()].filter(holds)
    }
    return {
      claim: ranges => change(() => ranges.map(range => this.writers.set(range, clock))),
      confirm: () => change(),
      write: (table, rows, deleted) =>
        change(() => {
          for (const row of rows) if (holds(row.range)) this[table].set(row.key, row)
          for (const { key, range } of deleted) if (holds(range)) this[table].delete(key)
          this.rowsWritten += rows.length
          const bytes = rows.reduce((sum, { documents }) => sum + (documents.payload?.length ?? 0), 0)
          this.batchBytesMax = Math.max(this.batchBytesMax, bytes)
        }),
      clearDocuments: async (table, from) => {
        const keys = [...this[table].keys()]
          .filter(key => key >= from)
          .sort()
          .slice(0, 5000)
        const held = await change(() => {
          for (const row of keys.flatMap(key => this[table].get(key) ?? []))
            if (holds(row.range)) this[table].set(row.key, { ...row, digest: '', documents: {} })
        })
        return { held, last: keys[4999] }
      },
      digests: async (table, from, to, max) => {
        await change()
        const keys = [...this[table].keys()].filter(key => key >= from && key < to).sort()
        this.digestsRead += Math.min(max, keys.length)
        return keys.slice(0, max).map(key => [key, this[table].get(key)?.digest ?? ''])
      },
    }
  }
}

async function start(changedKeysMax: number, segmentChangesMax = 50, isEncrypted = false) {
  const database = new FakeDatabase()
  const log = (line: string): void => void database.lines.push(line)
  const bed = await StrictFixture.start(
    { work: () => 1, fail: () => Promise.reject(new Error('no')), nap: (run: Run) => run.sleep('1d') },
    {
      segmentChangesMax,
      startMirror: context =>
        new SqlMirror(context, {
          tables: database.connect(context.clock),
          isEncrypted,
          changedKeysMax,
          log,
        }),
    },
  )
  const textsOf = (rows: Map<string, SqlRow>): string[] =>
    Array.from(rows.values(), ({ fields }) => `${fields.id} ${fields.state}`).sort()
  const expectMirrored = async (afterMs: number): Promise<void> => {
    await bed.advance(afterMs)
    const tasks: string[] = []
    for (let range = 0; range < RANGES; range++) {
      const { storage, clock } = bed.actingFor(range)[0]!.engine
      for (const record of (await bed.done(storage.store.page(undefined, 10_000, range))).records) {
        const state = queueStateOf(record, clock.now())
        if (state !== undefined) tasks.push(`${record.id} ${state}`)
      }
    }
    expect(textsOf(database.tasks)).toEqual(tasks.sort())
    const runs = await bed.done(Array.fromAsync(bed.api.runs({})))
    expect(textsOf(database.runs)).toEqual(runs.map(({ id, state }) => `${id} ${state}`).sort())
  }
  return { bed, database, expectMirrored }
}

const KINDS = [
  { name: 'work' },
  { name: 'work', after: '1d' },
  { name: 'nap' },
  { name: 'fail', retry: { max: 1 } },
] as const
const MIXED = [1, 2, 3, 4, 5].flatMap(() => KINDS.flatMap(task => [task, { ...task, ...EXACTLY_ONCE }]))

test.each([3, 1000])(
  'with room for %i changed keys, the tables converge after each fault',
  async changedKeysMax => {
    const { bed, database, expectMirrored } = await start(changedKeysMax)
    const change = async (): Promise<void> => {
      const later = [...database.tasks.values()].filter(({ fields }) => fields.state === 'scheduled')
      for (const [i, { fields }] of later.entries())
        await bed.done<unknown>(bed.api[i % 2 === 0 ? 'cancel' : 'pause'](fields.id as string))
      await bed.done(bed.api.schedule(MIXED))
    }
    await change()
    await expectMirrored(2000)
    expect([database.tasks.size, database.runs.size]).toEqual([30, 20])

    database.isDown = true
    await change()
    await bed.advance(10_000)
    bed.nodes[2].crash()
    database.isDown = false
    await expectMirrored(20_000)
    expect(database.lines).toHaveLength(3 + 2)

    await bed.restart(bed.nodes[2])
    await change()
    await bed.settled()
    await expectMirrored(10_000)

    bed.isolate(bed.nodes[2])
    await bed.advance(20_000)
    await change()
    await bed.heal()
    await expectMirrored(10_000)

    // The database rolls back while the mesh is idle.
    for (const table of [database.tasks, database.runs, database.writers]) table.clear()
    await expectMirrored(8000)
  },
)

test('a scan of several pages writes only the differences, in batches of bounded size', async () => {
  const { bed, database, expectMirrored } = await start(100, 1)
  const taskOf = (i: number) => ({ name: 'work', after: '1d', payload: 'x'.repeat(i < 30 ? 200_000 : 1) })
  await bed.done(bed.api.schedule(Array.from({ length: 2100 }, (_, i) => taskOf(i))))
  await expectMirrored(8000)
  expect(database.batchBytesMax).toBeLessThan(1_300_000)

  for (const [i, row] of [...database.tasks.values()].entries()) {
    if (i % 100 === 0) database.tasks.delete(row.key)
    database.tasks.set(`${row.key}-gone`, row)
  }
  database.writers.clear()
  database.rowsWritten = 0
  await expectMirrored(10_000)
  expect(database.rowsWritten).toBe(21)
})

test('runs leave the table when retention deletes them', async () => {
  const { bed, database, expectMirrored } = await start(1000, 1)
  await bed.done(bed.api.schedule({ id: 'tick', name: 'work', every: '2s', max: 6, keep: { runs: 2 } }))
  await expectMirrored(20_000)
  expect(database.runs.size).toBe(2)
})

/** Returns while one node scans a range with 12,000 leftover rows, which takes 24 statements. */
async function startLongScan(latencyMs: number, isEncrypted = false) {
  const { bed, database } = await start(1000, 1, isEncrypted)
  await bed.advance(2000)
  const owner = bed.ownerOf('last')
  const range = owner.engine.storage.store.rangeOf('last')
  const mirror = owner.engine.mirror!
  for (const node of bed.othersThan(owner)) await bed.done(node.engine.mirror!.stop(250, true))
  for (let i = 0; i < 12_000; i++) {
    const key = `t${String.fromCharCode(0, range)}${i}`
    database.tasks.set(key, {
      key,
      range,
      digest: 'old',
      fields: {},
      documents: { payload: Buffer.from('1') },
    })
  }
  database.latencyMs = latencyMs
  mirror.ownershipChanged([range])
  await bed.until(() => database.tasks.size < 12_000)
  return { bed, database, owner, mirror }
}

test.each([false, true])('a stopping node finishes its scan (after a failed round: %s)', async isDown => {
  const { bed, database, owner } = await startLongScan(100)
  database.isDown = isDown
  if (isDown) await bed.until(() => database.lines.length > 0)
  database.isDown = false
  await bed.done(owner.engine.stop(0), 20_000)
  expect(database.tasks.size).toBe(0)
})

test('a mirror that misses its deadline logs a message and starts no further statement', async () => {
  const { bed, database, mirror } = await startLongScan(400)
  await bed.done(mirror.stop(1000, false))
  database.statements = 0
  await bed.advance(5000)
  expect(database.statements).toBe(0)
  expect(database.lines).toEqual([expect.stringContaining('stopped before the SQL views were up to date')])
})

test('a handover leaves the scan and writes the last changes', async () => {
  const { bed, database, mirror } = await startLongScan(40)
  await bed.done(bed.api.schedule({ id: 'last', name: 'work', after: '1d' }))
  const from = bed.now
  expect(await bed.done(mirror.stop(250, true).then(() => bed.now - from))).toBeLessThan(200)
  expect([...database.tasks.values()].some(({ fields }) => fields.id === 'last')).toBe(true)
})

test('with encryption, all documents are cleared before the scan', async () => {
  const { database } = await startLongScan(100, true)
  expect(database.tasks.size).toBeGreaterThan(10_000)
  expect([...database.tasks.values()].some(({ documents }) => documents.payload)).toBe(false)
})

test('a scan of one range skips the tasks of earlier ranges', async () => {
  const { bed, database, expectMirrored } = await start(1000, 1)
  await bed.done(bed.api.schedule(Array(100).fill({ name: 'work', after: '1d' })))
  await bed.advance(3000)
  for (const { key, range } of database.tasks.values()) if (range === RANGES - 1) database.tasks.delete(key)
  database.writers.delete(RANGES - 1)
  database.digestsRead = 0
  await expectMirrored(8000)
  expect(database.digestsRead).toBe(0)
})

test('without the option, a node erases the ranges that it acquires, and retries after a failure', async () => {
  const erased = new Set<number>()
  const lines: string[] = []
  let isDown = true
  const erase = async (ranges: readonly number[]): Promise<boolean> => {
    if (isDown) throw new Error('The database is down.')
    const next = ranges.find(range => !erased.has(range))
    if (next !== undefined) erased.add(next)
    return next !== undefined
  }
  const bed = await StrictFixture.start(
    {},
    { startMirror: context => new SqlEraser(context, erase, line => lines.push(line)) },
  )
  await bed.advance(11_000)
  isDown = false
  await bed.advance(11_000)
  expect([erased.size, lines.length]).toEqual([RANGES, 3])

  erased.clear()
  bed.actingFor(0)[0]!.crash()
  await bed.advance(20_000)
  expect(erased).toContain(0)
})
