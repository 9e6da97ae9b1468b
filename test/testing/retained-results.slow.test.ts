/** Every returned value can be read for an hour, however busy its handler is. After that, `result()` rejects. */

import { expect, test } from 'vitest'
import type { Run } from '../../src/api/handlers/run.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

/** More than the 5,000 sampled runs and the 1,000 recent results of a handler. */
const COUNT = 6200
/** The first two runs are in the sample of the history. Runs 0 and 5,100 have a large result. */
const NUMBERS = [0, 1, 5100, 5101]
const resultOf = (n: number): string => `${n}`.padEnd(n % 5100 === 0 ? 60_000 : 0, '.')
const handlers = { work: (run: Run) => resultOf(run.payload as number) }

async function runAll(mesh: TestMesh): Promise<string[]> {
  const tasks = await mesh.node.schedule(
    Array.from({ length: COUNT }, (_, payload) => ({ name: 'work', payload })),
  )
  await mesh.advance('10s')
  return tasks.map(({ id }) => id)
}

function read(mesh: TestMesh, ids: readonly string[]): Promise<unknown[]> {
  const outcomeOf = (id: string) =>
    mesh.node.result(id).then(
      ({ result }) => result,
      ({ code }) => code,
    )
  return mesh.until(Promise.all(ids.map(outcomeOf)))
}

test('large and unsampled results last an hour, also after a crash', async () => {
  const mesh = await meshOf({ handlers })
  const all = await runAll(mesh)
  const ids = NUMBERS.map(n => all[n] as string)
  expect(await read(mesh, ids)).toEqual(NUMBERS.map(resultOf))
  await mesh.crash(0)
  await mesh.restart(0)
  await mesh.advance('58m')
  expect(await read(mesh, ids)).toEqual(NUMBERS.map(resultOf))
  await mesh.advance('5m')
  expect(await read(mesh, ids.slice(0, 3))).toEqual(['NO_RESULT', '1', 'NO_RESULT'])
  // A sampled run outlives its large result.
  expect(await mesh.node.runs(all[0] as string)).toMatchObject([
    { state: 'completed', resultError: expect.stringContaining('4 KiB') },
  ])
})

test('results survive the loss of their owner', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  const ids = await runAll(mesh)
  await mesh.crash(1)
  await mesh.advance('30s')
  const wanted = ids.flatMap((id, i) => (i % 50 === 0 ? [{ id, result: resultOf(i) }] : []))
  const results = await read(
    mesh,
    wanted.map(({ id }) => id),
  )
  expect(results).toEqual(wanted.map(({ result }) => result))
})

test.each([
  { later: 'returns nothing', payload: undefined, waits: '10s', outcome: 'NO_RESULT' },
  { later: 'returns nothing in a mesh', nodes: 3, payload: undefined, waits: '10s', outcome: 'NO_RESULT' },
  { later: 'is cancelled', payload: undefined, waits: '10s', outcome: 'NO_RESULT' },
  { later: 'returns a value', payload: 'later', waits: '10s', outcome: 'later' },
  { later: 'returns a value that expires', payload: 'later', waits: '63m', outcome: 'NO_RESULT' },
])('a reused ID never gets its earlier result if the later task $later', async each => {
  const mesh = await meshOf({ nodes: each.nodes ?? 1, handlers: { echo: (run: Run) => run.payload } })
  const beBusy = async (length: number): Promise<void> => {
    await mesh.node.schedule(Array.from({ length }, () => ({ name: 'echo' })))
    await mesh.advance('3s')
  }
  await mesh.node.schedule({ id: 'sync', name: 'echo', payload: 'earlier' })
  await beBusy(COUNT)
  expect(await read(mesh, ['sync'])).toEqual(['earlier'])
  await mesh.node.schedule({ id: 'sync', name: 'echo', payload: each.payload, after: '1s' })
  if (each.later === 'is cancelled') await mesh.node.cancel('sync')
  await mesh.advance('2s')
  await beBusy(1100)
  await mesh.advance(each.waits)
  // A replica can still have the later task among its recent results.
  const outcomes = [[each.outcome], ...(each.nodes === undefined ? [] : [[each.payload]])]
  expect(outcomes).toContainEqual(await read(mesh, ['sync']))
  for (let index = 1; index < (each.nodes ?? 0); index++) {
    await mesh.crash(index)
    await mesh.advance('30s')
    expect(outcomes).toContainEqual(await read(mesh, ['sync']))
    await mesh.restart(index)
    await mesh.advance('30s')
  }
})

test.each([
  { later: 'uses another busy handler', task: { name: 'quiet' } },
  { later: 'keeps no runs', task: { name: 'quiet', keep: { runs: 0 } } },
  { later: 'expires first', task: { name: 'quiet', keep: { age: '1h' } }, waits: '63m' },
])('a reused ID never gets its earlier result after a restart if the later task $later', async each => {
  const mesh = await meshOf({ handlers: { echo: run => run.payload, quiet() {} } })
  async function restart() {
    mesh.crash(0)
    await mesh.restart(0)
    await mesh.advance('20s')
  }
  const beBusy = async length => {
    await mesh.node.schedule(Array.from({ length }, (_, i) => ({ id: `${length}-${i}`, name: 'quiet' })))
    await mesh.advance('3s')
  }
  await mesh.node.schedule(['reused', 'unique'].map(id => ({ id, name: 'echo', payload: id })))
  await mesh.advance('1s')
  const [{ id: earlier }] = await mesh.node.runs('reused')
  await restart()
  await beBusy(COUNT)
  await mesh.node.schedule({ id: 'reused', ...each.task })
  await mesh.advance('1s')
  await beBusy(1100)
  await mesh.advance(each.waits ?? '1s')
  expect(await read(mesh, ['reused', 'unique'])).toEqual(['NO_RESULT', 'unique'])
  await restart()
  expect(await read(mesh, ['reused', 'unique'])).toEqual(['NO_RESULT', 'unique'])
  expect((await mesh.node.result(earlier)).result).toBe('reused')
})

test.each([1, 3])(
  'a quiet handler keeps its outcomes for result() and cancel(), on %i nodes',
  async nodes => {
    const mesh = await meshOf({ nodes, handlers })
    await mesh.node.schedule([
      { id: 'done', name: 'work', payload: 1 },
      { id: 'dropped', name: 'work', after: '1h' },
    ])
    expect(await mesh.node.cancel('dropped')).toBe(true)
    await mesh.advance('2h')
    expect(await read(mesh, ['done'])).toEqual(['1'])
    expect([await mesh.node.cancel('done'), await mesh.node.cancel('dropped')]).toEqual([false, false])
    await expect(mesh.node.cancel('dorpped')).rejects.toMatchObject({ code: 'NOT_FOUND' })
  },
)
