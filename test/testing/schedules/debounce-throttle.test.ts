/** Debounce and throttle merge calls with the same key or ID into one run. */

import { expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

/** Returns the start time of each run, in ms after `from`, and its payload. */
const began = (mesh: TestMesh, from: number) => mesh.runs.map(({ at, payload }) => [at - from, payload])

test('debounce runs once with the latest payload after each burst of calls', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3, handlers: { index: () => undefined } })
  const from = mesh.now
  const call = (payload: number) =>
    mesh.node.schedule({ name: 'index', key: 'doc', payload, debounce: '5s' }).then(({ status }) => status)
  expect(await call(1)).toBe('created')
  await mesh.advance('3s')
  expect(await call(2)).toBe('replaced')
  await mesh.advance('4s')
  expect(await call(3)).toBe('replaced')
  await mesh.advance('1m')
  expect(await call(4)).toBe('created')
  await mesh.advance('1m')
  expect(began(mesh, from)).toEqual([
    [12_000, 3],
    [72_000, 4],
  ])
})

test('debounce with max runs even if calls never stop', async () => {
  const mesh: TestMesh = await meshOf({ handlers: { index: () => undefined } })
  const from = mesh.now
  for (let payload = 0; payload < 25; payload++) {
    await mesh.node.schedule({ name: 'index', id: 'doc', payload, debounce: { wait: '2s', max: '10s' } })
    await mesh.advance('1s')
  }
  await mesh.advance('1m')
  expect(began(mesh, from)).toEqual([
    [10_000, 9],
    [20_000, 19],
    [26_000, 24],
  ])
})

test('throttle runs the first call immediately and merges later calls into one trailing run', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3, handlers: { push: () => mesh.sleep('2s') } })
  const from = mesh.now
  const call = (payload: number) => mesh.node.schedule({ name: 'push', key: 'ann', payload, throttle: '1m' })
  await call(1)
  await mesh.advance('1s')
  // The first run is still active.
  await call(2)
  await mesh.advance('10s')
  await call(3)
  await mesh.advance('2m')
  await call(4)
  await mesh.advance('30s')
  await call(5)
  await mesh.advance('2m')
  expect(began(mesh, from)).toEqual([
    [0, 1],
    [60_000, 3],
    [131_000, 4],
    [191_000, 5],
  ])
})

test('a debounced run that waits for a worker takes the latest payload', async () => {
  const mesh: TestMesh = await meshOf({ concurrency: 1, handlers: { work: () => mesh.sleep('1m') } })
  await mesh.node.schedule({ name: 'work', payload: 'first' })
  await mesh.advance('1s')
  for (const payload of [1, 2, 3]) {
    await mesh.node.schedule({ name: 'work', id: 'doc', payload, debounce: '5s' })
    await mesh.advance('10s')
  }
  await mesh.advance('5m')
  expect(mesh.runs.map(({ payload }) => payload)).toEqual(['first', 3])
})

test('invalid debounce and throttle options are rejected', async () => {
  const mesh = await meshOf({ handlers: { work: () => undefined } })
  const refused = (options: object) =>
    expect(mesh.node.schedule({ name: 'work', ...options })).rejects.toMatchObject({ code: 'INVALID' })
  await refused({ debounce: '5s' })
  await refused({ throttle: '5s', key: 'a', after: '1s' })
  await refused({ throttle: '5s', debounce: '5s', key: 'a' })
  await refused({ debounce: { max: '5s' }, key: 'a' })
  await refused({ throttle: 0, key: 'a' })
})

test.each([1, 3])('a repeated schedule request returns its original status (%i nodes)', async nodes => {
  const mesh = await meshOf({ nodes, handlers: { job: () => 1 } })
  const told: string[] = []
  for (const [requestId, every] of Object.entries({ a: '1h', b: '1h', c: '2h' }))
    for (const node of [mesh.node, ...mesh.nodes.slice(-1)])
      told.push((await node.schedule({ id: 'often', name: 'job', every }, { requestId })).status)
  expect(told).toEqual(['created', 'created', 'exists', 'exists', 'replaced', 'replaced'])
})

test.each([
  ['exactly-once', 3, 'before', 1],
  ['at-least-once', 3, 'before', 1],
  ['exactly-once', 1, 'after', 1],
  ['at-least-once', 1, 'before', undefined],
] as const)(
  'an interrupted %s run on %i nodes keeps its payload if a call arrives %s the crash',
  async (guarantee, nodes, when, first) => {
    const mesh: TestMesh = await meshOf({ nodes, handlers: { index: () => mesh.sleep('10s') } })
    const call = (payload: number | undefined) =>
      mesh.node.schedule({ name: 'index', id: 'doc', payload, guarantee, throttle: '1s' })
    await call(first)
    await mesh.advance('2s')
    if (when === 'before') await call(2)
    else await mesh.node.pauseQueue('index')
    const node = mesh.runs[0]?.node as number
    mesh.crash(node)
    await mesh.restart(node)
    await mesh.advance('3s')
    await call(3)
    await mesh.node.resumeQueue('index')
    await mesh.advance('40s')
    expect(mesh.runs.map(({ attempt, payload }) => [attempt, payload])).toEqual([
      [1, first],
      [2, first],
      [1, 3],
    ])
    for (const run of await mesh.node.runs('doc')) expect(run.steps).toBeUndefined()
  },
)

test.each(['before', 'after'])(
  'a retried workflow keeps its payload if a call arrives %s its first step',
  async when => {
    const mesh: TestMesh = await meshOf({
      handlers: {
        async index(run) {
          if (when === 'before') await mesh.sleep('3s')
          await run.step('read', () => undefined)
          await mesh.sleep('10s')
          if (run.payload === 1 && run.attempt < 3) throw new Error('down')
        },
      },
    })
    for (const payload of [1, 2, 3]) {
      await mesh.node.schedule({ name: 'index', id: 'doc', payload, debounce: '1s' })
      await mesh.advance('3s')
    }
    mesh.crash(0)
    await mesh.restart(0)
    await mesh.advance('1m')
    expect(mesh.runs.map(({ payload }) => payload)).toEqual([1, 1, 1, 3])
  },
)
