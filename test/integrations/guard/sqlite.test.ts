/** Tests once(), latest() and their argument checks with node:sqlite. */

import { DatabaseSync } from 'node:sqlite'
import { afterEach, beforeEach, expect, test } from 'vitest'
import {
  type GuardTables,
  guardTables,
  latest,
  once,
  type SqlTag,
} from '../../../src/integrations/guard/index.ts'
import { type Attempt, expectAsModel, fenceText, runOf } from './model.ts'

const node = { closed: new Promise<void>(() => undefined) }
const run = { taskId: 'order-17', idempotencyKey: 'order-17@1', fence: fenceText(1, 1) }
let db: DatabaseSync
let tables: GuardTables

beforeEach(async () => {
  db = new DatabaseSync(':memory:')
  tables = await guardTables(node, db)
})

afterEach(async () => {
  await tables.close()
  db.close()
})

/** A SQL tag function like those that query libraries provide. */
const tag: SqlTag = (strings, ...values) => db.prepare(strings.join('?')).all(...values)

function within<T>(work: () => T, isCommitted = true): T {
  db.exec('begin immediate')
  try {
    return work()
  } finally {
    db.exec(isCommitted ? 'commit' : 'rollback')
  }
}

test('the guards match the reference model synchronously', async () => {
  const ask = async (attempt: Attempt): Promise<boolean> => {
    const { kind, name, isCommitted } = attempt
    const run = runOf(attempt)
    return within(() => (kind === 'once' ? once(db, run, name) : latest(db, run, name)), isCommitted)
  }
  await expectAsModel(ask, 300)
})

test('the guards match the reference model through a SQL tag function of unknown dialect', async () => {
  const ask = async ({ kind, name, isCommitted, ...attempt }: Attempt): Promise<boolean> => {
    db.exec('begin')
    const run = runOf(attempt)
    const answer = await (kind === 'once' ? once(tag, run, name) : latest(tag, run, name))
    db.exec(isCommitted ? 'commit' : 'rollback')
    return answer
  }
  await expectAsModel(ask, 100)
})

test('similar step names and long keys do not collide', () => {
  const key = (idempotencyKey: string, name?: string): boolean =>
    within(() => once(db, { idempotencyKey }, name))
  const long = 'x'.repeat(300)
  expect([
    key('a@1/charge'),
    key('a@1/charge card'),
    key('a@1/charge', 'card'),
    key('a@1/charge+card'),
  ]).toEqual([true, true, true, true])
  expect([key('a@1/Prüfung'), key('a@1/Pr%C3%BCfung'), key('a@1/\ud800')]).toEqual([true, true, true])
  expect([key(`${long}a`), key(`${long}b`), key(`${long}a`)]).toEqual([true, true, false])
})

test('the guards reject arguments that would skip the work or leave it unguarded', async () => {
  expect(() => once(db, run)).toThrow(/transaction .*DatabaseSync.* open/)
  expect(db.prepare('select * from carillon_once').all()).toEqual([])
  db.exec('begin')
  expect(() => latest(db, { taskId: 'a', fence: undefined })).toThrow(/fence .*exactly-once.*once\(\)/)
  for (const fence of ['', 'with a blank', -1, 1.5, 10n ** 20n, Number.NaN])
    expect(() => latest(db, { taskId: 'a', fence })).toThrow(/fence/)
  expect(() => once(db, run, '')).toThrow(/name/)
  expect(() => once(db, { idempotencyKey: '' })).toThrow(/idempotencyKey/)
  await expect(Promise.resolve(once(undefined as never, run))).rejects.toThrow(/transaction/)
  // Prisma's $executeRaw returns a row count instead of the rows.
  await expect(once(() => 1, run)).rejects.toThrow(/rows, .*\$queryRaw/)
  await expect(once(() => [], run)).rejects.toThrow(/rows/)
  db.exec('rollback')
})

test('a table with only an id column is migrated and keeps its rows', async () => {
  const old = new DatabaseSync(':memory:')
  old.exec(
    "create table carillon_once (id text primary key); insert into carillon_once values ('order-17@1')",
  )
  const made = await guardTables(node, old)
  old.exec('begin')
  expect([once(old, run), once(old, run, 'mail'), latest(old, run)]).toEqual([false, true, true])
  old.exec('commit')
  await made.close()
  old.close()
})

test('old rows expire unless they were used recently', async () => {
  await tables.close()
  const insert = db.prepare('insert into carillon_once (id, seen_at) values (?, ?)')
  const daysAgo = (days: number): string => new Date(Date.now() - days * 86_400_000).toISOString()
  for (let i = 0; i < 2500; i++) insert.run(`old-${i}`, daysAgo(8))
  insert.run('asked-again@1', daysAgo(8))
  insert.run('new@1', daysAgo(6))
  within(() => once(db, { idempotencyKey: 'asked-again@1' }))
  db.prepare('insert into carillon_fences (id, fence, seen_at) values (?, ?, ?)').run('old', '1', daysAgo(8))
  tables = await guardTables(node, db, { keep: '7 days' })
  await expect.poll(() => db.prepare('select * from carillon_fences').all()).toEqual([])
  expect(db.prepare('select id, tries from carillon_once order by id').all()).toEqual([
    { id: 'asked-again@1', tries: 2 },
    { id: 'new@1', tries: 1 },
  ])
  await expect(guardTables(node, db, { keep: 0 })).rejects.toThrow(/keep/)
})
