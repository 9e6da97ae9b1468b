/** `once()` and `fetchOnce()` take effect once for each item of a loop. */

import { DatabaseSync } from 'node:sqlite'
import { expect, onTestFinished, test, vi } from 'vitest'
import { StepLog } from '../../../src/api/steps/step-log.ts'
import type { Run } from '../../../src/index.ts'
import { fetchOnce, type OnceOptions, once } from '../../../src/integrations/guard/index.ts'
import { meshOf } from '../meshes.ts'

type Credit = (item: unknown, name?: string | OnceOptions) => void

async function start(walk: (run: Run, credit: Credit) => Promise<void>) {
  const db = new DatabaseSync(':memory:')
  onTestFinished(() => db.close())
  db.exec('create table carillon_once (id primary key, seen_at, tries default 1); begin')
  const credited: unknown[] = []
  const work = (run: Run) => walk(run, (item, name) => once(db, run, name) && credited.push(item))
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work', after: 500 })
  const keys = () =>
    db
      .prepare('select id from carillon_once order by rowid')
      .all()
      .map(({ id }) => id)
  return { mesh, credited, keys, finish: () => mesh.until(mesh.node.result('a')) }
}

test('an item keeps its key if a crash repeats a page that has shifted', async () => {
  const { mesh, credited, finish } = await start(async (run, credit) => {
    const ids = run.attempt === 1 ? [1, 2, 3] : [0, 2, 1, 3]
    for await (const { id } of run.each('rows', () => ({
      items: ids.map(id => ({ id, at: run.attempt })),
    }))) {
      credit(id)
      if (id === 2) await mesh.sleep('10s')
    }
  })
  await mesh.advance('1s')
  mesh.crash(0)
  await mesh.restart(0)
  expect([(await finish()).attempt, credited]).toEqual([2, [1, 2, 0, 3]])
})

test('equal values, inner loops and page functions get distinct keys', async () => {
  const keys = new Set<unknown>()
  const fetch: typeof globalThis.fetch = async (_, init) => {
    keys.add(new Headers(init?.headers).get('idempotency-key'))
    return new Response()
  }
  const { finish } = await start(async run => {
    const send = () => fetchOnce(run, 'http://127.0.0.1/', { method: 'POST', fetch })
    const page = (cursor?: number) => send().then(() => ({ items: [5, 5], cursor: cursor ? null : 1 }))
    for await (const _ of run.each('outer', page))
      for await (const _ of run.each('inner', () => ({ items: [1, 2] }))) await send()
  })
  expect([(await finish()).state, keys.size]).toEqual(['completed', 2 + 4 * 2])
})

test('a shared name keeps its key in the whole run', async () => {
  const items = ['ann', 'bob', 'ann'].map((customer, id) => ({ id, customer }))
  const { keys, finish } = await start(async (run, credit) => {
    for await (const { customer } of run.each('rows', () => ({ items })))
      credit(customer, { name: `mail-${customer}`, shared: true })
  })
  const { id, state } = await finish()
  expect([state, keys()]).toEqual(['completed', [`${id}+mail-ann`, `${id}+mail-bob`]])
})

test('a name that items share by accident fails the run, even after a resume', async () => {
  const { credited, finish } = await start(async (run, credit) => {
    for await (const item of run.each('rows', () => ({ items: ['Ann', 'ANN', 'Bob'] }))) {
      await run.sleep('5s')
      credit(item, item.toLowerCase())
    }
  })
  const { error, attempt } = await finish()
  expect([error?.message, attempt, credited]).toEqual([expect.stringContaining('another item'), 1, ['Ann']])
})

test('the run fails instead of deriving a key from an item without an id', async () => {
  const { finish } = await start(async (run, credit) => {
    for await (const item of run.each('rows', () => ({ items: [{ balance: 1 }] }))) credit(item)
  })
  expect(await finish()).toMatchObject({
    attempt: 1,
    error: { message: expect.stringContaining('has no id') },
  })
})

test('the item at which version 0.4.0 stopped keeps the key of the run', async () => {
  const spy = vi.spyOn(StepLog.prototype, 'appendBeforeNextStep')
  onTestFinished(() => spy.mockRestore())
  spy.mockImplementation(function (this: StepLog, entry) {
    this.append({
      ...entry,
      body: Buffer.from(Buffer.from(entry.body).toString().replace(',"keyedFrom":0', '')),
    })
  })
  const { keys, credited, finish } = await start(async (run, credit) => {
    for await (const item of run.each('rows', () => ({ items: [1, 2, 3] }))) {
      await run.sleep('5s')
      credit(item)
    }
  })
  expect([(await finish()).id, credited]).toEqual([keys()[0], [1, 2, 3]])
})

test('a loop that counts down to page 0 processes that page, even if it starts like the first', async () => {
  const seen: unknown[] = []
  const pageOf = (n = 2) => ({ items: ['header', `row ${n}`], cursor: n === 0 ? undefined : n - 1 })
  const { finish } = await start(async run => {
    for await (const item of run.each('rows', pageOf)) seen.push(item)
  })
  await finish()
  expect(seen.at(-1)).toBe('row 0')
})
