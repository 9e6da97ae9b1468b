import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest'
import { SearchBudget } from '../../../../src/engine/requests/search/budget.ts'
import type { Handlers } from '../../../../src/index.ts'
import { searchPages } from '../../../../src/model/task/search.ts'
import { createTestMesh, type TestMesh } from '../../../../testing/index.ts'
import { listed } from '../../../node/fixture.ts'

const where = { 'payload.group': 1 }
const NUMBERS = Array.from({ length: 60 }, (_, n) => n)
const expected = (prefix: string) =>
  NUMBERS.filter(n => n % 2 === 1)
    .map(n => `${prefix}-${n}`)
    .sort()
/** Newest first. */
const BY_AGE = Array.from({ length: 20 }, (_, n) => `aged-${(n * 7) % 20}`)
let mesh: TestMesh<Handlers>

beforeAll(async () => {
  mesh = await createTestMesh<Handlers>({ nodes: 4, handlers: { work: () => undefined } })
  await mesh.node.schedule(
    NUMBERS.flatMap(n => {
      const task = {
        name: 'work',
        payload: { group: n % 2 },
        ...(n < 4 && { guarantee: 'at-most-once' as const }),
      }
      return [
        { ...task, id: `waits-${n}`, after: '1d' },
        { ...task, id: `ran-${n}` },
      ]
    }),
  )
  for (const id of BY_AGE.toReversed()) {
    await mesh.advance(10)
    await mesh.node.schedule({ id, name: 'work', payload: 'aged', after: '1d' })
  }
  await mesh.advance('5s')
})
afterEach(() => vi.restoreAllMocks())
afterAll(() => mesh.close())

/** Asks the first two nodes in turn. */
async function agedTasks(from?: string): Promise<{ ids: string[]; cursors: Array<string | null> }> {
  let count = 0
  const pages = await listed(
    searchPages((cursor = from) =>
      (mesh.nodes[count++ % 2] ?? mesh.node).searchTasks({ where: { payload: 'aged' }, limit: 3, cursor }),
    ),
  )
  return {
    ids: pages.flatMap(({ tasks }) => tasks.map(({ id }) => id)),
    cursors: pages.map(({ cursor }) => cursor),
  }
}

async function expectAllMatches(limit: number): Promise<void> {
  const taskPages = await listed(searchPages(cursor => mesh.node.searchTasks({ where, limit, cursor })))
  expect(taskPages.flatMap(({ tasks }) => tasks.map(({ id }) => id)).sort()).toEqual(expected('waits'))
  expect(Math.max(...taskPages.map(({ tasks }) => tasks.length))).toBeLessThanOrEqual(limit)
  expect((await agedTasks()).ids).toEqual(BY_AGE)
  const runPages = await listed(searchPages(cursor => mesh.node.searchRuns({ where, limit, cursor })))
  expect(runPages.flatMap(({ runs }) => runs.map(({ task }) => task)).sort()).toEqual(expected('ran'))
  expect(runPages.flatMap(({ sampled, omitted }) => [...sampled, ...omitted])).toEqual([])
}

test('small pages list each match of the mesh once', () => expectAllMatches(4))

test('no match is lost if the nodes run out of time at different positions', async () => {
  let checks = 0
  vi.spyOn(SearchBudget.prototype, 'isSpent', 'get').mockImplementation(() => ++checks % 13 === 0)
  await expectAllMatches(100)
})

test('a search right after a crash finds the tasks and runs of the lost node', async () => {
  const { cursors } = await agedTasks()
  mesh.crash(2)
  expect((await agedTasks(cursors[0] as string)).ids).toEqual(BY_AGE.slice(3))
  await expectAllMatches(100)
})
