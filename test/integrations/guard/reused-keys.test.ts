/** Different side effects never share an idempotency key by accident, and a repeat of one side effect is no reuse. */

import { DatabaseSync } from 'node:sqlite'
import { expect, onTestFinished, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { fetchOnce, type KeyedRun, type OnceOptions, once } from '../../../src/integrations/guard/index.ts'
import { meshOf } from '../../testing/meshes.ts'

type Book = (week: number, name?: string | OnceOptions, by?: KeyedRun, end?: 'rollback') => undefined
type Work = (run: Run, book: Book) => unknown

async function outcomeOf(work: Work) {
  const db = new DatabaseSync(':memory:')
  onTestFinished(() => db.close())
  db.exec('create table carillon_once (id primary key, seen_at, tries default 1); create table weeks (week)')
  const handler = async (run: Run) => {
    await work(run, (week, name, by = run, end) => {
      db.exec('begin immediate')
      try {
        if (once(db, by, name)) db.prepare('insert into weeks values (?)').run(week)
      } finally {
        db.exec(end ?? 'commit')
      }
    })
  }
  const mesh = await meshOf({ handlers: { handler } })
  await mesh.node.schedule({ id: 'a', name: 'handler', retry: 3 })
  const { state, error } = await mesh.until(mesh.node.result('a'))
  const rows = db.prepare('select week from weeks').all()
  return { state, error, weeks: rows.map(({ week }) => week) }
}

const twoItems = (run: Run) => run.each('rows', () => ({ items: [1, 2] }))

test.each<[string, Work]>([
  ['a second call without a name', (_, book) => [book(1), book(2)]],
  ['a named call in a loop', (_, book) => [1, 2].map(week => book(week, 'rent'))],
  [
    'a second call in a step',
    (run, book) => run.step('a', step => [1, 2].map(n => book(n, undefined, step))),
  ],
  ['a step after a call', (run, book) => book(1) ?? run.step('a', () => book(2))],
  ['a call after a step', (run, book) => run.step('a', () => book(1)).then(() => book(2))],
  [
    'steps in different invocations',
    async (run, book) => {
      for (const week of [1, 2]) await run.step('book', () => book(week, 'rent')).then(() => run.sleep('1m'))
    },
  ],
  [
    'a second call for one item',
    async (run, book) => {
      for await (const _ of twoItems(run)) for (const week of [1, 2]) book(week)
    },
  ],
  [
    'a constant name for several items',
    async (run, book) => {
      for await (const week of twoItems(run)) await run.step('book', () => book(week, 'rent'))
    },
  ],
])('the run fails at %s', async (_, work) => {
  const error = { code: 'INVALID', message: expect.stringContaining('has the same idempotency key') }
  expect(await outcomeOf(work)).toMatchObject({ state: 'failed', error, weeks: [1] })
})

test.each<[string, Work, number[]]>([
  ['a shared name', (_, book) => [1, 2].map(week => book(week, { name: 'rent', shared: true })), [1]],
  ['a repeat after a rollback', (run, book) => [book(1, 'rent', run, 'rollback'), book(2, 'rent')], [2]],
  ['a replay', (run, book) => book(1) ?? run.sleep('1m'), [1]],
  [
    'the retries of a step and of its run',
    (run, book) =>
      run
        .step('a', ({ attempt }) => book(1) ?? (attempt === 1 && Promise.reject(new Error('No'))), {
          retry: 2,
        })
        .then(() =>
          run.step('b', () => book(2, 'b') ?? (run.attempt === 1 && Promise.reject(new Error('No')))),
        ),
    [1, 2],
  ],
  [
    'one step for each item',
    async (run, book) => {
      for await (const week of twoItems(run)) await run.step('book', () => book(week))
    },
    [1, 2],
  ],
])('%s is no reuse', async (_, work, weeks) => {
  expect(await outcomeOf(work)).toMatchObject({ state: 'completed', weeks })
})

test.each([
  [false, 'failed'],
  [true, 'completed'],
])('with shared: %s, a run whose steps send requests with one key has %s', async (shared, state) => {
  const fetch = async () => new Response()
  const outcome = await outcomeOf(async run => {
    for (const name of ['a', 'b']) {
      await run.step(
        name,
        async () => (await fetchOnce(run, 'http://127.0.0.1/', { method: 'POST', fetch, shared })).ok,
      )
      await run.sleep('1m')
    }
  })
  expect(outcome.state).toBe(state)
})

test('a misspelt option is rejected', async () => {
  const { error } = await outcomeOf((_, book) => book(1, { share: true } as OnceOptions))
  expect(error?.message).toContain('shared')
})
