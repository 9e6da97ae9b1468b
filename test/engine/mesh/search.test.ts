import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest'
import { PeerCapabilities } from '../../../src/engine/mesh/peers/capabilities.ts'
import { SearchBudget } from '../../../src/engine/requests/search/budget.ts'
import type { Handlers } from '../../../src/index.ts'
import { searchPages } from '../../../src/model/task/search.ts'
import { createTestMesh, type TestMesh } from '../../../testing/index.ts'
import { listed } from '../../node/fixture.ts'

const where = { 'payload.group': 1 }
const NUMBERS = Array.from({ length: 60 }, (_, n) => n)
const expected = (prefix: string) =>
  NUMBERS.filter(n => n % 2 === 1)
    .map(n => `${prefix}-${n}`)
    .sort()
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
  await mesh.advance('5s')
})
afterEach(() => vi.restoreAllMocks())
afterAll(() => mesh.close())

async function expectAllMatches(limit: number): Promise<void> {
  const taskPages = await listed(searchPages(cursor => mesh.node.searchTasks({ where, limit, cursor })))
  expect(taskPages.flatMap(({ tasks }) => tasks.map(({ id }) => id)).sort()).toEqual(expected('waits'))
  expect(Math.max(...taskPages.map(({ tasks }) => tasks.length))).toBeLessThanOrEqual(limit)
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

test('a search fails while another node cannot search', async () => {
  vi.spyOn(PeerCapabilities.prototype, 'lacks').mockImplementation((_, capability) => capability === 'search')
  const error = { code: 'CONFLICT', message: expect.stringContaining('Upgrade all nodes') }
  await expect(listed(mesh.node.tasks({ where }))).rejects.toMatchObject(error)
  await expect(listed(mesh.node.runs({ where }))).rejects.toMatchObject(error)
})

test('a search right after a crash finds the tasks and runs of the lost node', async () => {
  mesh.crash(2)
  await expectAllMatches(100)
})
