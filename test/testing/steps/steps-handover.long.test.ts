/** A closing node starts no new step. The run continues elsewhere with its start time and progress. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

const PAGES = 40

async function walking(nodes: number) {
  const mesh = await meshOf({ nodes })
  const pages: string[] = []
  const page = (run: Run, number: number) =>
    run.step('page', () => {
      pages.push(`${run.taskId} ${number}`)
      return mesh.sleep('1s')
    })
  const walk = async (run: Run) => {
    for (let number = 0; number < PAGES; number++) {
      run.progress(number)
      await page(run, number)
    }
  }
  /** Returns how long the close took, ms. */
  const close = async (node: number, graceMs = 20_000) => {
    const from = mesh.now
    await mesh.nodes[node]?.close({ graceMs })
    const ms = mesh.now - from
    await mesh.advance('2s')
    return ms
  }
  return { mesh, pages, page, walk, close }
}

describe.each(['at-least-once', 'exactly-once'] as const)('%s', guarantee => {
  test.each([
    ['a standalone node', 1, 0],
    ['the mesh node that runs the handler', 3, 0],
    ['a mesh node that only owns tasks', 3, 1],
  ])('%s closes between two steps', async (_, nodes, closing) => {
    const { mesh, pages, walk, close } = await walking(nodes)
    const ids = Array.from({ length: 8 }, (_, i) => `walk-${i}`)
    mesh.node.handle('walk', walk)
    await mesh.node.schedule(ids.map(id => ({ id, name: 'walk', guarantee, retry: false })))
    await mesh.advance('5500ms')
    const closedAt = mesh.now
    expect(await close(closing)).toBeLessThan(5000)
    const next = await mesh.restart(closing)
    await mesh.advance('10s')
    if (closing === 0) for (const id of ids) expect((await next.runs(id))[0]?.progress).toBeGreaterThan(3)
    next.handle('walk', walk)
    await mesh.advance('1m')
    expect([pages.length, new Set(pages).size]).toEqual([ids.length * PAGES, ids.length * PAGES])
    for (const id of ids) {
      const [run] = await next.runs(id)
      expect(run).toMatchObject({ state: 'completed', attempt: 1 })
      expect(run?.startedAt).toBeLessThan(closedAt - 4000)
    }
  })
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'an %s run whose step outlasts the grace period keeps its start and progress',
  async guarantee => {
    const { mesh, walk, close } = await walking(1)
    mesh.node.handle('walk', walk)
    await mesh.node.schedule({ id: 'a', name: 'walk', guarantee })
    await mesh.advance('5500ms')
    const [{ startedAt } = {}] = await mesh.node.runs('a')
    await close(0, 0)
    const next = await mesh.restart(0)
    expect(await next.runs('a')).toMatchObject([{ progress: 5 }])
    next.handle('walk', walk)
    await mesh.advance('1m')
    expect(await next.runs('a')).toMatchObject([{ state: 'completed', attempt: 1, startedAt }])
  },
)

test.each<[string, (run: Run, page: (run: Run, number: number) => Promise<void>) => Promise<unknown>]>([
  ['parallel steps', (run, page) => Promise.all([page(run, 0).then(() => page(run, 2)), page(run, 1)])],
  [
    'a step that is not awaited',
    (run, page) => Promise.all([page(run, 0), page(run, 1)]).then(() => void page(run, 2)),
  ],
  [
    'short sleeps',
    async (run, page) => {
      await Promise.all([page(run, 0), page(run, 1)])
      for (let i = 0; i < 30; i++) await run.sleep(500)
      await page(run, 2)
    },
  ],
])('a run with %s is handed over', async (_, work) => {
  const { mesh, pages, page, close } = await walking(1)
  mesh.node.handle('work', run => work(run, page))
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('500ms')
  expect(await close(0)).toBeLessThan(2000)
  expect(pages).toEqual(['a 0', 'a 1'])
  ;(await mesh.restart(0)).handle('work', run => work(run, page))
  await mesh.advance('1m')
  expect([pages, (await mesh.node.runs('a'))[0]?.state]).toEqual([['a 0', 'a 1', 'a 2'], 'completed'])
})

test.each([
  ['a standalone node', 1, 0],
  ['the mesh node that runs the handler', 3, 0],
  ['a mesh node that only owns tasks', 3, 1],
])('an at-most-once handler is not invoked again when %s closes', async (_, nodes, closing) => {
  const { mesh, walk, close } = await walking(nodes)
  const ids = Array.from({ length: 8 }, (_, i) => `walk-${i}`)
  const invoked: string[] = []
  const counted = (run: Run) => {
    invoked.push(run.taskId)
    return walk(run)
  }
  mesh.node.handle('walk', counted)
  await mesh.node.schedule(ids.map(id => ({ id, name: 'walk', guarantee: 'at-most-once' as const })))
  await mesh.advance('30s')
  await close(closing)
  const next = await mesh.restart(closing)
  next.handle('walk', counted)
  await mesh.advance('1m')
  expect(invoked.sort()).toEqual(ids)
  for (const id of ids) expect(await next.runs(id)).toMatchObject([{ state: 'completed' }])
})

test('a failed run is handed over between two compensations', async () => {
  const { mesh, close } = await walking(1)
  const undone: number[] = []
  const work = async (run: Run) => {
    for (const number of [1, 2, 3])
      await run.step('book', () => number, { undo: () => mesh.sleep(1000 * undone.push(number)) })
    throw new Error('sold out')
  }
  mesh.node.handle('work', work)
  await mesh.node.schedule({ id: 'a', name: 'work', retry: false })
  await mesh.advance('500ms')
  await close(0)
  expect(undone).toEqual([3])
  ;(await mesh.restart(0)).handle('work', work)
  await mesh.advance('1m')
  expect([undone, (await mesh.node.runs('a'))[0]?.error?.message]).toEqual([[3, 2, 1], 'sold out'])
})
