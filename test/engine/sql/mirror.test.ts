/** The SQL mirror in a mesh, on virtual time. The rules are in docs/internals/sql-mirror.md. */

import { expect, test } from 'vitest'
import { SqlMirror } from '../../../src/engine/sql/mirror.ts'
import { queueStateOf } from '../../../src/engine/store/counts/group.ts'
import type { Run } from '../../../src/index.ts'
import { sleep } from '../../../src/lib/try-again.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import type { SqlRow, SqlTables } from '../../../src/ports/sql-tables.ts'
import { RANGES } from '../mesh/fixture.ts'
import { EXACTLY_ONCE, StrictFixture } from '../mesh/strict-fixture.ts'

class FakeDatabase {
  readonly tasks = new Map<string, SqlRow>()
  readonly runs = new Map<string, SqlRow>()
  readonly writers = new Map<number, Clock>()
  readonly lines: string[] = []
  isDown = false
  rowsWritten = 0
  batchBytesMax = 0

  /** The engine's clock identifies the writer. */
  connect(clock: Clock): SqlTables {
    const holds = (range: number): boolean => this.writers.get(range) === clock
    const change = async (apply?: () => void): Promise<number[]> => {
      await sleep(clock, 20)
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
      digests: async (table, from, max) => {
        await change()
        const keys = [...this[table].keys()].filter(key => key >= from).sort()
        return keys.slice(0, max).map(key => [key, this[table].get(key)?.digest ?? ''])
      },
    }
  }
}

async function start(changedKeysMax: number, segmentChangesMax = 50) {
  const database = new FakeDatabase()
  const log = (line: string): void => void database.lines.push(line)
  const bed = await StrictFixture.start(
    { work: () => 1, fail: () => Promise.reject(new Error('no')), nap: (run: Run) => run.sleep('1d') },
    {
      segmentChangesMax,
      startMirror: context =>
        new SqlMirror(context, {
          tables: database.connect(context.clock),
          isEncrypted: false,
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
