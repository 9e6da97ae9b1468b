/**
 * Tests compareAndSet() against an in-memory cell with random interleaving, and against a table with a version column.
 */

import { DatabaseSync } from 'node:sqlite'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type Cell, compareAndSet, type Kept } from '../../../src/integrations/guard/index.ts'
import { fenceText } from './model.ts'

interface Written {
  readonly fence: string
  readonly value: number
}

/** Awaits `turn` before and after each call, so that concurrent attempts interleave. */
class Memory implements Cell<number, number> {
  kept: Kept<number, number> | undefined
  readonly history: Written[] = []
  readonly #turn: () => Promise<unknown>

  constructor(turn: () => Promise<unknown> = async () => undefined) {
    this.#turn = turn
  }

  async read(): Promise<Kept<number, number> | undefined> {
    await this.#turn()
    const { kept } = this
    await this.#turn()
    return kept
  }

  async write(value: number, fence: string, version: number | undefined): Promise<boolean> {
    await this.#turn()
    if (this.kept?.version !== version) return false
    this.kept = { value, fence, version: (version ?? 0) + 1 }
    this.history.push({ fence, value })
    await this.#turn()
    return true
  }
}

const runOf = (instant: number, fence: string | number) => ({
  taskId: 'report',
  idempotencyKey: `report@${instant}`,
  fence,
})

test('concurrent attempts write in fence order, and the newest write wins', async () => {
  await fc.assert(
    fc.asyncProperty(
      fc.scheduler(),
      fc.uniqueArray(fc.integer({ min: 1, max: 30 }), { minLength: 1, maxLength: 5 }),
      async (scheduler, fences) => {
        const cell = new Memory(() => scheduler.schedule(Promise.resolve()))
        const all = fences.map(n => compareAndSet(runOf(n, fenceText(Math.ceil(n / 10), n)), cell, () => n))
        const answers = await scheduler.waitFor(Promise.all(all))
        const written = cell.history.map(({ value }) => value)
        expect(written).toEqual([...written].sort((a, b) => a - b))
        expect(written.at(-1)).toBe(Math.max(...fences))
        expect(new Set(written)).toEqual(new Set(fences.filter((_, i) => answers[i])))
      },
    ),
    { numRuns: 150 },
  )
})

test('an update that checks isOurs is not applied twice after a lost response', async () => {
  const cell = new Memory()
  const add = (value = 0, isOurs: boolean): number => (isOurs ? value : value + 5)
  expect(await compareAndSet(runOf(1, 7), cell, add)).toBe(true)
  const lossy: Cell<number, number> = {
    read: () => cell.read(),
    write: async (...args) => {
      await cell.write(...args)
      throw new Error('the answer is lost')
    },
  }
  await expect(compareAndSet(runOf(2, 8), lossy, add)).rejects.toThrow('lost')
  expect(await compareAndSet(runOf(2, fenceText(1, 1)), cell, add)).toBe(true)
  expect(cell.kept?.value).toBe(10)
  // The first attempt of that run wakes up.
  expect(await compareAndSet(runOf(2, 8), cell, add)).toBe(false)
  expect(cell.kept?.value).toBe(10)
})

test('compareAndSet works on an existing row that has no fence yet', async () => {
  const db = new DatabaseSync(':memory:')
  db.exec('create table stock (id text primary key, tea integer, fence text, version integer)')
  db.exec("insert into stock values ('tea', 40, null, 1)")
  const cell: Cell<number, number> = {
    read: () =>
      db.prepare("select tea as value, fence, version from stock where id = 'tea'").get() as unknown as Kept<
        number,
        number
      >,
    write: (tea, fence, version) =>
      db
        .prepare(
          "update stock set tea = ?, fence = ?, version = version + 1 where id = 'tea' and version is ?",
        )
        .run(tea, fence, version ?? null).changes === 1,
  }
  expect(await compareAndSet(runOf(1, fenceText(2, 1)), cell, (tea = 0) => tea - 1)).toBe(true)
  expect(await compareAndSet(runOf(1, fenceText(1, 9)), cell, (tea = 0) => tea - 1)).toBe(false)
  expect(db.prepare('select tea, version from stock').all()).toEqual([{ tea: 39, version: 2 }])
  db.close()
})

test('compareAndSet rejects the fence of another task, an aborted run and endless contention', async () => {
  const cell = new Memory()
  await compareAndSet(runOf(1, 1), cell, () => 1)
  const other = { taskId: 'audit', idempotencyKey: 'audit@1', fence: 2 }
  await expect(compareAndSet(other, cell, () => 2)).rejects.toThrow(/Task audit .* task report/)
  const aborted = { ...runOf(2, 2), signal: AbortSignal.abort(new Error('cancelled')) }
  await expect(compareAndSet(aborted, cell, () => 2)).rejects.toThrow('cancelled')
  expect(cell.kept?.value).toBe(1)
  const restless: Cell<number, number> = { read: () => undefined, write: () => false }
  await expect(compareAndSet(runOf(1, 1), restless, () => 1)).rejects.toMatchObject({ code: 'TOO_MANY' })
})
